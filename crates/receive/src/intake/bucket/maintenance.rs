//! Cleans up the bucket log in the background. It moves objects that hookgate did not write out of `waiting/`, and
//! retries the objects that were set aside because they could not be recorded.
//!
//! What one gateway can't record, another may. So each process tries every such object once. It records the object
//! from where it lies: one that was moved back could be deleted by the gateway that is still setting it aside.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use hookgate_base::intervals::scaled;
use hookgate_net::bucket::Listed;

use super::lister::MAX_OBJECT_BYTES;
use super::name::{ASIDE, Name, Reason, WAITING, within};
use super::settle::{Interruption, Settler};
use super::state::BucketLog;
use super::store::{Fault, Fetched};
use crate::intake::transfer::EntryOutcome;

/// The time between two rounds.
const INTERVAL: Duration = Duration::from_secs(10);
/// The time between two rounds while the bucket or the database is unavailable.
const RETRY_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Maintenance {
    log: Arc<BucketLog>,
    settler: Settler,
    /// The foreign objects that can't be moved.
    immovable: HashSet<String>,
    /// The objects that were tried in vain, each with the registry's generation if a later one may help.
    tried: HashMap<String, Option<i64>>,
}

impl Maintenance {
    pub(super) fn new(log: Arc<BucketLog>, settler: Settler) -> Self {
        Self {
            log,
            settler,
            immovable: HashSet::new(),
            tried: HashMap::new(),
        }
    }

    /// Runs until the future is dropped.
    pub(super) async fn run(mut self) {
        loop {
            let pause = match self.round().await {
                Ok(()) => INTERVAL,
                Err(Interruption::Bucket(error)) => {
                    tracing::debug!(%error, "intake.keeping_failed");
                    if error.is_outage() {
                        RETRY_DELAY
                    } else {
                        INTERVAL
                    }
                }
                Err(Interruption::Database | Interruption::LeftToOthers) => RETRY_DELAY,
            };
            let _ = tokio::time::timeout(scaled(pause), self.log.wake_maintenance.notified()).await;
        }
    }

    async fn round(&mut self) -> Result<(), Interruption> {
        if !self.log.store.bucket.is_own() {
            return Err(Interruption::LeftToOthers);
        }
        self.move_foreign().await?;
        let mut aside = Vec::new();
        self.log
            .store
            .list(ASIDE, |listed| aside.push(listed))
            .await?;
        let requests: u64 = aside
            .iter()
            .map(|listed| parse_retriable(listed).map_or(1, |(name, _)| name.entries.into()))
            .sum();
        self.log
            .update(|known| known.set_aside = requests + self.immovable.len() as u64);
        self.retry(&aside).await
    }

    async fn move_foreign(&mut self) -> Result<(), Fault> {
        let foreign: Vec<_> = self.log.read(|known| {
            known
                .foreign
                .iter()
                .map(|listed| (listed.name.clone(), listed.size))
                .collect()
        });
        self.immovable
            .retain(|place| foreign.iter().any(|(foreign, _)| foreign == place));
        for (place, size) in foreign {
            if self.immovable.contains(&place) {
                continue;
            }

            let why = match size {
                ..=MAX_OBJECT_BYTES => match self.set_aside(&place, size).await {
                    Ok(()) => continue,
                    Err(error) if error.is_outage() => return Err(error),
                    Err(error) => error.to_string(),
                },
                _ => "it is too large".to_owned(),
            };
            tracing::error!(object = ?place, why, "intake.foreign: an object can't be set aside, and is ignored: remove it");
            self.immovable.insert(place);
        }
        Ok(())
    }

    async fn set_aside(&self, place: &str, size: u64) -> Result<(), Fault> {
        let Some(bytes) = self.log.store.get(place, size).await? else {
            return Ok(());
        };
        let object = Reason::Foreign.place(within(WAITING, place).unwrap_or(place));
        self.log
            .store
            .relocate(place.to_owned(), &object, bytes)
            .await?;
        tracing::error!(
            ?object,
            "intake.set_aside: hookgate did not write this object"
        );
        Ok(())
    }

    async fn retry(&mut self, aside: &[Listed]) -> Result<(), Interruption> {
        let places: HashSet<_> = aside.iter().map(|listed| &listed.name).collect();
        self.tried.retain(|place, _| places.contains(place));
        let generation = self.settler.transfer.writer.routing_table().generation;
        let is_untried = |listed: &&Listed| {
            self.tried
                .get(&listed.name)
                .is_none_or(|tried| tried.is_some_and(|tried| tried != generation))
        };

        let mut untried: Vec<_> = aside
            .iter()
            .filter(is_untried)
            .filter_map(|listed| Some((parse_retriable(listed)?, listed)))
            .collect();
        untried.sort_by_key(|((name, _), _)| *name);
        for (
            (name, reason),
            Listed {
                name: place, size, ..
            },
        ) in untried
        {
            if self.log.is_database_unavailable()
                || !self.settler.transfer.writer.startup.is_complete()
            {
                return Err(Interruption::Database);
            }

            let entries = match self.log.store.fetch(place.clone(), name, *size).await? {
                Fetched::Entries(entries) => entries,
                Fetched::Gone | Fetched::Unreadable(..) => {
                    self.tried.insert(place.clone(), None);
                    continue;
                }
            };
            if reason == Reason::Refused {
                let outcomes = self.settler.transfer.write(&entries).await;
                if outcomes.contains(&EntryOutcome::RetryLater) {
                    return Err(Interruption::Database);
                }
                if outcomes
                    .iter()
                    .any(|outcome| *outcome != EntryOutcome::Recorded)
                {
                    self.tried.insert(place.clone(), Some(generation));
                    continue;
                }
            } else {
                self.settler.settle(vec![(name, entries)]).await.end?;
            }
            self.log.store.delete(std::slice::from_ref(place)).await?;
            tracing::info!(
                object = place,
                "intake.taken_back: an object that was set aside is dealt with now"
            );

            // Count again.
            self.log.wake_maintenance.notify_one();
        }
        Ok(())
    }
}

/// The name of an object that was set aside and the reason, if another try can help.
fn parse_retriable(listed: &Listed) -> Option<(Name, Reason)> {
    let (reason, name) = Reason::parse_path(&listed.name)?;
    Name::parse(name)
        .filter(|_| !matches!(reason, Reason::Damaged | Reason::Foreign))
        .map(|name| (name, reason))
}
