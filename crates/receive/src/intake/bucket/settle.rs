//! Records the entries of downloaded log objects in the database, in order. An entry that can never be recorded is
//! copied to `aside/`, so that it does not block the log. An entry is *settled* once either has happened.

use std::sync::Arc;

use super::name::{Name, Reason};
use super::state::BucketLog;
use super::store::{CALL_TIMEOUT, Fault};
use crate::intake::log::{LogEntry, StoredEntry};
use crate::intake::transfer::{EntryOutcome, Transfer, TransferLimit, count_that_fit};

/// Why work on the log stopped before its end.
#[derive(Debug)]
pub(super) enum Interruption {
    Database,
    Bucket(Fault),
    /// The next object is left to a gateway that can read it.
    LeftToOthers,
}

impl From<Fault> for Interruption {
    fn from(fault: Fault) -> Self {
        Self::Bucket(fault)
    }
}

/// How far [`Settler::settle`] came.
#[derive(Debug)]
pub(super) struct Settled {
    /// The objects that may be deleted now.
    pub(super) objects: Vec<Name>,
    /// The objects that were written for refused entries.
    pub(super) set_aside: Vec<Name>,
    pub(super) end: Result<(), Interruption>,
}

#[derive(Debug)]
pub(super) struct Settler {
    log: Arc<BucketLog>,
    pub(super) transfer: Transfer,
    limit: TransferLimit,
    /// The object at which the last call halted, and the number of its entries that are settled. Without this, a slow
    /// database might never get to the end of a large object.
    halted_at: Option<(Name, u64)>,
}

impl Settler {
    pub(super) fn new(log: Arc<BucketLog>, transfer: Transfer, batch: (usize, usize)) -> Self {
        Self {
            log,
            transfer,
            limit: TransferLimit::new(batch),
            halted_at: None,
        }
    }

    /// Settles the objects' entries in order, until one can't be settled now.
    pub(super) async fn settle(&mut self, objects: Vec<(Name, Vec<StoredEntry>)>) -> Settled {
        let mut settled = Settled {
            objects: Vec::new(),
            set_aside: Vec::new(),
            end: Ok(()),
        };

        // Flatten the objects into one list, without the entries that the last call settled. `object_names[i]` is the
        // object that holds `entries[i]`.
        let (mut object_names, mut entries) = (Vec::new(), Vec::new());
        for (name, mut of_object) in objects {
            let first = self
                .halted_at
                .filter(|(at, _)| *at == name)
                .map_or(0, |(_, first)| first);
            of_object.retain(|stored| stored.position.0 >= first);
            settled.objects.push(name);
            object_names.resize(object_names.len() + of_object.len(), name);
            entries.extend(of_object);
        }

        let mut done = 0;
        while done < entries.len() && settled.end.is_ok() {
            let count = count_that_fit(
                entries[done..].iter().map(StoredEntry::entry),
                self.limit.now(),
            );
            let before = done;
            for outcome in self.transfer.write(&entries[done..done + count]).await {
                settled.end = match outcome {
                    EntryOutcome::Recorded => {
                        self.log.set_database_unavailable(false);
                        Ok(())
                    }
                    EntryOutcome::Unrecordable(why) => {
                        let name = self
                            .set_aside(object_names[done], &entries[done], &why)
                            .await;
                        name.map(|name| settled.set_aside.push(name))
                            .map_err(Interruption::Bucket)
                    }
                    EntryOutcome::RetryLater => Err(Interruption::Database),
                };
                if settled.end.is_err() {
                    break;
                }
                done += 1;
            }
            self.limit.adapt(count, done - before);
        }

        // If an entry is left, neither its object nor any later one may be deleted.
        self.halted_at = entries
            .get(done)
            .map(|stored| (object_names[done], stored.position.0));
        if let Some((halted_at, _)) = self.halted_at {
            settled.objects.retain(|name| *name < halted_at);
        }
        settled
    }

    async fn set_aside(
        &self,
        object_name: Name,
        stored: &StoredEntry,
        why: &str,
    ) -> Result<Name, Fault> {
        let name = object_name.for_entry(stored.position.0 as u16);
        let store = &self.log.store;
        let object = Reason::Refused.place(name);
        store
            .put(
                &object,
                store.seal(name, vec![stored.entry.clone()]).await?,
                CALL_TIMEOUT,
            )
            .await?;
        let LogEntry {
            source,
            received_at,
            ..
        } = &stored.entry;
        tracing::error!(
            %source, %received_at, why, object,
            "intake.set_aside: an entry can't be recorded; it is retried at the next start"
        );
        self.log.wake_maintenance.notify_one();
        Ok(name)
    }
}
