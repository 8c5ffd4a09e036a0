//! Recovers missing events, oldest first, by a resend or by fetching them.
//!
//! Promise: an event stays missing until it has a receipt, was erased, or is reported in a gap. What a provider says of a
//! resend counts for nothing.

mod attempt;
pub(crate) mod strategy;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant};

use hookgate_receive::producers::fetched::{Admission, Fetched};
use hookgate_store::sql::ordering::listed_order;
use hookgate_store::sql::requests::missing::stop_awaiting;
use hookgate_store::sql::storable;
use sqlx::PgConnection;

use crate::api::Webhook;
use crate::api::client::ErrorKind;
use crate::compare::classify::unknown_to;
use crate::compare::window::Bound;
use crate::recover::attempt::AttemptOutcome;
use crate::recover::strategy::{RESEND_TIMEOUT, RecoveryMethod, backoff};
use crate::sql::missing::{self, Due, Postponed};
use crate::sql::{gaps, passes, sources};
use crate::turn::{MAX_TEXT_BYTES, Turn, TurnError};
use crate::webhooks::attribution::Uncertainty;

/// Progress is committed after this many events, or after this time.
const MAX_BATCH_SIZE: i64 = 250;
const MAX_BATCH_TIME: Duration = Duration::from_secs(1);
/// The most bytes of listed payloads that a turn holds, to save a request for each.
const MAX_CACHED_BYTES: usize = 32 << 20;
/// Fetched events are recorded together, once they have this many bytes or the batch ends.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// The longest wait between two tries of one event.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3600);
/// After this many tries, an event that fails the turn lets the others go first.
const TRIES_IN_PLACE: i32 = 3;
const NOT_ARRIVED: &str = "the provider sent it again, but it did not arrive: check that the source's URL can be \
                           reached, and see `hookgate refusals`";

/// What a turn knows beyond the rows.
#[derive(Default)]
pub(crate) struct Recovery {
    kept: HashMap<[u8; 16], Webhook>,
    kept_bytes: usize,
    /// When the present batch began.
    pub(crate) batch_at: Option<Instant>,
    pub(crate) has_resend_arrived: bool,
    pub(crate) has_resend_failed: bool,
    /// Whether a comparison was given up, whose failure must stay reported.
    pub(crate) follows_failure: bool,
}

impl Recovery {
    pub(crate) fn keep(&mut self, key: [u8; 16], webhook: Webhook) {
        if self.kept_bytes + webhook.body.len() <= MAX_CACHED_BYTES && !self.kept.contains_key(&key)
        {
            self.kept_bytes += webhook.body.len();
            self.kept.insert(key, webhook);
        }
    }

    pub(crate) fn take(&mut self, key: &[u8; 16]) -> Option<Webhook> {
        self.kept
            .remove(key)
            .inspect(|webhook| self.kept_bytes -= webhook.body.len())
    }
}

/// What a batch changes.
#[derive(Default)]
struct Progress {
    postponed: Vec<Postponed>,
    /// Events that are to be dropped, and whether their arrival may be repair's doing.
    needless: Vec<([u8; 16], bool)>,
    lost: BTreeMap<String, Vec<[u8; 16]>>,
    uncertain: BTreeMap<Uncertainty, Vec<[u8; 16]>>,
    has_progressed: bool,
}

impl Progress {
    /// Notes a try that has fetched nothing. Returns how long the next event must wait.
    fn record(
        &mut self,
        due: &Due,
        tried: Result<AttemptOutcome, TurnError>,
    ) -> Result<Duration, TurnError> {
        let wait = backoff(RESEND_TIMEOUT, due.tries, MAX_RETRY_DELAY);
        let tried = tried.inspect_err(|turn_error| match turn_error {
            // A limit or wrong credentials are no fault of this event.
            TurnError::Api(error)
                if matches!(error.kind(), ErrorKind::Limited | ErrorKind::Credentials) => {}
            TurnError::Api(_) | TurnError::Unreached(_) if due.tries >= TRIES_IN_PLACE => {
                self.postpone(due, wait, false, Some(&turn_error.text()));
            }
            _ => self.postpone(due, Duration::ZERO, false, None),
        })?;

        match tried {
            AttemptOutcome::Resent(unfetched) => {
                let also = unfetched
                    .map(|why| format!("it can't be fetched ({why}), and "))
                    .unwrap_or_default();
                let problem = (due.resends > 0).then(|| also + NOT_ARRIVED);
                self.has_progressed = true;
                self.postpone(
                    due,
                    backoff(RESEND_TIMEOUT, due.resends, MAX_RETRY_DELAY),
                    true,
                    problem.as_deref(),
                );
            }
            AttemptOutcome::Fetched(_) => {}
            AttemptOutcome::Uncertain(uncertainty) => self
                .uncertain
                .entry(uncertainty)
                .or_default()
                .push(due.event.key),
            AttemptOutcome::Later(why) => self.postpone(due, wait, false, Some(&why)),
            AttemptOutcome::Never(why) => self.lost.entry(why).or_default().push(due.event.key),
            AttemptOutcome::Paced(wait) => return Ok(wait),
        }
        Ok(Duration::ZERO)
    }

    fn postpone(&mut self, due: &Due, wait: Duration, was_resent: bool, problem: Option<&str>) {
        let problem = problem.map(|problem| storable(problem, MAX_TEXT_BYTES));
        self.postponed.push(Postponed {
            key: due.event.key,
            wait,
            was_resent,
            problem,
        });
    }
}

impl Turn<'_> {
    /// Drops the events that have arrived since the last turn, and gives up those that have become too old.
    pub(crate) async fn review(&mut self) -> Result<(), TurnError> {
        let source = self.claim.source;
        let (mut tx, source_state) = self.begin().await?;
        self.settle(&mut tx, true, &[]).await?;
        if let Ok(api) = self.api() {
            api.client
                .resume(&sources::paces(&mut tx, source).await?, source_state.now);
            let retention = Bound::from_retention(
                source_state.now,
                api.abilities.keeps,
                sources::receipts_from(&mut tx).await?,
            );
            let old = missing::older(&mut tx, source, retention.at).await?;
            self.give_up(
                &mut tx,
                &old,
                &format!("they were not recovered in time, and {}", retention.why),
            )
            .await?;
        }
        Ok(tx.commit().await?)
    }

    /// Tries the next batch of events. Returns how long it takes until more are due, or `None` if none is missing.
    pub(crate) async fn recover(&mut self) -> Result<Option<Duration>, TurnError> {
        let source = self.claim.source;
        let (mut tx, _) = self.begin().await?;
        self.settle(&mut tx, false, &[]).await?;
        let batch = missing::take(&mut tx, source, MAX_BATCH_SIZE).await?;
        if batch.is_empty() {
            passes::end_recovering(&mut tx, source, None).await?;
            let wait = missing::wait(&mut tx, source).await?;
            listed_order::delete_unneeded(&mut tx, source).await?;
            tx.commit().await?;
            return Ok(wait);
        }
        tx.commit().await?;

        let absent = self.absent(&batch).await?;
        let mut progress = Progress::default();
        let (batch, known): (Vec<Due>, Vec<Due>) = batch
            .into_iter()
            .partition(|due| absent.contains(&due.event.key));
        progress
            .needless
            .extend(known.iter().map(|due| (due.event.key, due.resends > 0)));

        let tried = self.try_batch(&batch, &mut progress).await;
        self.store(progress).await?;
        tried.map(Some)
    }

    /// The events that have reached neither the source, nor another that has had their webhook.
    async fn absent(&mut self, batch: &[Due]) -> Result<HashSet<[u8; 16]>, TurnError> {
        let snapshot = self.recent_snapshot(Duration::MAX).await?;
        let (mut tx, _) = self.begin().await?;
        let mut absent = HashSet::new();
        for endpoint in batch
            .iter()
            .map(|due| &due.event.endpoint)
            .collect::<HashSet<_>>()
        {
            let own = batch.iter().filter(|due| due.event.endpoint == *endpoint);
            let events = own
                .map(|due| (due.event.key, due.event.happened_at))
                .collect();
            let sources = [vec![self.claim.source], snapshot.receivers(endpoint)].concat();
            absent.extend(unknown_to(&mut tx, &sources, events).await?);
        }
        tx.commit().await?;
        Ok(absent)
    }

    /// Returns how long the next batch must wait.
    async fn try_batch(
        &mut self,
        batch: &[Due],
        progress: &mut Progress,
    ) -> Result<Duration, TurnError> {
        let began = *self.recovery.batch_at.insert(Instant::now());
        let mut fetched = Vec::new();
        let mut bytes = 0;
        let mut outcome = Ok(Duration::ZERO);
        for due in batch {
            match self.try_event(due, None).await {
                Ok(AttemptOutcome::Fetched(webhook)) => {
                    bytes += webhook.body.len();
                    fetched.push((due, webhook));
                }
                tried => outcome = progress.record(due, tried),
            }
            // The next event's resend would overtake those that wait here.
            if !fetched.is_empty()
                && self.situation(0)?.methods().first() == Some(&RecoveryMethod::Resend)
            {
                self.record(&std::mem::take(&mut fetched), progress).await?;
            }
            if !matches!(outcome, Ok(Duration::ZERO))
                || bytes >= MAX_BATCH_BYTES
                || began.elapsed() >= MAX_BATCH_TIME
            {
                break;
            }
        }
        if !fetched.is_empty() {
            self.record(&fetched, progress).await?;
        }
        outcome
    }

    async fn record(
        &mut self,
        fetched: &[(&Due, Webhook)],
        progress: &mut Progress,
    ) -> Result<(), TurnError> {
        // The source may have been disabled or deleted while the provider answered.
        self.begin().await?.0.commit().await?;
        let mut events = Vec::new();
        for (Due { event, .. }, Webhook { headers, body }) in fetched {
            events.push(Fetched {
                key: &event.event_id,
                happened_at: event.happened_at,
                headers,
                body: body.clone(),
            });
        }

        let outcomes = self
            .resources
            .receiving
            .record_fetched(&self.claim.name, events)
            .await;
        for (n, outcome) in outcomes
            .map_err(|_| TurnError::NotRecorded)?
            .into_iter()
            .enumerate()
        {
            let due = fetched[n].0;
            match outcome.map_err(|_| TurnError::NotRecorded)? {
                // Its receipt removes it.
                Admission::Recorded(_) => {
                    progress.has_progressed = true;
                    progress.postpone(
                        due,
                        backoff(RESEND_TIMEOUT, due.tries, MAX_RETRY_DELAY),
                        false,
                        None,
                    );
                }
                Admission::Known | Admission::Handshake => {
                    progress.needless.push((due.event.key, due.resends > 0))
                }
                Admission::Refused(why) => {
                    _ = progress.record(due, self.try_event(due, Some(&why)).await)?
                }
            }
        }
        Ok(())
    }

    /// Transaction: all that a batch has changed commits together with the count of recovered events.
    async fn store(&mut self, progress: Progress) -> Result<(), TurnError> {
        let source = self.claim.source;
        let (mut tx, source_state) = self.begin().await?;
        missing::postpone(&mut tx, source, &progress.postponed).await?;
        for (reason, keys) in &progress.lost {
            self.give_up(&mut tx, keys, reason).await?;
        }
        for (uncertainty, keys) in &progress.uncertain {
            self.mark_uncertain(&mut tx, keys, uncertainty).await?;
        }
        self.store_paces(&mut tx, source_state.now).await?;
        self.settle(&mut tx, false, &progress.needless).await?;
        if progress.has_progressed && !self.recovery.follows_failure && source_state.failures > 0 {
            sources::record_progress(&mut tx, source, true).await?;
        }
        passes::end_recovering(&mut tx, source, None).await?;
        Ok(tx.commit().await?)
    }

    /// Drops the events that have arrived or are `needless`, and counts those that repair has brought.
    async fn settle(
        &mut self,
        tx: &mut PgConnection,
        all: bool,
        needless: &[([u8; 16], bool)],
    ) -> sqlx::Result<()> {
        let source = self.claim.source;
        let arrived = missing::delete_arrived(tx, source, all).await?;
        let keys: Vec<_> = arrived
            .iter()
            .map(|event| event.key)
            .chain(needless.iter().map(|(key, _)| *key))
            .collect();
        if keys.is_empty() {
            return Ok(());
        }

        missing::forget(tx, source, &keys).await?;
        stop_awaiting(tx, source, &keys).await?;
        for key in &keys {
            self.recovery.take(key);
        }
        self.recovery.has_resend_arrived |= arrived.iter().any(|event| event.was_resent);
        if arrived.iter().any(|event| event.was_lost) {
            gaps::recount(tx, source).await?;
        }

        let recovered: Vec<_> = arrived
            .iter()
            .filter(|event| event.was_tried && !needless.contains(&(event.key, false)))
            .collect();
        let events = recovered.len();
        if events > 0 {
            let were_missed = recovered.iter().any(|event| !event.was_in_flight);
            sources::count_recovered(tx, source, events as i64, were_missed).await?;
            tracing::info!(source = self.claim.name, events, "repair.recovered");
        }
        Ok(())
    }

    async fn give_up(
        &self,
        tx: &mut PgConnection,
        keys: &[[u8; 16]],
        reason: &str,
    ) -> sqlx::Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        let reason = storable(reason, MAX_TEXT_BYTES);
        gaps::add_events(tx, self.claim.source, keys, &reason, None).await?;
        tracing::error!(
            source = self.claim.name,
            events = keys.len(),
            reason,
            "repair.gap: events can't be recovered"
        );
        gaps::recount(tx, self.claim.source).await
    }
}
