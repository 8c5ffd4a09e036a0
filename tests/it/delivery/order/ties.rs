//! Tests events that have the same version. They are ordered by their content where possible, and flagged otherwise.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use hookgate::{Context, HandlerError, Named, OnFailure, Order, Raw, Running, on};
use serde_json::{Value, json};
use sqlx::PgPool;

use super::{OrderFixture, outcomes};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::postgres::{each_case, use_fresh_databases};
use crate::support::work::{database_with_effects, execute, number, unfinished};

/// An event's type, the subscription's status, and its status before.
type Step = (&'static str, &'static str, Option<&'static str>);

const LIFE: [Step; 5] = [
    ("created", "incomplete", None),
    ("updated", "active", Some("incomplete")),
    ("updated", "past_due", Some("active")),
    ("updated", "unpaid", Some("past_due")),
    ("deleted", "canceled", None),
];

/// Has the shape of <https://docs.stripe.com/api/events/object>.
async fn send(gateway: &Running, key: usize, n: usize, (kind, status, before): Step) -> uuid::Uuid {
    let mut data =
        json!({"object": {"id": format!("sub_{key}"), "object": "subscription", "status": status}});
    if let Some(before) = before {
        data["previous_attributes"] = json!({"status": before});
    }
    let kind = format!("customer.subscription.{kind}");
    let body = json!({"id": format!("evt_{key}_{n}"), "object": "event", "type": kind, "created": 1_800_000_000, "data": data});
    Signed::stripe(body.to_string())
        .send(gateway.ingest_addr().unwrap())
        .await
        .id()
        .parse()
        .unwrap()
}

async fn mirror(Raw(body): Raw, cx: &mut Context) -> Result<(), HandlerError> {
    let object = &serde_json::from_slice::<Value>(&body).unwrap()["data"]["object"];
    let is_marked = cx.delivery().is_ambiguous() || cx.delivery().is_out_of_order();
    let write = "insert into mirror values ($1, $2, $3) on conflict (id) do update set status = $2, is_marked = $3";
    let write = sqlx::query(write)
        .bind(object["id"].as_str())
        .bind(object["status"].as_str())
        .bind(is_marked);
    write.execute(cx.tx().await?).await?;
    Ok(())
}

async fn drained(pool: &PgPool) {
    eventually("unfinished jobs", 0, async || unfinished(pool).await).await;
}

/// Sends every permutation to a subscription of its own. Returns how many end right and unmarked, and how many marked.
async fn endings(order: Order, steps: [Step; 5], is_one_by_one: bool) -> [i64; 2] {
    let (database, pool) = database_with_effects().await;
    execute(
        &pool,
        "create table mirror (id text primary key, status text, is_marked bool)",
    )
    .await;
    let handler = on("stripe", &["*"])
        .name("mirror")
        .order(order)
        .reorder_window(Duration::from_millis(1));
    let gateway = start(&database, "", vec![handler.run(mirror)]).await;
    execute(
        &pool,
        &format!(
            "update hookgate.subscriptions set paused = {}",
            !is_one_by_one
        ),
    )
    .await;
    let permutation = |mut code: usize| {
        let mut left = vec![0, 1, 2, 3, 4];
        [5, 4, 3, 2, 1].map(|size| {
            let next = left.remove(code % size);
            code /= size;
            next
        })
    };
    for round in 0..5 {
        let sent = (0..120)
            .map(|key| (key, permutation(key)[round]))
            .map(|(key, n)| send(&gateway, key, n, steps[n]));
        stream::iter(sent).buffer_unordered(30).count().await;
        if is_one_by_one {
            drained(&pool).await;
        }
    }
    execute(&pool, "update hookgate.subscriptions set paused = false").await;
    drained(&pool).await;
    gateway.shutdown().await;
    let right = format!(
        "select count(*) from mirror where status = '{}' and not is_marked",
        steps[4].1
    );
    [
        number(&pool, &right).await,
        number(&pool, "select count(*) from mirror where is_marked").await,
    ]
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn every_permutation_of_a_subscriptions_life_ends_in_its_last_state() {
    use_fresh_databases();
    assert_eq!(endings(Order::Latest, LIFE, true).await, [120, 0]);
    assert_eq!(endings(Order::Latest, LIFE, false).await, [120, 0]);
    assert_eq!(endings(Order::Lane, LIFE, false).await, [120, 0]);
    assert_eq!(
        endings(Order::Lane, LIFE, true).await,
        [24, 96],
        "a lane also runs what comes late"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn tied_events_whose_status_repeats_are_marked_ambiguous_in_every_permutation() {
    let mut steps = LIFE;
    steps[4] = ("updated", "active", Some("unpaid"));
    assert_eq!(endings(Order::Latest, steps, true).await, [0, 120]);
}

#[tokio::test]
async fn a_newer_event_that_is_recorded_late_is_not_stale() {
    let mut fixture = OrderFixture::new(|handler| handler.order(Order::Latest)).await;
    send(&fixture.gateway, 0, 0, LIFE[0]).await;
    let running = fixture.calls.next().await;
    let newer = send(&fixture.gateway, 0, 1, LIFE[1]).await;
    execute(
        &fixture.pool,
        "update hookgate.jobs set seq = 1 where state = 'ready'",
    )
    .await;
    running.succeed();
    fixture.calls.next().await.succeed();
    drained(&fixture.pool).await;
    assert_eq!(outcomes(&fixture.pool, newer).await, ["ok"]);
}

#[tokio::test]
async fn forwards_batches_and_scripts_get_the_ambiguous_and_out_of_order_flags() {
    let script = "transform = 'e => ({ body: [!!e.ambiguous, !!e.outOfOrder] })'";
    for options in [script, "batch = { envelope = false }"] {
        let mut app = Destination::answering(&[]).await;
        let fixture =
            OrderFixture::forwarding(&app.url(), &format!("reorder_window = '1ms'\n{options}"))
                .await;
        for (n, marks) in [(1, [false, false]), (3, [true, false]), (0, [false, true])] {
            send(&fixture.gateway, 0, n, LIFE[n]).await;
            let got = app.next().await;
            assert_eq!(
                ["hookgate-ambiguous", "hookgate-out-of-order"]
                    .map(|name| got.header(name).is_some()),
                marks
            );
            assert!(options != script || got.body == json!(marks).to_string());
            drained(&fixture.pool).await;
        }
    }
}

#[tokio::test]
async fn an_event_that_ties_with_a_dead_job_is_marked_ambiguous() {
    let mut fixture = OrderFixture::new(|handler| handler.order(Order::Latest)).await;
    send(&fixture.gateway, 0, 1, LIFE[1]).await;
    fixture
        .calls
        .next()
        .await
        .end(HandlerError::because("hopeless").permanent());
    let older = send(&fixture.gateway, 0, 0, LIFE[0]).await;
    fixture.calls.next().await.succeed();
    drained(&fixture.pool).await;
    assert_eq!(outcomes(&fixture.pool, older).await, ["ok?"]);
    assert_eq!(
        fixture.read("lanes?state=unapplied").await["items"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
}

#[tokio::test]
async fn an_event_older_than_one_retried_outside_the_lane_is_marked_out_of_order() {
    let moment = Duration::from_millis(1);
    let skips = |handler: Named| {
        handler
            .order(Order::Lane)
            .on_failure(OnFailure::Skip)
            .reorder_window(moment)
            .retry(&[moment])
    };
    let mut fixture = OrderFixture::new(skips).await;
    send(&fixture.gateway, 0, 1, LIFE[1]).await;
    fixture
        .calls
        .next()
        .await
        .end(HandlerError::because("down"));
    fixture.calls.next().await.succeed();
    let older = send(&fixture.gateway, 0, 0, LIFE[0]).await;
    fixture.calls.next().await.succeed();
    drained(&fixture.pool).await;
    assert_eq!(outcomes(&fixture.pool, older).await, ["ok!"]);
}

#[tokio::test]
async fn status_reports_a_tied_event_that_was_skipped_as_stale() {
    let mut fixture = OrderFixture::new(|handler| handler.order(Order::Latest)).await;
    fixture.send("evt_1", "a", 1).await;
    let running = fixture.calls.next().await;
    let late = fixture.send("evt_2", "a", 1).await;
    execute(
        &fixture.pool,
        "update hookgate.jobs set seq = 1 where state = 'ready'",
    )
    .await;
    running.succeed();
    drained(&fixture.pool).await;
    assert_eq!(outcomes(&fixture.pool, late).await, ["stale?"]);
    assert!(
        fixture
            .read("attention")
            .await
            .to_string()
            .contains(&format!("deliveries show {late}"))
    );
}

#[tokio::test]
async fn a_pull_worker_gets_the_ambiguous_and_out_of_order_flags() {
    let pull = "[[pull]]\nname = 'p'\nfrom = 'stripe'\norder = 'lane'\nreorder_window = '1ms'";
    let app = Destination::answering(&[]).await;
    let fixture = OrderFixture::forwarding(&app.url(), pull).await;
    for (n, marks) in [(1, [false, false]), (3, [true, false]), (0, [false, true])] {
        send(&fixture.gateway, 0, n, LIFE[n]).await;
        execute(&fixture.pool, "update hookgate.lanes set due = now()").await;
        let claim = uuid::Uuid::now_v7();
        let (_, claimed) = fixture.post("pull/p/claim", json!({"claim": claim})).await;
        let job = &claimed["jobs"][0];
        assert_eq!(
            json!([job["ambiguous"], job["out_of_order"]]),
            json!(marks),
            "{claimed}"
        );
        assert_eq!(
            fixture
                .post("pull/p/ack", json!({"claim": claim, "job": job["job"]}))
                .await
                .0,
            200
        );
    }
}

#[tokio::test]
async fn a_replayed_dead_job_keeps_its_ambiguous_flag() {
    let mut fixture = OrderFixture::new(|handler| handler.order(Order::Latest)).await;
    fixture.post("pause", json!({"all": true})).await;
    fixture.send("evt_1", "a", 1).await;
    let tied = fixture.send("evt_2", "a", 1).await;
    fixture.post("resume", json!({"all": true})).await;
    fixture
        .calls
        .next()
        .await
        .end(HandlerError::because("hopeless").permanent());
    drained(&fixture.pool).await;
    fixture
        .post(&format!("deliveries/{tied}/replay"), json!({}))
        .await;
    fixture.runs(tied).await;
    drained(&fixture.pool).await;
    assert_eq!(outcomes(&fixture.pool, tied).await, ["permanent?", "ok?"]);
}

#[tokio::test]
async fn a_forced_bulk_replay_ends_on_the_newest_state() {
    for key in each_case([&[][..], &["json:/data/object/id"]]) {
        let mut fixture =
            OrderFixture::new(|handler| handler.order(Order::Latest).ordering_key(key)).await;
        let newer = send(&fixture.gateway, 0, 1, LIFE[1]).await;
        fixture.runs(newer).await;
        let tied = send(&fixture.gateway, 0, 0, LIFE[0]).await;
        drained(&fixture.pool).await;

        let request = json!({"filter": {"source": "stripe"}, "force": true, "count": 2});
        let path = format!("replays/{}", fixture.post("replays", request).await.1["id"]);
        fixture.runs(tied).await;
        fixture.runs(newer).await;
        eventually("the replay ends", json!("done"), async || {
            fixture.read(&path).await["state"].clone()
        })
        .await;
        drained(&fixture.pool).await;
        assert_eq!(outcomes(&fixture.pool, newer).await, ["ok", "ok"]);

        // A replay by id runs the older event, which does not become the newest by that.
        for _ in 0..2 {
            fixture
                .post(&format!("deliveries/{tied}/replay"), json!({"force": true}))
                .await;
            fixture.runs(tied).await;
            drained(&fixture.pool).await;
        }
        assert_eq!(
            outcomes(&fixture.pool, tied).await,
            ["stale", "ok!", "ok!", "ok!"]
        );
    }
}
