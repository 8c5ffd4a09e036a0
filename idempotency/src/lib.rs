#![doc = include_str!("../README.md")]

mod answer;
mod call;
mod claim;
mod effect;
mod fingerprint;
mod horizons;
pub mod inbox;
mod key;
mod layer;
mod migrations;
mod persist;
mod problem;
mod purge;
mod refusal;
mod resolve;
mod running;
mod settings;
mod store;
mod taken;
mod wait;

use sqlx::PgPool;
use sqlx::migrate::{MigrateError, Migrator};

pub use claim::Claim;
pub use effect::Effect;
pub use horizons::Horizons;
pub use key::Tenant;
pub use layer::{Keyed, KeyedFuture};
pub use problem::Problem;
pub use purge::purge;
pub use resolve::Uncertain;
pub use settings::Idempotency;

/// Internals that the hookgate gateway and `hookgate mock` reuse. They are not a
/// public API and can change in any release.
#[doc(hidden)]
pub mod contract {
    pub use crate::answer::{Kept, REPLAYED, replayed};
    pub use crate::fingerprint::Covers;
    pub use crate::key::{
        id as key_id, read as key, read_named as named_key, read_optional as optional_key,
    };
    pub use crate::migrations::{Begin, Turns};
    pub use crate::refusal::{Refusal, Retry, mark_replayed};
    pub use crate::store::statements;
    pub use crate::taken::Taken;
    pub use crate::wait::{Patience, preferred as preferred_wait};
}

static MIGRATIONS: Migrator = sqlx::migrate!("./migrations");

/// Creates or updates the schema `idempotency`. Run it before the service starts.
///
/// Several processes may run it at once, also behind a pooler. They wait for each other, whatever time limits their
/// sessions have. The schema of a newer release stays as it is, so that a service can be rolled back.
///
/// # Errors
///
/// When a statement fails, or when an applied migration differs from this release's. Each migration commits as a whole
/// or not at all.
pub async fn migrate(pool: &PgPool) -> Result<(), MigrateError> {
    let begin: migrations::Begin =
        |pool| Box::pin(pool.begin_with("begin isolation level read committed"));
    // These migrations are listed in their own schema, so that they don't conflict with the application's.
    migrations::Turns::new(pool, begin)
        .apply("idempotency", &MIGRATIONS)
        .await
}
