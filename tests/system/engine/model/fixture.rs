//! The fixture that is shared by all test cases on one database. It holds gateways, connections, and a map from
//! database ids to the model's ids.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use hookgate_base::supervisor::Supervisor;
use hookgate_providers::{
    Headers, Provider, Request, Secret, Unsigned, Verdict, find, sign, verify,
};
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{ConnectOptions, Executor, PgConnection, PgPool};
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::operation::Subscribers;
use super::process::{self, Process};
use super::reference::{Handler, JobId, Key, Policy, Violation};
use hookgate_config::Retention;
use hookgate_receive::arrival::{Arrival, RawRequest, Verification};
use hookgate_receive::database::clock::DatabaseClock;
use hookgate_receive::record::recorder::{NotDurable, Recorded, Recorder, Settings};
use hookgate_receive::record::write::Writer;
use hookgate_store::database::ENGINE_POOL_SIZE;
use hookgate_store::hashes::lane;
use hookgate_store::registry::{self, RoutingTable};
use hookgate_store::sql::config::registry::SourceRow;
use hookgate_store::sql::retention::partitions;
use hookgate_store::sql::system::session::BY_INDEX;
use hookgate_store::sql::{JobKey, LaneKey};
use hookgate_store::wake::Wake;

const SECRET: &str = "whsec_of_the_model";
pub(super) const KEYS: [&str; 3] = ["a", "b", "c"];

/// Removes the table partitions that the test does not need, because they slow down every statement. Only two days of
/// one retention class remain.
const FEW_PARTITIONS: &str = "
    do $$
    declare part text;
    begin
        for part in
            select c.oid::regclass from pg_class c join pg_namespace n on n.oid = c.relnamespace
             where n.nspname = 'hookgate' and c.relispartition
               and (c.relname ~ '^(deliveries|copies|attempts)_(short|long)$'
                    or c.relkind = 'r' and c.relname ~ '^(deliveries|copies|attempts)_standard'
                       and right(c.relname, 8) not in (to_char(now(), 'YYYYMMDD'), to_char(now() + '1 day', 'YYYYMMDD')))
        loop
            execute 'drop table ' || part;
        end loop;
        -- Turn autovacuum off, because it locks a table while truncating it. The test counts blocked sessions, and
        -- would mistake a wait for that lock for a wait for one of its own transactions.
        for part in
            select c.oid::regclass from pg_class c join pg_namespace n on n.oid = c.relnamespace
             where n.nspname = 'hookgate' and c.relkind = 'r'
        loop
            execute 'alter table ' || part || ' set (autovacuum_enabled = off)';
        end loop;
    end $$";

/// Speeds up the test without changing statements or locks. Query plans are reused, and commits are asynchronous
/// because no data has to survive a server crash.
const CHEAP: [(&str, &str); 2] = [
    ("plan_cache_mode", "force_generic_plan"),
    ("synchronous_commit", "off"),
];

pub(super) struct ModelFixture {
    options: PgConnectOptions,
    pub(super) pool: PgPool,
    /// Each process's connection pool for the worker's own queries. It has the same small size as in production, so a
    /// worker can have more running jobs than connections.
    pub(super) engines: [PgPool; 2],
    pub(super) gateway: Recorder,
    /// A gateway whose database can't be written to.
    pub(super) read_only: Recorder,
    memory: Arc<Semaphore>,
    pub(super) clock: Arc<DatabaseClock>,
    pub(super) table: RoutingTable,
    /// The failure policy with which the handlers are currently registered.
    policy: Policy,
    pub(super) wakes: [Arc<Wake>; 2],
    /// The connection that the test uses to inspect tables and count blocked sessions.
    pub(super) observer: PgConnection,
    /// The connection that takes locks in order to block other transactions.
    pub(super) holder: PgConnection,
    /// Two connections for transactions that are meant to block on the locks of `holder`.
    pub(super) crossing: Vec<PgConnection>,
    pub(super) names: Names,
    _writers: [Supervisor; 2],
}

/// Maps database ids to the reference model's ids.
#[derive(Debug, Default)]
pub(super) struct Names {
    subscriptions: HashMap<i32, Handler>,
    lanes: HashMap<String, Key>,
    pub(super) events: HashMap<Uuid, usize>,
}

impl Names {
    pub(super) fn job(
        &self,
        delivery: Uuid,
        subscription: i32,
        run: i32,
    ) -> Result<JobId, Violation> {
        let event = *self
            .events
            .get(&delivery)
            .ok_or_else(|| format!("delivery {delivery} was never sent"))?;
        let handler = *self
            .subscriptions
            .get(&subscription)
            .ok_or("a subscription that nobody made")?;
        Ok(JobId {
            event,
            handler,
            run,
        })
    }

    pub(super) fn key(&self, lane: &str) -> Result<Key, Violation> {
        self.lanes
            .get(lane)
            .copied()
            .ok_or_else(|| format!("lane {lane} is nobody's"))
    }

    pub(super) fn subscription(&self, of: Handler) -> i32 {
        self.subscriptions
            .iter()
            .find(|(_, handler)| **handler == of)
            .map_or(0, |(id, _)| *id)
    }

    pub(super) fn lane(&self, key: Key) -> LaneKey {
        lane(
            self.subscription(Handler::Ordered),
            Some(KEYS[usize::from(key)]),
        )
        .0
    }

    /// Converts a job's database key to its id in the reference model.
    pub(super) fn job_of(&self, key: JobKey) -> Result<JobId, Violation> {
        self.job(key.delivery, key.subscription, key.run)
    }
}

impl ModelFixture {
    pub(super) async fn set(options: PgConnectOptions) -> sqlx::Result<Self> {
        let options = options
            .disable_statement_logging()
            .options(BY_INDEX.into_iter().chain(CHEAP));
        let pool = |n, options: PgConnectOptions| {
            PgPoolOptions::new()
                .max_connections(n)
                .test_before_acquire(false)
                .connect_lazy_with(options)
        };
        let (ingest, workers) = (pool(2, options.clone()), pool(24, options.clone()));
        let engines = [0, 1].map(|_| pool(ENGINE_POOL_SIZE, options.clone()));
        let replica = pool(
            1,
            options
                .clone()
                .options([("default_transaction_read_only", "on")]),
        );
        let mut observer = options.connect().await?;
        // Terminate any sessions that a failed test case left behind in this database.
        observer
            .execute(
                "select pg_terminate_backend(pid) from pg_stat_activity
                  where datname = current_database() and pid <> pg_backend_pid()",
            )
            .await?;
        observer
            .execute("create table if not exists model_effect (delivery uuid not null, handler text not null)")
            .await?;
        observer.execute(FEW_PARTITIONS).await?;
        let holder = options.connect().await?;
        let crossing = vec![options.connect().await?, options.connect().await?];
        observer
            .execute("update hookgate.handlers set paused_at = null")
            .await?;
        let policy = Policy::default();
        registry::declare(&workers, &[source()], &process::rows(policy), 1).await?;
        let table = registry::load(&workers).await?;
        let clock = Arc::new(DatabaseClock::new(partitions::now(&mut observer).await?));
        let wakes = [Arc::new(Wake::default()), Arc::new(Wake::default())];
        let settings = Settings {
            batch: 128,
            batch_bytes: 1 << 20,
            queue: 128,
            queue_bytes: 1 << 20,
            writers: 1,
            timeout: Duration::from_secs(60),
        };
        let recorder = |pool: &PgPool| {
            let day = Duration::from_secs(24 * 3600);
            let kept = Retention {
                receipts: 100 * day,
                short: day,
                standard: day,
                long: day,
            };
            let (clock, wake) = (Arc::clone(&clock), Arc::clone(&wakes[0]));
            hookgate_receive::database::timeouts::QUERY_SECONDS
                .store(60, std::sync::atomic::Ordering::Relaxed);
            let writer = Writer::new(
                pool.clone(),
                clock,
                table.clone(),
                Arc::new(ArcSwap::from_pointee(kept)),
                wake,
                Arc::default(),
            );
            Recorder::start(&settings, Arc::new(writer))
        };
        let ((gateway, writer), (read_only, idle_writer)) = (recorder(&ingest), recorder(&replica));
        Ok(Self {
            names: names(&table),
            options,
            pool: workers,
            engines,
            gateway,
            read_only,
            memory: Arc::new(Semaphore::new(1 << 20)),
            clock,
            table,
            policy,
            wakes,
            observer,
            holder,
            crossing,
            _writers: [writer, idle_writer],
        })
    }

    pub(super) fn options(&self) -> PgConnectOptions {
        self.options.clone()
    }

    /// Registers the handlers again if `policy` differs from their current failure policy.
    pub(super) async fn declare(&mut self, policy: Policy) -> sqlx::Result<()> {
        if self.policy != policy {
            registry::declare(&self.pool, &[], &process::rows(policy), 1).await?;
            (self.table, self.policy) = (registry::load(&self.pool).await?, policy);
        }
        Ok(())
    }

    /// Creates simulated worker process `n` (0 or 1). They find their work in different ways.
    pub(super) fn process(&self, n: usize) -> Process {
        let (pool, engine, wake) = (
            self.pool.clone(),
            self.engines[n].clone(),
            Arc::clone(&self.wakes[n]),
        );
        let process = Process::new(
            pool,
            engine,
            self.table.clone(),
            wake,
            process::handlers(self.policy),
        );
        if n == 1 { process.surveying() } else { process }
    }

    /// A signed and verified request.
    pub(super) fn arrival(
        &self,
        id: &str,
        key: Key,
        subscribers: Subscribers,
        body: usize,
    ) -> Result<Arrival, Violation> {
        let (object, kind) = (KEYS[usize::from(key)], subscribers.event_type());
        let body = format!(
            r#"{{"id":"{id}","type":"{kind}","data":{{"object":{{"id":"{object}"}}}},"body":{body}}}"#
        );
        self.verified(find("stripe").ok_or("no such provider")?, body)
    }

    /// Signs and verifies a body. `stripe` may be a variant of that provider.
    pub(super) fn verified(&self, stripe: &Provider, body: String) -> Result<Arrival, Violation> {
        let (stamp, now) = (self.clock.stamp(), chrono::Utc::now().timestamp());
        let secret = Secret::new(SECRET).map_err(|error| format!("{error:?}"))?;
        let (headers, url) = (Headers::new(), "http://localhost/in/s");
        let unsigned = Unsigned {
            method: "POST",
            url,
            headers: &headers,
            body: body.as_bytes(),
            id: "",
            now,
        };
        let headers = sign(stripe, &unsigned, &secret).map_err(|error| format!("{error:?}"))?;
        let request = Request {
            method: "POST",
            url,
            headers: &headers,
            body: body.as_bytes(),
        };
        let Ok(Verdict::Delivery(verified)) = verify(stripe, &request, &[secret], now) else {
            return Err("what was signed does not verify".to_owned());
        };
        let wire = RawRequest {
            method: "POST".to_owned(),
            target: "/in/s".to_owned(),
            headers: Vec::new(),
            content_type: None,
            body: body.clone().into(),
        };
        Ok(Arrival::new(
            stamp,
            "s".into(),
            wire,
            Verification {
                verified: &verified,
                provider: stripe,
                secret: 0,
            },
        ))
    }

    /// Submits a verified event to a gateway for storage.
    pub(super) fn send(
        &self,
        recorder: &Recorder,
        arrival: Arrival,
    ) -> impl Future<Output = Result<Recorded, NotDurable>> + use<> {
        let (recorder, memory) = (recorder.clone(), Arc::clone(&self.memory));
        async move {
            let memory = memory.acquire_owned().await.map_err(|_| NotDurable::Busy)?;
            recorder.record(arrival, Arc::new(memory)).await
        }
    }

    /// Counts the database sessions that are blocked on a lock.
    pub(super) async fn waiting(&mut self) -> Result<i64, Violation> {
        // `pg_stat_get_activity` is cheaper than the view `pg_stat_activity`, which also looks up the names of
        // databases and users.
        sqlx::query_scalar(
            "select count(*) from pg_stat_get_activity(null)
              where datid = (select oid from pg_database where datname = current_database())
                and backend_type = 'client backend' and wait_event_type = 'Lock'",
        )
        .fetch_one(&mut self.observer)
        .await
        .map_err(|error| error.to_string())
    }

    /// Finds the lanes that were postponed by half a second because their first job is suspected of crashing workers.
    /// Adds an hour to each delay, so that it expires only when the test advances time.
    pub(super) async fn settle_half_seconds(&mut self) -> Result<Vec<Key>, Violation> {
        let lanes: Vec<String> = sqlx::query_scalar(
            "update hookgate.lanes l set due = due + interval '1 hour'
               from (select lane from hookgate.lanes
                      where state = 'ready'
                        and due > clock_timestamp() and due < clock_timestamp() + interval '1 second'
                        for no key update skip locked) w
              where l.lane = w.lane
             returning encode(l.lane, 'hex')",
        )
        .fetch_all(&mut self.observer)
        .await
        .map_err(|error| error.to_string())?;
        lanes.iter().map(|lane| self.names.key(lane)).collect()
    }

    pub(super) async fn run(&mut self, sql: &'static str) -> Result<(), Violation> {
        sqlx::query(sql)
            .execute(&mut self.observer)
            .await
            .map_err(|error| format!("{sql}: {error}"))?;
        Ok(())
    }

    pub(super) async fn hold(&mut self, sql: &'static str) -> Result<(), Violation> {
        self.holder
            .execute(sql)
            .await
            .map_err(|error| format!("{sql}: {error}"))?;
        Ok(())
    }

    /// Deletes the rows that the previous test case created.
    pub(super) async fn clear(&mut self) -> Result<(), Violation> {
        self.names.events.clear();
        self.run(
            "with a as (delete from hookgate.jobs), b as (delete from hookgate.lanes), c as (delete from hookgate.dead),
                  d as (delete from hookgate.attempts_standard), e as (delete from hookgate.deliveries_standard),
                  f as (delete from hookgate.receipts), g as (delete from hookgate.conflicts),
                  h as (delete from hookgate.copies_standard), i as (delete from hookgate.replays),
                  j as (delete from hookgate.audit), k as (delete from hookgate.workers),
                  l as (delete from hookgate.holds), m as (delete from model_effect), n as (delete from hookgate.object_marks)
             select",
        )
        .await
    }

    /// Vacuums the tables, so that dead rows from earlier test cases don't slow down later cases.
    pub(super) async fn vacuum(&mut self) -> Result<(), Violation> {
        self.run(
            "vacuum hookgate.jobs, hookgate.lanes, hookgate.dead, hookgate.attempts_standard,
                    hookgate.deliveries_standard, hookgate.receipts, hookgate.conflicts, hookgate.copies_standard,
                    hookgate.replays, hookgate.audit, hookgate.workers, hookgate.holds, model_effect",
        )
        .await
    }
}

pub(super) fn source() -> SourceRow {
    SourceRow {
        tenant_from: Vec::new(),
        name: "s".to_owned(),
        provider: "stripe".to_owned(),
        tenant: None,
        retention: "standard".to_owned(),
        on_conflict: "park".to_owned(),
        has_repair: false,
        is_template: false,
        weight: 1,
    }
}

fn names(table: &RoutingTable) -> Names {
    let subscription = |name: &str| {
        table
            .of_handler(name)
            .next()
            .map_or(0, |subscription| subscription.id)
    };
    let (ordered, free) = (subscription("ordered"), subscription("free"));
    let lanes = KEYS
        .iter()
        .zip(0..)
        .map(|(key, n)| (hex::encode(lane(ordered, Some(key)).0), n));
    Names {
        subscriptions: HashMap::from([(ordered, Handler::Ordered), (free, Handler::Free)]),
        lanes: lanes.collect(),
        events: HashMap::new(),
    }
}
