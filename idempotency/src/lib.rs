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
mod persist;
mod problem;
mod purge;
mod resolve;
mod running;
mod settings;
mod store;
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

/// Internals of the `Idempotency-Key` protocol that the hookgate gateway and `hookgate mock` reuse. They are not a
/// public API and can change in any release.
#[doc(hidden)]
pub mod contract {
    pub use crate::answer::REPLAYED;
    pub use crate::fingerprint::Covers;
    pub use crate::key::{read as key, read_optional as optional_key};
    pub use crate::wait::{Patience, preferred as preferred_wait};
}

static MIGRATIONS: Migrator = sqlx::migrate!("./migrations");

/// Creates or updates the schema `idempotency`. Run it before the service starts; several processes may run it at once.
///
/// # Errors
///
/// When a statement fails. Each migration commits as a whole or not at all.
pub async fn migrate(pool: &PgPool) -> Result<(), MigrateError> {
    // Track these migrations in a separate table, so that they don't conflict with the application's own sqlx
    // migrations.
    let mut migrator = Migrator::with_migrations(MIGRATIONS.iter().cloned().collect());
    migrator.create_schema("idempotency");
    migrator.dangerous_set_table_name("idempotency.migrations");
    // A newer release may have migrated already. Its schema stays usable, so that a service can be rolled back.
    migrator.set_ignore_missing(true);
    migrator.run(pool).await
}
