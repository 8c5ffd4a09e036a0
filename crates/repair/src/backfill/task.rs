//! The background task that claims backfills, keeps their leases, and retries failed steps.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use hookgate_base::Backoff;
use hookgate_base::objects::ObjectReader;
use hookgate_base::state_table::StateTable;
use hookgate_store::database::{single, with_poll_timeout};
use hookgate_store::outage;
use hookgate_store::poller::{NEXT_POLL, Poller, WorkFlag};
use sqlx::PgPool;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::plan;
use super::report::{BackfillState, Progress};
use super::sql::{self, Claim, Update};
use super::step::{self, Checkpoint, Context, StepError};

/// The longest time for which a crashed gateway keeps a backfill. A shorter `worker.lease` applies too.
const MAX_LEASE: Duration = Duration::from_secs(8);
const RETRY_BACKOFF: Backoff =
    Backoff::doubling(Duration::from_millis(500), Duration::from_secs(60));

type OpenTable = Box<dyn Fn() -> Result<Arc<dyn StateTable>, String> + Send + Sync>;

/// A forward with a state table, as this process has configured it.
pub struct Target {
    /// Identifies the database and the table. If it changes during a backfill, the backfill starts again.
    pub location: String,
    /// The forward's `objects`.
    pub objects: Vec<String>,
    /// The `repair.accounts` of each of its sources.
    pub accounts: BTreeMap<String, Vec<String>>,
    pub open_table: OpenTable,
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Target")
            .field("location", &self.location)
            .finish_non_exhaustive()
    }
}

/// The targets by the name of their forward.
pub type Targets = BTreeMap<String, Arc<Target>>;

/// Runs the backfills of this process.
#[derive(Debug, Clone)]
pub struct Runner {
    pool: PgPool,
    poller: Poller,
    reader: Arc<dyn ObjectReader>,
    lease: Duration,
}

impl Runner {
    pub fn new(
        pool: PgPool,
        poller: Poller,
        reader: Arc<dyn ObjectReader>,
        worker_lease: Duration,
    ) -> Self {
        Self {
            pool,
            poller,
            reader,
            lease: worker_lease.min(MAX_LEASE),
        }
    }

    /// Runs until the future is dropped. A reload interrupts the backfills, which resume when their leases expire.
    pub async fn run(self, mut targets: watch::Receiver<Targets>) {
        loop {
            let current = targets.borrow_and_update().clone();
            tokio::select! {
                () = self.serve(&current), if !current.is_empty() => {}
                changed = targets.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
        }
    }

    async fn serve(&self, targets: &Targets) {
        let forwards: Vec<String> = targets.keys().cloned().collect();
        let mut running = JoinSet::new();
        loop {
            self.poller.wait(&[WorkFlag::Backfills], NEXT_POLL).await;
            while let Some(ended) = running.try_join_next() {
                if ended.is_err() {
                    tracing::error!(
                        "backfill.crashed: this is a bug in hookgate; the backfill resumes"
                    );
                }
            }

            let claims = with_poll_timeout(self.claim(&forwards)).await;
            outage::record_result("backfill", &claims);
            for claim in claims.unwrap_or_default() {
                if let Some(target) = targets.get(&claim.forward) {
                    running.spawn(self.clone().run_claimed(claim, Arc::clone(target)));
                }
            }
        }
    }

    /// After a database error, the lease expires and the backfill resumes from its checkpoint.
    async fn run_claimed(self, claim: Claim, target: Arc<Target>) {
        tracing::info!(backfill = claim.id, forward = %claim.forward, "backfill.claimed");
        let result = tokio::select! {
            result = Box::pin(self.run_steps(&claim, &target)) => result,
            result = self.keep_lease(&claim) => result,
        };
        outage::record_result("backfill", &result);
    }

    /// Returns when the claim is lost.
    async fn keep_lease(&self, claim: &Claim) -> sqlx::Result<()> {
        loop {
            sleep(self.lease / 4).await;
            if !with_poll_timeout(self.renew(claim)).await? {
                return Ok(());
            }
        }
    }

    /// Returns when the backfill has finished or the claim is lost.
    async fn run_steps(&self, claim: &Claim, target: &Target) -> sqlx::Result<()> {
        let (mut plan, mut checkpoint, mut progress) = match (&claim.plan, &claim.checkpoint) {
            (Some(plan), Some(checkpoint)) if plan.location == target.location => (
                Some(plan.0.clone()),
                checkpoint.0.clone(),
                claim.progress.0.clone(),
            ),
            _ => (None, Checkpoint::default(), Progress::default()),
        };
        let context = (target.open_table)().map(|table| Context {
            source: claim.source.clone(),
            api_version: claim.api_version.clone(),
            reader: Arc::clone(&self.reader),
            table,
        });

        let mut failures = 0;
        loop {
            let had_plan = plan.is_some();
            let result = match (&context, &plan) {
                (Err(error), _) => Err(StepError::Permanent(error.clone())),
                (Ok(context), Some(plan)) => {
                    step::run(context, plan, &mut checkpoint, &mut progress).await
                }
                (Ok(context), None) => {
                    let created = plan::create(context, claim, target, &mut progress).await;
                    created.map(|created| plan = Some(created))
                }
            };

            progress.current = plan.as_ref().and_then(|plan| checkpoint.describe(plan));
            let is_finished = plan
                .as_ref()
                .is_some_and(|plan| checkpoint.is_finished(plan));
            let error = result.as_ref().err().map(ToString::to_string);
            let update = Update {
                state: match &result {
                    Ok(()) if is_finished => BackfillState::Done,
                    Err(error) if error.is_permanent() => BackfillState::Failed,
                    _ => BackfillState::Running,
                },
                plan: plan.as_ref().filter(|_| !had_plan),
                checkpoint: &checkpoint,
                progress: &progress,
                error: error.as_deref(),
            };
            if !with_poll_timeout(self.save(claim, &update)).await? {
                return Ok(());
            }
            log_update(claim, &update);
            if update.state != BackfillState::Running {
                return Ok(());
            }

            match result {
                Ok(()) => failures = 0,
                Err(error) => {
                    sleep(RETRY_BACKOFF.delay(failures).max(error.retry_after())).await;
                    failures += 1;
                }
            }
        }
    }

    async fn claim(&self, forwards: &[String]) -> sqlx::Result<Vec<Claim>> {
        let mut conn = single(&self.pool).await?;
        let claims = sql::claim(&mut conn, forwards, self.lease).await?;
        conn.done().await.map(|()| claims)
    }

    async fn renew(&self, claim: &Claim) -> sqlx::Result<bool> {
        let mut conn = single(&self.pool).await?;
        let is_held = sql::renew(&mut conn, claim, self.lease).await?;
        conn.done().await.map(|()| is_held)
    }

    async fn save(&self, claim: &Claim, update: &Update<'_>) -> sqlx::Result<bool> {
        let mut conn = single(&self.pool).await?;
        let is_held = sql::save(&mut conn, claim, update).await?;
        conn.done().await.map(|()| is_held)
    }
}

fn log_update(claim: &Claim, update: &Update<'_>) {
    let backfill = claim.id;
    let forward = claim.forward.as_str();
    let total = update.progress.total;
    match (&update.state, update.error) {
        (BackfillState::Done, _) => tracing::info!(
            backfill,
            forward,
            listed = total.listed,
            inserted = total.inserted,
            updated = total.updated,
            deleted = total.deleted,
            unverified = total.unverified,
            "backfill.done"
        ),
        (BackfillState::Failed, Some(error)) => {
            tracing::error!(backfill, forward, error, "backfill.failed")
        }
        (_, Some(error)) => tracing::warn!(backfill, forward, error, "backfill.retrying"),
        (_, None) => {}
    }
}
