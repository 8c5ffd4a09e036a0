//! Keeps the wrong paths that this process has seen. Those that are proved are also stored, so that every process reports them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_base::locked;
use hookgate_store::database::query;
use hookgate_store::outage;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use tokio::sync::Notify;

use crate::database::timeouts::with_ingest_timeout;
use crate::sql::misdirected::{self, Misdirected};

/// How many paths are kept that are proved, and how many others. Anybody can add to the others, and pushes out only those.
const PROVED: usize = 50;
const UNPROVED: usize = 5;
/// The shortest time between two writes.
const EVERY: Duration = Duration::from_secs(2);

/// A path that matches no source, but received requests that look like webhooks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StrayPath {
    /// The path without its query, and with `***` for each part that may be a secret.
    pub path: String,
    /// The source whose secret verified the requests. If `verified` is false, this lists up to three sources whose
    /// provider sends such headers.
    pub sources: Vec<String>,
    /// Whether the requests are authentic. If not, anybody may have sent them.
    pub verified: bool,
    pub requests: u64,
    /// When the most recent request arrived.
    pub at: Stamp,
    /// How many of `requests` are in the database.
    #[serde(skip)]
    stored: u64,
}

#[derive(Debug, Default)]
pub struct List {
    paths: Mutex<Vec<StrayPath>>,
    news: Notify,
}

impl List {
    pub(super) fn note(
        &self,
        path: String,
        sources: Vec<String>,
        verified: bool,
        at: DateTime<Utc>,
    ) {
        let mut paths = locked(&self.paths);
        if verified {
            self.news.notify_one();
        }
        let is_it = |one: &&mut StrayPath| {
            one.verified == verified && one.path == path && one.sources == sources
        };
        if let Some(known) = paths.iter_mut().find(is_it) {
            (known.requests, known.at) = (known.requests + 1, Stamp(at));
            return;
        }
        let alike = || {
            paths
                .iter()
                .enumerate()
                .filter(|(_, one)| one.verified == verified)
        };
        let is_full = alike().count() >= if verified { PROVED } else { UNPROVED };
        // A scanner tries each path once, and a provider comes again.
        let least = alike()
            .min_by_key(|(_, one)| (!verified && one.requests > 1, one.at.0))
            .map(|(place, _)| place);
        if let Some(place) = least.filter(|_| is_full) {
            paths.swap_remove(place);
        } else if verified {
            let source = sources.concat();
            tracing::warn!(
                source,
                path,
                "source.misdirected: its webhooks go to a wrong path; correct the URL at the provider"
            );
        }
        paths.push(StrayPath {
            path,
            sources,
            verified,
            requests: 1,
            at: Stamp(at),
            stored: 0,
        });
    }

    /// The proved ones first, and then the newest.
    pub fn all(&self) -> Vec<StrayPath> {
        let mut paths = locked(&self.paths).clone();
        paths.sort_by_key(|one| std::cmp::Reverse((one.verified, one.at.0)));
        paths
    }

    pub(super) fn proved_sources(&self) -> Vec<String> {
        let mut sources: Vec<String> = self
            .all()
            .into_iter()
            .filter(|one| one.verified)
            .flat_map(|one| one.sources)
            .collect();
        sources.dedup();
        sources
    }

    async fn store(&self, pool: &PgPool) -> sqlx::Result<()> {
        let mut new = self.all();
        new.retain(|one| one.verified && one.requests > one.stored);
        let row = |one: &StrayPath| Misdirected {
            source: one.sources.concat(),
            path: one.path.clone(),
            requests: (one.requests - one.stored).cast_signed(),
        };
        let rows: Vec<_> = new.iter().map(row).collect();
        with_ingest_timeout(query(pool, async |conn| {
            misdirected::add(conn, &rows).await
        }))
        .await?;
        for known in locked(&self.paths).iter_mut().filter(|one| one.verified) {
            if let Some(written) = new
                .iter()
                .find(|one| one.path == known.path && one.sources == known.sources)
            {
                known.stored = written.requests.min(known.requests);
            }
        }
        Ok(())
    }
}

/// Stores the proved paths until the future is dropped.
pub async fn store_forever(list: Arc<List>, pool: PgPool) {
    loop {
        list.news.notified().await;
        let stored = list.store(&pool).await;
        outage::noted("misdirected", &stored);
        if stored.is_err() {
            list.news.notify_one();
        }
        tokio::time::sleep(EVERY).await;
    }
}
