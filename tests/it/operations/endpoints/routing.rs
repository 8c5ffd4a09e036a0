//! An endpoint's events get their jobs from its template's subscriptions, under ids that are the endpoint's own.

use hookgate::{Context, Handler, HandlerError, Order, Raw, Running, on};
use serde_json::{Value, json};
use sqlx::PgPool;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::support::endpoints::{Customer, SHOP, start};
use crate::support::eventually::eventually;
use crate::support::metric::{counter, counting};
use crate::support::operator::{get, post};
use crate::support::postgres::{TestDatabase, database};
use crate::support::rows::count;
use crate::support::work::{execute, number, unfinished};

/// A handler with lanes, and the source and downstream key of each event that it gets.
fn noting(from: &str, name: &str) -> (Handler, UnboundedReceiver<(String, String)>) {
    let (seen, events) = unbounded_channel();
    let handler =
        on(from, &["*"])
            .name(name)
            .order(Order::Lane)
            .run(move |_: Raw, cx: &mut Context| {
                let _ = seen.send((
                    cx.delivery().source().to_owned(),
                    cx.idempotency_key().to_owned(),
                ));
                async { Ok::<(), HandlerError>(()) }
            });
    (handler, events)
}

/// A pull handler of `shop`. Its jobs wait until a test claims them.
fn pull(name: &str, more: &str) -> String {
    format!("[[pull]]\nname = '{name}'\nfrom = 'shop'\n{more}\n")
}

/// Registers the handlers in `more`, as another process does that starts and stops.
async fn declare(database: &TestDatabase, more: &str) {
    start(database, &format!("{SHOP}{more}"), vec![])
        .await
        .shutdown()
        .await;
}

async fn operate(gateway: &Running, path: &str, body: Value) -> Value {
    let (status, answer) = post(gateway, path, body).await;
    assert!(status.is_success(), "{path}: {answer}");
    answer
}

/// Each unfinished job as `SOURCE HANDLER`, sorted. A job whose subscription is not of its delivery's source is left out.
async fn queued(pool: &PgPool) -> Vec<String> {
    let query = "\
         select s.name || ' ' || h.name from hookgate.jobs j
           join hookgate.deliveries d on d.id = j.delivery
           join hookgate.sources s on s.id = d.source
           join hookgate.subscriptions u on u.id = j.subscription and u.source = s.id
           join hookgate.handlers h on h.id = u.handler
          order by s.name, h.name";
    sqlx::query_scalar(query).fetch_all(pool).await.unwrap()
}

#[tokio::test]
async fn one_event_at_two_endpoints_has_two_receipts_lanes_and_keys() {
    counting();
    let (database, (handler, mut events)) = (database().await, noting("twins", "app"));
    let (gateway, pool) = (
        start(&database, &SHOP.replace("shop", "twins"), vec![handler]).await,
        database.pool().await,
    );
    let generation = number(&pool, "select generation from hookgate.registry").await;
    let (acme, bolt) = (
        Customer::of(&gateway, "twins.acme").await,
        Customer::of(&gateway, "twins.bolt").await,
    );
    assert_eq!(acme.send(&gateway, "1").await.outcome(), "accepted");
    let first = events.recv().await.unwrap();
    assert_eq!(bolt.send(&gateway, "1").await.outcome(), "accepted");
    let second = events.recv().await.unwrap();
    assert_eq!((&*first.0, &*second.0), ("twins.acme", "twins.bolt"));
    assert_ne!(first.1, second.1);
    assert_eq!(count(&pool, "lanes").await, 2);

    eventually("all is done", 0, async || unfinished(&pool).await).await;
    assert_eq!(bolt.send(&gateway, "1").await.outcome(), "duplicate");
    assert_eq!(
        counter(r#"hookgate_duplicates_total{source="twins",act="noted"}"#),
        1
    );
    assert_eq!(
        number(&pool, "select generation from hookgate.registry").await,
        generation
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_handler_added_after_an_endpoint_gets_its_events_and_conflicts() {
    let database = database().await;
    // A source's first handler would also get the earlier event, at a time that the test can't control.
    let first = on("shop", &["other"])
        .name("first")
        .run(async |_: Raw, _: &mut Context| Ok(()));
    let template = format!("{SHOP}on_conflict = 'process'\n");
    let (gateway, pool) = (
        start(&database, &template, vec![first]).await,
        database.pool().await,
    );
    let (acme, bolt) = (
        Customer::of(&gateway, "shop.acme").await,
        Customer::of(&gateway, "shop.bolt").await,
    );
    assert_eq!(acme.send(&gateway, "1").await.outcome(), "unrouted");

    declare(
        &database,
        &format!("on_conflict = 'process'\n{}", pull("late", "")),
    )
    .await;
    assert_eq!(
        count(
            &pool,
            "subscriptions u join hookgate.handlers h on h.id = u.handler where h.name = 'late'"
        )
        .await,
        1,
        "a new handler writes one row"
    );
    let as_a_former_release = "\
        insert into hookgate.subscriptions (source, handler, patterns, ordering)
        select s.id, h.id, h.patterns, h.ordering from hookgate.sources s, hookgate.handlers h
         where s.name = 'shop.bolt' and h.name = 'late'";
    execute(&pool, as_a_former_release).await;
    let other_body = acme
        .event("1", "push", "{}")
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(other_body.outcome(), "conflict");
    assert_eq!(bolt.send(&gateway, "2").await.outcome(), "accepted");
    assert_eq!(queued(&pool).await, ["shop.acme late", "shop.bolt late"]);
    gateway.shutdown().await;
}

#[tokio::test]
async fn gateways_that_first_use_a_subscription_together_give_each_event_its_job() {
    let database = database().await;
    let (one, pool) = (start(&database, SHOP, vec![]).await, database.pool().await);
    let mut customers = Vec::new();
    for n in 0..10 {
        customers.push(Customer::of(&one, &format!("shop.c{n}")).await);
    }
    let other = start(
        &database,
        &format!("{SHOP}{}{}", pull("a", ""), pull("b", "")),
        vec![],
    )
    .await;
    let sent = customers
        .iter()
        .flat_map(|customer| [customer.send(&one, "1"), customer.send(&other, "2")]);
    for answer in futures_util::future::join_all(sent).await {
        assert_eq!(answer.outcome(), "accepted");
    }
    assert_eq!(queued(&pool).await.len(), 40);
    assert_eq!(
        count(&pool, "subscriptions where parent is not null").await,
        20
    );
    one.shutdown().await;
    other.shutdown().await;
}

#[tokio::test]
async fn cached_endpoint_ids_are_not_used_after_a_restore_reassigns_them() {
    let database = database().await;
    let (gateway, pool) = (
        start(&database, &format!("{SHOP}{}", pull("app", "")), vec![]).await,
        database.pool().await,
    );
    let (acme, bolt) = (
        Customer::of(&gateway, "shop.acme").await,
        Customer::of(&gateway, "shop.bolt").await,
    );
    let forget_events =
        "delete from hookgate.jobs; delete from hookgate.deliveries; delete from hookgate.receipts";
    acme.send(&gateway, "1").await;
    bolt.send(&gateway, "1").await;

    // The endpoints have each other's subscriptions.
    execute(&pool, forget_events).await;
    let exchange = "\
        create temporary table former on commit drop as select * from hookgate.subscriptions where parent is not null;
        delete from hookgate.subscriptions where parent is not null;
        insert into hookgate.subscriptions (id, source, handler, parent, patterns, ordering, active) overriding system value
        select a.id, b.source, a.handler, a.parent, '{}', 'none', false from former a, former b where a.id <> b.id";
    execute(&pool, exchange).await;
    assert_eq!(acme.send(&gateway, "2").await.outcome(), "accepted");
    assert_eq!(queued(&pool).await, ["shop.acme app"]);

    // One endpoint has the other's id, and the other is gone.
    execute(&pool, forget_events).await;
    let rename = "update hookgate.sources set name = 'shop.cask' where name = 'shop.bolt';
                  update hookgate.sources set name = 'shop.bolt' where name = 'shop.acme'";
    execute(&pool, rename).await;
    let refused = acme.send(&gateway, "3").await;
    assert!(
        refused.status >= 500,
        "its sender must try again: {refused:?}"
    );
    assert_eq!(bolt.send(&gateway, "4").await.outcome(), "accepted");
    assert_eq!(queued(&pool).await, ["shop.bolt app"]);
    assert_eq!(count(&pool, "deliveries").await, 1);
    gateway.shutdown().await;
}

#[tokio::test]
async fn replaying_an_endpoint_delivery_respects_filters_and_reaches_a_later_handler() {
    let database = database().await;
    let picky = pull("picky", "when = [{ json = '/after', equals = 'wanted' }]");
    let (gateway, pool) = (
        start(&database, &format!("{SHOP}{picky}"), vec![]).await,
        database.pool().await,
    );
    let answer = Customer::of(&gateway, "shop.acme")
        .await
        .send(&gateway, "unwanted")
        .await;
    assert_eq!(answer.outcome(), "filtered");
    declare(&database, &(picky + &pull("late", ""))).await;

    let replay = format!("deliveries/{}/replay", answer.id());
    operate(&gateway, &replay, json!({})).await;
    assert_eq!(queued(&pool).await, ["shop.acme late"]);
    operate(&gateway, &replay, json!({ "handlers": ["picky"] })).await;
    assert_eq!(queued(&pool).await, ["shop.acme late", "shop.acme picky"]);
    gateway.shutdown().await;
}

#[tokio::test]
async fn jobs_of_endpoints_are_listed_moved_and_cancelled_by_template_or_handler() {
    let database = database().await;
    let old = pull("old", "order = 'lane'\nordering_key = ['json:/after']");
    let (gateway, pool) = (
        start(&database, &format!("{SHOP}{old}"), vec![]).await,
        database.pool().await,
    );
    for name in ["acme", "bolt", "cask"] {
        Customer::of(&gateway, &format!("shop.{name}"))
            .await
            .send(&gateway, name)
            .await;
    }
    let listed = async |path: &str| get(&gateway, path).await["items"].as_array().map(Vec::len);
    for (path, expected) in [
        ("jobs?source=shop", 3),
        ("jobs?handler=old", 3),
        ("jobs?source=shop.acme", 1),
        ("jobs?source=shop&lane=bolt", 1),
        ("jobs?source=github", 0),
        ("lanes?source=shop", 3),
    ] {
        assert_eq!(listed(path).await, Some(expected), "{path}");
    }
    assert_eq!(
        get(&gateway, "lanes?source=shop.acme").await["items"][0]["order"],
        "lane"
    );

    declare(&database, &(old + &pull("new", ""))).await;
    let moved = operate(
        &gateway,
        "handlers/old/redrive",
        json!({ "to": "new", "count": 3 }),
    )
    .await;
    assert_eq!(moved["moved"], 3);
    assert_eq!(
        queued(&pool).await,
        ["shop.acme new", "shop.bolt new", "shop.cask new"]
    );
    operate(
        &gateway,
        "jobs/cancel",
        json!({ "source": "shop.bolt", "handler": "new", "count": 1 }),
    )
    .await;
    assert_eq!(queued(&pool).await, ["shop.acme new", "shop.cask new"]);
    assert_eq!(
        operate(&gateway, "handlers/new/retire", json!({})).await["cancelled"],
        2
    );
    assert_eq!(unfinished(&pool).await, 0);
    gateway.shutdown().await;
}

#[tokio::test]
async fn order_latest_runs_the_newest_event_of_each_endpoint() {
    let (database, (seen, mut events)) = (database().await, unbounded_channel());
    let latest = || {
        let seen = seen.clone();
        let named = on("shop", &["*"])
            .name("app")
            .order(Order::Latest)
            .ordering_key(&["json:/object"]);
        named.run(move |body: Value, cx: &mut Context| {
            let _ = seen.send(format!("{} {}", cx.delivery().source(), body["n"]));
            async { Ok::<(), HandlerError>(()) }
        })
    };
    start(&database, SHOP, vec![latest()])
        .await
        .shutdown()
        .await;
    let receiving = start(&database, SHOP, vec![]).await;
    let (acme, bolt) = (
        Customer::of(&receiving, "shop.acme").await,
        Customer::of(&receiving, "shop.bolt").await,
    );
    for (n, customer) in [&acme, &bolt, &acme, &bolt].into_iter().enumerate() {
        let event = customer.event(
            &n.to_string(),
            "push",
            json!({ "object": "o", "n": n }).to_string(),
        );
        assert_eq!(
            event.send(receiving.ingest_addr().unwrap()).await.outcome(),
            "accepted"
        );
    }
    receiving.shutdown().await;

    let (gateway, pool) = (
        start(&database, SHOP, vec![latest()]).await,
        database.pool().await,
    );
    eventually("all is done", 0, async || unfinished(&pool).await).await;
    gateway.shutdown().await;
    let mut ran: Vec<String> = std::iter::from_fn(|| events.try_recv().ok()).collect();
    ran.sort();
    assert_eq!(ran, ["shop.acme 2", "shop.bolt 3"]);
}

#[tokio::test]
async fn a_file_is_declared_with_a_few_statements_and_writes_no_row_of_an_endpoint() {
    let database = database().await;
    let (gateway, pool) = (
        start(&database, &format!("{SHOP}{}", pull("app", "")), vec![]).await,
        database.pool().await,
    );
    Customer::of(&gateway, "shop.acme").await;
    gateway.shutdown().await;
    let writers = "select (select xmin::text::bigint from hookgate.sources where template is not null)
                        + (select xmin::text::bigint from hookgate.subscriptions where parent is not null)";
    let before = number(&pool, writers).await;
    let counted = "\
        create sequence public.statements;
        create function public.counted() returns trigger language plpgsql
            as $$ begin perform nextval('public.statements'); return null; end $$;
        create trigger counted after insert on hookgate.sources execute function public.counted();
        create trigger counted after insert on hookgate.handlers execute function public.counted();
        create trigger counted after insert on hookgate.subscriptions execute function public.counted()";
    execute(&pool, counted).await;

    let pair = |n| {
        format!(
            "[source.s{n}]\nprovider = 'github'\nsecrets = ['s']\n[[pull]]\nname = 'h{n}'\nfrom = 's{n}'\n"
        )
    };
    let many: String = (0..50).map(pair).collect();
    declare(
        &database,
        &format!("weight = 2\n{}{many}", pull("app", "events = ['push']")),
    )
    .await;
    assert_eq!(count(&pool, "subscriptions where active").await, 51);
    assert_eq!(
        count(
            &pool,
            "routes where parent is not null and active and 'push' = any(patterns)"
        )
        .await,
        1
    );
    assert!(number(&pool, "select last_value from public.statements").await < 10);
    assert_eq!(number(&pool, writers).await, before);
}
