//! Lists the wrong paths at which this process has received webhooks. Paths with verified requests are also stored in
//! the database, so that every process reports them.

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

/// The limits are separate, so that unverified requests, which anybody can send, never evict a verified path.
const MAX_VERIFIED_PATHS: usize = 50;
const MAX_UNVERIFIED_PATHS: usize = 5;
/// The shortest time between two writes.
const WRITE_INTERVAL: Duration = Duration::from_secs(2);

/// A path that matches no source, but received requests that look like webhooks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StrayPath")]
pub struct MisdirectedPath {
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
    paths: Mutex<Vec<MisdirectedPath>>,
    changed: Notify,
}

impl List {
    pub(super) fn record(
        &self,
        path: String,
        sources: Vec<String>,
        verified: bool,
        at: DateTime<Utc>,
    ) {
        let mut paths = locked(&self.paths);
        if verified {
            self.changed.notify_one();
        }

        let is_same = |one: &&mut MisdirectedPath| {
            one.verified == verified && one.path == path && one.sources == sources
        };
        if let Some(known) = paths.iter_mut().find(is_same) {
            known.requests += 1;
            known.at = Stamp(at);
            return;
        }

        if let Some(place) = path_to_evict(&paths, verified) {
            paths.swap_remove(place);
        } else if verified {
            let source = sources.concat();
            tracing::warn!(
                source,
                path,
                "source.misdirected: its webhooks go to a wrong path; correct the URL at the provider"
            );
        }
        paths.push(MisdirectedPath {
            path,
            sources,
            verified,
            requests: 1,
            at: Stamp(at),
            stored: 0,
        });
    }

    /// Returns the verified paths and then the others, each newest first.
    pub fn all(&self) -> Vec<MisdirectedPath> {
        let mut paths = locked(&self.paths).clone();
        paths.sort_by_key(|one| std::cmp::Reverse((one.verified, one.at.0)));
        paths
    }

    pub(super) fn verified_sources(&self) -> Vec<String> {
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
        let row = |one: &MisdirectedPath| Misdirected {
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

/// If the verified (or unverified) paths have reached their limit, returns the index of the one to remove.
fn path_to_evict(paths: &[MisdirectedPath], verified: bool) -> Option<usize> {
    let same_kind = paths
        .iter()
        .enumerate()
        .filter(|(_, path)| path.verified == verified);
    let limit = if verified {
        MAX_VERIFIED_PATHS
    } else {
        MAX_UNVERIFIED_PATHS
    };
    if same_kind.clone().count() < limit {
        return None;
    }

    // Evict the least recent path. Among unverified paths, prefer those with a single request: a scanner tries each
    // path once, whereas a provider retries.
    let (index, _) =
        same_kind.min_by_key(|(_, path)| (!verified && path.requests > 1, path.at.0))?;
    Some(index)
}

/// Stores the verified paths until the future is dropped.
pub async fn store_forever(list: Arc<List>, pool: PgPool) {
    loop {
        list.changed.notified().await;
        let stored = list.store(&pool).await;
        outage::record_result("misdirected", &stored);
        if stored.is_err() {
            list.changed.notify_one();
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}
