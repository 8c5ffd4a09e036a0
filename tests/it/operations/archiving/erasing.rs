//! An erasure is done only when the archive is clean, and a legal hold keeps archived deliveries from it.

use hookgate::{Context, HandlerError, Order, Raw, Running, on};
use http::StatusCode;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::restoring::{archived, begin_restore, done, restore, seal, sealed, waits_for};
use super::{
    ARCHIVE, Process, age, body, gateway, hold_manifests, is_asked, is_dropped, lines, stop,
};
use crate::support::days::{day, id};
use crate::support::eventually::eventually;
use crate::support::gateway::Signed;
use crate::support::operator::command;
use crate::support::operator::{erase, get, post};
use crate::support::postgres::database;
use crate::support::rows::{count, tables_with};
use crate::support::s3::{Action, Fault, Request, S3};
use crate::support::work::{execute, unfinished};

async fn plan(gateway: &Running, filter: &Value) -> Value {
    let (status, plan) = post(gateway, "erasures", json!({"filter": filter, "plan": true})).await;
    assert_eq!(status, StatusCode::OK, "{plan}");
    plan
}

/// Starts an erasure, and returns its path.
async fn begin_erasure(gateway: &Running, filter: Value) -> String {
    let (status, started) = post(gateway, "erasures", json!({ "filter": filter })).await;
    assert_eq!(status, StatusCode::ACCEPTED, "{started}");
    format!("erasures/{}", started["id"])
}

/// Erases, and checks that the plan and the erasure agree on how many deliveries go, and how many are held.
async fn erases(gateway: &Running, filter: Value, (erased, held): (i64, i64)) {
    let plan = plan(gateway, &filter).await;
    assert_eq!(
        (&plan["deliveries"], &plan["held"]),
        (&json!(erased), &json!(held)),
        "{plan}"
    );
    let erasure = erase(gateway, json!({ "filter": filter })).await;
    assert_eq!(
        (&erasure["erased"], &erasure["left_held"]),
        (&json!(erased), &json!(held)),
        "{erasure}"
    );
    assert_eq!(erasure["archived"], plan["archived"]);
}

async fn hold(gateway: &Running, filter: Value) -> Value {
    let (status, hold) = post(
        gateway,
        "legal-holds",
        json!({"filter": filter, "reason": "case 12"}),
    )
    .await;
    assert_eq!(status, StatusCode::CREATED, "{hold}");
    hold
}

fn bodies(s3: &S3) -> Vec<String> {
    lines(s3, "archive/")
        .iter()
        .map(|line| String::from_utf8(body(line)).unwrap())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_erasure_filter_applies_to_the_archive_and_respects_legal_holds() {
    let (_database, pool, s3, gateway) = archived(3).await;
    restore(&gateway, "github", day(2)).await;
    assert_eq!(
        hold(&gateway, json!({"ids": [id(day(3), 1)]})).await["deliveries"],
        1
    );
    erases(&gateway, json!({"ordering_key": "1"}), (2, 1)).await;
    assert_eq!(
        bodies(&s3),
        [
            "", "body 2", "body 3", "", "body 2", "body 3", "body 1", "body 2", "body 3"
        ]
    );
    erases(&gateway, json!({"ids": [id(day(1), 2)]}), (1, 0)).await;
    erases(&gateway, json!({"event": "push"}), (0, 0)).await;
    erases(&gateway, json!({"source": "stripe"}), (0, 0)).await;
    erases(
        &gateway,
        json!({"after": id(day(2), 3), "before": id(day(3), 3)}),
        (2, 1),
    )
    .await;
    assert_eq!(
        bodies(&s3),
        ["", "", "body 3", "", "body 2", "", "body 1", "", "body 3"]
    );

    restore(&gateway, "github", day(1)).await;
    assert_eq!(count(&pool, "deliveries where body <> ''").await, 2);
    let replay = post(
        &gateway,
        &format!("deliveries/{}/replay", id(day(1), 1)),
        json!({"force": true}),
    )
    .await;
    assert_eq!(replay.0, StatusCode::GONE);
    post(&gateway, "legal-holds/1/release", json!({})).await;
    erases(&gateway, json!({"source": "github", "event": "*"}), (4, 0)).await;
    assert_eq!(bodies(&s3), [""; 9]);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_finds_sealed_archived_deliveries_by_a_later_handlers_ordering_key() {
    let (database, s3) = (database().await, S3::start().await);
    let pool = database.pool().await;
    let first = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    for (n, customer) in ["alice", "bob"].into_iter().enumerate() {
        let event = json!({"id": format!("evt_{n}"), "type": "a.b", "customer": customer});
        Signed::stripe(event.to_string())
            .send(first.ingest_addr().unwrap())
            .await;
    }
    stop(first, &pool).await;
    age(&pool, day(1)).await;
    seal(&pool).await;
    let keyed = on("stripe", &["*"])
        .name("keyed")
        .order(Order::Lane)
        .ordering_key(&["json:/customer"])
        .run(pass_on);
    let second = gateway(&database, &s3, &sealed(), vec![keyed]).await;
    is_dropped(&pool, day(1)).await;
    assert_eq!(
        hold(&second, json!({"ordering_key": "carol"})).await["deliveries"],
        0
    );
    erases(&second, json!({"ordering_key": "alice"}), (1, 0)).await;
    assert_eq!(
        lines(&s3, "archive/")
            .iter()
            .map(|line| line["sealed"].is_null())
            .collect::<Vec<_>>(),
        [true, false]
    );
    second.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_finds_a_customers_events_and_other_mentions_in_the_archive() {
    let (database, s3) = (database().await, S3::start().await);
    let pool = database.pool().await;
    let first = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    for (n, customer, note) in [(1, "cus_1", ""), (2, "cus_2", "cus_1"), (3, "cus_3", "")] {
        let invoice = json!({"id": format!("in_{n}"), "customer": customer, "description": note});
        let event = json!({"id": format!("evt_{n}"), "type": "a.b", "data": {"object": invoice}});
        Signed::stripe(event.to_string())
            .send(first.ingest_addr().unwrap())
            .await;
    }
    stop(first, &pool).await;
    age(&pool, day(1)).await;
    seal(&pool).await;
    let second = gateway(&database, &s3, &sealed(), Vec::new()).await;
    is_dropped(&pool, day(1)).await;

    hold(&second, json!({"ordering_key": "cus_3"})).await;
    erases(&second, json!({"ordering_key": "cus_3"}), (0, 1)).await;
    let filter = json!({"ordering_key": "cus_1"});
    assert_eq!(plan(&second, &filter).await["mentions"], 1);
    erases(&second, filter, (1, 0)).await;

    let lines = lines(&s3, "archive/");
    let is_erased: Vec<_> = lines.iter().map(|line| line["sealed"].is_null()).collect();
    assert_eq!(is_erased, [true, false, false]);
    let erasure = get(&second, "erasures/2").await;
    assert_eq!(erasure["remaining"], json!([lines[1]["id"]]), "{erasure}");
    second.shutdown().await;
}

/// Publishes what it got under another key: first as `first`, and when it gets that message, as `second`.
async fn pass_on(raw: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    let topic = if cx.delivery().event_type() == Some("first") {
        "second"
    } else {
        "first"
    };
    cx.publish(topic, String::from_utf8_lossy(&raw.0))
        .key("orders")
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn archived_messages_are_erased_and_held_with_their_originating_delivery() {
    let (database, s3) = (database().await, S3::start().await);
    let (pool, long_ago) = (
        database.pool().await,
        chrono::Utc::now().date_naive() - chrono::Days::new(40),
    );
    let handlers = vec![
        on("stripe", &["*"]).name("one").run(pass_on),
        on("@outbox", &["first"]).name("two").run(pass_on),
    ];
    let first = gateway(&database, &s3, ARCHIVE, handlers).await;
    for (id, name) in [("evt_1", "alice"), ("evt_2", "bob"), ("evt_3", "carol")] {
        Signed::stripe_event(id, "a.b", name)
            .send(first.ingest_addr().unwrap())
            .await;
    }
    eventually("all are recorded", 9, async || {
        count(&pool, "deliveries").await
    })
    .await;
    eventually("all is done", 0, async || unfinished(&pool).await).await;
    stop(first, &pool).await;
    age(&pool, long_ago).await;
    let second = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    is_dropped(&pool, long_ago).await;
    let with = |name: &str| {
        bodies(&s3)
            .iter()
            .filter(|body| body.contains(name))
            .count()
    };

    // Postgres has a delivery, and only the archive its messages.
    restore(&second, "stripe", long_ago).await;
    erases(&second, json!({"ordering_key": "alice"}), (3, 0)).await;
    // Postgres has the messages, and has forgotten where they came from.
    execute(&pool, "delete from hookgate.published").await;
    restore(&second, "@outbox", long_ago).await;
    erases(&second, json!({"ordering_key": "bob"}), (3, 0)).await;
    assert_eq!((with("alice"), with("bob"), with("carol")), (0, 0, 3));
    assert_eq!(tables_with(&pool, "bob").await, ["erasures"]);

    execute(&pool, "update hookgate.restores set kept_until = now()").await;
    stop(second, &pool).await;
    let third = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    is_dropped(&pool, long_ago).await;
    assert_eq!(
        hold(&third, json!({"ordering_key": "carol"})).await["deliveries"],
        3
    );
    erases(&third, json!({"ordering_key": "orders"}), (0, 2)).await;
    third.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn an_erasure_waits_while_the_archive_is_unavailable_unconfigured_or_damaged() {
    let (database, pool, s3, first) = archived(2).await;
    s3.stop();
    let (_, said) = command(&first, "erase --key 1 --plan").await;
    assert!(
        said.contains("Whatever matches among 6 archived deliveries that could not be read"),
        "{said}"
    );
    let path = begin_erasure(&first, json!({"ordering_key": "1"})).await;
    waits_for(&first, &path, "the archive: ").await;
    let restoring = begin_restore(&first, json!({"source": "github", "from": day(2)})).await;
    waits_for(&first, &restoring, "erasure 1").await;
    stop(first, &pool).await;

    let forget = "update hookgate.erasures set waits_for = null, leased_until = null; update hookgate.restores set leased_until = null";
    execute(&pool, forget).await;
    let without = gateway(&database, &s3, "", Vec::new()).await;
    waits_for(&without, &path, "`archive.url`").await;
    stop(without, &pool).await;

    s3.resume();
    let damaged = s3.names("archive/github/2025-01-01/").pop().unwrap();
    s3.put(&damaged, "body 1");
    let (last, name) = (
        gateway(&database, &s3, ARCHIVE, Vec::new()).await,
        &damaged["archive/".len()..],
    );
    waits_for(&last, &path, name).await;
    let is_reported = async || {
        command(&last, "status")
            .await
            .1
            .contains("Erasure 1 can't finish in the archive")
    };
    eventually("status names the erasure", true, &is_reported).await;
    let sound = s3.names("archive/github/2025-01-02/").pop().unwrap();
    assert_eq!(
        command(
            &last,
            &format!("archive discard {}", &sound["archive/".len()..])
        )
        .await
        .0,
        Some(1)
    );
    assert_eq!(
        command(&last, &format!("archive discard {name}")).await.0,
        Some(0)
    );
    assert_eq!(done(&last, &path).await["erased"], 1);
    eventually("status names it no longer", false, &is_reported).await;
    assert_eq!(bodies(&s3), ["", "body 2", "body 3"]);
    done(&last, &restoring).await;
    assert_eq!(
        (
            count(&pool, "deliveries").await,
            count(&pool, "deliveries where body = ''").await
        ),
        (3, 1)
    );
    last.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits for crash recovery"]
async fn an_archive_erasure_leaves_no_old_copy_after_gateway_crashes() {
    let (database, pool, s3, first) = archived(1).await;
    s3.stop();
    let path = begin_erasure(&first, json!({"ordering_key": "2"})).await;
    stop(first, &pool).await;
    s3.resume();
    let time_passes = "update hookgate.erasures set leased_until = null;
                       update hookgate.archive_objects set alive_at = now() - interval '1 hour'";
    for (action, suffix) in [
        (Action::Put, ".zst"),
        (Action::Get, ".json"),
        (Action::Delete, ""),
    ] {
        execute(&pool, time_passes).await;
        let (since, never) = (s3.requests().len(), CancellationToken::new());
        let is_it = move |it: &Request| {
            it.action == action && it.name.ends_with(suffix) && !it.name.contains("probe")
        };
        s3.fault(move |it| is_it(it).then(|| Fault::HoldAnswer(never.clone())));
        let process = Process::start(&database, &format!("{ARCHIVE}{}", s3.section()));
        eventually("the bucket is asked", true, async || {
            s3.requests()[since..].iter().any(is_it)
        })
        .await;
        drop(process);
        s3.heal();
        assert_eq!(count(&pool, "erasures where state = 'running'").await, 1);
    }
    execute(&pool, time_passes).await;
    let last = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    assert_eq!(done(&last, &path).await["erased"], 1);
    assert_eq!(bodies(&s3), ["body 1", "", "body 3"]);
    last.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_concurrent_restore_respects_an_erasure_and_an_erasure_respects_a_new_hold() {
    let (_database, pool, s3, gateway) = archived(1).await;
    let (since, release) = (s3.requests().len(), CancellationToken::new());
    let mut once = Some(Fault::HoldAnswer(release.clone()));
    s3.fault(move |it| once.take_if(|_| it.action == Action::Get && it.name.ends_with(".zst")));
    let restoring = begin_restore(&gateway, json!({"source": "github", "from": day(1)})).await;
    is_asked(&s3, since, Action::Get, ".zst").await;
    erase(&gateway, json!({"filter": {"ordering_key": "1"}})).await;
    let since = s3.requests().len();
    let upload = hold_manifests(&s3);
    let erasing = begin_erasure(&gateway, json!({"ordering_key": "2"})).await;
    is_asked(&s3, since, Action::Put, ".json").await;
    hold(&gateway, json!({"ordering_key": "2"})).await;
    upload.cancel();
    assert_eq!(done(&gateway, &erasing).await["left_held"], 1);
    release.cancel();
    assert_eq!(done(&gateway, &restoring).await["restored"], 3);
    assert_eq!(count(&pool, "deliveries where body = ''").await, 1);
    assert_eq!(bodies(&s3), ["", "body 2", "body 3"]);
    assert_eq!(get(&gateway, "archive").await["items"][0]["erased"], 1);
    gateway.shutdown().await;
}
