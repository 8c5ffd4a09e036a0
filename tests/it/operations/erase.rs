//! Tests that an erasure removes all of a request's content, keeps the required records, and completes after a crash.

mod backfills;
mod customers;
mod keys;
mod messages;
mod quarantined;

use std::time::Duration;

use hookgate::{Context, HandlerError, Order, Raw, Running, compensation, on};
use hookgate_config::ProcessRole;
use http::StatusCode;
use serde_json::json;

use crate::operations::quarantine::{WRONG, shop};
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{
    STRIPE_SECRET, Signed, config, enable_housekeeping, start, start_with,
};
use crate::support::operator::{call, erase, get, post};
use crate::support::postgres::{each_case, use_fresh_databases};
use crate::support::process::{Ledger, database_with_ledger};
use crate::support::rows::{count, tables_with};
use crate::support::work::{database_with_effects, dead_reasons, execute, number, unfinished};

/// A marker placed in every part of a request that may contain personal data.
const MARK: &str = "alice-liddell";

async fn deliver(gateway: &Running, id: &str, key: &str) -> String {
    let answer = Signed::stripe_event(id, "a.b", key)
        .send(gateway.ingest_addr().expect("listens"))
        .await;
    assert_eq!(answer.status, 202, "{}", answer.text);
    answer.id().to_owned()
}

/// Copies personal data to every place that a handler can store it: a step's name and result, a message, a response and
/// an error.
async fn leak_payload(raw: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    let text = String::from_utf8_lossy(&raw.0).into_owned();
    let said: String = cx
        .step(format!("greet {MARK}"), async move |_| Ok(text))
        .await?;
    cx.publish("greeted", json!({ "said": said }))
        .key(MARK)
        .await?;
    cx.respond(200, "text/plain", said.clone())?;
    if cx.attempt() == 1 {
        Err(HandlerError::because(said))
    } else {
        Ok(())
    }
}

async fn hopeless(raw: Raw, _: &mut Context) -> Result<(), HandlerError> {
    Err(HandlerError::because(String::from_utf8_lossy(&raw.0).into_owned()).permanent())
}

/// Searches all tables for the erased content. If someone adds a column that stores request data and forgets to erase
/// it, this test fails.
#[tokio::test]
async fn nothing_of_an_erased_request_is_left_in_any_table() {
    for seal in each_case([false, true]) {
        let (database, pool) = database_with_effects().await;
        let sealing = format!(
            "[secrets]\nseal_payloads = true\nsealing_key = {{ literal = \"{}=\" }}\n",
            "A".repeat(43)
        );
        let asks = format!(
            "[source.asks]\nprovider = 'stripe'\nsecrets = [{{ literal = '{STRIPE_SECRET}' }}]\nrespond_within = '1s'\n{}{}",
            shop(WRONG, ""),
            if seal { &sealing } else { "" }
        );
        let handlers = vec![
            on("asks", &["*"])
                .name("talks")
                .retry(&[Duration::from_millis(10)])
                .respond()
                .run(leak_payload),
            on("asks", &["*"])
                .name("dies")
                .order(Order::Latest)
                .run(hopeless),
            on("@outbox", &["*"])
                .name("reads")
                .order(Order::Lane)
                .run(hopeless),
        ];
        let gateway = start(&database, &asks, handlers).await;
        let to = gateway.ingest_addr().expect("listens");
        let request = |id: &str| {
            Signed::stripe_event(id, "a.b", MARK)
                .to("asks")
                .with("x-person", MARK)
        };
        let sent = request("evt_1").send(to).await;
        assert!([200, 202].contains(&sent.status), "{}", sent.text);
        let ended = vec!["permanent".to_owned(); 2];
        eventually("both dead jobs", ended, async || dead_reasons(&pool).await).await;
        eventually("all is done", 0, async || unfinished(&pool).await).await;
        assert_eq!(
            Signed::stripe_event("evt_2", "a.b", MARK)
                .to("shop")
                .send(to)
                .await
                .status,
            401
        );
        eventually("the refused request is kept", 1, async || {
            count(&pool, "refusals").await
        })
        .await;
        assert!(
            !tables_with(&pool, MARK).await.is_empty(),
            "there is something to erase"
        );
        let before = [
            "deliveries",
            "attempts",
            "receipts",
            "answers",
            "dead",
            "durable_steps",
        ];
        let counts = async || {
            let mut counts = Vec::new();
            for table in before {
                counts.push(count(&pool, table).await);
            }
            counts
        };
        let there = counts().await;
        assert!(there.iter().all(|count| *count > 0), "{there:?}");
        let delivery: String = sqlx::query_scalar(
            "select d.id::text from hookgate.deliveries d join hookgate.sources s on s.id = d.source where s.name = 'asks'",
        )
        .fetch_one(&pool)
        .await
        .expect("the delivery");

        let mut asked = json!({"filter": {"after": "2020-01-01T00:00:00Z"}, "plan": true});
        let (_, plan) = post(&gateway, "erasures", asked.clone()).await;
        assert_eq!(
            (&plan["deliveries"], &plan["unfinished"], &plan["held"]),
            (&json!(2), &json!(0), &json!(0)),
            "{plan}"
        );
        assert_eq!(
            number(
                &pool,
                "select count(*) from hookgate.deliveries where erased_at is not null"
            )
            .await,
            0
        );
        asked["plan"] = json!(false);
        let erasure = erase(&gateway, asked.clone()).await;
        assert_eq!(
            (&erasure["erased"], &erasure["refusals"]),
            (&json!(2), &json!(1)),
            "{erasure}"
        );
        assert_eq!(tables_with(&pool, MARK).await, Vec::<String>::new());
        assert_eq!(counts().await, there, "ids, times and outcomes stay");

        // If the provider resends the erased event, it counts as a duplicate. Its dead job is not requeued, and its
        // content is not stored again.
        let again = request("evt_1").send(to).await;
        assert!([200, 202].contains(&again.status), "{}", again.text);
        eventually("the copy is noted", 1, async || {
            count(&pool, "copies").await
        })
        .await;
        assert_eq!((unfinished(&pool).await, counts().await), (0, there));
        assert_eq!(tables_with(&pool, MARK).await, Vec::<String>::new());

        let shown = get(&gateway, &format!("deliveries/{delivery}")).await;
        assert!(
            shown["erased_at"].is_string()
                && shown["state"] == "dead"
                && shown["body"]["size"] == 0,
            "{shown}"
        );
        assert!(
            shown["timeline"]
                .as_array()
                .expect("a timeline")
                .iter()
                .any(|moment| moment["what"] == "erased")
        );
        for (path, body) in [("replay", Some(&json!({"force": true}))), ("body", None)] {
            let (status, problem) =
                call(&gateway, &format!("deliveries/{delivery}/{path}"), body).await;
            assert_eq!(
                (status, &problem["type"]),
                (StatusCode::GONE, &json!("urn:hookgate:problem:erased")),
                "{problem}"
            );
        }
        let (_, plan) = post(
            &gateway,
            "replays",
            json!({"filter": {"source": "asks"}, "plan": true}),
        )
        .await;
        assert_eq!(plan["deliveries"], 0, "{plan}");
        let (_, left) = post(
            &gateway,
            "handlers/dies/redrive",
            json!({"to": "talks", "dry_run": true}),
        )
        .await;
        assert_eq!(left["moved"], 0, "{left}");
        assert_eq!(erase(&gateway, asked).await["erased"], 0, "asked twice");
        gateway.shutdown().await;
    }
}

/// Fails permanently after a step, so that the step is compensated.
async fn undone(raw: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    let text = String::from_utf8_lossy(&raw.0).into_owned();
    let _: String = cx
        .step("greet", async |_| Ok(text.clone()))
        .compensate("undo", text.clone())
        .await?;
    Err(HandlerError::because("hopeless").permanent())
}

/// Fails a step that can't be retried safely, so the job waits for approval. The recorded reason contains the step's
/// name.
async fn unsure(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    cx.step(format!("greet {MARK}"), async |_| {
        Err::<(), _>(HandlerError::because("no answer"))
    })
    .key_ttl(Duration::ZERO)
    .await
}

#[tokio::test]
async fn an_erasure_removes_content_from_compensations_and_held_jobs() {
    let (database, pool) = database_with_effects().await;
    let (undo, mut compensations) = controlled_handler(compensation("undo"));
    let handlers = vec![
        on("stripe", &["*"]).name("undone").run(undone),
        on("stripe", &["*"])
            .name("unsure")
            .retry(&[Duration::from_millis(10)])
            .run(unsure),
        undo,
    ];
    let gateway = start(&database, "", handlers).await;
    let delivery = deliver(&gateway, "evt_1", MARK).await;
    let undoing = compensations.next().await;
    eventually("one is held", 1, async || {
        count(&pool, "holds where why is not null").await
    })
    .await;
    let hold = number(&pool, "select id from hookgate.holds").await;
    post(
        &gateway,
        &format!("held/{hold}/reject"),
        json!({"reason": "no"}),
    )
    .await;
    let asked = json!({"filter": {"ids": [delivery]}});
    let left = erase(&gateway, asked.clone()).await;
    assert_eq!(
        (&left["erased"], &left["left_unfinished"]),
        (&json!(0), &json!(2)),
        "its compensation runs: {left}"
    );

    undoing.succeed();
    eventually("all is done", 0, async || unfinished(&pool).await).await;
    assert_eq!(erase(&gateway, asked).await["erased"], 2);
    assert_eq!(tables_with(&pool, MARK).await, Vec::<String>::new());
    assert_eq!(
        count(&pool, "holds where why is not null").await,
        1,
        "that it was tried stays"
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_skipped_compensation_counts_once_even_if_it_is_in_a_later_batch() {
    let (database, pool) = database_with_effects().await;
    let (undo, mut compensations) = controlled_handler(compensation("undo"));
    let gateway = start(
        &database,
        "",
        vec![on("stripe", &["a.b"]).name("undone").run(undone), undo],
    )
    .await;
    execute(&pool, "update hookgate.subscriptions set paused = true").await;
    deliver(&gateway, "evt_1", "cus_1").await;
    for n in 0..100 {
        Signed::stripe_event(&format!("other_{n}"), "c.d", "cus_2")
            .send(gateway.ingest_addr().unwrap())
            .await;
    }
    execute(&pool, "update hookgate.subscriptions set paused = false").await;
    let undoing = compensations.next().await;
    let erasure = erase(
        &gateway,
        json!({"filter": {"after": "2020-01-01T00:00:00Z"}}),
    )
    .await;
    assert_eq!(
        (&erasure["erased"], &erasure["left_unfinished"]),
        (&json!(100), &json!(2)),
        "{erasure}"
    );
    undoing.succeed();
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_erasure_skips_unfinished_jobs_unless_unfinished_is_set() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) = controlled_handler(
        on("stripe", &["*"])
            .name("billing")
            .order(Order::None)
            .retry(&[Duration::from_secs(3600)]),
    );
    let gateway = start(&database, "", vec![handler]).await;
    deliver(&gateway, "evt_1", "cus_1").await;
    calls.next().await.succeed();
    eventually("the first is done", 0, async || unfinished(&pool).await).await;
    deliver(&gateway, "evt_2", "cus_1").await;
    calls.next().await.fail();
    deliver(&gateway, "evt_3", "cus_1").await;
    let running = calls.next().await;
    eventually("one waits", 1, async || {
        count(&pool, "jobs where state = 'waiting'").await
    })
    .await;

    let mut asked = json!({"filter": {"ordering_key": "cus_1"}, "reason": "a request by letter"});
    let erasure = erase(&gateway, asked.clone()).await;
    assert_eq!(
        (&erasure["erased"], &erasure["left_unfinished"]),
        (&json!(1), &json!(2)),
        "{erasure}"
    );
    assert_eq!(unfinished(&pool).await, 2);

    asked["unfinished"] = json!(true);
    let erasure = erase(&gateway, asked.clone()).await;
    assert_eq!(
        (&erasure["erased"], &erasure["left_unfinished"]),
        (&json!(1), &json!(1)),
        "{erasure}"
    );
    assert_eq!(dead_reasons(&pool).await, ["cancelled"]);
    running.succeed();
    eventually("the last one is done", 0, async || unfinished(&pool).await).await;
    assert_eq!(erase(&gateway, asked).await["erased"], 1);
    // The ordering key remains only in the table `erasures`, as part of their filters. It must not be in the audit
    // trail, which is permanent.
    assert_eq!(tables_with(&pool, "cus_1").await, ["erasures"]);
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.audit where action = 'erasure.start'"
        )
        .await,
        3
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn queued_outbox_messages_are_erased_only_if_unfinished_is_set() {
    let (database, pool) = database_with_effects().await;
    let gateway = start(
        &database,
        "",
        vec![controlled_handler(on("@outbox", &["*"]).name("reads")).0],
    )
    .await;
    // Keep the messages in the outbox. This trigger makes every insert into `deliveries` fail, so they can't move
    // there.
    execute(
        &pool,
        &format!(
            "create function hookgate.poison() returns trigger language plpgsql as $$
             begin raise exception 'poison' using errcode = '22023'; end $$;
             create trigger poison before insert on hookgate.deliveries for each row execute function hookgate.poison();
             insert into hookgate.outbox (id, aggregatetype, aggregateid, type, payload, operation)
             values (gen_random_uuid(), 'a', '{MARK}', 'a.b', '{{}}', 'x'), (gen_random_uuid(), 'a', 'bob', 'a.b', '{{}}', 'x')"
        ),
    )
    .await;
    let mut asked = json!({"filter": {"ordering_key": MARK, "source": "@outbox"}});
    erase(&gateway, asked.clone()).await;
    assert_eq!(count(&pool, "outbox").await, 2);
    asked["unfinished"] = json!(true);
    erase(&gateway, asked).await;
    assert_eq!(
        (
            count(&pool, "outbox").await,
            count(&pool, "outbox where aggregateid = 'bob'").await
        ),
        (1, 1)
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_large_erasure_requires_a_count_and_an_invalid_filter_gets_400() {
    let (database, pool) = database_with_effects().await;
    let gateway = start(&database, "", Vec::new()).await;
    many(&pool, 1_001).await;
    let filter = json!({"source": "stripe"});
    let (status, problem) = post(&gateway, "erasures", json!({"filter": filter})).await;
    assert_eq!(status, StatusCode::CONFLICT, "{problem}");
    assert!(
        problem["detail"]
            .as_str()
            .expect("a detail")
            .contains("\"count\": 1001"),
        "{problem}"
    );
    for (asked, named) in [
        (json!({}), "filter"),
        (json!({"filter": {"source": "nobody"}}), "filter.source"),
        (json!({"filter": {"state": "dead"}}), "state"),
        (json!({"filter": {"ids": []}}), "filter.ids"),
    ] {
        let (status, problem) = post(&gateway, "erasures", asked).await;
        let detail = problem["detail"].as_str().expect("a detail").to_lowercase();
        assert!(
            status == StatusCode::BAD_REQUEST && detail.contains(named),
            "{problem}"
        );
    }
    assert_eq!(count(&pool, "erasures").await, 0);
    assert_eq!(
        erase(&gateway, json!({"filter": filter, "count": 1_001})).await["erased"],
        1_001
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_webhook_recorded_right_after_an_erasure_is_erased_too() {
    enable_housekeeping();
    let (database, pool) = database_with_effects().await;
    let gateway = start(&database, "", Vec::new()).await;
    assert_eq!(
        erase(&gateway, json!({"filter": {"source": "stripe"}})).await["erased"],
        0
    );
    many(&pool, 3).await;
    execute(
        &pool,
        "update hookgate.erasures
            set asked_at = now() - interval '61 seconds', ended_at = now() - interval '60 seconds',
                last = (select id from hookgate.deliveries order by id desc limit 1)",
    )
    .await;
    // A webhook can take up to a minute to commit, so an erasure that finishes sooner may miss it. Maintenance
    // therefore repeats such an erasure once, a minute after it was requested. Start another gateway, because
    // maintenance looks for such erasures at startup, and then only once a minute.
    let other = start(&database, "", Vec::new()).await;
    eventually("they are erased", 3, async || {
        count(&pool, "deliveries where erased_at is not null").await
    })
    .await;
    eventually("it is done", 1, async || {
        count(&pool, "erasures where state = 'done'").await
    })
    .await;
    other.shutdown().await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn the_recheck_of_an_erasure_counts_a_skipped_delivery_once() {
    enable_housekeeping();
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) = controlled_handler(
        on("stripe", &["*"])
            .name("billing")
            .retry(&[Duration::from_secs(3600)]),
    );
    let gateway = start(&database, "", vec![handler]).await;
    for (id, key) in [("evt_1", "cus_1"), ("evt_2", "cus_2")] {
        deliver(&gateway, id, key).await;
        calls.next().await.fail();
    }
    let hold = json!({"filter": {"ordering_key": "cus_1"}, "reason": "case 12"});
    assert_eq!(
        post(&gateway, "legal-holds", hold).await.0,
        StatusCode::CREATED
    );
    erase(&gateway, json!({"filter": {"source": "stripe"}})).await;
    let counted_once = "erasures where left_held = 1 and left_unfinished = 1";
    assert_eq!(count(&pool, counted_once).await, 1);
    execute(
        &pool,
        "update hookgate.erasures set asked_at = now() - interval '61 seconds', ended_at = now() - interval '60 seconds'",
    )
    .await;
    // The erasure now appears to have taken one second, a minute ago. Maintenance repeats such a short erasure once, to
    // find webhooks that were committed late. Restart the gateway, because maintenance does this at startup.
    gateway.shutdown().await;
    let gateway = start(
        &database,
        "",
        vec![controlled_handler(on("stripe", &["*"]).name("billing")).0],
    )
    .await;
    let rechecked = "erasures where state = 'done' and ended_at > asked_at + interval '1 minute'";
    eventually("it is rechecked", 1, async || count(&pool, rechecked).await).await;
    assert_eq!(count(&pool, counted_once).await, 1);
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_erasure_removes_the_lane_keys_of_a_retired_handler() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) =
        controlled_handler(on("stripe", &["*"]).name("old").order(Order::Lane));
    let gateway = start(&database, "", vec![handler]).await;
    deliver(&gateway, "evt_1", MARK).await;
    calls.next().await.succeed();
    eventually("it is done", 0, async || unfinished(&pool).await).await;
    assert_eq!(
        post(&gateway, "handlers/old/retire", json!({})).await.0,
        StatusCode::OK
    );
    erase(&gateway, json!({"filter": {"source": "stripe"}})).await;
    assert_eq!(tables_with(&pool, MARK).await, Vec::<String>::new());
    gateway.shutdown().await;
}

/// Inserts the given number of recent deliveries, each with `MARK` as its body.
async fn many(pool: &sqlx::PgPool, deliveries: i64) {
    execute(
        pool,
        &format!(
            "insert into hookgate.deliveries (retention, id, source, received_at, method, target, headers, body, secret)
             select 'standard',
                    (lpad(to_hex((extract(epoch from now()) * 1000)::bigint - 1000), 12, '0') || '70008000' || lpad(to_hex(n), 12, '0'))::uuid,
                    (select id from hookgate.sources where name = 'stripe'), now(), 'POST', '/in/stripe', '', '{MARK}', 0
               from generate_series(1, {deliveries}) n"
        ),
    )
    .await;
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn another_gateway_finishes_an_erasure_after_a_crash() {
    const DELIVERIES: i64 = 4_000;
    use_fresh_databases();
    let (database, pool) = database_with_ledger().await;
    let mut killed = Ledger::start(&database);
    many(&pool, DELIVERIES).await;
    // This gateway has only the `operator` role, so it accepts the erasure request but does not carry it out.
    let mut operator = config(&database, "");
    operator.server.roles = [ProcessRole::Operator].into();
    let operator = start_with(operator, Vec::new()).await;
    let asked = json!({"filter": {"source": "stripe"}, "count": DELIVERIES});
    let (status, started) = post(&operator, "erasures", asked).await;
    assert_eq!(status, StatusCode::ACCEPTED, "{started}");
    operator.shutdown().await;

    let erased = "select sum(erased)::bigint from hookgate.erasures";
    eventually("it is under way", true, async || {
        number(&pool, erased).await >= 100
    })
    .await;
    killed.kill();
    let so_far = number(&pool, erased).await;
    assert!(so_far < DELIVERIES, "{so_far}");
    let with_content = format!("deliveries where body = '{MARK}'");
    assert_eq!(
        count(&pool, &with_content).await,
        DELIVERIES - so_far,
        "the count and the content changed together"
    );

    let _next = Ledger::start(&database);
    eventually("it is done", 1, async || {
        count(&pool, "erasures where state = 'done'").await
    })
    .await;
    assert_eq!(
        (
            number(&pool, erased).await,
            count(&pool, &with_content).await
        ),
        (DELIVERIES, 0)
    );
}
