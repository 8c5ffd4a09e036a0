//! Measures how much a large backlog slows other jobs. `docs/contributing/reliability/faults.md` has the limits. To run
//! it: `cargo test --release --test engine backlog_benchmark -- --ignored --nocapture`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sqlx::{AssertSqlSafe, ConnectOptions, Executor, PgPool};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use hookgate_base::answers::Answers;
use hookgate_config::Order;
use hookgate_config::{self as config, Mode};
use hookgate_deliver::handler::{Context, Handler, HandlerError, Raw, on};
use hookgate_deliver::internal::*;
use hookgate_deliver::{Settings, Shared, Worker, claim::claim_jobs, introduce};
use hookgate_embedded::Embedded;
use hookgate_store::breaker;
use hookgate_store::database::Pools;
use hookgate_store::registry;
use hookgate_store::sql::config::registry::SourceRow;
use hookgate_testkit::postgres::{TestDatabase, Watchdog, server_of_its_own};

const PLACES: usize = 10;
const KEYS: u64 = 10_000;
const CROWD: u64 = 100_000;

/// Lets tests count and limit the runs of the test handler.
#[derive(Clone)]
struct Turnstile {
    allowed: Arc<Semaphore>,
    passed: Arc<Semaphore>,
}

impl Turnstile {
    fn open() -> Self {
        Self {
            allowed: Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)),
            passed: Arc::new(Semaphore::new(0)),
        }
    }

    fn closed() -> Self {
        Self {
            allowed: Arc::new(Semaphore::new(0)),
            ..Self::open()
        }
    }

    async fn pass(&self, takes: Duration) {
        self.allowed
            .acquire()
            .await
            .expect("nobody closes it")
            .forget();
        rest(takes).await;
        self.passed.add_permits(1);
    }

    /// Waits until the test handler has run `jobs` times, and returns the elapsed time.
    async fn wait_for(&self, jobs: u64) -> Duration {
        let began = Instant::now();
        self.passed
            .acquire_many(jobs as u32)
            .await
            .expect("nobody closes it")
            .forget();
        began.elapsed()
    }

    /// Allows the test handler to run `jobs` more times, and returns how long those runs took.
    async fn let_through(&self, jobs: u64) -> Duration {
        self.allowed.add_permits(jobs as usize);
        self.wait_for(jobs).await
    }
}

/// Builds a test handler that sleeps for `takes` in each job.
fn handler(turnstile: &Turnstile, takes: Duration) -> Handler {
    let turnstile = turnstile.clone();
    on("s", &["*"])
        .name("lane")
        .order(Order::Lane)
        .concurrency(PLACES)
        .run(move |_: Raw, _: &mut Context| {
            let turnstile = turnstile.clone();
            async move {
                turnstile.pass(takes).await;
                Ok::<_, HandlerError>(())
            }
        })
}

/// Sleeps with microsecond precision. Tokio's timers round up to whole milliseconds, which would distort the measured
/// time between jobs.
async fn rest(takes: Duration) {
    if !takes.is_zero() {
        tokio::task::spawn_blocking(move || std::thread::sleep(takes))
            .await
            .expect("no panic");
    }
}

async fn worker(pool: &PgPool, turnstile: &Turnstile, takes: Duration) -> Arc<Worker> {
    let long = Duration::from_secs(3600);
    let config = config::Settings::from_toml("", &Default::default(), Mode::Dev).expect("defaults");
    let settings = Settings {
        poll: Duration::from_secs(1),
        heartbeat: long,
        lease: long,
        lane_claim: i64::from(config.worker.lane_claim),
        lane_turn: config.worker.lane_turn,
        memory: 1 << 20,
        release: 1,
        config_hash: String::new(),
        shares: [6, 3, 1],
        breaker: breaker::Policy {
            failures: 1,
            within: long,
            open_for: long,
            longest: long,
        },
    };
    let pools = Pools::new(&*pool.connect_options(), &config.database);
    let stop = CancellationToken::new();
    let answers = Arc::new(Answers::new(0, stop.clone()));
    let shared = Shared {
        state: Arc::default(),
        wake: Arc::default(),
        answers,
        data_keys: Arc::default(),
        stop,
        tracer: None,
    };
    let worker = Arc::new(Worker::new(
        &pools,
        settings,
        vec![handler(turnstile, takes)],
        shared,
    ));
    introduce(&worker, pool).await.expect("a worker");
    worker
}

async fn run(pool: &PgPool, sql: &str) {
    pool.execute(AssertSqlSafe(sql.to_owned()))
        .await
        .unwrap_or_else(|error| panic!("{sql}: {error}"));
}

/// Fills the queue with `keys` lanes of one job each, due one after another. If `blocked` is not zero, adds a lane with
/// that many jobs. The first job of that lane is due in an hour.
async fn fill(pool: &PgPool, keys: u64, blocked: u64) {
    run(
        pool,
        "truncate hookgate.jobs, hookgate.lanes, hookgate.attempts",
    )
    .await;
    run(
        pool,
        &format!(
            "with lane as (
                 insert into hookgate.lanes (lane, subscription, label, state, class, pending, next_seq, due)
                 select decode(md5('k' || i), 'hex'), (select id from hookgate.subscriptions), 'k' || i, 'ready', 0, 1, 2,
                        now() - ({keys} - i) * interval '1 millisecond'
                   from generate_series(1, {keys}) i
                  union all
                 select decode(md5('hot'), 'hex'), (select id from hookgate.subscriptions), 'hot', 'ready', 0, {blocked},
                        {blocked} + 1, now() + interval '1 hour'
                  where {blocked} > 0
                 returning lane, subscription, pending
             )
             insert into hookgate.jobs (delivery, event, subscription, run, retention, class, lane, seq, due)
             select (select id from hookgate.deliveries), row_number() over (), subscription, 0, 'standard', 0, lane, seq,
                    case when seq = 1 and pending > 1 then now() + interval '1 hour' else now() end
               from lane cross join generate_series(1, pending) seq"
        ),
    )
    .await;
    run(pool, "vacuum analyze hookgate.jobs").await;
    run(pool, "vacuum analyze hookgate.lanes").await;
}

/// Runs `jobs` jobs, and returns the throughput in jobs per second.
async fn rate(pool: &PgPool, jobs: u64, takes: Duration) -> f64 {
    let turnstile = Turnstile::open();
    let worker = worker(pool, &turnstile, takes).await;
    let running = tokio::spawn(Arc::clone(&worker).run(Duration::from_secs(60)));
    let took = turnstile.wait_for(jobs).await;
    worker.stop.cancel();
    running.await.expect("no panic");
    jobs as f64 / took.as_secs_f64()
}

/// Claims jobs `times` times, and returns the latencies in ascending order.
async fn claims(pool: &PgPool, times: usize) -> Vec<Duration> {
    fill(pool, CROWD, 0).await;
    let worker = worker(pool, &Turnstile::open(), Duration::ZERO).await;
    let mut table = None;
    let table = worker.routing_table(&mut table).await.expect("a table");
    let mut took = Vec::new();
    for _ in 0..times {
        let began = Instant::now();
        let (claims, _) = claim_jobs(&worker, &mut worker.claim_requests(table, began).0, None)
            .await
            .expect("a claim");
        took.push(began.elapsed());
        assert_eq!(claims.len(), PLACES);
    }
    took.sort_unstable();
    took
}

/// Sets up a registry with one source and one handler, and one delivery for all jobs.
async fn stage(pool: &PgPool) {
    let source = SourceRow {
        tenant_from: Vec::new(),
        name: "s".to_owned(),
        provider: "stripe".to_owned(),
        tenant: None,
        retention: "standard".to_owned(),
        on_conflict: "park".to_owned(),
        has_repair: false,
        is_template: false,
        weight: 1,
    };
    registry::declare(
        pool,
        &[source],
        &[handler(&Turnstile::open(), Duration::ZERO).row()],
        1,
    )
    .await
    .expect("a registry");
    run(
        pool,
        &format!(
            "insert into hookgate.deliveries (retention, id, source, received_at, method, target, headers, body, secret)
             select 'standard', '{}', id, now(), 'POST', '/in/s', '', '{{}}', 0 from hookgate.sources",
            uuid::Uuid::now_v7()
        ),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long backlog: needs a release build and a quiet machine"]
async fn claims_stay_fast_with_a_hundred_thousand_blocked_jobs_or_keys() {
    let (server, _watchdog, database) = server_of_its_own().await;
    let pool = database.pool().await;
    stage(&pool).await;
    let mut ratios = Vec::new();
    for round in 1..=5 {
        fill(&pool, KEYS, 0).await;
        let free = rate(&pool, KEYS, Duration::ZERO).await;
        fill(&pool, KEYS, CROWD).await;
        let beside = rate(&pool, KEYS, Duration::ZERO).await;
        println!(
            "{round}: {free:.0} jobs/s; beside {CROWD} blocked jobs {beside:.0} jobs/s: {:.2}",
            beside / free
        );
        ratios.push(beside / free);
    }
    ratios.sort_unstable_by(f64::total_cmp);
    let took = claims(&pool, 2000).await;
    let at = |part: f64| took[(took.len() as f64 * part) as usize].as_secs_f64() * 1000.0;
    println!(
        "median {:.2}; a claim of {PLACES} among {CROWD} keys: p50 {:.1} ms, p99 {:.1} ms",
        ratios[2],
        at(0.5),
        at(0.99)
    );
    assert!(ratios[2] >= 0.9, "{ratios:?}");
    assert!(at(0.99) < 20.0, "{:?}", at(0.99));
    pool.close().await;
    server.stop().await.expect("stop Postgres");
}

/// Compares two Postgres servers with equal backlogs. On one of them, an open snapshot keeps vacuum from removing old
/// row versions. The test alternates between the servers, so that other load on the machine affects both equally.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long backlog: needs a release build and a quiet machine"]
async fn a_held_snapshot_slows_a_hundred_thousand_jobs_by_at_most_a_tenth() {
    const TURN: u64 = 1_000;
    const TURNS: u64 = CROWD / TURN;
    let (free, held) = (Crowded::start().await, Crowded::start().await);
    let mut holder = held
        .database
        .options()
        .connect()
        .await
        .expect("a connection");
    holder
        .execute("begin isolation level repeatable read; select from hookgate.lanes limit 1")
        .await
        .expect("a snapshot");
    let (mut free_took, mut held_took) = (Duration::ZERO, Duration::ZERO);
    for turn in 1..=TURNS {
        // Alternate which server is measured first, so that the order favours neither.
        if turn % 2 == 0 {
            free_took += free.turnstile.let_through(TURN).await;
            held_took += held.turnstile.let_through(TURN).await;
        } else {
            held_took += held.turnstile.let_through(TURN).await;
            free_took += free.turnstile.let_through(TURN).await;
        }
        if turn % (TURNS / 10) == 0 {
            let rate = |took: Duration| (turn * TURN) as f64 / took.as_secs_f64();
            let (free, held) = (rate(free_took), rate(held_took));
            println!(
                "{}: {free:.0} jobs/s; with a held snapshot {held:.0} jobs/s: {:.2}",
                turn * TURN,
                held / free
            );
        }
    }
    holder.execute("commit").await.expect("the end");
    free.stop().await;
    held.stop().await;
    let ratio = free_took.as_secs_f64() / held_took.as_secs_f64();
    assert!(ratio >= 0.9, "{ratio:.2}");
}

/// A test fixture: a worker with its own Postgres server and a large backlog of jobs.
struct Crowded {
    server: Embedded,
    _watchdog: Watchdog,
    database: TestDatabase,
    turnstile: Turnstile,
    worker: Arc<Worker>,
    running: JoinHandle<()>,
}

impl Crowded {
    async fn start() -> Self {
        let (server, _watchdog, database) = server_of_its_own().await;
        let pool = database.pool().await;
        stage(&pool).await;
        fill(&pool, CROWD, 0).await;
        let turnstile = Turnstile::closed();
        let worker = worker(&pool, &turnstile, Duration::ZERO).await;
        let running = tokio::spawn(Arc::clone(&worker).run(Duration::from_secs(60)));
        pool.close().await;
        Self {
            server,
            _watchdog,
            database,
            turnstile,
            worker,
            running,
        }
    }

    async fn stop(self) {
        self.worker.stop.cancel();
        self.running.await.expect("no panic");
        self.server.stop().await.expect("stop Postgres");
    }
}

/// Measures the baseline for ordered, durable work, in jobs per second: a plain loop that commits after each job.
async fn one_after_another(pool: &PgPool, jobs: u64, takes: Duration) -> f64 {
    run(pool, "create table if not exists done (job bigint)").await;
    let mut conn = pool.acquire().await.expect("a connection");
    let began = Instant::now();
    for job in 0..jobs {
        rest(takes).await;
        sqlx::query("insert into done values ($1)")
            .bind(job as i64)
            .execute(&mut *conn)
            .await
            .expect("a commit");
    }
    jobs as f64 / began.elapsed().as_secs_f64()
}

/// The plain loop commits one small row. A lane's commit also ends a job, stores its attempt and starts the next job,
/// which takes about 1 ms more. A wait for a poll between jobs or claims would exceed the limit.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long backlog: needs a release build and a quiet machine"]
async fn a_thousand_jobs_of_one_key_run_without_waiting_for_polls() {
    const JOBS: u64 = 1_000;
    const TAKES: Duration = Duration::from_millis(5);
    let (server, _watchdog, database) = server_of_its_own().await;
    let pool = database.pool().await;
    stage(&pool).await;
    let mut ratios = Vec::new();
    for round in 1..=5 {
        fill(&pool, 0, JOBS).await;
        run(
            &pool,
            "update hookgate.lanes set due = now(); update hookgate.jobs set due = now()",
        )
        .await;
        let ours = rate(&pool, JOBS, TAKES).await;
        let least = one_after_another(&pool, JOBS, TAKES).await;
        println!(
            "{round}: {ours:.0} jobs/s of one key; one after another with a commit each {least:.0}/s: {:.2}",
            least / ours
        );
        ratios.push(least / ours);
    }
    ratios.sort_unstable_by(f64::total_cmp);
    assert!(ratios[2] <= 1.25, "{ratios:?}");
    pool.close().await;
    server.stop().await.expect("stop Postgres");
}
