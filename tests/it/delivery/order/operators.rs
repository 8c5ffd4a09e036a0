//! Operators' commands for a lane, through the API and the command line.

use std::process::Command;
use std::time::Duration;

use hookgate::{HandlerError, OnFailure, Order};
use serde_json::{Value, json};

use super::{OrderFixture, outcomes};
use crate::support::eventually::eventually;
use crate::support::gateway::client;
use crate::support::postgres::{each_case, use_fresh_databases};
use crate::support::work::{attempts, dead_reasons, execute, jobs, number, unfinished};

const FIVE_MINUTES: Duration = Duration::from_secs(300);

async fn lanes_fixture() -> OrderFixture {
    OrderFixture::new(|handler| handler.order(Order::Lane)).await
}

#[tokio::test]
async fn a_paused_lane_finishes_its_running_job_and_queues_new_ones_until_resumed() {
    let mut fixture = lanes_fixture().await;
    fixture.send("evt_1", "hot", 1).await;
    let running = fixture.calls.next().await;
    let second = fixture.send("evt_2", "hot", 2).await;
    let paused = fixture.act("pause").await;
    assert_eq!(
        (paused["lane"]["state"].as_str(), &paused["lane"]["pausing"]),
        (Some("claimed"), &json!(true)),
        "{paused}"
    );
    running.succeed();
    fixture.lane_is("paused", 1).await;
    assert_eq!(
        attempts(&fixture.pool).await,
        crate::support::work::numbered_attempts(&["ok"]),
        "the running one ended as it would have"
    );
    let third = fixture.send("evt_3", "hot", 3).await;
    fixture.lane_is("paused", 2).await;
    assert!(!fixture.calls.has_more());
    assert_eq!(
        fixture.read("lanes?state=paused").await["items"][0]["pending"],
        2
    );

    // On resume, the worker claims both jobs together. Pause the lane again while the first of them runs. The other job
    // must not start, although it is already claimed.
    fixture.act("resume").await;
    let call = fixture.calls.next().await;
    assert_eq!(call.delivery, second);
    fixture.act("pause").await;
    call.succeed();
    fixture.lane_is("paused", 1).await;
    assert!(!fixture.calls.has_more());
    fixture.act("resume").await;
    let call = fixture.calls.next().await;
    assert_eq!(call.delivery, third);
    call.succeed();
    fixture.all_done().await;
}

#[tokio::test]
#[ignore = "system: waits for crash recovery"]
async fn a_lane_stays_paused_through_a_rescue_a_redelivery_and_a_replay() {
    let mut fixture = lanes_fixture().await;
    let first = fixture.send("evt_1", "hot", 1).await;
    fixture
        .calls
        .next()
        .await
        .end(HandlerError::because("hopeless").permanent());
    eventually("it is dead", 1, async || {
        dead_reasons(&fixture.pool).await.len()
    })
    .await;
    fixture.send("evt_2", "hot", 2).await;
    let _lost = fixture.calls.next().await;
    fixture.act("pause").await;
    // Simulate a worker crash by assigning the lane to a worker that does not exist.
    execute(
        &fixture.pool,
        "update hookgate.lanes set worker = '00000000-0000-4000-8000-000000000001'",
    )
    .await;
    fixture.lane_is("paused", 1).await;
    fixture.send("evt_1", "hot", 1).await;
    fixture.lane_is("paused", 2).await;
    fixture
        .post(&format!("deliveries/{first}/replay"), json!({}))
        .await;
    fixture.lane_is("paused", 2).await;
    assert!(!fixture.calls.has_more());
    fixture.act("resume").await;
    let next = fixture.calls.next().await;
    assert_eq!(next.delivery, first, "at its place");
    // The lane is resumed before the running job has ended, so the pause has no effect.
    fixture.act("pause").await;
    let resumed = fixture.act("resume").await;
    assert_eq!(resumed["lane"]["pausing"], false, "{resumed}");
    next.succeed();
    fixture.calls.next().await.succeed();
    fixture.all_done().await;
}

#[tokio::test]
async fn an_idle_lane_can_be_paused_before_its_next_event_arrives() {
    let mut fixture = lanes_fixture().await;
    fixture.send("evt_1", "hot", 1).await;
    fixture.calls.next().await.succeed();
    fixture.lane_is("idle", 0).await;
    assert_eq!(fixture.act("pause").await["lane"]["state"], "paused");
    assert_eq!(
        fixture.act("pause").await["lane"]["state"],
        "paused",
        "asked for twice"
    );
    fixture.send("evt_2", "hot", 2).await;
    fixture.lane_is("paused", 1).await;
    assert!(!fixture.calls.has_more());
    fixture.act("resume").await;
    fixture.calls.next().await.succeed();
    fixture.all_done().await;
}

#[tokio::test]
async fn a_lane_stays_paused_when_its_running_job_is_cancelled() {
    let mut fixture = lanes_fixture().await;
    let first = fixture.send("evt_1", "hot", 1).await;
    let _hangs = fixture.calls.next().await;
    fixture.send("evt_2", "hot", 2).await;
    fixture.act("pause").await;
    let (status, cancelled) = fixture
        .post("jobs/cancel", json!({ "delivery": first, "running": true }))
        .await;
    assert_eq!(
        (status, &cancelled["cancelled"]),
        (200, &json!(1)),
        "{cancelled}"
    );
    fixture.lane_is("paused", 1).await;
    fixture.act("resume").await;
    fixture.calls.next().await.succeed();
    fixture.all_done().await;
}

#[tokio::test]
async fn skipping_a_dead_head_never_skips_a_job_that_has_not_run() {
    let mut fixture =
        OrderFixture::new(|handler| handler.order(Order::Lane).on_failure(OnFailure::Halt)).await;
    fixture.send("evt_1", "hot", 1).await;
    let head = fixture.calls.next().await;
    let second = fixture.send("evt_2", "hot", 2).await;
    head.end(HandlerError::because("hopeless").permanent());
    fixture.lane_is("halted", 1).await;
    fixture.act("skip").await;
    let next = fixture.calls.next().await;
    assert_eq!(next.delivery, second);

    // The skipped job is still dead, but it is not the one that halts the lane next.
    next.fail();
    fixture.lane_is("halted", 1).await;
    assert_eq!(
        fixture.read("lanes").await["items"][0]["head"]["delivery"],
        second.to_string()
    );
    fixture.act("cancel").await;
    let third = fixture.send("evt_3", "hot", 3).await;
    let (status, refused) = fixture
        .post(&format!("lanes/{}/skip", fixture.lane().await), json!({}))
        .await;
    assert!(
        status == 409 && refused["detail"].as_str().unwrap().contains("resume"),
        "{refused}"
    );
    fixture.act("resume").await;
    let next = fixture.calls.next().await;
    assert_eq!(next.delivery, third);
    next.succeed();
    fixture.all_done().await;
}

#[tokio::test]
async fn a_dead_job_that_halted_its_lane_is_named_and_runs_first_when_the_lane_is_resumed() {
    let mut fixture =
        OrderFixture::new(|handler| handler.order(Order::Lane).on_failure(OnFailure::Halt)).await;
    let first = fixture.send("evt_1", "hot", 1).await;
    let mut call = fixture.calls.next().await;
    let second = fixture.send("evt_2", "hot", 2).await;
    for error in ["unsupported currency", "still unsupported"] {
        call.end(HandlerError::because(error).permanent());
        fixture.lane_is("halted", 1).await;
        let head = fixture.read("lanes?state=halted").await["items"][0]["head"].clone();
        assert_eq!(
            (&head["delivery"], &head["dead"]),
            (&json!(first), &json!("permanent")),
            "{head}"
        );
        assert!(head["error"].as_str().unwrap().contains(error), "{head}");
        fixture.act("resume").await;
        call = fixture.calls.next().await;
        assert_eq!(call.delivery, first);
    }
    call.succeed();
    let next = fixture.calls.next().await;
    assert_eq!(next.delivery, second);
    next.succeed();
    assert_eq!(
        outcomes(&fixture.pool, first).await,
        ["permanent", "permanent", "ok"]
    );
    fixture.all_done().await;
}

#[tokio::test]
async fn a_resume_does_not_repeat_a_job_whose_writes_may_have_committed() {
    let mut fixture =
        OrderFixture::new(|handler| handler.order(Order::Lane).on_failure(OnFailure::Halt)).await;
    fixture.send("evt_1", "hot", 1).await;
    fixture
        .calls
        .next()
        .await
        .end(HandlerError::because("hopeless").permanent());
    fixture.lane_is("halted", 0).await;
    sqlx::query("update hookgate.dead set reason = 'transaction_escaped'")
        .execute(&fixture.pool)
        .await
        .unwrap();
    let (status, refused) = fixture
        .post(&format!("lanes/{}/resume", fixture.lane().await), json!({}))
        .await;
    assert!(
        status == 409 && refused["detail"].as_str().unwrap().contains("replay"),
        "{refused}"
    );
    fixture.act("skip").await;
    fixture.all_done().await;
}

#[tokio::test]
async fn a_skipped_head_becomes_a_dead_job_and_its_lane_continues() {
    for on_failure in each_case([OnFailure::Block, OnFailure::Halt]) {
        let mut fixture =
            OrderFixture::new(|handler| handler.order(Order::Lane).on_failure(on_failure)).await;
        let first = fixture.send("evt_1", "hot", 1).await;
        let head = fixture.calls.next().await;
        let (status, refused) = fixture
            .post(&format!("lanes/{}/skip", fixture.lane().await), json!({}))
            .await;
        assert_eq!(
            (status, refused["type"].as_str()),
            (409, Some("urn:hookgate:problem:conflict")),
            "{refused}"
        );
        let second = fixture.send("evt_2", "hot", 2).await;
        head.end(HandlerError::because("later").retry_after(FIVE_MINUTES));
        let state = if on_failure == OnFailure::Halt {
            "halted"
        } else {
            "ready"
        };
        fixture.lane_is(state, 2).await;
        let shown = if on_failure == OnFailure::Halt {
            "halted"
        } else {
            "blocked"
        };
        let listed = fixture.read(&format!("lanes?state={shown}")).await;
        assert_eq!(
            listed["items"][0]["head"]["delivery"],
            first.to_string(),
            "{listed}"
        );

        assert_eq!(fixture.act("skip").await["left"], 1);
        let next = fixture.calls.next().await;
        assert_eq!(next.delivery, second, "{on_failure:?}");
        next.succeed();
        fixture.lane_is("idle", 0).await;
        assert_eq!(dead_reasons(&fixture.pool).await, ["cancelled"]);
        assert_eq!(
            fixture.read("lanes").await["items"][0]["gaps"],
            1,
            "the gap is in sight though the lane is idle"
        );
        // Requeue the dead job. Its attempt is marked as out of order, because later jobs have already finished.
        fixture
            .post(&format!("deliveries/{first}/replay"), json!({}))
            .await;
        fixture.calls.next().await.succeed();
        eventually(
            "it is told",
            vec!["failed".to_owned(), "ok!".to_owned()],
            async || outcomes(&fixture.pool, first).await,
        )
        .await;
        let audited = number(
            &fixture.pool,
            "select count(*) from hookgate.audit where action = 'lane.skip'",
        )
        .await;
        assert_eq!(audited, 1, "what was refused is no line");
        fixture.all_done().await;
    }
}

#[tokio::test]
async fn cancelling_a_lane_cancels_its_queued_jobs_but_not_the_running_one() {
    let mut fixture = lanes_fixture().await;
    let running_one = fixture.send("evt_0", "hot", 0).await;
    let running = fixture.calls.next().await;
    let mut queued = Vec::new();
    for n in 1..=3 {
        queued.push(fixture.send(&format!("evt_{n}"), "hot", n).await);
    }
    fixture.send("evt_other", "other", 1).await;
    let other = fixture.calls.next().await;
    let listed = fixture.read("lanes?key=hot").await;
    let id = listed["items"][0]["id"].as_str().unwrap().to_owned();
    let (status, done) = fixture.post(&format!("lanes/{id}/cancel"), json!({})).await;
    assert_eq!(
        (status, &done["left"], &done["lane"]["pending"]),
        (200, &json!(3), &json!(1)),
        "{done}"
    );
    assert_eq!(
        dead_reasons(&fixture.pool).await,
        ["cancelled", "cancelled", "cancelled"]
    );
    running.succeed();
    other.succeed();
    eventually("no unfinished job", 0, async || {
        unfinished(&fixture.pool).await
    })
    .await;
    assert_eq!(outcomes(&fixture.pool, running_one).await, ["ok"]);
    assert!(!fixture.calls.has_more());
    for delivery in &queued {
        fixture
            .post(&format!("deliveries/{delivery}/replay"), json!({}))
            .await;
        let call = fixture.calls.next().await;
        assert_eq!(call.delivery, *delivery);
        call.succeed();
    }
    fixture.all_done().await;
}

#[tokio::test]
async fn the_lanes_api_rejects_unknown_states_lanes_and_actions_and_read_only_tokens() {
    let (handler, calls) = crate::support::controlled_handler::controlled_handler(
        hookgate::on("stripe", &["*"])
            .name("ordered")
            .order(Order::Lane),
    );
    let token = "[[operator.token]]\nname = \"eye\"\nrole = \"read\"\nsecret = { literal = \"only-looks-at-all-of-it\" }\n\
                 [[operator.token]]\nname = \"hand\"\nrole = \"operate\"\nsecret = { literal = \"and-touches-it-as-well\" }\n";
    let fixture = OrderFixture::with(handler, calls, token).await;
    let base = format!(
        "http://{}/api/v1/lanes",
        fixture.gateway.operator_addr().unwrap()
    );
    let unknown = "0".repeat(32);
    let get = async |path: &str| {
        let answer = client()
            .get(format!("{base}{path}"))
            .bearer_auth("only-looks-at-all-of-it")
            .send()
            .await
            .unwrap();
        answer.status().as_u16()
    };
    let post = async |path: &str, secret: &str, body: Value| {
        let answer = client()
            .post(format!("{base}{path}"))
            .bearer_auth(secret)
            .json(&body)
            .send()
            .await
            .unwrap();
        answer.status().as_u16()
    };
    assert_eq!(
        (
            get("").await,
            get("?state=stuck").await,
            get("?colour=red").await
        ),
        (200, 400, 400)
    );
    assert_eq!(
        (get(&format!("/{unknown}")).await, get("/xyz").await),
        (404, 400)
    );
    let pause = format!("/{unknown}/pause");
    assert_eq!(
        post(&pause, "only-looks-at-all-of-it", json!({})).await,
        403
    );
    assert_eq!(post(&pause, "and-touches-it-as-well", json!({})).await, 404);
    assert_eq!(
        post(&pause, "and-touches-it-as-well", json!({"for": "1h"})).await,
        400
    );
    assert_eq!(
        post(
            &format!("/{unknown}/explode"),
            "and-touches-it-as-well",
            json!({})
        )
        .await,
        404
    );
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: puts the gateway under load"]
async fn a_lane_search_scans_a_limited_number_per_page_and_continues_by_cursor() {
    use_fresh_databases();
    let mut fixture = lanes_fixture().await;
    fixture.send("evt_1", "hot", 1).await;
    fixture.calls.next().await.succeed();
    fixture.lane_is("idle", 0).await;
    // Insert twelve thousand idle lanes, and a paused lane whose key sorts last.
    execute(
        &fixture.pool,
        "insert into hookgate.lanes (lane, subscription, label, state, class, pending, next_seq, due)
         select decode(lpad(to_hex(n), 32, '0'), 'hex'), u.id, n::text, case n when 12000 then 'paused' else 'idle' end,
                0, 0, 1, now()
           from generate_series(1, 12000) n cross join (select id from hookgate.subscriptions limit 1) u",
    )
    .await;
    let page = fixture.read("lanes?key=12000").await;
    assert_eq!(page["items"].as_array().unwrap().len(), 1);
    assert!(page["next"].is_null(), "idle lanes are not examined");

    let (mut pages, mut found, mut cursor) = (0, Vec::new(), String::new());
    loop {
        let page = fixture
            .read(&format!("lanes?state=idle&key=11999&cursor={cursor}"))
            .await;
        pages += 1;
        found.extend(page["items"].as_array().unwrap().clone());
        match page["next"].as_str() {
            Some(next) => cursor = next.to_owned(),
            None => break,
        }
    }
    assert_eq!((pages, found.len()), (3, 1));
    assert_eq!(
        fixture.read("lanes?state=paused").await["items"]
            .as_array()
            .unwrap()
            .len(),
        1,
        "found without a walk"
    );
    let (mut idle, mut cursor) = (0, String::new());
    loop {
        let page = fixture
            .read(&format!("lanes?state=idle&limit=200&cursor={cursor}"))
            .await;
        idle += page["items"].as_array().unwrap().len();
        match page["next"].as_str() {
            Some(next) => cursor = next.to_owned(),
            None => break,
        }
    }
    assert_eq!(idle, 12_000, "every one once");
    fixture.gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lanes_command_lists_shows_pauses_resumes_and_cancels_a_lane() {
    let mut fixture =
        OrderFixture::new(|handler| handler.order(Order::Lane).on_failure(OnFailure::Halt)).await;
    let first = fixture.send("evt_1", "hot", 1).await;
    let head = fixture.calls.next().await;
    fixture.send("evt_2", "hot", 2).await;
    head.fail();
    fixture.lane_is("halted", 2).await;
    let api = format!("http://{}", fixture.gateway.operator_addr().unwrap());
    let run = |line: &str| {
        let mut command = Command::new(crate::support::built::hookgate());
        command
            .env_remove("HOOKGATE_CONFIG")
            .env_remove("HOOKGATE_TOKEN")
            .args(line.split_whitespace());
        let output = command
            .args(["--api", &api])
            .output()
            .expect("the binary runs");
        (
            output.status.code().unwrap(),
            String::from_utf8_lossy(&output.stdout).into_owned(),
        )
    };
    let (code, listed) = run("lanes list --state halted --json");
    let listed: Value = serde_json::from_str(&listed).unwrap();
    assert_eq!(
        (code, &listed["items"][0]["key"]),
        (0, &json!("hot")),
        "{listed}"
    );
    let id = listed["items"][0]["id"].as_str().unwrap();
    let (code, shown) = run(&format!("lanes show {id}"));
    assert!(
        code == 0 && shown.contains(&first.to_string()) && shown.contains("halted"),
        "{shown}"
    );
    let (code, status) = run("status");
    assert!(
        code == 1 && status.contains("1 lane is halted") && !status.contains("is retrying"),
        "{status}"
    );
    for command in [
        "failures".to_owned(),
        format!("deliveries show {first}"),
        format!("replay {first}"),
    ] {
        let (_, said) = run(&command);
        assert!(
            said.contains("is halted") && !said.contains("retrying"),
            "{command}: {said}"
        );
        assert!(
            said.contains(&format!("`hookgate lanes resume {id}`")),
            "{command}: {said}"
        );
    }
    assert_eq!(
        run("deliveries list").1.matches("halted").count(),
        2,
        "the event behind it waits too"
    );
    let (code, skipped) = run(&format!("lanes skip {id}"));
    assert!(
        code == 0 && skipped.contains("now marked dead"),
        "{skipped}"
    );
    let running = fixture.calls.next().await;
    let (code, paused) = run(&format!("lanes pause {id}"));
    assert!(
        code == 0 && paused.contains("paused when its running job ends"),
        "{paused}"
    );
    running.succeed();
    fixture.lane_is("paused", 0).await;
    assert!(run("status").1.contains("1 lane is paused"));
    let (code, resumed) = run(&format!("lanes resume {id}"));
    assert!(code == 0 && resumed.contains("is idle"), "{resumed}");
    let (code, cancelled) = run(&format!("lanes cancel {id}"));
    assert!(code == 0 && cancelled.contains("0 jobs"), "{cancelled}");
    assert_ne!(run("lanes show 00000000000000000000000000000000").0, 0);
    assert!(jobs(&fixture.pool).await.is_empty());
    fixture.all_done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_of_the_dead_job_that_halted_a_lane_does_not_advise_skipping_it() {
    let mut fixture =
        OrderFixture::new(|handler| handler.order(Order::Lane).on_failure(OnFailure::Halt)).await;
    let first = fixture.send("evt_1", "hot", 1).await;
    let head = fixture.calls.next().await;
    fixture.send("evt_2", "hot", 2).await;
    head.end(HandlerError::because("hopeless").permanent());
    fixture.lane_is("halted", 1).await;
    let api = format!("http://{}", fixture.gateway.operator_addr().unwrap());
    let mut command = Command::new(crate::support::built::hookgate());
    command
        .env_remove("HOOKGATE_CONFIG")
        .env_remove("HOOKGATE_TOKEN");
    let output = command
        .args(["replay", &first.to_string(), "--api", &api])
        .output()
        .expect("the binary runs");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(
        said.contains("lanes resume") && !said.contains("lanes skip"),
        "{said}"
    );
    fixture.gateway.shutdown().await;
}
