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

use hookgate_base::intervals::scaled;
use hookgate_net::bucket::{BucketError, OwnershipStatus};
use hookgate_store::database::{Continuity, Pools, acquire, query, with_poll_timeout};
use hookgate_store::sql::system::restore_counters::{self, ServerRun};
use sqlx::PgPool;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use location::Found;
pub use location::Location;
use owner_record::{Database, Decision, Evidence, OwnerRecord};

/// How often a record is read. One of the owner's gateways renews it about as often.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while the owner is unknown.
const UNKNOWN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A record in a bucket that stays as it is for this long has no running gateway.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a process waits for the owner's gateways to follow it or to end, before it reports the store as foreign.
const MAX_TAKEOVER_WAIT: Duration = Duration::from_secs(45);
/// How long a stop waits for the stores.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the owner's restore counter must advance to prove that it is alive. The value in a record is a few seconds
/// old, so one advance may be from before a failover.
const MIN_COUNTER_ADVANCES: usize = 2;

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
        let _ = timeout(SHUTDOWN_TIMEOUT, futures_util::future::join_all(leaving)).await;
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
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    location: Option<Arc<Location>>,
    /// The record under which the process owns the store.
    held: Option<OwnerRecord>,
    /// What was last read or written, and since when every read has found that.
    seen: Option<(Found, Instant)>,
    /// For each process of another database, the values of its restore counter that this database lacked.
    missing_counters: BTreeMap<Uuid, BTreeSet<i64>>,
    waits_since: Option<Instant>,
    /// Whether the process has ever reached its database.
    has_connected: bool,
    offline_heartbeat: Option<OfflineHeartbeat>,
}

/// A heartbeat that this process wrote before it could reach its database.
#[derive(Debug)]
struct OfflineHeartbeat {
    beat: Uuid,
    written_at: Instant,
    /// The record that was there before.
    replaced: OwnerRecord,
}

/// How a read of the record compares with the previous one. Both flags are false if there was none.
struct Observation {
    has_changed: bool,
    is_unchanged: bool,
    /// When this content was first seen.
    since: Instant,
}

impl State {
    /// Undoes this process's own heartbeat, which is no evidence that other gateways are running.
    fn without_own_heartbeat(&self, found: Found) -> Found {
        match (found, &self.offline_heartbeat) {
            (Found::Record(record), Some(own)) if record.beat == own.beat => {
                Found::Record(own.replaced.clone())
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
    fn owner_is_alive(&self) -> bool {
        self.missing_counters
            .values()
            .any(|marks| marks.len() > MIN_COUNTER_ADVANCES)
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
            state: Mutex::default(),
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

    /// Follows and renews the record, until the future is dropped. `is_empty` is for a store that no other process can fill:
    /// while it is empty, it is nobody's.
    pub async fn keep(&self, location: Location, is_empty: impl Fn() -> bool) {
        let location = Arc::new(location);
        let mut is_free = is_empty();
        self.state.lock().await.location = Some(Arc::clone(&location));
        loop {
            let place = self.continuity.place();
            let mut state = self.state.lock().await;
            match location.read().await {
                Ok(found) => {
                    let found = if is_free { Found::None } else { found };
                    if let Err(error) = self
                        .reconcile(&location, &mut state, found, is_empty())
                        .await
                    {
                        tracing::debug!(%error, "store.not_judged");
                    }
                }
                Err(error) => {
                    state.seen = None;
                    if matches!(*self.standing.borrow(), OwnershipStatus::Unknown(_)) {
                        self.standing
                            .send_replace(OwnershipStatus::Unknown(Some(error)));
                    }
                }
            }
            is_free &= state.held.is_none();
            drop(state);
            let pause = if matches!(*self.standing.borrow(), OwnershipStatus::Unknown(_)) {
                UNKNOWN_POLL_INTERVAL
            } else {
                scaled(POLL_INTERVAL)
            };

            let _ = timeout(pause, self.continuity.moved(place.as_ref())).await;
        }
    }

    /// Acts on the record that was just read: claims a store without one, renews our own, or considers a takeover.
    async fn reconcile(
        &self,
        location: &Location,
        state: &mut State,
        found: Found,
        is_empty: bool,
    ) -> sqlx::Result<()> {
        let found = state.without_own_heartbeat(found);
        let observation = state.observe(&found);
        let since = observation.since;

        let record = match found {
            Found::Record(record) => record,
            Found::Unreadable if state.held.is_none() => {
                self.mark_foreign(
                    state,
                    "a database that can't be told, because the record of its owner is damaged",
                );
                return Ok(());
            }
            Found::None | Found::Unreadable => {
                if let Some((here, _)) = self.current_database(None).await? {
                    let _ = self.start_term(location, state, here, 0).await;
                }
                return Ok(());
            }
        };

        let place = self.continuity.place();
        state.has_connected |= place.is_some();
        let is_held = state
            .held
            .as_ref()
            .is_some_and(|held| held.database.place == record.database.place);
        let is_here = place.as_ref() == Some(&record.database.place);
        if is_here || is_held && place.is_none() {
            // Of several gateways, one is enough to renew the record.
            let renews = (observation.is_unchanged || !is_held || record.has_left) && !is_empty;
            self.mark_owned(state, record.clone());
            let mut owner = record.database;
            if owner.add_addresses(&self.addresses) || renews {
                let _ = self.write(location, state, record.term, owner).await;
            }
            return Ok(());
        }

        // This gateway started during an outage, and is configured with the owner's address. It spools requests for the
        // owner, so it keeps the heartbeat going.
        let renewed_at = state
            .offline_heartbeat
            .as_ref()
            .map_or(since, |own| since.max(own.written_at));
        if place.is_none()
            && record.database.is_at(&self.addresses)
            && renewed_at.elapsed() >= scaled(POLL_INTERVAL)
        {
            let beat = Uuid::new_v4();
            state.offline_heartbeat = Some(OfflineHeartbeat {
                beat,
                written_at: Instant::now(),
                replaced: record.clone(),
            });
            let _ = location
                .write(&OwnerRecord {
                    beat,
                    has_left: false,
                    ..record
                })
                .await;
            return Ok(());
        }

        // A gateway with another address must not spool while the owner's gateways are running. Once they have stopped
        // it may, because it could be their successor with a new `database.url`.
        if !state.has_connected && !record.database.is_at(&self.addresses) {
            if record.has_left || since.elapsed() >= scaled(HEARTBEAT_TIMEOUT) {
                self.standing.send_replace(OwnershipStatus::Unknown(None));
            } else if observation.has_changed {
                self.mark_foreign(state, &describe(&record.database));
            }
        }

        self.consider_takeover(location, state, record, since).await
    }

    /// Handles a record that names another database and has not changed `since`: takes over, waits, or reports the
    /// store as foreign.
    async fn consider_takeover(
        &self,
        location: &Location,
        state: &mut State,
        record: OwnerRecord,
        since: Instant,
    ) -> sqlx::Result<()> {
        let Some((here, is_behind)) = self.current_database(Some(&record)).await? else {
            return Ok(());
        };
        if is_behind && !state.owner_is_alive() {
            state
                .missing_counters
                .entry(record.process)
                .or_default()
                .insert(record.restore_counter);
        }

        let silence = if matches!(location, Location::Folder(_)) {
            Duration::ZERO
        } else {
            scaled(HEARTBEAT_TIMEOUT)
        };

        let evidence = Evidence {
            held: state.held.as_ref(),
            is_behind,
            silence_left: silence.saturating_sub(since.elapsed()),
            owner_is_alive: state.owner_is_alive(),
        };

        match owner_record::decide(&record, &here, evidence) {
            Decision::Keep => self.mark_owned(state, record),
            Decision::TakeOver => {
                if is_behind && state.held.is_none() {
                    self.record_missing_data().await?;
                }
                let _ = self.start_term(location, state, here, record.term).await;
            }
            Decision::Wait
                if state.waits_since.get_or_insert_with(Instant::now).elapsed()
                    < scaled(MAX_TAKEOVER_WAIT) =>
            {
                state.held = None;
                self.standing.send_replace(OwnershipStatus::Unknown(None));
            }
            Decision::Wait | Decision::AskOperator if record.database.was_promoted_from(&here) => {
                self.mark_foreign(state, "a standby that was promoted from this server (after a failover, stop this server)");
            }
            Decision::Wait | Decision::AskOperator => {
                self.mark_foreign(state, &describe(&record.database))
            }
        }
        Ok(())
    }

    /// Asks the database what it is, and whether it is behind the restore counter in `record`. Returns `None` while it may not be used.
    async fn current_database(
        &self,
        record: Option<&OwnerRecord>,
    ) -> sqlx::Result<Option<(Database, bool)>> {
        if self.continuity.place().is_none() {
            return Ok(None);
        }
        let (here, is_behind) = with_poll_timeout(self.query_identity(record)).await?;
        Ok((self.continuity.place().as_ref() == Some(&here.place)).then_some((here, is_behind)))
    }

    async fn query_identity(&self, record: Option<&OwnerRecord>) -> sqlx::Result<(Database, bool)> {
        let mut conn = acquire(&self.pool).await?;
        let place: ServerRun = restore_counters::read_incarnation(&mut conn).await?.1.place;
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

        let is_behind = match record {
            Some(record) => {
                restore_counters::read_counter(&mut conn, record.process).await?
                    < record.restore_counter
            }
            None => false,
        };
        Ok((here, is_behind))
    }

    /// Begins a term after `term`. The store is this database's even if the record can't be written: a log must be emptied
    /// also from a full disk, and the next round writes again.
    async fn start_term(
        &self,
        location: &Location,
        state: &mut State,
        here: Database,
        term: u64,
    ) -> Result<(), BucketError> {
        let term = term
            .max(state.held.as_ref().map_or(0, |held| held.term))
            .saturating_add(1);
        self.mark_owned(state, self.new_record(term, here.clone()));
        self.write(location, state, term, here).await
    }

    /// Records that this database lacks data that the previous owner has already drained from the store.
    async fn record_missing_data(&self) -> sqlx::Result<()> {
        let (process, _) = self.continuity.counter();
        with_poll_timeout(query(&self.pool, async |conn| {
            restore_counters::record_behind(conn, process).await
        }))
        .await
    }

    fn new_record(&self, term: u64, database: Database) -> OwnerRecord {
        let (process, restore_counter) = self.continuity.counter();
        OwnerRecord {
            term,
            database,
            process,
            restore_counter,
            beat: Uuid::new_v4(),
            has_left: false,
        }
    }

    async fn write(
        &self,
        location: &Location,
        state: &mut State,
        term: u64,
        owner: Database,
    ) -> Result<(), BucketError> {
        let record = self.new_record(term, owner);
        location
            .write(&record)
            .await
            .inspect_err(|error| tracing::debug!(%error, "store.deed_not_written"))?;
        state.seen = Some((Found::Record(record), Instant::now()));
        Ok(())
    }

    fn mark_owned(&self, state: &mut State, record: OwnerRecord) {
        (state.held, state.missing_counters, state.waits_since) =
            (Some(record), BTreeMap::new(), None);
        if matches!(
            self.standing.send_replace(OwnershipStatus::Own),
            OwnershipStatus::Foreign(_)
        ) {
            tracing::info!("store.own: {} belongs to this database now", self.name);
        }
    }

    fn mark_foreign(&self, state: &mut State, owner: &str) {
        state.held = None;
        let sentence = self.foreign_message(owner);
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

    fn foreign_message(&self, owner: &str) -> Arc<str> {
        format!("{} belongs to {owner}", self.name).into()
    }

    async fn leave(&self) {
        let state = self.state.lock().await;
        if let (Some(location), Some(held)) = (&state.location, &state.held) {
            let _ = location
                .write(&OwnerRecord {
                    has_left: true,
                    ..self.new_record(held.term, held.database.clone())
                })
                .await;
        }
    }

    /// Gives the store to this database, at an operator's request.
    pub async fn take_over(&self) -> Result<(), OwnershipError> {
        let mut state = self.state.lock().await;
        let location = state.location.clone().ok_or(sqlx::Error::PoolTimedOut)?;
        let record = match location.read().await? {
            Found::Record(record) => Some(record),
            Found::None | Found::Unreadable => None,
        };
        let (here, is_behind) = self
            .current_database(record.as_ref())
            .await?
            .ok_or(sqlx::Error::PoolTimedOut)?;
        if is_behind {
            self.record_missing_data().await?;
        }
        let term = record.map_or(0, |record| record.term).saturating_add(1);
        self.write(&location, &mut state, term, here.clone())
            .await?;
        self.mark_owned(&mut state, self.new_record(term, here));
        Ok(())
    }

    /// Judges the store once, for a command that runs no gateway and so can't wait for proof.
    pub async fn check_once(&self, location: &Location) -> Result<(), OwnershipError> {
        let standing = match (location.read().await?, self.query_identity(None).await?) {
            (Found::Record(record), (here, _)) if !here.continues(&record.database) => {
                OwnershipStatus::Foreign(self.foreign_message(&describe(&record.database)))
            }
            _ => OwnershipStatus::Own,
        };
        self.standing.send_replace(standing);
        Ok(())
    }
}

fn describe(owner: &Database) -> String {
    format!(
        "another database, which was at {}",
        owner.addresses.join(" or ").escape_debug()
    )
}

/// Why the owner of a store could not be checked or changed.
#[derive(Debug, thiserror::Error)]
pub enum OwnershipError {
    #[error(transparent)]
    Store(#[from] BucketError),
    #[error("the database failed")]
    Database(#[from] sqlx::Error),
}
