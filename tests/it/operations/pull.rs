//! Tests `[[pull]]` handlers, whose external workers claim jobs and report the results over the API.

mod publishing;
mod worker_failures;

use hookgate::Running;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::support::eventually::eventually;
use crate::support::gateway::{SHORT_LEASE, Signed, client, config, start, start_with};
use crate::support::operator::get;
use crate::support::postgres::{TestDatabase, database, fresh_folder};
use crate::support::skipped::skipped;
use crate::support::work::{
    attempts, dead_reasons, execute, job, make_jobs_due, number, numbered_attempts, unfinished,
};

const AGENT: &str = r#"
[[pull]]
name = "agent"
from = "stripe"
retry = ["10ms", "10ms"]
"#;
/// Configures a pull handler with a short lease, which tests expire by calling [`age_leases`].
const SHORT: &str = r#"
[[pull]]
name = "agent"
from = "stripe"
timeout = "20s"
"#;
const READER: &str = "a-token-that-reads";
const WORKER: &str = "a-token-that-works";

/// Starts a gateway with a short `worker.lease`, so that it quickly detects dead workers.
async fn start_short(database: &TestDatabase) -> Running {
    let mut config = config(database, SHORT);
    config.worker.lease = SHORT_LEASE;
    start_with(config, Vec::new()).await
}

/// Simulates that this many seconds of each lease have passed.
async fn age_leases(pool: &sqlx::PgPool, seconds: u32) {
    let earlier = format!("leased_until = leased_until - interval '{seconds} seconds'");
    execute(
        pool,
        &format!("update hookgate.workers set {earlier} where leased_until is not null"),
    )
    .await;
}

async fn deliver(gateway: &Running, id: &str, object: &str) {
    let sent = Signed::stripe_event(id, "invoice.paid", object)
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(sent.outcome(), "accepted");
}

/// Calls the pull API as a worker would. Returns the HTTP status and the JSON response.
async fn ask(gateway: &Running, what: &str, body: Value) -> (u16, Value) {
    ask_as("", gateway, what, body, 0).await
}

async fn ask_as(
    token: &str,
    gateway: &Running,
    what: &str,
    body: Value,
    wait: u64,
) -> (u16, Value) {
    let to = format!("http://{}/api/v1/{what}", gateway.operator_addr().unwrap());
    let request = client()
        .post(to)
        .header("prefer", format!("wait={wait}"))
        .json(&body);
    let request = if token.is_empty() {
        request
    } else {
        request.bearer_auth(token)
    };
    let answer = request.send().await.expect("an answer");
    (answer.status().as_u16(), answer.json().await.expect("JSON"))
}

async fn claim(gateway: &Running, id: &str, max: u32) -> Vec<Value> {
    let (status, answer) = ask(
        gateway,
        "pull/agent/claim",
        json!({ "claim": id, "max": max }),
    )
    .await;
    assert_eq!(status, 200, "{answer}");
    assert_eq!(
        answer["until"].is_null(),
        answer["jobs"] == json!([]),
        "{answer}"
    );
    answer["jobs"].as_array().expect("jobs").clone()
}

/// Claims a job, waiting up to 20 seconds for one to become available.
async fn next(gateway: &Running, id: &str) -> Value {
    let (status, answer) =
        ask_as("", gateway, "pull/agent/claim", json!({ "claim": id }), 20).await;
    assert_eq!(status, 200, "{answer}");
    answer["jobs"][0].clone()
}

/// Reports a job's result to the endpoint `what`, such as `ack` or `nack`. Returns the HTTP status.
async fn report(gateway: &Running, what: &str, claim: &str, job: &Value, more: Value) -> u16 {
    let mut body = json!({ "claim": claim, "job": job["job"] });
    body.as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    ask(gateway, &format!("pull/agent/{what}"), body).await.0
}

fn about(job: &Value) -> String {
    let event: Value = serde_json::from_str(job["body"].as_str().expect("text")).expect("JSON");
    event["data"]["object"]["id"]
        .as_str()
        .expect("an object")
        .to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn repeating_a_claim_with_the_same_id_returns_the_same_jobs() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, AGENT, Vec::new()).await;
    assert!(
        claim(&gateway, "one", 2).await.is_empty(),
        "an empty claim leaves nothing behind"
    );
    for n in 0..5 {
        deliver(&gateway, &format!("evt_{n}"), &format!("in_{n}")).await;
    }
    let first = claim(&gateway, "one", 2).await;
    assert_eq!(first.len(), 2);
    assert_eq!(
        claim(&gateway, "one", 2).await,
        first,
        "the same jobs, under the same names"
    );
    // A retried claim may arrive while the original is still in flight. Both must return the same jobs.
    let (once, again) = tokio::join!(claim(&gateway, "two", 2), claim(&gateway, "two", 2));
    assert_eq!((once.len(), &once), (2, &again));
    let last = claim(&gateway, "three", 9).await;
    assert_eq!(last.len(), 1);
    let mut objects: Vec<String> = first.iter().chain(&once).chain(&last).map(about).collect();
    objects.sort();
    assert_eq!(
        objects,
        ["in_0", "in_1", "in_2", "in_3", "in_4"],
        "nobody has another's job"
    );

    // Repeating an `ack` must succeed, because the worker may have missed the first response.
    for _ in 0..2 {
        assert_eq!(
            report(&gateway, "ack", "one", &first[0], json!({})).await,
            200
        );
    }
    assert_eq!(
        report(&gateway, "nack", "one", &first[0], json!({})).await,
        409,
        "it is done"
    );
    assert_eq!(
        report(&gateway, "ack", "two", &first[1], json!({})).await,
        409,
        "another claim"
    );
    assert_eq!(
        claim(&gateway, "one", 2).await,
        first[1..],
        "what is left of it"
    );
    assert_eq!(
        report(&gateway, "ack", "one", &first[1], json!({})).await,
        200
    );
    let (status, answer) = ask(&gateway, "pull/agent/claim", json!({ "claim": "one" })).await;
    assert_eq!(
        (status, answer["type"].as_str()),
        (409, Some("urn:hookgate:problem:conflict")),
        "an id is for one claim"
    );

    // Any gateway accepts a job's result, even a gateway that started after the job was claimed.
    gateway.shutdown().await;
    let gateway = start(&database, AGENT, Vec::new()).await;
    assert_eq!(claim(&gateway, "two", 2).await, once);
    for (id, job) in [("two", &once[0]), ("two", &once[1]), ("three", &last[0])] {
        assert_eq!(report(&gateway, "ack", id, job, json!({})).await, 200);
    }
    assert_eq!(
        (unfinished(&pool).await, attempts(&pool).await.len()),
        (0, 5)
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_job_does_not_block_the_other_jobs_of_a_claim() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, AGENT, Vec::new()).await;
    for n in 1..=3 {
        deliver(&gateway, &format!("evt_{n}"), &format!("in_{n}")).await;
    }
    // Mark the second event as encrypted with a key that this gateway does not have.
    execute(
        &pool,
        "insert into hookgate.data_keys (number, key_id, sealed) overriding system value values (99, '\\x0102030405060708', '\\x00');
         update hookgate.deliveries set data_key = 99 where provider_id = 'evt_2'",
    )
    .await;
    let jobs = claim(&gateway, "one", 9).await;
    assert_eq!(jobs.iter().map(about).collect::<Vec<_>>(), ["in_1", "in_3"]);
    for job in &jobs {
        assert_eq!(report(&gateway, "ack", "one", job, json!({})).await, 200);
    }
    let waiting = job(&pool).await;
    assert_eq!(
        (&*waiting.state, waiting.attempt, waiting.rescues),
        ("ready", 0, 0)
    );
    assert!(claim(&gateway, "two", 9).await.is_empty());
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_lease_passes_the_job_to_another_worker_and_late_acks_get_409() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start_short(&database).await;
    deliver(&gateway, "evt_1", "in_1").await;
    let slow = next(&gateway, "slow").await;
    // A worker that asks for more time keeps its job.
    for _ in 0..4 {
        age_leases(&pool, 10).await;
        assert_eq!(
            ask(&gateway, "pull/agent/extend", json!({ "claim": "slow" }))
                .await
                .0,
            200
        );
    }
    assert!(claim(&gateway, "other", 1).await.is_empty());
    age_leases(&pool, 20).await;
    let quick = next(&gateway, "quick").await;
    assert_eq!(
        (quick["attempt"].as_i64(), &quick["idempotency_key"]),
        (Some(2), &slow["idempotency_key"])
    );
    let before = job(&pool).await;
    for what in ["ack", "nack"] {
        assert_eq!(
            report(&gateway, what, "slow", &slow, json!({})).await,
            409,
            "{what}"
        );
    }
    assert_eq!(
        ask(&gateway, "pull/agent/extend", json!({ "claim": "slow" }))
            .await
            .0,
        409
    );
    let after = job(&pool).await;
    assert_eq!(
        (&*after.state, after.attempt, after.rescues),
        ("running", before.attempt, 1)
    );
    assert_eq!(
        report(&gateway, "ack", "quick", &quick, json!({})).await,
        200
    );
    assert_eq!(attempts(&pool).await, numbered_attempts(&["lost", "ok"]));
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_keeps_its_job_if_the_lease_ended_while_no_gateway_ran() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, AGENT, Vec::new()).await;
    deliver(&gateway, "evt_1", "in_1").await;
    let job = next(&gateway, "one").await;
    gateway.shutdown().await;
    execute(
        &pool,
        "update hookgate.workers set leased_until = now() - interval '1 minute'",
    )
    .await;
    let gateway = start(&database, AGENT, Vec::new()).await;
    // Start a second gateway, because startup triggers a check for dead workers. The worker's lease expired while no
    // gateway was running to accept its result. So the check must not take the job from the worker yet.
    let other = start(&database, AGENT, Vec::new()).await;
    assert_eq!(report(&gateway, "ack", "one", &job, json!({})).await, 200);
    assert_eq!(attempts(&pool).await, numbered_attempts(&["ok"]));
    other.shutdown().await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pulled_jobs_keep_their_order_and_are_retried() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &format!("{AGENT}order = \"lane\"\nbreaker = true\n"),
        Vec::new(),
    )
    .await;
    for (id, object) in [("evt_1", "in_1"), ("evt_2", "in_1"), ("evt_3", "in_2")] {
        deliver(&gateway, id, object).await;
    }
    let heads = claim(&gateway, "heads", 10).await;
    assert_eq!(heads.len(), 2, "one of each key");
    let (first, other) = if about(&heads[0]) == "in_1" {
        (&heads[0], &heads[1])
    } else {
        (&heads[1], &heads[0])
    };
    assert_eq!(first["event_id"], "evt_1");
    assert_eq!(
        report(
            &gateway,
            "nack",
            "heads",
            other,
            json!({ "permanent": true, "reason": "no such order" })
        )
        .await,
        200
    );
    assert_eq!(dead_reasons(&pool).await, ["permanent"]);
    let more = json!({ "delay": "10m", "reason": "come back later" });
    assert_eq!(report(&gateway, "nack", "heads", first, more).await, 200);
    assert_eq!(job_states(&pool).await, ["waiting", "ready"]);
    assert!(
        claim(&gateway, "none", 10).await.is_empty(),
        "the second waits for the first"
    );
    make_jobs_due(&pool).await;
    for (id, attempt) in [("evt_1", 2), ("evt_2", 1)] {
        let job = next(&gateway, id).await;
        assert_eq!(
            (job["event_id"].as_str(), job["attempt"].as_i64()),
            (Some(id), Some(attempt))
        );
        assert_eq!(report(&gateway, "ack", id, &job, json!({})).await, 200);
    }
    assert_eq!(unfinished(&pool).await, 0);
    gateway.shutdown().await;
}

async fn job_states(pool: &sqlx::PgPool) -> Vec<String> {
    crate::support::work::jobs(pool)
        .await
        .into_iter()
        .map(|job| job.state)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_work_token_can_claim_jobs_but_not_replay_or_cancel_them() {
    let tokens = format!(
        r#"{AGENT}
[[operator.token]]
name = "reader"
role = "read"
secret = {{ literal = "{READER}" }}
[[operator.token]]
name = "agent-1"
role = "work"
secret = {{ literal = "{WORKER}" }}
"#
    );
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, &tokens, Vec::new()).await;
    let waiting = ask_as(
        WORKER,
        &gateway,
        "pull/agent/claim",
        json!({ "claim": "a" }),
        20,
    );
    let (claimed, ()) = tokio::join!(waiting, async {
        // A gateway's heartbeat names a pull handler only once a worker has asked for its jobs.
        let serving = "select count(*) from hookgate.workers where 'agent' = any(handlers)";
        eventually("the claim waits", 1, async || number(&pool, serving).await).await;
        deliver(&gateway, "evt_1", "in_1").await;
    });
    let (status, answer) = claimed;
    assert_eq!(
        (status, about(&answer["jobs"][0]).as_str()),
        (200, "in_1"),
        "a claim waits for its job"
    );
    let replay = format!(
        "deliveries/{}/replay",
        answer["jobs"][0]["delivery"].as_str().unwrap()
    );
    for (token, what, status) in [
        (READER, "pull/agent/claim", 403),
        (WORKER, replay.as_str(), 403),
        (WORKER, "jobs/cancel", 403),
        (WORKER, "pull/nobody/claim", 404),
    ] {
        assert_eq!(
            ask_as(token, &gateway, what, json!({ "claim": "b" }), 0)
                .await
                .0,
            status,
            "{what}"
        );
    }
    gateway.shutdown().await;
}

/// `examples/consumers/worker.py` is killed while its command runs, and started again.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn the_example_worker_is_killed_and_another_one_does_its_job() {
    if Command::new("python3")
        .arg("--version")
        .output()
        .await
        .is_err()
    {
        return skipped("python3 is not installed");
    }
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start_short(&database).await;
    let folder = fresh_folder();
    let url = format!("http://{}", gateway.operator_addr().unwrap());
    let worker = |command: &str| {
        let program = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/consumers/worker.py");
        let mut worker = Command::new("python3");
        worker
            .args(["-B", program, "agent", "sh", "-c", command])
            .current_dir(&folder)
            .kill_on_drop(true);
        worker
            .env("HOOKGATE_URL", &url)
            .env("HOOKGATE_TOKEN", "none is needed")
            .spawn()
            .expect("start the worker")
    };
    let lines = async |file: &str| {
        std::fs::read_to_string(folder.join(file))
            .unwrap_or_default()
            .lines()
            .count()
    };
    // This command keeps running until its worker process exits.
    let mut first = worker(
        "echo $IDEMPOTENCY_KEY >> begun; while kill -0 $PPID 2>/dev/null; do sleep 0.1; done",
    );
    deliver(&gateway, "evt_1", "in_1").await;
    eventually("it has begun", 1, async || lines("begun").await).await;
    first.kill().await.expect("kill it");
    age_leases(&pool, 20).await;
    let mut second = worker("cat > event; echo $IDEMPOTENCY_KEY >> done");
    eventually(
        "the next worker does it",
        numbered_attempts(&["lost", "ok"]),
        async || attempts(&pool).await,
    )
    .await;
    let read = |file: &str| std::fs::read(folder.join(file)).unwrap();
    assert_eq!(
        (read("done").len(), read("done")),
        (37, read("begun")),
        "both commands got the same key"
    );
    assert!(read("event").starts_with(b"{"));
    let binary = b"\xff\x00 is not UTF-8";
    assert_eq!(
        Signed::stripe(binary)
            .send(gateway.ingest_addr().unwrap())
            .await
            .outcome(),
        "accepted"
    );
    eventually("it goes on", 2, async || lines("done").await).await;
    assert_eq!(read("event"), binary);
    eventually("all is done", 0, async || unfinished(&pool).await).await;
    second.kill().await.expect("stop it");
    std::fs::remove_dir_all(&folder).expect("clean up");
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_workers_result_is_returned_to_the_caller_of_the_command() {
    let commands = format!(
        r#"
[source.tasks]
provider = "api"
secrets = [{{ name = "planner", literal = "{READER}" }}]
{}"#,
        AGENT.replace("stripe", "tasks")
    );
    let gateway = start(&database().await, &commands, Vec::new()).await;
    let asking = client()
        .post(format!(
            "http://{}/in/tasks/summarise",
            gateway.ingest_addr().unwrap()
        ))
        .bearer_auth(READER)
        .header("idempotency-key", "task-7")
        .header("prefer", "wait=15")
        .json(&json!({ "text": "long" }));
    let (asked, ()) = tokio::join!(asking.send(), async {
        let job = next(&gateway, "a").await;
        assert_eq!(job["body"], r#"{"text":"long"}"#);
        assert_eq!(
            report(
                &gateway,
                "ack",
                "a",
                &job,
                json!({ "result": { "summary": "short" } })
            )
            .await,
            200
        );
    });
    let answer: Value = asked.expect("an answer").json().await.expect("JSON");
    assert_eq!(
        (&answer["state"], &answer["results"][0]["body"]),
        (&json!("completed"), &json!({ "summary": "short" }))
    );
    gateway.shutdown().await;
}

/// A job is marked `poison` after repeated worker crashes. A claim gets at most one job that the next crash would mark.
/// If a worker held several, one of them could crash it, and all of them would be marked.
#[tokio::test(flavor = "multi_thread")]
async fn jobs_that_are_one_crash_away_from_poison_do_not_share_a_lease() {
    let database = database().await;
    let gateway = start(&database, &format!("{AGENT}order = 'none'"), Vec::new()).await;
    for id in ["1", "2", "3"] {
        deliver(&gateway, id, id).await;
    }
    execute(
        &database.pool().await,
        "update hookgate.jobs set rescues = 2",
    )
    .await;
    for id in ["1", "2", "3"] {
        assert_eq!(claim(&gateway, id, 3).await.len(), 1);
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_reports_the_details_of_a_failure_and_an_unhandled_event() {
    let database = database().await;
    let gateway = start(&database, AGENT, Vec::new()).await;
    deliver(&gateway, "evt_1", "in_1").await;

    let first = next(&gateway, "one").await;
    assert_eq!(first["hookgate_headers"]["hookgate-protocol"], "2");
    let failure = json!({"failure": "handler", "reason": "KeyError: 'id'\nFailed step: mail"});
    assert_eq!(report(&gateway, "nack", "one", &first, failure).await, 200);

    let second = next(&gateway, "two").await;
    assert_eq!(
        report(
            &gateway,
            "ack",
            "two",
            &second,
            json!({"unhandled": true, "result": 1})
        )
        .await,
        400
    );
    for _ in 0..2 {
        assert_eq!(
            report(&gateway, "ack", "two", &second, json!({"unhandled": true})).await,
            200
        );
    }

    let delivery = get(
        &gateway,
        &format!("deliveries/{}", first["delivery"].as_str().unwrap()),
    )
    .await;
    assert_eq!(delivery["state"], "unhandled");
    assert_eq!(delivery["attempts"][1]["error"], "KeyError: 'id'");
    assert_eq!(delivery["attempts"][1]["output"], "Failed step: mail");
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unhandled_event_is_retried_if_its_type_was_handled_before() {
    let database = database().await;
    let gateway = start(&database, AGENT, Vec::new()).await;
    deliver(&gateway, "evt_1", "in_1").await;
    let accept = "insert into hookgate.streaks (handler, accepted_types)
                  select name, array[event_type] from hookgate.handlers, hookgate.deliveries";
    let pool = database.pool().await;
    sqlx::query(accept).execute(&pool).await.unwrap();

    let first = next(&gateway, "old").await;
    for _ in 0..2 {
        let unhandled = json!({"unhandled": true});
        assert_eq!(report(&gateway, "ack", "old", &first, unhandled).await, 200);
    }
    assert_eq!(next(&gateway, "new").await["delivery"], first["delivery"]);
    gateway.shutdown().await;
}
