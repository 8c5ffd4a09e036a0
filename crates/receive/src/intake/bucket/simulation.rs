//! Simulates gateways that share a bucket, on a fake clock, and checks that `order.rs` keeps every key in order.
//!
//! The bucket lists page by page and stalls, writes time out and still arrive, gateways lose the database, their clocks
//! differ, and all of them drain at once. The decisions are those of `order.rs`. To show that a rule is needed, the
//! gateways skip the call that applies it. Other histories have a slow bucket and one outage, and check how soon it gives
//! the traffic back.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet};
use std::ops::Bound;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use futures_util::future::{join_all, select};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::name::Name;
use super::order::{Backlog, MARGIN, Route, acknowledge_at};

const HISTORIES: u64 = 60;
const GATEWAYS: usize = 3;
const KEYS: usize = 6;
/// How long faults occur, and how long requests do.
const FAULTS: Duration = Duration::from_secs(10);
const REQUESTS: Duration = Duration::from_secs(17);
const LIST_PAGE_SIZE: usize = 20;
/// With a slow bucket: enough keys that requests never pause, and when the database is away.
const BUSY_KEYS: usize = 40;
const OUTAGE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(7));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    Wait,
    Check,
    ListAgain,
}

/// A key, and the number of a request among those of the key.
type Event = (usize, u32);

struct Gateway {
    backlog: RefCell<Backlog>,
    has_listed: Notify,
    ahead: Duration,
    /// When the gateway can't reach the database.
    cut_off: Vec<(Instant, Instant)>,
}

impl Gateway {
    fn is_cut_off(&self) -> bool {
        self.cut_off
            .iter()
            .any(|(from, to)| (*from..*to).contains(&Instant::now()))
    }
}

struct World {
    skipped: Option<Rule>,
    /// The time that each call takes, if the bucket is slow. It then has no faults.
    slow: Option<Duration>,
    last_spooled: Cell<Duration>,
    zero: Instant,
    random: RefCell<StdRng>,
    gateways: Vec<Gateway>,
    bucket: RefCell<BTreeMap<Name, Event>>,
    /// Objects whose write timed out, and when they appear all the same.
    late: RefCell<Vec<(Instant, Name, Event)>>,
    counter: Cell<u32>,
    database: RefCell<Vec<Event>>,
    /// The requests that were recorded while the bucket did not answer. They may pass others.
    unchecked: RefCell<HashSet<Event>>,
}

impl World {
    fn new(seed: u64, skipped: Option<Rule>) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let zero = Instant::now();
        let outage = |random: &mut StdRng| {
            let from = zero + FAULTS.mul_f64(random.random_range(0.0..0.6));
            (from, from + FAULTS.mul_f64(random.random_range(0.0..0.4)))
        };
        let of_all = outage(&mut random);
        let gateways = (0..GATEWAYS).map(|n| Gateway {
            backlog: RefCell::new(Backlog::new(zero)),
            has_listed: Notify::new(),
            ahead: MARGIN.mul_f64(random.random_range(0.0..0.99)),
            cut_off: match (n, seed % 2) {
                (0, 0) => vec![of_all],
                (_, 0) => vec![of_all, outage(&mut random), outage(&mut random)],
                // In every other history, only one gateway reaches the database.
                (0, _) => Vec::new(),
                _ => vec![(zero, zero + FAULTS)],
            },
        });
        Self {
            skipped,
            slow: None,
            last_spooled: Cell::default(),
            zero,
            gateways: gateways.collect(),
            random: RefCell::new(random),
            bucket: RefCell::default(),
            late: RefCell::default(),
            counter: Cell::new(0),
            database: RefCell::default(),
            unchecked: RefCell::default(),
        }
    }

    fn with_slow_bucket(seed: u64, call: Duration) -> Self {
        let mut world = Self {
            slow: Some(call),
            ..Self::new(seed, None)
        };
        for gateway in &mut world.gateways {
            (gateway.ahead, gateway.cut_off) = (
                gateway.ahead / 50,
                vec![(world.zero + OUTAGE.0, world.zero + OUTAGE.1)],
            );
        }
        world
    }

    /// The database's time, as a gateway estimates it.
    fn time(&self, gateway: &Gateway) -> DateTime<Utc> {
        DateTime::UNIX_EPOCH + TimeDelta::from_std(self.zero.elapsed() + gateway.ahead).unwrap()
    }

    /// The way to a slow bucket, or back.
    async fn half_a_call(&self) {
        if let Some(call) = self.slow {
            sleep(call / 2).await;
        }
    }

    fn below(&self, limit: u64) -> u64 {
        self.random.borrow_mut().random_range(0..limit)
    }

    fn is_faulty(&self, one_in: u64) -> bool {
        self.slow.is_none() && self.zero.elapsed() < FAULTS && self.below(one_in) == 0
    }

    /// The time that a message takes.
    async fn travel(&self) {
        let limit = if self.is_faulty(8) { 2000 } else { 20 };
        sleep(Duration::from_millis(1 + self.below(limit))).await;
    }

    /// Writes events to the database. A write that is not confirmed may have committed.
    async fn record(&self, gateway: &Gateway, events: &[Event]) -> bool {
        if gateway.is_cut_off() {
            return false;
        }
        self.travel().await;
        for event in events {
            if !self.database.borrow().contains(event) {
                self.database.borrow_mut().push(*event);
            }
        }
        !gateway.is_cut_off()
    }

    /// Handles a request. Returns how it was acknowledged, if it was.
    async fn request(&self, event: Event) -> Option<Route> {
        let number = self.below(GATEWAYS as u64);
        let gateway = &self.gateways[number as usize];
        let began = Instant::now();
        let route = loop {
            let route = gateway.backlog.borrow().view().route(began, Instant::now());
            match route {
                _ if gateway.is_cut_off() => break Route::Bucket,
                _ if self.skipped == Some(Rule::Check) => break Route::Direct,
                Ok(route) => break route,
                Err(again) => {
                    sleep_until(again.min(Instant::now() + Duration::from_millis(100))).await
                }
            }
        };
        if route == Route::Unchecked {
            self.unchecked.borrow_mut().insert(event);
        }
        if route != Route::Bucket && self.record(gateway, &[event]).await {
            return Some(route);
        }
        self.last_spooled
            .set(self.last_spooled.get().max(began - self.zero));
        let name = Name::new(
            self.time(gateway),
            number,
            self.counter.replace(self.counter.get() + 1),
            1,
        );
        if self.is_faulty(30) {
            self.late.borrow_mut().push((
                Instant::now() + Duration::from_millis(self.below(4000)),
                name,
                event,
            ));
            return None;
        }
        self.travel().await;
        self.half_a_call().await;
        self.bucket.borrow_mut().insert(name, event);
        self.half_a_call().await;
        gateway.backlog.borrow_mut().stored(name, 1, Instant::now());
        if self.skipped != Some(Rule::Wait) {
            sleep_until(acknowledge_at(Instant::now())).await;
        }
        Some(Route::Bucket)
    }

    /// Sends a key's events, each once the one before it is acknowledged. Returns their number, and the last one's way.
    async fn send(&self, key: usize) -> (u32, Route) {
        let mut sent = 0;
        let mut last = Route::Bucket;
        while self.zero.elapsed() < REQUESTS {
            if let Some(route) = self.request((key, sent)).await {
                (sent, last) = (sent + 1, route);
            }
            if last != Route::Bucket {
                sleep(Duration::from_millis(self.below(400))).await;
            }
        }
        (sent, last)
    }

    async fn list(&self, gateway: &Gateway) {
        loop {
            let began = Instant::now();
            let mut objects = BTreeMap::new();
            let both = (began, self.time(gateway));
            gateway.backlog.borrow_mut().listing_begins(began);
            self.half_a_call().await;
            for (_, name, event) in self
                .late
                .borrow_mut()
                .extract_if(.., |(at, ..)| *at <= began)
            {
                self.bucket.borrow_mut().insert(name, event);
            }
            loop {
                let after = objects
                    .keys()
                    .next_back()
                    .copied()
                    .map_or(Bound::Unbounded, Bound::Excluded);
                let max_entries = if self.slow.is_some() {
                    usize::MAX
                } else {
                    LIST_PAGE_SIZE
                };
                let page: Vec<Name> = self
                    .bucket
                    .borrow()
                    .range((after, Bound::Unbounded))
                    .map(|(name, _)| *name)
                    .take(max_entries)
                    .collect();
                self.travel().await;
                objects.extend(page.iter().map(|name| (*name, 1)));
                // A page that is not the last may be short too.
                if self.slow.is_some()
                    || page.is_empty()
                    || page.len() < LIST_PAGE_SIZE && self.below(3) == 0
                {
                    break;
                }
                gateway.backlog.borrow_mut().listing_shows_objects();
            }
            self.half_a_call().await;
            if self.skipped == Some(Rule::ListAgain) {
                // One listing counts as two.
                gateway
                    .backlog
                    .borrow_mut()
                    .listed(both, Instant::now(), objects.clone());
            }
            let pending_deletes =
                gateway
                    .backlog
                    .borrow_mut()
                    .listed(both, Instant::now(), objects);
            self.bucket
                .borrow_mut()
                .retain(|name, _| !pending_deletes.contains(name));
            gateway.has_listed.notify_one();
            sleep_until(began + MARGIN / 2).await;
        }
    }

    async fn drain(&self, gateway: &Gateway) {
        loop {
            gateway.has_listed.notified().await;
            let due: Vec<Name> = gateway
                .backlog
                .borrow()
                .due()
                .map(|(name, _)| name)
                .collect();
            if due.is_empty() || gateway.is_cut_off() {
                continue;
            }
            self.travel().await;
            self.half_a_call().await;
            let events: Vec<Event> = due
                .iter()
                .filter_map(|name| self.bucket.borrow().get(name).copied())
                .collect();
            self.half_a_call().await;
            if self.record(gateway, &events).await {
                gateway.backlog.borrow_mut().recorded(&due, Instant::now());
                self.travel().await;
                self.bucket
                    .borrow_mut()
                    .retain(|name, _| !due.contains(name));
            }
        }
    }

    /// Runs the history. Checks that nothing is lost and that direct writes resume, and returns an event that was
    /// recorded ahead of an earlier one, if there is any.
    async fn overtaker(&self) -> Option<Event> {
        let tasks = join_all(
            self.gateways
                .iter()
                .map(async |gateway| tokio::join!(self.list(gateway), self.drain(gateway))),
        );
        let senders = std::pin::pin!(async {
            let keys = if self.slow.is_some() { BUSY_KEYS } else { KEYS };
            for (key, (sent, last)) in join_all((0..keys).map(|key| self.send(key)))
                .await
                .into_iter()
                .enumerate()
            {
                let is_mute = last == Route::Unchecked && self.slow > Some(MARGIN);
                assert!(
                    last == Route::Direct || is_mute,
                    "direct writes resume under traffic"
                );
                assert!(
                    (0..sent).all(|n| self.database.borrow().contains(&(key, n))),
                    "nothing is lost"
                );
            }
        });
        select(tasks, senders).await;
        let (database, unchecked) = (self.database.borrow(), self.unchecked.borrow());
        let mut seen = HashSet::new();
        database.iter().copied().find(|&(key, n)| {
            seen.insert((key, n));
            n > 0 && !seen.contains(&(key, n - 1)) && !unchecked.contains(&(key, n))
        })
    }
}

#[tokio::test(start_paused = true)]
async fn with_all_three_rules_nothing_is_lost_or_overtaken() {
    let (mut objects, mut unchecked) = (0, 0);
    for seed in 0..HISTORIES {
        let world = World::new(seed, None);
        assert_eq!(world.overtaker().await, None, "seed {seed}");
        objects += world.counter.get() as usize;
        unchecked += world.unchecked.borrow().len();
    }
    assert!(
        objects > 10 * HISTORIES as usize && objects > unchecked,
        "{objects} objects, {unchecked} unchecked"
    );
}

#[tokio::test(start_paused = true)]
async fn without_any_one_rule_the_order_breaks() {
    'rules: for rule in [Rule::Wait, Rule::Check, Rule::ListAgain] {
        // Only the seeds of the test above, so that it is known to notice a broken rule.
        for seed in 0..HISTORIES {
            if World::new(seed, Some(rule)).overtaker().await.is_some() {
                println!("without {rule:?}, seed {seed} breaks the order");
                continue 'rules;
            }
        }
        panic!("no history needs the rule {rule:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn direct_writes_resume_in_order_within_three_seconds_despite_a_slow_bucket() {
    for call in [0, 50, 120, 250, 350, 450, 700].map(Duration::from_millis) {
        for seed in 0..3 {
            let world = World::with_slow_bucket(seed, call);
            assert_eq!(
                world.overtaker().await,
                None,
                "{call:?} a call, seed {seed}"
            );
            let late = world.last_spooled.get().saturating_sub(OUTAGE.1);
            assert!(
                world.counter.get() > 100 && late < Duration::from_secs(3),
                "{call:?} a call, seed {seed}: {late:?}"
            );
        }
    }
}
