//! Does a source's due work under a lease: comparisons (`compare`) and the recovery of events (`recover`).
//!
//! Promise: a turn may end at any moment, and the next one goes on from its rows. Each transaction checks the lease, so a
//! frozen turn changes nothing when it wakes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use hookgate_base::intervals::scaled;
use hookgate_store::database::{begin, with_timeout, without_rows};
use hookgate_store::lease::Lease;
use hookgate_store::outage;
use hookgate_store::sql::storable;
use sqlx::{PgConnection, Postgres, Transaction};

use crate::PacedApi;
use crate::api::client::{ApiError, ErrorKind};
use crate::recover::Recovery;
use crate::recover::strategy::{RESEND_TIMEOUT, backoff};
use crate::scheduler::TurnResources;
use crate::sql::passes;
use crate::sql::sources::{self, Claim, SourceState};
use crate::target::Target;
use crate::webhooks::snapshot::Snapshot;

/// How often a turn looks whether resent webhooks have arrived.
const TICK: Duration = Duration::from_millis(200);
/// While events are missing, a source gets a turn this often, to notice those that have arrived.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// After this long, a turn makes room for other sources.
const MAX_TURN_DURATION: Duration = Duration::from_secs(600);
/// A turn that has begun no transaction for this long waits on a dead connection.
const STALL_TIMEOUT: Duration = Duration::from_secs(900);
const FIRST_WAIT: Duration = Duration::from_secs(1);
/// Providers disable an endpoint to which they fail again and again.
const FIRST_WAIT_UNREACHED: Duration = Duration::from_secs(60);
/// How long and how often a new source looks for a webhook that moves in: by default for four hours, twice a minute.
const WATCHED_INTERVALS: u32 = 16;
const POLLS_PER_INTERVAL: u32 = 30;
/// The most bytes of a provider's text that are stored.
pub(crate) const MAX_TEXT_BYTES: usize = 2000;

/// Why a turn can't go on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TurnError {
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The provider tried to send an event again, and failed.
    #[error(transparent)]
    Unreached(ApiError),
    /// Only an operator can fix it.
    #[error("{0}")]
    SetUp(String),
    #[error("a fetched event could not be recorded: see `hookgate status`")]
    NotRecorded,
    #[error("the database failed: {}", without_rows(.0))]
    Database(#[from] sqlx::Error),
    /// Another turn has begun, or may have.
    #[error("another gateway has taken over")]
    Fenced,
}

impl TurnError {
    pub(crate) fn text(&self) -> String {
        storable(&self.to_string(), MAX_TEXT_BYTES)
    }

    /// Whether a comparison gives up after this many earlier failures. A command does so sooner, because somebody waits.
    pub(crate) fn is_final(&self, failures: i32, is_command: bool) -> bool {
        match self {
            Self::Fenced => false,
            Self::Api(error) if error.kind() == ErrorKind::Limited => false,
            Self::Api(error) if error.kind() == ErrorKind::Credentials && is_command => true,
            Self::SetUp(_) | Self::Unreached(_) => true,
            _ => failures >= if is_command { 2 } else { 4 },
        }
    }
}

/// One gateway's work on one source.
pub(crate) struct Turn<'a> {
    pub(crate) resources: &'a TurnResources,
    pub(crate) target: &'a Target,
    pub(crate) claim: &'a Claim,
    /// How many turns before have failed without getting on.
    pub(crate) failures: i32,
    /// Whether the comparison has got further in a list, so that it is worth going on after a failure.
    pub(crate) has_advanced: bool,
    pub(crate) snapshot: Option<Arc<Snapshot>>,
    pub(crate) recovery: Recovery,
    lease: &'a Lease,
}

/// Works on the source, and then frees it.
pub(crate) async fn run(resources: &TurnResources, target: &Target, claim: &Claim) {
    let lease = claim.lease(resources.lease);
    let mut turn = Turn {
        resources,
        target,
        claim,
        failures: 0,
        has_advanced: false,
        snapshot: None,
        recovery: Recovery::default(),
        lease: &lease,
    };
    let worked = tokio::select! {
        worked = turn.work() => worked,
        () = lease.keep(&resources.pool, STALL_TIMEOUT, continues_after) => Err(TurnError::Fenced),
        () = target.replaced.cancelled() => Err(TurnError::Fenced),
    };
    // The scheduler can't time so short a wait.
    if let Some(wait) = turn.watch().filter(|wait| *wait < TICK) {
        tokio::time::sleep(wait).await;
    }
    if let Err(error) = with_timeout(resources.lease, turn.end(worked)).await {
        outage::record_failure("repair", &error);
    }
}

/// A turn goes on after a failed renewal until its lease has run out. Then another may be using the provider's allowance.
fn continues_after(error: &sqlx::Error, has_run_out: bool) -> bool {
    outage::record_failure("repair", error);
    !has_run_out
}

impl<'a> Turn<'a> {
    pub(crate) fn api(&self) -> Result<&'a PacedApi, TurnError> {
        self.target.api().map_err(TurnError::SetUp)
    }

    /// Begins a transaction that has locked the source's row, and in which the turn is still this one.
    pub(crate) async fn begin(
        &self,
    ) -> Result<(Transaction<'static, Postgres>, SourceState), TurnError> {
        let mut tx = begin(&self.resources.pool).await?;
        let source_state = sources::lock(&mut tx, self.lease)
            .await?
            .ok_or(TurnError::Fenced)?;
        Ok((tx, source_state))
    }

    /// Returns when nothing is due soon, with the time until the source needs a turn for its missing events.
    async fn work(&mut self) -> Result<Option<Duration>, TurnError> {
        let began = Instant::now();
        self.review().await?;
        loop {
            let has_compared = self.compare().await?;
            let wait = self.recover().await?;
            // Another comparison may be waiting, so only a round without one ends the turn.
            if has_compared {
                // If comparisons take longer than `every`, the turn never ends, and events in doubt may have arrived.
                if began.elapsed() >= MAX_TURN_DURATION {
                    self.review().await?;
                }
                continue;
            }
            match wait {
                Some(wait) if wait <= RESEND_TIMEOUT && began.elapsed() < MAX_TURN_DURATION => {
                    tokio::time::sleep(wait.min(TICK)).await;
                }
                wait => return Ok(wait.map(|wait| wait.min(scaled(RECHECK_INTERVAL)))),
            }
        }
    }

    /// Lets the next turn keep to the provider's rates, at whichever gateway it is.
    pub(crate) async fn store_paces(
        &self,
        tx: &mut PgConnection,
        now: DateTime<Utc>,
    ) -> sqlx::Result<()> {
        let Ok(api) = self.api() else { return Ok(()) };
        sources::set_paces(tx, self.claim.source, &api.client.paces(now)).await
    }

    /// The time between two polls while a new source waits for a webhook to move in. Events between two polls are in doubt.
    fn watch(&self) -> Option<Duration> {
        let Snapshot {
            history, endpoints, ..
        } = self.snapshot.as_deref()?;
        let every = self.target.repair.every;
        let first = history.hooks.iter().map(|hook| hook.first_seen_at).min()?;
        let is_new =
            (history.looked_at? - first).to_std().unwrap_or_default() < WATCHED_INTERVALS * every;
        let is_awaited =
            endpoints.is_empty() && history.hooks.iter().all(|hook| hook.left_at().is_none());
        (is_new && is_awaited).then(|| every / POLLS_PER_INTERVAL)
    }

    /// Stores how the turn went. Transaction: a failure commits together with the commands that it ends.
    async fn end(&self, worked: Result<Option<Duration>, TurnError>) -> sqlx::Result<()> {
        let claim = self.claim;
        let source = self.claim.name.as_str();
        let mut tx = begin(&self.resources.pool).await?;
        let Some(source_state) = sources::lock(&mut tx, self.lease).await? else {
            return Ok(());
        };
        self.store_paces(&mut tx, source_state.now).await?;
        match worked {
            Ok(wait) => {
                if sources::finish_turn(&mut tx, claim, wait).await? {
                    tracing::info!(source, "repair.works_again");
                }
            }
            Err(TurnError::Fenced) => _ = self.lease.release(&mut tx).await?,
            Err(turn_error) => {
                let error = turn_error.text();
                let failures = source_state.failures;
                let (first, quiet) = match &turn_error {
                    TurnError::Api(error) => (FIRST_WAIT, error.retry_after()),
                    TurnError::Unreached(error) => {
                        (scaled(FIRST_WAIT_UNREACHED), error.retry_after())
                    }
                    _ => (FIRST_WAIT, None),
                };
                let wait = backoff(first, failures, self.target.repair.every);
                let watch = self.watch().filter(|watch| *watch < wait);
                let wait = watch.map_or(
                    wait,
                    |watch| if watch < TICK { Duration::ZERO } else { watch },
                );
                if turn_error.is_final(failures, true) {
                    passes::end_recovering(&mut tx, claim.source, Some(&error)).await?;
                }
                sources::fail(&mut tx, claim, &error, wait, quiet).await?;
                let retry_in_seconds = wait.max(quiet.unwrap_or_default()).as_secs();
                if failures == 0 || watch.is_none() && !self.target.is_default() {
                    tracing::warn!(source, error, retry_in_seconds, "repair.failed");
                }
            }
        }
        tx.commit().await
    }
}
