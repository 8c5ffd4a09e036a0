//! Makes a dashboard logout take effect on every gateway. Session cookies are stateless, so logouts are stored in the
//! database. Each process also caches what it has seen, so that known sessions keep working during a database outage.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use chrono::Utc;
use hookgate_base::locked;
use hookgate_store::database::{query, with_timeout};
use sqlx::PgPool;

use crate::login::sql::{self as logouts, Login};
use crate::reading;

/// How long a request waits for the database.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a logout is stored again, after the database did not take it.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The most logins that a process remembers.
const MAX_CACHED_LOGINS: usize = 10_000;

/// What this process knows of a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// It had not ended when it was last used here.
    Open,
    Ended,
}

/// The logins that this process has seen. Maps each login's id to its state and its expiry time in Unix seconds.
#[derive(Debug, Default)]
pub struct Logouts(Mutex<HashMap<[u8; 32], (State, i64)>>);

impl Logouts {
    /// Notes a new login.
    pub(super) fn opened(&self, login: &Login) {
        self.remember(login, State::Open);
    }

    /// Whether the login was open when it was last used here.
    pub(super) fn was_open(&self, login: &Login) -> bool {
        self.state(login) == Some(State::Open)
    }

    /// Whether the login has ended, here or on another gateway.
    pub(super) async fn has(&self, pool: &PgPool, login: &Login) -> sqlx::Result<bool> {
        if self.state(login) == Some(State::Ended) {
            return Ok(true);
        }
        // This does not queue behind searches, because a change such as a pause must not wait for them.
        let has_ended = with_timeout(DATABASE_TIMEOUT, async {
            logouts::has(&mut *reading::begin(pool).await?, login).await
        })
        .await?;
        self.remember(login, if has_ended { State::Ended } else { State::Open });
        Ok(has_ended)
    }

    /// Ends a login. If that can't be stored in time, the login has ended in this process, which keeps trying.
    pub(super) async fn add(&self, pool: &PgPool, login: Login) -> sqlx::Result<()> {
        self.remember(&login, State::Ended);
        // A task of its own goes on if the browser is closed meanwhile.
        let storing = tokio::spawn(store(pool.clone(), login));
        with_timeout(DATABASE_TIMEOUT, async {
            storing.await.unwrap_or(Err(sqlx::Error::WorkerCrashed))
        })
        .await
    }

    fn state(&self, login: &Login) -> Option<State> {
        locked(&self.0).get(&login.id).map(|(state, _)| *state)
    }

    /// Caches a login's state. If the cache is full, evicts the login that expires first. An ended login stays ended,
    /// even if a check that began earlier finds it open.
    fn remember(&self, login: &Login, state: State) {
        let mut known = locked(&self.0);
        if known.len() >= MAX_CACHED_LOGINS && !known.contains_key(&login.id) {
            let oldest = known
                .iter()
                .min_by_key(|(_, (_, end))| *end)
                .map(|(id, _)| *id);
            known.remove(&oldest.unwrap_or_default());
        }
        let (noted, _) = known.entry(login.id).or_insert((state, login.end));
        if state == State::Ended {
            *noted = state;
        }
    }
}

/// Stores a logout, and tries until the login expires or the gateway stops.
async fn store(pool: PgPool, login: Login) -> sqlx::Result<()> {
    // After a restart of the database, each connection of the pool fails once.
    let mut at_once = pool.size();
    loop {
        let stored = with_timeout(
            DATABASE_TIMEOUT,
            query(&pool, async |conn| logouts::add(conn, &login).await),
        )
        .await;
        if stored.is_ok() || pool.is_closed() || login.end <= Utc::now().timestamp() {
            return stored;
        }
        match at_once.checked_sub(1) {
            Some(left) => at_once = left,
            None => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}
