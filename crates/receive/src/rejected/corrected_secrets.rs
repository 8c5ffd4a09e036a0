//! Releases the quarantined webhooks that a source's secrets verify, once those have been corrected.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use hookgate_base::late_work::{self, Cause, Decision, EventKind, LateEvent, Reason};
use hookgate_base::sealing::DataKeys;
use hookgate_store::database::{begin, query};
use hookgate_store::outage;
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::requests::refusals::{
    self as store, COMMAND, INTERACTION, SECRET_CORRECTED,
};
use serde_json::json;
use sqlx::PgPool;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::duplicates::DuplicateFinder;
use super::release::{KnownDuplicates, Receiving, Released, release};
use crate::arrival::Arrival;
use crate::credentials::secrets::SecretSet;
use crate::sources::Sources;

/// The pauses between the checks after a change. During a rollout, other gateways still reject webhooks.
const PAUSES: [Duration; 3] = [
    Duration::from_secs(10),
    Duration::from_secs(60),
    Duration::from_secs(600),
];
/// The shortest time between two checks, because endpoints may change all the time.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const ACTOR: &str = "maintenance";

/// Runs until the future is dropped. A start counts as a change of every secret.
pub async fn release_forever(
    receiving: Receiving,
    sources: Arc<Sources>,
    pool: PgPool,
    keys: Arc<DataKeys>,
) {
    let mut checker = Checker {
        receiving,
        pool,
        keys,
        checked: HashMap::new(),
    };
    let mut pauses = PAUSES.iter();
    loop {
        let result = checker.check_all().await;
        outage::record_result("quarantine_release", &result);
        sleep(MIN_PAUSE).await;

        let pause = match result {
            Ok(()) => pauses.next().copied().unwrap_or(Duration::MAX),
            Err(_) => PAUSES[0],
        };
        if timeout(pause, sources.secrets_changed.notified())
            .await
            .is_ok()
        {
            pauses = PAUSES.iter();
        }
    }
}

struct Checker {
    receiving: Receiving,
    pool: PgPool,
    keys: Arc<DataKeys>,
    /// For each source, the secrets with which its requests were last checked, and the newest of those requests.
    checked: HashMap<String, (Arc<SecretSet>, Uuid)>,
}

impl Checker {
    async fn check_all(&mut self) -> sqlx::Result<()> {
        let found = query(&self.pool, async |conn| {
            store::with_wrong_secret(conn).await
        })
        .await?;
        for (source, mut ids) in found {
            let (Some(secrets), Some(&newest)) = (self.secrets(&source), ids.last()) else {
                continue;
            };
            if let Some((before, last)) = self.checked.get(&source)
                && Arc::ptr_eq(before, &secrets)
            {
                ids.retain(|id| id > last);
            }

            self.check(&source, &ids).await?;
            self.checked.insert(source, (secrets, newest));
        }
        Ok(())
    }

    fn secrets(&self, name: &str) -> Option<Arc<SecretSet>> {
        let source = self.receiving.ingest.upgrade()?.directory.get(name).ok()?;
        let secrets = source.secrets.current();
        (!secrets.secrets().is_empty()).then_some(secrets)
    }

    async fn check(&self, source: &str, ids: &[Uuid]) -> sqlx::Result<()> {
        let (mut to_release, mut to_report) = (Vec::new(), Vec::new());
        let mut finder = DuplicateFinder::default();
        for &id in ids {
            let loading = query(&self.pool, async |conn| {
                store::load(conn, &self.keys, id).await
            });
            let Some(refusal) = loading.await? else {
                continue;
            };
            let Some(arrival) = self.receiving.arrival(refusal).await? else {
                continue;
            };
            let is_duplicate = query(&self.pool, async |conn| {
                finder.is_duplicate(conn, &self.keys, &arrival).await
            })
            .await?;

            match late_work::decide(&late_event(&arrival, is_duplicate)) {
                // Releasing a duplicate only records it as one.
                Decision::Run | Decision::Skip(_) => to_release.push(id),
                Decision::Ask(Reason::Command) => to_report.push((id, COMMAND)),
                Decision::Ask(Reason::Interaction) => to_report.push((id, INTERACTION)),
                Decision::Ask(_) => to_report.push((id, SECRET_CORRECTED)),
            }
        }

        let mut released = 0;
        let mut remaining = to_release.as_slice();
        while !remaining.is_empty() {
            let selection = json!({ "source": source });
            let results = release(
                &self.receiving,
                &self.pool,
                &self.keys,
                remaining,
                KnownDuplicates::Keep,
                (ACTOR, &selection),
            )
            .await?;

            released += results
                .iter()
                .filter(|(_, result)| matches!(result, Released::Recorded(_)))
                .count();

            // Without a result, another gateway has released them all.
            let last = results.last().map_or(Uuid::max(), |(id, _)| *id);
            remaining = &remaining[remaining.partition_point(|id| *id <= last)..];
        }
        if released > 0 {
            tracing::info!(
                source,
                webhooks = released,
                "refusals.released: the source's secrets verify them now"
            );
        }

        if !to_report.is_empty() {
            let mut tx = begin(&self.pool).await?;
            store::refuse_again(&mut tx, &to_report).await?;
            let detail = json!({ "source": source, "requests": to_report.len() });
            audit(&mut tx, ACTOR, "refusals.verify", "refusals", &detail).await?;
            tx.commit().await?;
        }
        Ok(())
    }
}

fn late_event(arrival: &Arrival, is_duplicate: bool) -> LateEvent {
    let kind = if arrival.is_command() {
        EventKind::Command
    } else if arrival.is_interaction() {
        EventKind::Interaction
    } else {
        EventKind::Webhook
    };
    let age = (Utc::now() - arrival.received_at).to_std();
    LateEvent {
        kind,
        is_duplicate,
        ..LateEvent::new(Cause::CorrectedSecret, age.unwrap_or_default())
    }
}
