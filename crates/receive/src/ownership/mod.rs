//! Keeps a gateway that runs on a copy of the database away from the original's *stores*: its intake logs and archive.
//!
//! In a restore drill, the copy has the same ids as the original, and its gateway has the same configuration. That
//! gateway could drain or delete production data. So each store contains an *owner record* that names its database, and
//! that database's gateways rewrite it as a heartbeat. This file reads and renews the record. `owner_record.rs` decides
//! whether another database may take over, as it must after a failover.
//!
//! Promise: a process records, changes or deletes nothing in a store until the record names its database, or an operator
//! has approved a takeover.

mod location;
mod owner_record;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hookgate_net::bucket::{BucketError, OwnershipStatus};
use hookgate_store::database::{Continuity, Pools, acquire, polled, query};
use hookgate_store::sql::system::restore_counters::{self, Whereabouts};
use sqlx::PgPool;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use location::Found;
pub use location::Shelf;
use owner_record::{Database, Deed, Evidence, Verdict};

/// How often a deed is read. One of the owner's gateways renews it about as often.
const ROUND: Duration = Duration::from_secs(5);
/// The interval while the owner is unknown.
const IN_DOUBT: Duration = Duration::from_secs(1);
/// A deed in a bucket that stays as it is for this long has no running gateway.
const SILENCE: Duration = Duration::from_secs(15);
/// How long a process waits for the owner's gateways to follow it or to end, before it reports the store as foreign.
const PATIENCE: Duration = Duration::from_secs(45);
/// How long a stop waits for the stores.
const LEAVING: Duration = Duration::from_secs(1);
/// How often the owner's restore counter must advance to prove that it is alive. The value in a record is a few seconds
/// old, so one advance may be from before a failover.
const ADVANCES: usize = 2;

/// The stores of a process.
#[derive(Debug, Clone, Default)]
pub struct Stores {
    pub folder: Option<Arc<Ownership>>,
    pub bucket: Option<Arc<Ownership>>,
    pub archive: Option<Arc<Ownership>>,
}

impl Stores {
    /// Tells the next gateway that this one has stopped, which saves it a wait if Postgres is restarted meanwhile.
    pub async fn leave(&self) {
        let leaving = [&self.bucket, &self.archive]
            .into_iter()
            .flatten()
            .map(|store| store.leave());
        let _ = timeout(LEAVING, futures_util::future::join_all(leaving)).await;
    }

    /// Those that belong to another database, each with a sentence that says so.
    pub fn foreign(&self) -> impl Iterator<Item = (&Ownership, Arc<str>)> {
        let all = [&self.folder, &self.bucket, &self.archive]
            .into_iter()
            .flatten();
        all.filter_map(|store| match &*store.standing.borrow() {
            OwnershipStatus::Foreign(sentence) => Some((&**store, Arc::clone(sentence))),
            OwnershipStatus::Unknown(_) | OwnershipStatus::Own => None,
        })
    }
}

/// Whether one store belongs to this process's database.
#[derive(Debug)]
pub struct Ownership {
    /// The option that names the store.
    pub option: &'static str,
    /// The store, for messages.
    name: String,
    pool: PgPool,
    continuity: Arc<Continuity>,
    addresses: Vec<String>,
    standing: watch::Sender<OwnershipStatus>,
    memory: Mutex<Memory>,
}

#[derive(Debug, Default)]
struct Memory {
    shelf: Option<Arc<Shelf>>,
    /// The deed under which the process owns the store.
    held: Option<Deed>,
    /// What was last read or written, and since when every read has found that.
    seen: Option<(Found, Instant)>,
    /// For each process of another database, the values of its restore counter that this database lacked.
    lacked: BTreeMap<Uuid, BTreeSet<i64>>,
    waits_since: Option<Instant>,
    /// Whether the process has ever reached its database.
    has_met: bool,
    stood_in: Option<OfflineHeartbeat>,
}

/// A heartbeat that this process wrote before it could reach its database.
#[derive(Debug)]
struct OfflineHeartbeat {
    beat: Uuid,
    written_at: Instant,
    /// The record that was there before.
    replaced: Deed,
}

/// How a read of the record compares with the previous one. Both flags are false if there was none.
struct Observation {
    has_changed: bool,
    is_unchanged: bool,
    /// When this content was first seen.
    since: Instant,
}

impl Memory {
    /// Undoes this process's own heartbeat, which is no evidence that other gateways are running.
    fn without_own_heartbeat(&self, found: Found) -> Found {
        match (found, &self.stood_in) {
            (Found::Deed(deed), Some(own)) if deed.beat == own.beat => {
                Found::Deed(own.replaced.clone())
            }
            (found, _) => found,
        }
    }

    fn observe(&mut self, found: &Found) -> Observation {
        let observation = match &self.seen {
            Some((seen, since)) if seen == found => Observation {
                has_changed: false,
                is_unchanged: true,
                since: *since,
            },
            previous => Observation {
                has_changed: previous.is_some(),
                is_unchanged: false,
                since: Instant::now(),
            },
        };

        self.seen = Some((found.clone(), observation.since));
        observation
    }

    /// Whether the owner keeps receiving writes that this database lacks. If so, this database is a copy.
    fn lives_beside(&self) -> bool {
        self.lacked.values().any(|marks| marks.len() > ADVANCES)
    }
}

impl Ownership {
    pub fn new(option: &'static str, name: String, pools: &Pools) -> Arc<Self> {
        Arc::new(Self {
            option,
            name,
            pool: pools.operator.clone(),
            continuity: Arc::clone(&pools.continuity),
            addresses: pools.addresses.clone(),
            standing: watch::Sender::new(OwnershipStatus::Unknown(None)),
            memory: Mutex::default(),
        })
    }

    pub fn standing(&self) -> watch::Receiver<OwnershipStatus> {
        self.standing.subscribe()
    }

    pub fn is_foreign(&self) -> bool {
        matches!(*self.standing.borrow(), OwnershipStatus::Foreign(_))
    }

    /// Waits until the store is known to belong to this database.
    pub(crate) async fn owned(&self) {
        // `self` owns the channel's sender, so the wait can't fail.
        let _ = self
            .standing()
            .wait_for(|standing| matches!(standing, OwnershipStatus::Own))
            .await;
    }

    /// Follows and renews the deed, until the future is dropped. `is_empty` is for a store that no other process can fill:
    /// while it is empty, it is nobody's.
    pub async fn keep(&self, shelf: Shelf, is_empty: impl Fn() -> bool) {
        let shelf = Arc::new(shelf);
        let mut is_free = is_empty();
        self.memory.lock().await.shelf = Some(Arc::clone(&shelf));
        loop {
            let place = self.continuity.place();
            let mut memory = self.memory.lock().await;
            match shelf.read().await {
                Ok(found) => {
                    let found = if is_free { Found::None } else { found };
                    if let Err(error) = self.round(&shelf, &mut memory, found, is_empty()).await {
                        tracing::debug!(%error, "store.not_judged");
                    }
                }
                Err(error) => {
                    memory.seen = None;
                    if matches!(*self.standing.borrow(), OwnershipStatus::Unknown(_)) {
                        self.standing
                            .send_replace(OwnershipStatus::Unknown(Some(error)));
                    }
                }
            }
            is_free &= memory.held.is_none();
            drop(memory);
            let pause = if matches!(*self.standing.borrow(), OwnershipStatus::Unknown(_)) {
                IN_DOUBT
            } else {
                ROUND
            };
            let _ = timeout(pause, self.continuity.moved(place.as_ref())).await;
        }
    }

    /// Acts on the record that was just read: claims a store without one, renews our own, or considers a takeover.
    async fn round(
        &self,
        shelf: &Shelf,
        memory: &mut Memory,
        found: Found,
        is_empty: bool,
    ) -> sqlx::Result<()> {
        let found = memory.without_own_heartbeat(found);
        let observation = memory.observe(&found);
        let since = observation.since;

        let deed = match found {
            Found::Deed(deed) => deed,
            Found::Unreadable if memory.held.is_none() => {
                self.lose(
                    memory,
                    "a database that can't be told, because the record of its owner is damaged",
                );
                return Ok(());
            }
            Found::None | Found::Unreadable => {
                if let Some((here, _)) = self.here(None).await? {
                    let _ = self.succeed(shelf, memory, here, 0).await;
                }
                return Ok(());
            }
        };
        let place = self.continuity.place();
        memory.has_met |= place.is_some();
        let is_held = memory
            .held
            .as_ref()
            .is_some_and(|held| held.database.place == deed.database.place);
        let is_here = place.as_ref() == Some(&deed.database.place);
        if is_here || is_held && place.is_none() {
            // Of several gateways, one is enough to renew the deed.
            let renews = (observation.is_unchanged || !is_held || deed.has_left) && !is_empty;
            self.own(memory, deed.clone());
            let mut owner = deed.database;
            if owner.add_addresses(&self.addresses) || renews {
                let _ = self.write(shelf, memory, deed.term, owner).await;
            }
            return Ok(());
        }
        // This gateway started during an outage, and is configured with the owner's address. It spools requests for the
        // owner, so it keeps the heartbeat going.
        let renewed_at = memory
            .stood_in
            .as_ref()
            .map_or(since, |own| since.max(own.written_at));
        if place.is_none() && deed.database.is_at(&self.addresses) && renewed_at.elapsed() >= ROUND
        {
            let beat = Uuid::new_v4();
            memory.stood_in = Some(OfflineHeartbeat {
                beat,
                written_at: Instant::now(),
                replaced: deed.clone(),
            });
            let _ = shelf
                .write(&Deed {
                    beat,
                    has_left: false,
                    ..deed
                })
                .await;
            return Ok(());
        }
        // A gateway with another address must not spool while the owner's gateways are running. Once they have stopped
        // it may, because it could be their successor with a new `database.url`.
        if !memory.has_met && !deed.database.is_at(&self.addresses) {
            if deed.has_left || since.elapsed() >= SILENCE {
                self.standing.send_replace(OwnershipStatus::Unknown(None));
            } else if observation.has_changed {
                self.lose(memory, &described(&deed.database));
            }
        }

        self.consider_takeover(shelf, memory, deed, since).await
    }

    /// Handles a record that names another database and has not changed `since`: takes over, waits, or reports the
    /// store as foreign.
    async fn consider_takeover(
        &self,
        shelf: &Shelf,
        memory: &mut Memory,
        deed: Deed,
        since: Instant,
    ) -> sqlx::Result<()> {
        let Some((here, is_behind)) = self.here(Some(&deed)).await? else {
            return Ok(());
        };
        if is_behind && !memory.lives_beside() {
            memory
                .lacked
                .entry(deed.process)
                .or_default()
                .insert(deed.mark);
        }
        let silence = if matches!(shelf, Shelf::Folder(_)) {
            Duration::ZERO
        } else {
            SILENCE
        };
        let evidence = Evidence {
            held: memory.held.as_ref(),
            is_behind,
            silence_left: silence.saturating_sub(since.elapsed()),
            lives_beside: memory.lives_beside(),
        };
        match owner_record::judge(&deed, &here, evidence) {
            Verdict::Keep => self.own(memory, deed),
            Verdict::Succeed => {
                if is_behind && memory.held.is_none() {
                    self.note_behind().await?;
                }
                let _ = self.succeed(shelf, memory, here, deed.term).await;
            }
            Verdict::Wait
                if memory
                    .waits_since
                    .get_or_insert_with(Instant::now)
                    .elapsed()
                    < PATIENCE =>
            {
                memory.held = None;
                self.standing.send_replace(OwnershipStatus::Unknown(None));
            }
            Verdict::Wait | Verdict::Ask if deed.database.was_promoted_from(&here) => {
                self.lose(memory, "a standby that was promoted from this server (after a failover, stop this server)");
            }
            Verdict::Wait | Verdict::Ask => self.lose(memory, &described(&deed.database)),
        }
        Ok(())
    }

    /// Asks the database what it is, and whether it is behind the restore counter in `deed`. Returns `None` while it may not be used.
    async fn here(&self, deed: Option<&Deed>) -> sqlx::Result<Option<(Database, bool)>> {
        if self.continuity.place().is_none() {
            return Ok(None);
        }
        let (here, is_behind) = polled(self.ask(deed)).await?;
        Ok((self.continuity.place().as_ref() == Some(&here.place)).then_some((here, is_behind)))
    }

    async fn ask(&self, deed: Option<&Deed>) -> sqlx::Result<(Database, bool)> {
        let mut conn = acquire(&self.pool).await?;
        let place: Whereabouts = restore_counters::look(&mut conn).await?.1.place;
        let (cluster, timeline) = (
            restore_counters::cluster(&mut conn).await?,
            restore_counters::timeline(&mut conn).await?,
        );
        let here = Database {
            place,
            cluster,
            timeline,
            addresses: self.addresses.clone(),
        };
        let is_behind = match deed {
            Some(deed) => restore_counters::mark(&mut conn, deed.process).await? < deed.mark,
            None => false,
        };
        Ok((here, is_behind))
    }

    /// Begins a term after `term`. The store is this database's even if the deed can't be written: a log must be emptied
    /// also from a full disk, and the next round writes again.
    async fn succeed(
        &self,
        shelf: &Shelf,
        memory: &mut Memory,
        here: Database,
        term: u64,
    ) -> Result<(), BucketError> {
        let term = term
            .max(memory.held.as_ref().map_or(0, |held| held.term))
            .saturating_add(1);
        self.own(memory, self.deed(term, here.clone()));
        self.write(shelf, memory, term, here).await
    }

    /// Records that this database lacks data that the previous owner has already drained from the store.
    async fn note_behind(&self) -> sqlx::Result<()> {
        let (process, _) = self.continuity.mark();
        polled(query(&self.pool, async |conn| {
            restore_counters::note_behind(conn, process).await
        }))
        .await
    }

    fn deed(&self, term: u64, database: Database) -> Deed {
        let (process, mark) = self.continuity.mark();
        Deed {
            term,
            database,
            process,
            mark,
            beat: Uuid::new_v4(),
            has_left: false,
        }
    }

    async fn write(
        &self,
        shelf: &Shelf,
        memory: &mut Memory,
        term: u64,
        owner: Database,
    ) -> Result<(), BucketError> {
        let deed = self.deed(term, owner);
        shelf
            .write(&deed)
            .await
            .inspect_err(|error| tracing::debug!(%error, "store.deed_not_written"))?;
        memory.seen = Some((Found::Deed(deed), Instant::now()));
        Ok(())
    }

    fn own(&self, memory: &mut Memory, deed: Deed) {
        (memory.held, memory.lacked, memory.waits_since) = (Some(deed), BTreeMap::new(), None);
        if matches!(
            self.standing.send_replace(OwnershipStatus::Own),
            OwnershipStatus::Foreign(_)
        ) {
            tracing::info!("store.own: {} belongs to this database now", self.name);
        }
    }

    fn lose(&self, memory: &mut Memory, owner: &str) {
        memory.held = None;
        let sentence = self.sentence(owner);
        if !matches!(
            self.standing
                .send_replace(OwnershipStatus::Foreign(Arc::clone(&sentence))),
            OwnershipStatus::Foreign(_)
        ) {
            tracing::error!(
                "store.foreign: {sentence}, so this gateway leaves it alone; see `hookgate status`"
            );
        }
    }

    fn sentence(&self, owner: &str) -> Arc<str> {
        format!("{} belongs to {owner}", self.name).into()
    }

    async fn leave(&self) {
        let memory = self.memory.lock().await;
        if let (Some(shelf), Some(held)) = (&memory.shelf, &memory.held) {
            let _ = shelf
                .write(&Deed {
                    has_left: true,
                    ..self.deed(held.term, held.database.clone())
                })
                .await;
        }
    }

    /// Gives the store to this database, at an operator's request.
    pub async fn take_over(&self) -> Result<(), NotTaken> {
        let mut memory = self.memory.lock().await;
        let shelf = memory.shelf.clone().ok_or(sqlx::Error::PoolTimedOut)?;
        let deed = match shelf.read().await? {
            Found::Deed(deed) => Some(deed),
            Found::None | Found::Unreadable => None,
        };
        let (here, is_behind) = self
            .here(deed.as_ref())
            .await?
            .ok_or(sqlx::Error::PoolTimedOut)?;
        if is_behind {
            self.note_behind().await?;
        }
        let term = deed.map_or(0, |deed| deed.term).saturating_add(1);
        self.write(&shelf, &mut memory, term, here.clone()).await?;
        self.own(&mut memory, self.deed(term, here));
        Ok(())
    }

    /// Judges the store once, for a command that runs no gateway and so can't wait for proof.
    pub async fn glance(&self, shelf: &Shelf) -> Result<(), NotTaken> {
        let standing = match (shelf.read().await?, self.ask(None).await?) {
            (Found::Deed(deed), (here, _)) if !here.continues(&deed.database) => {
                OwnershipStatus::Foreign(self.sentence(&described(&deed.database)))
            }
            _ => OwnershipStatus::Own,
        };
        self.standing.send_replace(standing);
        Ok(())
    }
}

fn described(owner: &Database) -> String {
    format!(
        "another database, which was at {}",
        owner.addresses.join(" or ").escape_debug()
    )
}

/// Why the owner of a store could not be checked or changed.
#[derive(Debug, thiserror::Error)]
pub enum NotTaken {
    #[error(transparent)]
    Store(#[from] BucketError),
    #[error("the database failed")]
    Database(#[from] sqlx::Error),
}
