//! Queries for the table `scripts`, which has each script that an attempt may name, so that it can be run again after
//! the configuration has changed.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hookgate_base::locked;
use sqlx::PgConnection;
use uuid::Uuid;

use crate::sql::effects::derived_keys::derived;
use crate::sql::sql;

/// How often a script in use is written again. That renews `used_at`.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(600);

/// A row of `scripts`, as a forward holds it.
pub struct ScriptRow {
    pub id: Uuid,
    definition: String,
    written_at: Mutex<Option<Instant>>,
}

/// What the attempt of a forward with a script records.
#[derive(Debug, Clone)]
pub struct Transformed {
    pub script: Arc<ScriptRow>,
    /// A digest of the script's result. `None` if the script failed, skipped the event or did not run.
    pub sent: Option<Uuid>,
}

impl ScriptRow {
    pub fn new(definition: String) -> Self {
        Self {
            id: derived("hookgate script 1", &[definition.as_bytes()]),
            definition,
            written_at: Mutex::default(),
        }
    }

    /// Whether the row must be written before an attempt names it. What was written before `joined_at` may be gone.
    pub fn is_due(&self, joined_at: Option<Instant>) -> bool {
        locked(&self.written_at)
            .is_none_or(|at| at.elapsed() >= RENEWAL_INTERVAL || Some(at) < joined_at)
    }

    pub fn record_written(&self) {
        *locked(&self.written_at) = Some(Instant::now());
    }
}

impl fmt::Debug for ScriptRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScriptRow")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

pub async fn write(conn: &mut PgConnection, script: &ScriptRow) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.scripts (id, definition) values ($1, $2)
             on conflict (id) do update set used_at = greatest(scripts.used_at, now())";
    sql!(query, script.id, &script.definition).run(conn).await
}

pub async fn definition(conn: &mut PgConnection, id: Uuid) -> sqlx::Result<Option<String>> {
    sql!("select definition from hookgate.scripts where id = $1", id)
        .optional_value(conn)
        .await
}

/// Deletes the scripts that no attempt can name, because they were last used before the oldest day that Postgres or the
/// archive has. A delivery is received before its attempts, and two days cover the renewal and any wrong clock.
pub async fn delete_unused(conn: &mut PgConnection) -> sqlx::Result<()> {
    let query = "\
         delete from hookgate.scripts
          where (used_at at time zone 'UTC')::date + 2 < least(
                (select min(to_date(right(relname, 8), 'YYYYMMDD')) from pg_class
                  where relnamespace = 'hookgate'::regnamespace and relname ~ '^attempts_[a-z]+_[0-9]{8}$'),
                (select min(day) from hookgate.archive_objects))";
    sql!(query).run(conn).await
}
