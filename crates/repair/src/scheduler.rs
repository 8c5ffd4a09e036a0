//! Gives each source with `repair` a turn when it is due. All gateways that receive its webhooks compete for the turn, and
//! one gets it. The schedule is in rows, so one query serves any number of sources.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use sqlx::{PgConnection, PgPool};
use tokio::task::JoinSet;
use uuid::Uuid;

pub use super::sql::sources::enrol_endpoints;
use crate::api::client::RateLimits;
use crate::sql::sources::{self, Claim};
use crate::target::Target;
use crate::turn;
use hookgate_base::intervals::scaled;
use hookgate_base::locked;
use hookgate_base::outbound::Resolver;
use hookgate_config::{ProcessRole, RepairSettings, Settings, SourceSettings, declared_name};
use hookgate_receive::rejected::release::Receiving;
use hookgate_store::database::{query, with_poll_timeout};
use hookgate_store::outage;
use hookgate_store::poller::{Poller, WorkFlag};

const POLL: Duration = Duration::from_millis(500);
/// The longest pause while no source is due. A shorter `worker.poll` applies too.
const AT_REST: Duration = Duration::from_secs(1);
/// The most sources that one process works on at once.
const TURNS: usize = 16;
/// The longest time for which a crashed gateway keeps its sources. A shorter `worker.lease` applies too.
const LEASE: Duration = Duration::from_secs(8);

/// How often, and how many at a time, the endpoints of templates without repair are looked for.
const ORPHANS_EVERY: Duration = Duration::from_secs(30);
const ORPHANS: i64 = 1000;

/// What every turn uses.
pub(crate) struct TurnResources {
    pub(crate) pool: PgPool,
    pub(crate) receiving: Receiving,
    pub(crate) lease: Duration,
}

/// This process's part in repair.
pub struct Scheduler {
    id: Uuid,
    pool: PgPool,
    lease: Duration,
    at_rest: Duration,
    targets: ArcSwap<HashMap<String, Arc<Target>>>,
    /// Sources that have lost their `repair` here. A claim during the reload may have turned it on again.
    dropped: Mutex<Vec<String>>,
    has_claimed: AtomicBool,
    pub(crate) rate_limits: RateLimits,
}

impl fmt::Debug for Scheduler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scheduler")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// The sources that a process with these settings receives, or would if they were enabled.
fn received(settings: &Settings) -> impl Iterator<Item = &SourceSettings> {
    let receives = settings.server.roles.contains(&ProcessRole::Ingest);
    settings.sources.values().filter(move |_| receives)
}

fn repair_of(source: &SourceSettings) -> Option<&RepairSettings> {
    source.reconciliation().filter(|_| source.enabled)
}

/// Turns repair on and off as `settings` say, and asks for a comparison of each source that has it. A reload passes the
/// settings before and the sources that it changes, and only these are compared.
pub async fn enrol(
    conn: &mut PgConnection,
    settings: &Settings,
    reload: Option<(&Settings, &BTreeSet<String>)>,
) -> sqlx::Result<()> {
    let (mut on, mut off) = (Vec::new(), Vec::new());
    for source in received(settings) {
        let name = source.name.as_str();
        if reload.is_none_or(|(_, changed)| changed.contains(name)) {
            if repair_of(source).is_some() {
                on.push((name, source.default_repair.is_some()))
            } else {
                off.push(name)
            }
        }
    }
    if let Some((before, _)) = reload {
        off.extend(
            received(before)
                .map(|source| source.name.as_str())
                .filter(|name| !settings.sources.contains_key(*name)),
        );
    }
    if !off.is_empty() {
        sources::withdraw(conn, &off).await?;
    }
    if !on.is_empty() {
        sources::enrol(conn, &on, reload.is_some()).await?;
    }
    let repaired = received(settings).filter(|source| source.reconciliation().is_some());
    let states: Vec<_> = repaired
        .map(|source| (source.name.as_str(), source.enabled))
        .collect();
    if !states.is_empty() {
        sources::record_enabled(conn, &states).await?;
    }
    Ok(())
}

impl Scheduler {
    pub fn new(pool: PgPool, settings: &Settings, resolver: &Resolver) -> Self {
        let id = Uuid::now_v7();
        let lease = LEASE.min(settings.worker.lease);
        let (targets, dropped, has_claimed) = Default::default();
        let at_rest = settings.worker.poll.clamp(POLL, AT_REST);
        let scheduler = Self {
            id,
            pool,
            lease,
            at_rest,
            targets,
            dropped,
            has_claimed,
            rate_limits: RateLimits::default(),
        };
        scheduler.follow(settings, resolver, &BTreeSet::new());
        scheduler
    }

    /// Takes up the settings of sources that are new or `changed`. Turns with other settings end.
    pub fn follow(&self, settings: &Settings, resolver: &Resolver, changed: &BTreeSet<String>) {
        let before = self.targets.load_full();
        let mut shared = None;
        let mut targets = HashMap::new();
        for source in received(settings) {
            let (name, Some(repair)) = (source.name.to_string(), repair_of(source)) else {
                continue;
            };
            let is_same =
                |target: &&Arc<Target>| !changed.contains(&name) && target.agrees_with(settings);
            let target = before
                .get(&name)
                .filter(is_same)
                .cloned()
                .unwrap_or_else(|| {
                    let shared =
                        Arc::clone(shared.get_or_insert_with(|| Arc::new(settings.clone())));
                    Arc::new(Target::new(
                        source.clone(),
                        repair.clone(),
                        shared,
                        resolver.clone(),
                        self.rate_limits.clone(),
                    ))
                });
            targets.insert(name, target);
        }
        let targets = Arc::new(targets);
        self.targets.store(Arc::clone(&targets));
        for (name, target) in before.iter() {
            if !targets
                .get(name)
                .is_some_and(|next| Arc::ptr_eq(next, target))
            {
                target.replaced.cancel();
            }
        }
        locked(&self.dropped).extend(
            before
                .keys()
                .filter(|name| !targets.contains_key(*name))
                .cloned(),
        );
    }

    /// Runs turns until the future is dropped, which ends them.
    pub async fn run(self: Arc<Self>, receiving: Receiving, poller: Poller) {
        let resources = Arc::new(TurnResources {
            pool: self.pool.clone(),
            receiving,
            lease: self.lease,
        });
        let mut turns = JoinSet::new();
        let mut orphans_due = Instant::now();
        let mut has_none_due = false;
        loop {
            let dropped = std::mem::take(&mut *locked(&self.dropped));
            if !dropped.is_empty() {
                let names: Vec<&str> = dropped.iter().map(String::as_str).collect();
                outage::record_result(
                    "repair",
                    &query(&self.pool, async |conn| {
                        sources::withdraw(conn, &names).await
                    })
                    .await,
                );
            }
            if !has_none_due && orphans_due <= Instant::now() && !self.targets.load().is_empty() {
                let postponed = self.postpone_orphans().await;
                outage::record_result("repair", &postponed);
                orphans_due = Instant::now()
                    + if postponed.is_ok_and(|rows| rows > 0) {
                        POLL
                    } else {
                        scaled(ORPHANS_EVERY)
                    };
            }
            if !has_none_due && turns.len() < TURNS && !self.targets.load().is_empty() {
                outage::record_result("repair", &self.begin_turns(&resources, &mut turns).await);
            }
            has_none_due = false;
            let rests =
                turns.is_empty() && !self.targets.load().is_empty() && !poller.is_degraded();
            tokio::select! {
                none = poller.finds_no_work(&[WorkFlag::Repairs], self.at_rest), if rests => has_none_due = none,
                () = tokio::time::sleep(POLL), if !rests => {}
                Some(ended) = turns.join_next() => {
                    if let Err(error) = ended {
                        tracing::error!(%error, "repair.crashed: this is a bug in hookgate; the source gets another turn");
                    }
                }
            }
        }
    }

    fn names(&self) -> Vec<String> {
        self.targets.load().keys().cloned().collect()
    }

    async fn postpone_orphans(&self) -> sqlx::Result<u64> {
        let names = self.names();
        with_poll_timeout(query(&self.pool, async |conn| {
            sources::postpone_orphans(conn, &names, ORPHANS).await
        }))
        .await
    }

    async fn begin_turns(
        &self,
        resources: &Arc<TurnResources>,
        turns: &mut JoinSet<()>,
    ) -> sqlx::Result<()> {
        let names = self.names();
        let lease = (self.id, self.lease);
        let free = (TURNS - turns.len()) as i64;
        self.has_claimed.store(true, Ordering::Relaxed);
        let claims = with_poll_timeout(query(&self.pool, async |conn| {
            sources::claim(conn, &names, lease, free).await
        }))
        .await?;
        for claim in claims {
            // If a reload has just removed the source, its lease runs out.
            let Some(target) = self.targets.load().get(declared_name(&claim.name)).cloned() else {
                continue;
            };
            let resources = Arc::clone(resources);
            turns.spawn(async move { take_turn(&resources, &target, &claim).await });
        }
        Ok(())
    }

    /// Frees the sources of a gateway that stops, so that another need not wait for their leases.
    pub async fn leave(&self) -> sqlx::Result<()> {
        if !self.has_claimed.load(Ordering::Relaxed) {
            return Ok(());
        }
        query(&self.pool, async |conn| sources::leave(conn, self.id).await).await
    }
}

/// `declared` is what the file has for the claimed source: the source itself, or its template.
async fn take_turn(resources: &TurnResources, declared: &Target, claim: &Claim) {
    if !declared.source.template {
        return turn::run(resources, declared, claim).await;
    }
    let taken = async {
        if declared.source.name == claim.name.as_str() {
            return query(&resources.pool, async |conn| {
                sources::set_aside(conn, claim).await
            })
            .await;
        }
        if let Some(target) = declared.for_endpoint(&resources.pool, &claim.name).await? {
            turn::run(resources, &target, claim).await;
        }
        Ok(())
    };
    // After an error, the lease runs out.
    if let Err(error) = taken.await {
        outage::record_failure("repair", &error);
    }
}
