//! What every kind of intake log must do. Each test runs once for a local log and once for a bucket.

use std::time::Duration;

use futures_util::future::join_all;
use hmac::{Hmac, KeyInit, Mac};
use hookgate::{Order, on};
use serde_json::json;
use sha2::Sha256;

use super::intake::{Log, Site, assert_spooled, event, ran_as_sent};
use crate::support::eventually::eventually;
use crate::support::gateway::{GITHUB_SECRET, Signed, client};
use crate::support::operator::get;
use crate::support::postgres::use_fresh_databases;
use crate::support::recording_handler::recording_handler;
use crate::support::rows::{count, deliveries, duplicate_actions};
use crate::support::work::execute;

macro_rules! over_both_logs {
    ($($test:ident,)*) => {
        over_both_logs!(local, Local: $($test)*);
        over_both_logs!(bucket, Bucket: $(#[ignore = "system: waits through an outage"] $test)*);
    };
    ($module:ident, $log:ident: $($(#[$attribute:meta])? $test:ident)*) => {
        mod $module {
            $(
                #[tokio::test(flavor = "multi_thread")]
                $(#[$attribute])?
                async fn $test() {
                    super::$test(super::Log::$log).await;
                }
            )*
        }
    };
}

over_both_logs! {
    an_outage_costs_no_event_and_no_order,
    what_a_gateway_leaves_in_its_log_its_next_start_records,
    of_two_bodies_under_one_id_that_wait_the_first_counts_and_the_other_is_the_conflict,
    an_object_that_returns_to_an_earlier_state_during_an_outage_loses_no_event,
    what_comes_again_while_it_waits_is_a_copy_all_the_same,
    what_the_database_never_takes_is_set_aside_and_tried_again_at_the_next_start,
    a_full_log_is_503_and_keeps_what_it_has,
    who_asks_for_an_answer_is_told_to_ask_again,
    a_database_that_is_too_slow_for_many_at_once_gets_a_few,
    a_write_that_was_given_up_and_commits_after_all_doubles_nothing,
    a_burst_that_the_recorder_has_no_place_for_waits_in_the_log_if_that_is_wanted,
    a_batch_of_events_and_an_event_by_get_come_out_whole,
    a_body_larger_than_a_batch_comes_out_as_it_went_in,
}

async fn an_outage_costs_no_event_and_no_order(log: Log) {
    const KEYS: usize = 4;
    let site = Site::with(log).await;
    let (handler, mut runs) =
        recording_handler(on("stripe", &["*"]).name("all").order(Order::Lane));
    let gateway = site.start("", vec![handler]).await;
    let to = gateway.ingest_addr().expect("an address");

    // Send each key's events sequentially: before the outage, during the outage, while the intake log drains, and
    // afterwards.
    let sent = join_all((0..KEYS).map(async |key| {
        let mut sent = Vec::new();
        for n in 0..20 {
            match (key, n) {
                (0, 5) => site.proxy.cut(),
                (0, 8) => site.proxy.open(),
                _ => {}
            }
            let answer = event(&format!("in_{key}"), n).send(to).await;
            assert_eq!(
                answer.status, 202,
                "event {n} of key {key}: {}",
                answer.text
            );
            sent.push((answer.id().to_owned(), answer.outcome() == "spooled"));
        }
        sent
    }))
    .await;
    site.all_done(KEYS as i64 * 20).await;

    ran_as_sent(&mut runs, &sent);
    gateway.shutdown().await;
}

async fn what_a_gateway_leaves_in_its_log_its_next_start_records(log: Log) {
    let site = Site::with(log).await;
    let id = site.left_in_log().await;
    site.the_next_start_records(id).await;
}

async fn of_two_bodies_under_one_id_that_wait_the_first_counts_and_the_other_is_the_conflict(
    log: Log,
) {
    const IDS: i64 = 8;
    let site = Site::with(log).await;
    let gateway = site.start("", Vec::new()).await;
    let to = gateway.ingest_addr().expect("an address");
    site.proxy.cut();
    for body in ["first", "second"] {
        join_all((0..IDS).map(async |id| {
            let event = format!(
                r#"{{"id":"evt_{id}","type":"invoice.paid","data":{{"object":{{"id":"{body}"}}}}}}"#
            );
            assert_spooled(&Signed::stripe(event).send(to).await);
        }))
        .await;
    }
    site.proxy.open();
    eventually("all is recorded", 2 * IDS, async || {
        count(&site.pool, "deliveries").await
    })
    .await;
    let first = "deliveries where conflict_with is null and ordering_key = 'first'";
    assert_eq!(count(&site.pool, first).await, IDS);
    gateway.shutdown().await;
}

async fn an_object_that_returns_to_an_earlier_state_during_an_outage_loses_no_event(log: Log) {
    let site = Site::with(log).await;
    let desk = format!(
        "[source.desk]\nprovider = 'github'\nsecrets = [{{ literal = {GITHUB_SECRET:?} }}]\ndelivery_id = ['json:/id']\n"
    );
    let gateway = site.start(&desk, Vec::new()).await;
    let to = gateway.ingest_addr().expect("an address");
    site.proxy.cut();
    for status in ["open", "open", "pending", "open", "open"] {
        let ticket = json!({"id": "4711", "status": status}).to_string();
        assert_spooled(
            &Signed::github("unused", "issues", ticket)
                .to("desk")
                .send(to)
                .await,
        );
    }
    site.proxy.open();
    eventually("both retries are noted", true, async || {
        duplicate_actions(&site.pool).await.len() >= 2
    })
    .await;
    assert_eq!(count(&site.pool, "deliveries").await, 3);
    gateway.shutdown().await;
}

async fn what_comes_again_while_it_waits_is_a_copy_all_the_same(log: Log) {
    let site = Site::with(log).await;
    let (handler, mut runs) = recording_handler(on("stripe", &["*"]).name("all"));
    let gateway = site.start("", vec![handler]).await;
    let to = gateway.ingest_addr().expect("an address");
    assert_eq!(event("in_0", 0).send(to).await.outcome(), "accepted");
    site.proxy.cut();
    let first = event("in_1", 1).send(to).await;
    for answer in [
        &first,
        &event("in_1", 1).send(to).await,
        &event("in_0", 0).send(to).await,
    ] {
        assert_spooled(answer);
    }
    let other = Signed::stripe(
        r#"{"id":"evt_in_1_1","type":"invoice.paid","data":{"object":{"id":"another body"}}}"#,
    );
    assert_spooled(&other.send(to).await);

    site.proxy.open();
    site.all_done(3).await;
    eventually("both copies are noted", 2, async || {
        duplicate_actions(&site.pool).await.len()
    })
    .await;
    eventually("the other body is a conflict", 1, async || {
        count(&site.pool, "deliveries where conflict_with is not null").await
    })
    .await;
    assert_eq!(std::iter::from_fn(|| runs.try_next()).count(), 2);
    gateway.shutdown().await;
}

async fn what_the_database_never_takes_is_set_aside_and_tried_again_at_the_next_start(log: Log) {
    let site = Site::with(log).await;
    let gateway = site.start("", Vec::new()).await;
    let to = gateway.ingest_addr().expect("an address");
    // Make the database refuse the third event. SQLSTATE 22023 tells the gateway that the row itself is invalid, so
    // this does not count as an outage.
    execute(
        &site.pool,
        "create function hookgate.poison() returns trigger language plpgsql as $$
         begin raise exception 'poison' using errcode = '22023'; end $$;
         create trigger poison before insert on hookgate.deliveries
            for each row when (new.version = 3) execute function hookgate.poison();",
    )
    .await;
    site.proxy.cut();
    for n in 1..6 {
        assert_spooled(&event("in_1", n).send(to).await);
    }
    site.proxy.open();
    eventually("the others are recorded", 4, async || {
        count(&site.pool, "deliveries").await
    })
    .await;
    eventually("nothing is held up", "accepted".to_owned(), async || {
        event("in_1", 6)
            .send(to)
            .await
            .outcome()
            .replace("duplicate", "accepted")
            .replace("unrouted", "accepted")
    })
    .await;
    gateway.shutdown().await;

    execute(&site.pool, "drop trigger poison on hookgate.deliveries").await;
    let gateway = site.start("", Vec::new()).await;
    eventually("it is recorded after all", 1, async || {
        count(&site.pool, "deliveries where version = 3").await
    })
    .await;
    gateway.shutdown().await;
}

async fn a_full_log_is_503_and_keeps_what_it_has(log: Log) {
    let site = Site::with(log).await;
    let small_bodies = [("HOOKGATE__SERVER__MAX_BODY", "16kB")];
    let gateway = site
        .start_on(&site.through, "size = '64kB'", &small_bodies, Vec::new())
        .await;
    let to = gateway.ingest_addr().expect("an address");
    site.proxy.cut();
    let large = |n: i64| {
        let body =
            serde_json::json!({"id": format!("evt_{n}"), "type": "big", "pad": "x".repeat(9_500)});
        Signed::stripe(body.to_string())
    };
    let mut spooled = 0;
    let refused = loop {
        let answer = large(spooled).send(to).await;
        if answer.status != 202 {
            break answer;
        }
        assert_spooled(&answer);
        spooled += 1;
    };
    assert_eq!(refused.status, 503);
    assert!(refused.headers.contains_key("retry-after"));
    assert_eq!(spooled, 6, "64 kB of them");

    site.proxy.open();
    eventually("all of it is recorded", spooled, async || {
        count(&site.pool, "deliveries").await
    })
    .await;
    eventually("and there is room again", 202, async || {
        large(99).send(to).await.status
    })
    .await;
    gateway.shutdown().await;
}

async fn who_asks_for_an_answer_is_told_to_ask_again(log: Log) {
    let site = Site::with(log).await;
    let (answering, _) = recording_handler(on("standard", &["*"]).name("answers").respond());
    let gateway = site.start("", vec![answering]).await;
    let to = gateway.ingest_addr().expect("an address");
    site.proxy.cut();
    assert_spooled(&event("in_1", 1).send(to).await);
    let asked = Signed::standard("msg_1", r#"{"type":"ask"}"#)
        .send(to)
        .await;
    assert_eq!(asked.status, 503, "{}", asked.text);

    // The sender may not ask again, so its event is kept.
    site.proxy.open();
    site.all_done(2).await;
    gateway.shutdown().await;
}

async fn a_database_that_is_too_slow_for_many_at_once_gets_a_few(log: Log) {
    let site = Site::with(log).await;
    let gateway = site.start("", Vec::new()).await;
    let to = gateway.ingest_addr().expect("an address");
    // Slow down each insert, so that the whole batch exceeds the statement timeout for ingest.
    execute(
        &site.pool,
        "create function hookgate.slow() returns trigger language plpgsql as $$ begin perform pg_sleep(0.1); return new; end $$;
         create trigger slow before insert on hookgate.deliveries for each row execute function hookgate.slow();",
    )
    .await;
    site.proxy.cut();
    join_all((0..30).map(async |n| assert_spooled(&event("in_1", n).send(to).await))).await;
    site.proxy.open();
    eventually("all are recorded", 30, async || {
        count(&site.pool, "deliveries").await
    })
    .await;
    gateway.shutdown().await;
}

async fn a_write_that_was_given_up_and_commits_after_all_doubles_nothing(log: Log) {
    let site = Site::with(log).await;
    let (handler, mut runs) = recording_handler(on("stripe", &["*"]).name("all"));
    let gateway = site.start("", vec![handler]).await;
    let to = gateway.ingest_addr().expect("an address");
    // After this, the next write finds a connection that needs no check.
    event("in_0", 0).send(to).await;
    runs.next().await;
    site.proxy.silence();
    let answer = event("in_1", 1).send(to).await;
    assert_spooled(&answer);
    site.proxy.open();
    assert_eq!(runs.next().await, answer.id());
    eventually("the log is empty", json!(0), async || {
        get(&gateway, "intake").await["deliveries"].clone()
    })
    .await;
    site.all_done(2).await;
    assert_eq!(
        (runs.try_next(), count(&site.pool, "copies").await),
        (None, 0)
    );
    gateway.shutdown().await;
}

async fn a_burst_that_the_recorder_has_no_place_for_waits_in_the_log_if_that_is_wanted(log: Log) {
    let site = Site::with(log).await;
    let narrow =
        ["QUEUE", "BATCH", "WRITERS"].map(|option| format!("HOOKGATE__RECORDER__{option}"));
    let narrow = narrow.each_ref().map(|option| (option.as_str(), "1"));
    let gateway = site
        .start_on(&site.through, "overload = true", &narrow, Vec::new())
        .await;
    let to = gateway.ingest_addr().expect("an address");
    let answers = join_all((0..30).map(async |n| event("in_1", n).send(to).await)).await;
    assert!(
        answers.iter().all(|answer| answer.status == 202),
        "{answers:?}"
    );
    assert!(
        answers.iter().any(|answer| answer.outcome() == "spooled"),
        "there was no burst"
    );
    site.all_done(30).await;
    gateway.shutdown().await;
}

async fn a_batch_of_events_and_an_event_by_get_come_out_whole(log: Log) {
    let site = Site::with(log).await;
    let source = |name, provider| {
        format!(
            "[source.{name}]\nprovider = '{provider}'\nsecrets = [{{ literal = {GITHUB_SECRET:?} }}]\n"
        )
    };
    let (handler, mut runs) = recording_handler(on("gocardless", &["*"]).name("each"));
    let gateway = site
        .start(
            &(source("gocardless", "gocardless") + &source("gitea", "gitea")),
            vec![handler],
        )
        .await;
    let to = gateway.ingest_addr().expect("an address");
    site.proxy.cut();
    let events = [1, 2, 3]
        .map(|n| json!({"id": format!("EV{n}"), "resource_type": "payments", "action": "paid"}));
    let batch = Signed::gocardless(json!({ "events": events }).to_string())
        .send(to)
        .await;
    let mac = Hmac::<Sha256>::new_from_slice(GITHUB_SECRET.as_bytes())
        .unwrap()
        .chain_update("{}");
    let by_get = client().get(format!("http://{to}/in/gitea?payload=%7B%7D"));
    let by_get = by_get
        .header(
            "x-gitea-signature",
            hex::encode(mac.finalize().into_bytes()),
        )
        .send()
        .await
        .unwrap();
    assert!(
        batch.status < 300 && by_get.status().is_success(),
        "{batch:?} {by_get:?}"
    );

    site.proxy.open();
    site.all_done(2).await;
    assert_eq!(std::iter::from_fn(|| runs.try_next()).count(), 3);
    assert_eq!(
        count(
            &site.pool,
            "deliveries where method = 'GET' and target = '/in/gitea?payload=%7B%7D'"
        )
        .await,
        1
    );
    gateway.shutdown().await;
}

async fn a_body_larger_than_a_batch_comes_out_as_it_went_in(log: Log) {
    comes_out_whole(log, 1_100_000).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long largest: without optimisation, sealing takes a minute"]
async fn the_largest_body_comes_out_as_it_went_in() {
    use_fresh_databases();
    for log in [Log::Local, Log::Bucket] {
        comes_out_whole(log, 25_000_000).await;
    }
}

async fn comes_out_whole(log: Log, size: usize) {
    let site = Site::with(log).await;
    let gateway = site
        .start_on(
            &site.through,
            "",
            &[("HOOKGATE__RECORDER__TIMEOUT", "60s")],
            Vec::new(),
        )
        .await;
    site.proxy.cut();
    let request = Signed::github("1", "push", vec![b' '; size]);
    assert_spooled(
        &request
            .send(gateway.ingest_addr().expect("an address"))
            .await,
    );
    site.proxy.open();
    let recorded = async {
        while count(&site.pool, "deliveries").await == 0 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20 + size as u64 / 100_000), recorded)
        .await
        .expect("it is recorded");
    assert_eq!(deliveries(&site.pool).await[0].sha256, request.sha256());
    gateway.shutdown().await;
}
