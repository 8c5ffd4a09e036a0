//! Finds out what a timeout means before it is logged. The database may be gone, or it may be up while slow queries
//! occupy the pool. Only a connection outside of the pools can tell the two apart.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use hookgate_base::locked;
use hookgate_base::sqlstate::{ErrorClass, is_at_connection_limit, is_login_refused};
use sqlx::{Connection, PgConnection, PgPool};
use tokio::sync::Notify;

use super::{OutageCause, count_and_log, is_known_unavailable};
use crate::database::{with_timeout, without_rows};

/// How long the database may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two examinations, so that they add no load to a slow database.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_secs(1);

static WAITING: Mutex<PendingTimeouts> = Mutex::new(PendingTimeouts {
    examiners: 0,
    errors: BTreeMap::new(),
});
static ADDED: Notify = Notify::const_new();

struct PendingTimeouts {
    /// The number of running calls of [`diagnose_timeouts`].
    examiners: usize,
    /// The last error of each operation that timed out.
    errors: BTreeMap<&'static str, String>,
}

/// Leaves a timeout to [`diagnose_timeouts`]. Returns `false` if the error is no timeout, or if nothing would examine it.
pub(super) fn defer(step: &'static str, error: &sqlx::Error) -> bool {
    let is_timeout = match error {
        sqlx::Error::Io(error) => error.kind() == std::io::ErrorKind::TimedOut,
        other => matches!(other, sqlx::Error::PoolTimedOut),
    };
    let mut waiting = locked(&WAITING);
    let is_deferred = is_timeout && waiting.examiners > 0;
    if is_deferred {
        waiting.errors.insert(step, without_rows(error));
        ADDED.notify_one();
    }
    is_deferred
}

struct DiagnosisGuard;

impl Drop for DiagnosisGuard {
    fn drop(&mut self) {
        locked(&WAITING).examiners -= 1;
    }
}

/// Logs timeouts by their cause, until the future is dropped. Takes only the address from `pool`.
pub async fn diagnose_timeouts(pool: PgPool) {
    locked(&WAITING).examiners += 1;
    let _running = DiagnosisGuard;
    loop {
        ADDED.notified().await;
        let reached = with_timeout(CONNECT_TIMEOUT, reach(&pool)).await;
        let errors = std::mem::take(&mut locked(&WAITING).errors);
        for (step, said) in errors {
            match &reached {
                Err(error) if is_at_connection_limit(error) => {
                    count_and_log(OutageCause::Full, step, &without_rows(error))
                }
                Err(error) if is_login_refused(error) => {
                    count_and_log(OutageCause::Login, step, &without_rows(error))
                }
                // The timeout has been counted towards that outage.
                _ if is_known_unavailable() => {}
                Err(error) if ErrorClass::from_error(error) != Some(ErrorClass::Canceled) => {
                    count_and_log(OutageCause::Database, step, &without_rows(error));
                }
                _ => count_and_log(OutageCause::Slow, step, &said),
            }
        }
        tokio::time::sleep(DIAGNOSIS_INTERVAL).await;
    }
}

async fn reach(pool: &PgPool) -> sqlx::Result<()> {
    let mut conn = PgConnection::connect_with(&pool.connect_options()).await?;
    // A pooler accepts connections without its server, so run a statement too.
    crate::sql::system::session::may_write(&mut conn).await?;
    conn.close().await
}
