//! Forwards with `mode = "state"`, which keep one row for each object.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use futures_util::future::join_all;
use hookgate::Running;
use hookgate::config::{Mode, Settings};
use hookgate_providers::Headers;
use serde_json::{Value, json};
use sqlx::PgPool;

use crate::support::eventually::eventually;
use crate::support::gateway::{GITHUB_SECRET, Signed, client, gateway_builder, toml};
use crate::support::postgres::{TestDatabase, database, each_case, use_fresh_databases};
use crate::support::providers::mollie::Mollie;
use crate::support::providers::stripe::Stripe;
use crate::support::providers::{Emit, Event, Fake, FakeServer, SOURCE};
use crate::support::scripted_server::ScriptedServer;
use crate::support::work::{dead_reasons, execute, last_error, make_jobs_due, number, unfinished};

const WITH_API: &str = "from = 'shop'";
const WITHOUT_API: &str = "from = 'shop'\nfetch = 'never'";

/// A gateway that keeps the table `objects` in its own database.
struct Mirror {
    stripe: FakeServer<Stripe>,
    gateway: Running,
    pool: PgPool,
    database: TestDatabase,
    /// The time of events, unless a test chooses another.
    time: DateTime<Utc>,
}

async fn start_gateway(
    stripe: &FakeServer<Stripe>,
    own: &TestDatabase,
    target: &TestDatabase,
    options: &str,
) -> Running {
    let text = format!(
        "{}rate = '10000/s'\n[[forward]]\nname = 'mirror'\nto = '{}'\ntable = 'objects'\nmode = 'state'\n\
         retry = ['1h']\nbreaker = false\n{options}",
        stripe.api_source_toml(),
        target.url()
    );
    let settings = Settings::from_toml(&toml(own, &text), &BTreeMap::new(), Mode::Dev).unwrap();
    let gateway = gateway_builder().settings(settings).start().await.unwrap();
    stripe.deliver_to(gateway.ingest_addr());
    gateway
}

async fn wait_for_jobs(pool: &PgPool) {
    eventually("all jobs are done", 0, async || unfinished(pool).await).await;
}

impl Mirror {
    async fn start(options: &str) -> Self {
        use_fresh_databases();
        let database = database().await;
        let stripe = FakeServer::<Stripe>::start().await;
        Self {
            gateway: start_gateway(&stripe, &database, &database, options).await,
            pool: database.pool().await,
            time: Utc::now() - TimeDelta::minutes(1),
            stripe,
            database,
        }
    }

    /// Changes an object at Stripe. Returns the event without delivering it.
    fn change(&self, event_type: &str, object: Value) -> Event {
        self.stripe
            .miss(self.stripe.change(event_type, object).at(self.time))
    }

    async fn deliver(&self, event: &Event) {
        self.stripe.deliver(event).await.unwrap();
        wait_for_jobs(&self.pool).await;
    }

    async fn emit(&self, event: Emit) {
        self.deliver(&self.stripe.miss(event)).await;
    }

    /// The object's data, and whether it is deleted.
    async fn row(&self, id: &str) -> (Value, bool) {
        let query =
            "select coalesce(data, 'null'), deleted_at is not null from objects where id = $1";
        sqlx::query_as(query)
            .bind(id)
            .fetch_one(&self.pool)
            .await
            .unwrap()
    }

    async fn wait_for_attempts(&self, count: i64) {
        let query = "select count(*) from hookgate.attempts";
        eventually("attempts", count, async || number(&self.pool, query).await).await;
    }

    /// Gives 24 invoices the same four changes within one second, and delivers each invoice's events in another order.
    /// Checks that every row ends with the last state.
    async fn deliver_in_all_orders(&self, changes: [(&str, &str, i64); 4]) {
        let orders: Vec<[usize; 4]> = (0..256_usize)
            .map(|n| [n % 4, n / 4 % 4, n / 16 % 4, n / 64])
            .filter(|order| (0..4).all(|index| order.contains(&index)))
            .collect();
        assert_eq!(orders.len(), 24);

        let mut arrivals = Vec::new();
        for (number, order) in orders.into_iter().enumerate() {
            let id = format!("in_{number}");
            let events = changes.map(|(event_type, status, total)| {
                self.change(event_type, invoice(&id, status, total))
            });
            arrivals.push((id, order, events));
        }
        for step in 0..4 {
            join_all(
                arrivals
                    .iter()
                    .map(|(_, order, events)| self.stripe.deliver(&events[order[step]])),
            )
            .await;
            wait_for_jobs(&self.pool).await;
        }

        let (_, status, total) = changes[3];
        for (id, order, _) in &arrivals {
            assert_eq!(
                self.row(id).await,
                (invoice(id, status, total), false),
                "{order:?}"
            );
        }
        assert_eq!(number(&self.pool, "select count(*) from objects").await, 24);
    }
}

fn invoice(id: &str, status: &str, total: i64) -> Value {
    json!({ "object": "invoice", "id": id, "status": status, "total": total })
}

#[tokio::test]
async fn an_invoice_ends_paid_in_all_24_arrival_orders_without_a_request() {
    // With `order = "none"`, only the table orders the events.
    for options in each_case([
        WITH_API,
        WITHOUT_API,
        &format!("{WITHOUT_API}\norder = 'none'"),
    ]) {
        let mirror = Mirror::start(options).await;
        let changes = [
            ("invoice.created", "draft", 5),
            ("invoice.finalized", "open", 5),
            ("invoice.paid", "paid", 5),
            ("invoice.payment_succeeded", "paid", 5),
        ];
        mirror.deliver_in_all_orders(changes).await;
        assert_eq!(mirror.stripe.object_requests().len(), 0);
        mirror.gateway.shutdown().await;
    }
}

#[tokio::test]
async fn four_tied_updates_cost_one_request_in_every_arrival_order() {
    let mirror = Mirror::start(WITH_API).await;
    let changes = [1, 2, 3, 4].map(|total| ("invoice.updated", "draft", total));
    mirror.deliver_in_all_orders(changes).await;
    assert_eq!(mirror.stripe.object_requests().len(), 24);
    mirror.gateway.shutdown().await;
}

#[tokio::test]
async fn a_gateway_that_lost_its_database_does_not_write_an_older_state() {
    let mirror = Mirror::start(WITHOUT_API).await;
    let older = mirror.change("invoice.updated", invoice("in_1", "draft", 1));
    let newest = invoice("in_1", "draft", 2);
    mirror
        .emit(mirror.stripe.change("invoice.updated", newest.clone()))
        .await;

    let empty = database().await;
    let restored = start_gateway(&mirror.stripe, &empty, &mirror.database, WITHOUT_API).await;
    mirror.stripe.deliver(&older).await.unwrap();
    let pool = empty.pool().await;
    wait_for_jobs(&pool).await;

    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.attempts where outcome = 'ok'"
        )
        .await,
        1
    );
    assert_eq!(mirror.row("in_1").await, (newest, false));
    restored.shutdown().await;
    mirror.gateway.shutdown().await;
}

#[tokio::test]
async fn a_write_that_loses_a_race_is_compared_with_the_winners_state() {
    let mirror = Mirror::start(WITH_API).await;
    mirror
        .deliver(&mirror.change("invoice.created", invoice("in_1", "draft", 1)))
        .await;

    let mut other_writer = mirror.pool.begin().await.unwrap();
    let newer = "update objects set data = '\"newer\"', version = version + 1, max_version = max_version + 1, revision = 2";
    sqlx::query(newer)
        .execute(&mut *other_writer)
        .await
        .unwrap();
    let finalized = mirror.change("invoice.finalized", invoice("in_1", "open", 1));
    mirror.stripe.deliver(&finalized).await.unwrap();

    let waiting = "select count(*) from pg_stat_activity
                    where datname = current_database() and application_name = 'hookgate table' and wait_event_type = 'Lock'";
    eventually("the write waits", 1, async || {
        number(&mirror.pool, waiting).await
    })
    .await;
    other_writer.commit().await.unwrap();
    wait_for_jobs(&mirror.pool).await;

    assert_eq!(mirror.row("in_1").await, (json!("newer"), false));
    mirror.gateway.shutdown().await;
}

#[tokio::test]
async fn a_deletion_outlasts_a_late_update_and_a_cancelled_subscription_is_not_deleted() {
    let mirror = Mirror::start(&format!(
        "{WITH_API}\nobjects = ['invoice', 'subscription']"
    ))
    .await;
    let draft = invoice("in_1", "draft", 1);
    mirror
        .deliver(&mirror.change("invoice.created", draft.clone()))
        .await;
    let late = mirror.change("invoice.updated", invoice("in_1", "draft", 2));
    mirror
        .emit(mirror.stripe.delete("in_1").at(mirror.time))
        .await;
    mirror.deliver(&late).await;
    assert_eq!(mirror.row("in_1").await, (draft, true));

    let cancelled = json!({ "object": "subscription", "id": "sub_1", "status": "canceled" });
    mirror
        .deliver(&mirror.change("customer.subscription.deleted", cancelled.clone()))
        .await;
    assert_eq!(mirror.row("sub_1").await, (cancelled, false));

    mirror
        .deliver(&mirror.change("invoice.upcoming", invoice("upcoming_in_2", "draft", 1)))
        .await;
    mirror
        .deliver(&mirror.change(
            "charge.updated",
            json!({ "object": "charge", "id": "ch_1" }),
        ))
        .await;
    assert_eq!(
        number(&mirror.pool, "select count(*) from objects").await,
        2
    );
    mirror.gateway.shutdown().await;
}

#[tokio::test]
async fn thin_events_and_truncated_lists_are_fetched() {
    let mirror = Mirror::start(WITH_API).await;
    let paid = invoice("in_1", "paid", 1);
    mirror
        .deliver(&mirror.change("v1.invoice.paid", paid.clone()))
        .await;
    assert_eq!(mirror.row("in_1").await, (paid, false));

    let lines: Vec<Value> = (0..15)
        .map(|n| json!({ "id": format!("il_{n}") }))
        .collect();
    let mut long = invoice("in_2", "paid", 1);
    long["lines"] = json!({ "object": "list", "data": lines });
    mirror.deliver(&mirror.change("invoice.paid", long)).await;
    assert_eq!(mirror.row("in_2").await.0["lines"]["data"], json!(lines));
    mirror.gateway.shutdown().await;
}

#[tokio::test]
async fn without_an_api_a_thin_event_fails_and_leaves_the_row_alone() {
    let mirror = Mirror::start(WITHOUT_API).await;
    let open = invoice("in_1", "open", 1);
    mirror
        .deliver(&mirror.change("invoice.finalized", open.clone()))
        .await;
    mirror
        .emit(
            mirror
                .stripe
                .change("v1.invoice.paid", invoice("in_1", "paid", 1)),
        )
        .await;

    assert_eq!(mirror.row("in_1").await, (open, false));
    assert_eq!(dead_reasons(&mirror.pool).await.len(), 1);
    let error = last_error(&mirror.pool).await;
    assert!(error.contains("set `source.shop.api`"), "{error}");
    mirror.gateway.shutdown().await;
}

#[tokio::test]
async fn a_table_with_other_columns_gets_an_error_with_the_right_definition() {
    let mirror = Mirror::start("from = 'github'").await;
    execute(
        &mirror.pool,
        "create table public.objects (webhook_id text)",
    )
    .await;
    let body = r#"{"action":"opened","issue":{"id":7,"title":"a\u0000","updated_at":"2026-01-01T00:00:00Z"}}"#;
    Signed::github("1", "issues", body)
        .send_with_retries(mirror.gateway.ingest_addr().unwrap())
        .await;
    mirror.wait_for_attempts(1).await;

    let error = last_error(&mirror.pool).await;
    let (_, definition) = error.split_once("to match: ").expect(&error);
    execute(&mirror.pool, &format!("drop table objects; {definition}")).await;
    make_jobs_due(&mirror.pool).await;
    wait_for_jobs(&mirror.pool).await;

    assert_eq!(mirror.row("7").await.0["title"], "a\u{fffd}");
    mirror.gateway.shutdown().await;
}

#[tokio::test]
async fn thin_events_that_leave_no_row_outdated_are_skipped() {
    let ping = (
        "v2.core.event_destination.ping",
        "v2.core.event_destination",
        "/v2/core/event_destinations/id_1",
    );
    let without_path = ("v1.customer.discount.created", "discount", "");
    let meter_errors = (
        "v1.billing.meter.error_report_triggered",
        "billing.meter",
        "/v1/billing/meters/id_1",
    );
    let account = (
        "v2.core.account.updated",
        "v2.core.account",
        "/v2/core/accounts/id_1",
    );

    for (options, events) in each_case([
        (WITH_API, vec![ping, without_path]),
        (WITHOUT_API, vec![ping, meter_errors, account]),
    ]) {
        let mirror = Mirror::start(options).await;
        for (count, (event_type, kind, url)) in (1_i64..).zip(events) {
            let event = json!({
                "id": format!("evt_{count}"), "object": "v2.core.event", "type": event_type,
                "created": "2026-01-01T00:00:00Z", "related_object": { "id": "id_1", "type": kind, "url": url },
            });
            let body = event.to_string().into_bytes();
            Signed::new(SOURCE, "stripe", Stripe::SECRET, Headers::new(), "", body)
                .with("content-type", "application/json")
                .send_with_retries(mirror.gateway.ingest_addr().unwrap())
                .await;
            mirror.wait_for_attempts(count).await;

            let skipped = "select count(*) from hookgate.attempts where outcome = 'skipped'";
            assert_eq!(number(&mirror.pool, skipped).await, count, "{event_type}");
        }
        mirror.gateway.shutdown().await;
    }
}

#[tokio::test]
async fn each_classic_mollie_webhook_updates_the_row_of_its_payment() {
    let mollie = FakeServer::<Mollie>::start().await;
    let source = mollie
        .api_source_toml("/v2/payments/{id}")
        .replace(SOURCE, "classic")
        .replace("'mollie'", "'token'\nordering_key = 'form:id'");
    let mirror = Mirror::start(&format!(
        "from = 'classic'\nobjects = ['payment']\n{source}"
    ))
    .await;
    let address = mirror.gateway.ingest_addr().unwrap();
    let url = format!("http://{address}/in/classic?token={}", Mollie::SECRET);

    for count in 1..=2 {
        let request = client()
            .post(&url)
            .header("content-type", "application/x-www-form-urlencoded");
        request.body("id=tr_1").send().await.unwrap();
        mirror.wait_for_attempts(count).await;
        assert_eq!(mirror.row("tr_1").await.0["status"], "paid");

        // The next webhook has the same body, and must still replace the data.
        execute(&mirror.pool, "update objects set data = '{}'").await;
    }

    let payments = "select count(*) from objects where type = 'payment'";
    assert_eq!(number(&mirror.pool, payments).await, 1);
    mirror.gateway.shutdown().await;
}

#[tokio::test]
async fn an_event_of_a_deleted_object_does_not_block_the_deletion_in_its_lane() {
    let api = ScriptedServer::start(|_| async { http::StatusCode::NOT_FOUND }).await;
    let options = format!(
        "from = 'code'\nfetch = 'always'\norder = 'lane'\n\
         [source.code]\nprovider = 'github'\nsecrets = [\"{GITHUB_SECRET}\"]\n\
         api = {{ token = 'token', object_url = 'http://{}/issues/{{id}}' }}",
        api.addr
    );
    let mirror = Mirror::start(&options).await;

    for action in ["edited", "transferred"] {
        let issue = json!({ "id": 7, "updated_at": "2026-01-01T00:00:00Z" });
        let body = json!({ "action": action, "repository": { "id": 1 }, "issue": issue });
        Signed::github(action, "issues", body.to_string())
            .to("code")
            .send_with_retries(mirror.gateway.ingest_addr().unwrap())
            .await;

        // The first event fails, and the second waits behind it.
        mirror.wait_for_attempts(1).await;
    }
    make_jobs_due(&mirror.pool).await;
    wait_for_jobs(&mirror.pool).await;

    assert!(dead_reasons(&mirror.pool).await.is_empty());
    assert_eq!(mirror.row("7").await, (Value::Null, true));
    mirror.gateway.shutdown().await;
}
