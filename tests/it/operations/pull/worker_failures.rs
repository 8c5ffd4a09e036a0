//! Tests pull workers that are slow, that die while they wait, or that report more text than is stored.

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;

use super::{AGENT, SHORT, deliver, next, report};
use crate::support::eventually::eventually;
use crate::support::gateway::{client, start};
use crate::support::postgres::database;
use crate::support::skipped::skipped;
use crate::support::work::{attempts, last_error, number, numbered_attempts};

#[tokio::test(flavor = "multi_thread")]
async fn a_nack_is_recorded_even_if_its_reason_is_huge_or_has_invalid_characters() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, AGENT, Vec::new()).await;
    let frames = |count: usize| r"  File \u00e9.py, line 1\n".repeat(count);
    // Python writes bytes that are not UTF-8 as lone surrogates.
    for (n, middle) in [
        frames(80),
        frames(50_000),
        r"\u0000".repeat(5000),
        r"\udcff".to_owned(),
    ]
    .iter()
    .enumerate()
    {
        let claim = format!("claim {n}");
        deliver(&gateway, &format!("evt_{n}"), "in_1").await;
        let job = &next(&gateway, &claim).await["job"];
        let body = format!(
            r#"{{"claim": "{claim}", "job": {job}, "permanent": true, "reason": "Traceback\n{middle}Error {n}"}}"#
        );
        let to = format!(
            "http://{}/api/v1/pull/agent/nack",
            gateway.operator_addr().unwrap()
        );
        let answer = client()
            .post(to)
            .header("content-type", "application/json")
            .body(body)
            .send()
            .await
            .unwrap();
        assert_eq!(
            answer.status(),
            200,
            "{n}: {}",
            answer.text().await.unwrap()
        );
        let kept = format!(
            "select count(*) from hookgate.attempts where error like E'Traceback\\n%Error {n}'"
        );
        assert_eq!(
            number(&pool, &kept).await,
            1,
            "both ends are kept: {}",
            last_error(&pool).await
        );
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ack_completes_the_job_even_if_its_result_is_too_large() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, AGENT, Vec::new()).await;
    for (claim, size) in [("fits", 200_000), ("too large", 300_000)] {
        deliver(&gateway, claim, "in_1").await;
        let job = next(&gateway, claim).await;
        assert_eq!(
            report(
                &gateway,
                "ack",
                claim,
                &job,
                json!({ "result": "x".repeat(size) })
            )
            .await,
            200
        );
    }
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.attempts where outcome = 'ok'"
        )
        .await,
        2
    );
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.attempts where error like '%256 kB%'"
        )
        .await,
        1
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_hung_up_while_it_waited_gets_no_job() {
    let database = database().await;
    let gateway = start(&database, SHORT, Vec::new()).await;
    // A socket with a closed sending side looks like that of a dead process, but can still read the response.
    let hang_up = async |claim: &str| {
        let body = json!({ "claim": claim }).to_string();
        let request = format!(
            "POST /api/v1/pull/agent/claim HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json\r\n\
             prefer: wait=60\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut socket = TcpStream::connect(gateway.operator_addr().unwrap())
            .await
            .unwrap();
        socket.write_all(request.as_bytes()).await.unwrap();
        socket.shutdown().await.unwrap();
        let mut answer = String::new();
        let read = tokio::time::timeout(
            std::time::Duration::from_secs(30),
            socket.read_to_string(&mut answer),
        );
        read.await.expect("the request stops waiting").unwrap();
        serde_json::from_str::<Value>(answer.split_once("\r\n\r\n").unwrap().1).unwrap()["jobs"]
            .clone()
    };
    assert_eq!(hang_up("dead").await, json!([]));
    deliver(&gateway, "evt_1", "in_1").await;
    assert_eq!(next(&gateway, "alive").await["attempt"], 1);
    deliver(&gateway, "evt_2", "in_2").await;
    assert_eq!(
        hang_up("half closed").await[0]["event_id"],
        "evt_2",
        "a job that is ready needs no wait"
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits for real timeouts"]
async fn the_example_worker_extends_its_claim_while_its_command_runs() {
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
    let gateway = start(&database, SHORT, Vec::new()).await;
    let folder = tempfile::tempdir().unwrap();
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/consumers/worker.py");
    let slow = "while [ ! -e finish ] && kill -0 $PPID 2>/dev/null; do sleep 0.1; done";
    let mut worker = Command::new("python3");
    worker
        .args(["-B", program, "agent", "sh", "-c", slow])
        .current_dir(folder.path())
        .kill_on_drop(true);
    worker.env(
        "HOOKGATE_URL",
        format!("http://{}", gateway.operator_addr().unwrap()),
    );
    let mut worker = worker
        .env("HOOKGATE_TOKEN", "none is needed")
        .spawn()
        .unwrap();
    deliver(&gateway, "evt_1", "in_1").await;
    for seconds in [2, 7] {
        let extended = format!(
            "select count(*) from hookgate.workers where leased_until > started_at + interval '{} s'",
            20 + seconds
        );
        eventually("the claim is extended", 1, async || {
            number(&pool, &extended).await
        })
        .await;
    }
    std::fs::write(folder.path().join("finish"), "").unwrap();
    eventually("it ran once", numbered_attempts(&["ok"]), async || {
        attempts(&pool).await
    })
    .await;
    worker.kill().await.unwrap();
    gateway.shutdown().await;
}
