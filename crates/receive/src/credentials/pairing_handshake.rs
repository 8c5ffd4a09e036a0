//! Accepts the secret that a provider offers in a handshake, if an operator has opened pairing. Also reloads the paired
//! secrets from the database, so that every gateway learns of them. Those of endpoints come with the directory.
//!
//! Anybody can offer a secret, and whoever knows an accepted secret can sign events. So an operator must first open a
//! time window, which accepts only one secret. The encrypted secret is committed before the handshake is answered,
//! because the provider starts using the secret after the response.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hookgate_base::locked;
use hookgate_base::sealing::SealingKeys;
use hookgate_providers::Secret;
use hookgate_store::database::{self, Replication, acquire, begin_on, single};
use hookgate_store::outage;
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::config::endpoints;
use serde_json::json;
use sqlx::{PgConnection, PgPool};
use tokio::time::{Instant, sleep_until, timeout};

use crate::database::timeouts::with_ingest_timeout;
use crate::request::handshake::HandshakeOutcome;
use crate::sources::Sources;
use crate::sources::source::Source;
use crate::sql::pairing::{self, row_name};

/// How often the paired secrets are read again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// The minimum interval between the reloads of paired secrets that failed verifications trigger. A request waits at
/// most twice this long for the reload.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for storing an offered secret. When it expires, the provider gets an error.
const TIME_LIMIT: Duration = Duration::from_millis(2500);

/// Stores and reloads the signing secrets that providers send in handshakes.
#[derive(Debug)]
pub struct Pairing {
    pool: PgPool,
    replication: Replication,
    keys: SealingKeys,
    sources: Arc<Sources>,
    /// When the last reload of the secrets began. The lock is held during a reload, so that an older result never
    /// replaces a newer one.
    read_at: tokio::sync::Mutex<Option<Instant>>,
    /// The secrets whose decryption failure has already been logged.
    logged: Mutex<HashSet<(String, i16)>>,
}

impl Pairing {
    pub fn new(
        pool: PgPool,
        replication: Replication,
        keys: SealingKeys,
        sources: Arc<Sources>,
    ) -> Self {
        Self {
            pool,
            replication,
            keys,
            sources,
            read_at: tokio::sync::Mutex::default(),
            logged: Mutex::default(),
        }
    }

    /// Accepts or refuses a secret that a provider offers in a handshake. If this returns an error, the secret may or
    /// may not have been stored, and the provider repeats the handshake.
    pub(crate) async fn offer(
        &self,
        source: &Source,
        offered: &Secret,
    ) -> sqlx::Result<HandshakeOutcome> {
        let offer =
            database::with_timeout(TIME_LIMIT, self.accept_and_commit(source, offered)).await?;
        match offer {
            // The secret is committed, so the handshake succeeds even if this reload fails. The next reload picks up
            // the secret.
            HandshakeOutcome::Answered if !source.is_endpoint() => outage::record_result(
                "pairing",
                &database::with_timeout(MIN_REFRESH_INTERVAL, self.refresh()).await,
            ),
            HandshakeOutcome::PairingNoKey => {
                tracing::error!(
                    source = &*source.name,
                    "pairing.no_key: set `secrets.sealing_key` on this gateway too"
                )
            }
            _ => {}
        }
        Ok(offer)
    }

    /// Runs [`Self::accept`] in a transaction, and has a standby confirm it if one must. That includes a repeated
    /// handshake, which may find a secret that only the primary has.
    async fn accept_and_commit(
        &self,
        source: &Source,
        offered: &Secret,
    ) -> sqlx::Result<HandshakeOutcome> {
        let mut conn = acquire(&self.pool).await?;
        let mut tx = begin_on(&self.pool, &mut conn).await?;
        let examined = self.replication.examine(&mut tx).await?;
        let (outcome, number) = self.accept(&mut tx, source, offered).await?;
        if outcome == HandshakeOutcome::Answered {
            tx.commit().await?;
            if let Some(number) = number {
                tracing::info!(source = &*source.name, number, "pairing.taken");
            }
            self.replication
                .confirm(&self.pool, &mut conn, examined)
                .await?;
        } else {
            tx.rollback().await?;
        }
        Ok(outcome)
    }

    /// Stores the encrypted secret, closes the pairing window and writes the audit entry. Also returns the secret's
    /// number, if it is new.
    async fn accept(
        &self,
        tx: &mut PgConnection,
        to: &Source,
        offered: &Secret,
    ) -> sqlx::Result<(HandshakeOutcome, Option<i16>)> {
        let source = &*to.name;
        if to.is_endpoint() {
            // A sender who was not invited must not hold up the changes of all endpoints.
            if !pairing::is_open(tx, source).await? {
                return Ok((HandshakeOutcome::PairingClosed, None));
            }
            endpoints::lock(tx).await?;
        }

        let window = match pairing::lock(tx, source).await? {
            Some(window) if window.is_open => window,
            _ => return Ok((HandshakeOutcome::PairingClosed, None)),
        };
        if let Some(taken) = window.secret {
            // The provider may be repeating the handshake.
            let again = self
                .stored(tx, source, taken)
                .await?
                .is_some_and(|stored| stored == *offered);
            return Ok((
                if again {
                    HandshakeOutcome::Answered
                } else {
                    HandshakeOutcome::PairingUsed
                },
                None,
            ));
        }

        if !to.secrets.current().has_room() {
            return Ok((HandshakeOutcome::PairingFull, None));
        }
        let number = pairing::next_number(tx, window.source).await?;
        let Some(sealed) = self.keys.seal(offered, &row_name(source, number)) else {
            return Ok((HandshakeOutcome::PairingNoKey, None));
        };
        pairing::store_secret(tx, &window, number, &sealed).await?;
        if to.is_endpoint() {
            endpoints::mark_changed(tx, source).await?;
        }

        let detail = json!({ "secret": number, "before": "open", "after": "closed" });
        audit(tx, &window.opened_by, "source.paired", source, &detail).await?;
        Ok((HandshakeOutcome::Answered, Some(number)))
    }

    async fn stored(
        &self,
        conn: &mut PgConnection,
        source: &str,
        number: i16,
    ) -> sqlx::Result<Option<Secret>> {
        let rows = pairing::all(conn, Some(&[source.to_owned()])).await?;
        let row = rows.into_iter().find(|row| row.number == number);
        Ok(row.and_then(|row| {
            self.keys
                .open(&row.key_id, &row.sealed, &row_name(source, number))
                .ok()
        }))
    }

    /// Reads the paired secrets of all sources. Returns whether any changed.
    pub async fn refresh(&self) -> sqlx::Result<bool> {
        if self.sources.all_with_pairing().is_empty() {
            return Ok(false);
        }
        let mut read_at = self.read_at.lock().await;
        let began = Instant::now();
        let changed = self.read().await?;
        *read_at = Some(began);
        Ok(changed)
    }

    /// Reloads the paired secrets of the file's sources, unless a reload has begun since a request arrived.
    pub(crate) async fn catch_up(&self, since: Instant) {
        // Reloads run one at a time. Without a timeout, callers would queue up behind each other during a database
        // outage.
        let _ = timeout(2 * MIN_REFRESH_INTERVAL, self.read_since(since)).await;
    }

    /// Reloads the secrets, unless a reload began after `since`. If the last reload was less than `MIN_REFRESH_INTERVAL` ago,
    /// waits until another is allowed. Skipping the reload could miss a newly paired secret.
    async fn read_since(&self, since: Instant) {
        loop {
            let mut read_at = self.read_at.lock().await;
            match *read_at {
                Some(at) if at >= since => return,
                Some(at) if at.elapsed() < MIN_REFRESH_INTERVAL => {
                    drop(read_at);
                    sleep_until(at + MIN_REFRESH_INTERVAL).await;
                }
                _ => {
                    *read_at = Some(Instant::now());
                    let _ = self.read().await;
                    return;
                }
            }
        }
    }

    async fn read(&self) -> sqlx::Result<bool> {
        let sources = self.sources.all_with_pairing();
        let names: Vec<String> = sources
            .iter()
            .map(|source| source.name.to_string())
            .collect();
        let rows = with_ingest_timeout(async {
            pairing::all(&mut *single(&self.pool).await?, Some(&names)).await
        })
        .await?;
        let mut paired: HashMap<&str, Vec<(i16, Secret)>> = HashMap::new();
        for row in &rows {
            match self
                .keys
                .open(&row.key_id, &row.sealed, &row_name(&row.source, row.number))
            {
                Ok(secret) => paired
                    .entry(&row.source)
                    .or_default()
                    .push((row.number, secret)),
                Err(why) => self.log_unreadable_once(row, why),
            }
        }

        let mut changed = false;
        for source in &sources {
            changed |= source
                .secrets
                .pair(paired.remove(&*source.name).unwrap_or_default());
        }
        Ok(changed)
    }

    /// Logs an unreadable secret once, instead of after every read.
    fn log_unreadable_once(&self, row: &pairing::Row, why: hookgate_base::sealing::UnsealError) {
        let mut logged = locked(&self.logged);
        if logged.insert((row.source.clone(), row.number)) {
            tracing::error!(
                source = row.source,
                number = row.number,
                "pairing.secret_unreadable: {why}"
            );
        }
    }
}

/// Periodically reloads the paired secrets from the database, until the future is dropped.
pub async fn refresh_forever(pairing: Arc<Pairing>) {
    let mut tick = tokio::time::interval(REFRESH_INTERVAL);
    loop {
        tick.tick().await;
        // Without such a source nothing is read, so the success would say nothing about the database.
        if !pairing.sources.all_with_pairing().is_empty() {
            outage::record_result("pairing", &pairing.refresh().await);
        }
    }
}
