//! Tests searches and traffic among more deliveries than one page examines: with and without the indexes and sums that
//! maintenance makes.

mod indexes;
mod lists;
mod sums;

use chrono::{DateTime, Days, NaiveDate, NaiveTime, TimeDelta, Utc};
use hookgate::{Context, Handler, HandlerError, Order, Raw, on};
use http::StatusCode;
use serde_json::{Value, json};
use sqlx::PgPool;
use uuid::Uuid;

use super::rows::first_id;
use super::{Api, local};
use crate::support::eventually::eventually;
use crate::support::gateway::{enable_housekeeping, start, start_receiving};
use crate::support::postgres::TestDatabase;
use crate::support::work::{execute, number};

/// The name under which the keys of [`keyed`] are stored.
const PLACE: &str = r#"["header:x-own"]"#;

/// A little more than an hour, in milliseconds.
const SPAN: i64 = 4_000_000;

/// A handler with an ordering key of its own, in this header.
fn keyed(name: &str, header: &str) -> Handler {
    let named = on("stripe", &["*"])
        .name(name)
        .order(Order::Lane)
        .ordering_key(&[format!("header:{header}")]);
    named.run(async |_: Raw, _: &mut Context| Ok::<_, HandlerError>(()))
}

/// Two closed days of handled deliveries, numbered from 0. Each day has them in its first [`SPAN`].
///
/// Delivery `n` has the event id `evt_n`, the key `key_{n/2}` and the handler's key `own_{n/2}`. One in a hundred has a
/// second event, with the id `also_n` and the key `inner_n`, and a duplicate. One in a thousand, from 7 on, is of the
/// source `github`, whose tenant is `acme`, and has no job.
struct History {
    api: Api,
    database: TestDatabase,
    each_day: i64,
    first_day: NaiveDate,
}

impl History {
    async fn on(database: TestDatabase, each_day: i64) -> Self {
        start(&database, "", vec![keyed("book", "x-own")])
            .await
            .shutdown()
            .await;
        let pool = database.pool().await;
        // As in a gateway's own sessions.
        // With the usual `work_mem`, Postgres may hash all attempts of so short a history, which it can't with a long one.
        for setting in [
            "jit = off",
            "plan_cache_mode = force_custom_plan",
            "work_mem = '64kB'",
        ] {
            execute(
                &pool,
                &format!("alter database {} set {setting}", database.name()),
            )
            .await;
        }
        pool.close().await;
        let api = Api::on(database.pool().await, Vec::new());
        let history = Self {
            api,
            database,
            each_day,
            first_day: Utc::now().date_naive() - Days::new(3),
        };
        for day in 0..2 {
            history.fill(day).await;
        }
        execute(
            history.pool(),
            "vacuum analyze hookgate.deliveries_standard, hookgate.attempts_standard",
        )
        .await;
        history
    }

    fn pool(&self) -> &PgPool {
        &self.api.pool
    }

    fn midnight(&self, day: i64) -> DateTime<Utc> {
        self.first_day.and_time(NaiveTime::MIN).and_utc() + TimeDelta::days(day)
    }

    fn table(&self, parent: &str, day: i64) -> String {
        format!("{parent}_standard_{}", self.midnight(day).format("%Y%m%d"))
    }

    fn id(&self, n: i64) -> Uuid {
        let at = self.midnight(n / self.each_day)
            + TimeDelta::milliseconds(n % self.each_day * (SPAN / self.each_day));
        Uuid::from_u128(first_id(at).as_u128() + 1)
    }

    async fn fill(&self, day: i64) {
        let (first, below) = (
            first_id(self.midnight(day)),
            first_id(self.midnight(day + 1)),
        );
        for parent in ["deliveries", "copies", "attempts"] {
            let table = self.table(parent, day);
            let bounds = format!("for values from ('{first}') to ('{below}')");
            execute(
                self.pool(),
                &format!(
                    "create table hookgate.{table} partition of hookgate.{parent}_standard {bounds}"
                ),
            )
            .await;
        }
        let (each_day, start) = (self.each_day, self.midnight(day).timestamp_millis());
        let rows = format!(
            "with new as (
                 insert into hookgate.deliveries (retention, id, source, received_at, method, target, headers, body, secret,
                                                  event_type, provider_id, ordering_key, batch, handler_keys)
                 select 'standard', (lpad(to_hex(ms), 12, '0') || lpad('1', 20, '0'))::uuid, s.id, to_timestamp(ms / 1000.0),
                        'POST', '/in', '', '{{}}', 0, 'invoice.paid', 'evt_' || n, 'key_' || n / 2,
                        case when n % 100 = 0 then jsonb_build_array(jsonb_build_object('id', 'evt_' || n),
                             jsonb_build_object('id', 'also_' || n, 'key', 'inner_' || n)) end,
                        jsonb_build_object('{PLACE}', jsonb_build_array('own_' || n / 2))
                   from generate_series(0::bigint, {each_day} - 1) i,
                        lateral (select {day} * {each_day} + i as n, {start} + i * ({SPAN} / {each_day}) as ms) v, hookgate.sources s
                  where s.name = case when n % 1000 = 7 then 'github' else 'stripe' end
                  order by i returning id, source, received_at, batch
             ), copy as (
                 insert into hookgate.copies (retention, delivery, event, act)
                 select 'standard', id, 0, 'noted' from new where batch is not null
             )
             insert into hookgate.attempts (retention, delivery, event, subscription, run, attempt, outcome, started_at, ended_at)
             select 'standard', d.id, 0, u.id, 0, 1, 'ok', d.received_at, d.received_at + interval '250 ms'
               from new d join hookgate.subscriptions u on u.source = d.source"
        );
        execute(self.pool(), &rows).await;
        self.name_tenant().await;
    }

    /// A gateway's start takes the tenant away, because its file has none.
    async fn name_tenant(&self) {
        execute(
            self.pool(),
            "update hookgate.sources set tenant = 'acme' where name = 'github'",
        )
        .await;
    }

    /// Records a delivery late, just after delivery `n`, with the key `late` and without the handler's keys.
    async fn late(&self, n: i64, headers: &[(&str, &str)]) -> Uuid {
        let id = Uuid::from_u128(self.id(n).as_u128() + 1);
        let query = "\
             with new as (
                 insert into hookgate.deliveries (retention, id, source, received_at, method, target, headers, body, secret, ordering_key)
                 select retention, $1, source, received_at, method, target, $3, body, secret, 'late'
                   from hookgate.deliveries where id = $2 returning id
             )
             insert into hookgate.late_deliveries (delivery) select id from new";
        let late = sqlx::query(query)
            .bind(id)
            .bind(self.id(n))
            .bind(super::rows::headers(headers));
        assert_eq!(late.execute(self.pool()).await.unwrap().rows_affected(), 1);
        id
    }

    /// The number of search indexes on the deliveries of its two days.
    async fn indexes(&self) -> i64 {
        let valid = "select count(*) from pg_index i join pg_class c on c.oid = i.indexrelid
                      where i.indisvalid and c.relname ~ '^deliveries_.*_(terms|sources)$'
                        and substring(c.relname from '[0-9]{8}')::date < (now() at time zone 'UTC')::date - 1";
        number(self.pool(), valid).await
    }

    /// Runs a gateway until both days have their indexes and sums.
    async fn maintain(&self) {
        enable_housekeeping();
        let gateway = start_receiving(&self.database, "").await;
        eventually("indexes", 4, async || self.indexes().await).await;
        let summed = "select count(*) from hookgate.summed_hours where basis <> ''";
        eventually("hours with sums", 48, async || {
            number(self.pool(), summed).await
        })
        .await;
        gateway.shutdown().await;
        self.name_tenant().await;
    }

    /// All pages of a list.
    async fn pages(&self, target: &str) -> Vec<Value> {
        let mut pages = vec![self.api.read(&format!("/api/v1/{target}")).await];
        while let Some(next) = pages.last().and_then(|page| page["next"].as_str()) {
            pages.push(
                self.api
                    .read(&format!("/api/v1/{target}&cursor={next}"))
                    .await,
            );
        }
        pages
    }

    /// The deliveries on all pages of a search.
    async fn found(&self, query: &str) -> Vec<Uuid> {
        let pages = self.pages(&format!("deliveries?{query}")).await;
        pages
            .iter()
            .flat_map(super::ids)
            .map(|id| id.parse().unwrap())
            .collect()
    }

    async fn post(&self, route: &str, body: Value) -> (StatusCode, Value) {
        let request =
            local("POST", &format!("/api/v1/{route}")).header("content-type", "application/json");
        let answer = self
            .api
            .send(request.body(body.to_string().into()).unwrap())
            .await;
        (answer.status, answer.json())
    }

    /// The number of deliveries in the plan of a replay or an erasure.
    async fn planned(&self, route: &str, filter: Value) -> i64 {
        let (status, plan) = self
            .post(route, json!({"filter": filter, "plan": true}))
            .await;
        assert_eq!(status, StatusCode::OK, "{plan}");
        plan["deliveries"].as_i64().unwrap()
    }
}
