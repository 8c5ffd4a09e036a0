//! Tests the CLI commands for controlling jobs and handlers.

use hookgate::{Order, Running, on};
use serde_json::Value;

use super::{deliver, get, handler};
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::start;
use crate::support::work::{database_with_effects, dead_reasons, unfinished};

/// Runs a command against a gateway: exit code, standard output, standard error.
async fn run(gateway: &Running, line: &str) -> (i32, String, String) {
    let api = format!(
        "http://{}",
        gateway.operator_addr().expect("it has operators")
    );
    let mut command = tokio::process::Command::new(crate::support::built::hookgate());
    command
        .args(line.split_whitespace())
        .args(["--api", &api])
        .env_remove("HOOKGATE_TOKEN");
    let output = command.output().await.expect("the binary runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (
        output.status.code().expect("it ended by itself"),
        text(&output.stdout),
        text(&output.stderr),
    )
}

#[tokio::test]
async fn the_cli_pauses_lists_cancels_and_redrives_jobs_and_retires_a_handler() {
    let (database, pool) = database_with_effects().await;
    let (old, _old_calls) = controlled_handler(on("stripe", &["*"]).name("old").order(Order::Lane));
    let (new, mut calls) = controlled_handler(on("stripe", &["*"]).name("new"));
    let gateway = start(&database, "", vec![old, new]).await;

    let (code, out, _) = run(&gateway, "pause --all --reason migration").await;
    assert_eq!(code, 0);
    assert!(
        out.starts_with("Everything is paused.\nPaused now:") && out.contains("local  migration"),
        "{out}"
    );
    let (code, out, _) = run(&gateway, "pause --handler old --source stripe").await;
    assert!(
        code == 0 && out.contains("handler old on source stripe"),
        "{out}"
    );
    let (code, _, err) = run(&gateway, "jobs list --state failed").await;
    assert!(
        code == 2 && err.contains("deliveries list --state failed"),
        "{err}"
    );
    let (code, _, err) = run(&gateway, "pause --handler odd").await;
    assert!(code == 5 && err.contains("no handler named 'odd'"), "{err}");

    for n in 1..=3 {
        deliver(&gateway, n, "in_1").await;
    }
    let (code, out, _) = run(&gateway, "jobs list --handler old --lane in_1").await;
    assert_eq!(
        (code, out.matches("ready (paused)").count()),
        (0, 3),
        "{out}"
    );
    let (code, _, err) = run(&gateway, "jobs cancel --handler new").await;
    assert!(
        code == 2 && err.contains("3 jobs") && err.contains("--yes"),
        "{err}"
    );
    let (code, out, _) = run(&gateway, "jobs cancel --handler new --dry-run").await;
    assert_eq!(
        (code, out.as_str(), unfinished(&pool).await),
        (0, "3 jobs would be cancelled.\n", 6)
    );
    let (code, out, _) = run(
        &gateway,
        "jobs cancel --handler new --source stripe --yes --json",
    )
    .await;
    let answer: Value = serde_json::from_str(&out).expect("one JSON value");
    assert_eq!(
        (code, &answer["cancelled"], unfinished(&pool).await),
        (0, &Value::from(3), 3)
    );

    for (line, sentence, expected_code) in [
        ("resume --all", "The global pause is lifted.", 0),
        ("resume --all", "No global pause was active.", 1),
        (
            "resume --handler old",
            "Handler old has no pause of its own.",
            1,
        ),
    ] {
        let (code, out, err) = run(&gateway, line).await;
        assert!(
            out.starts_with(sentence) && out.contains("handler old on source"),
            "{out}"
        );
        assert_eq!(code, expected_code, "{line}");

        let printed = out + &err;
        assert!(
            printed.contains("`hookgate resume --source stripe --handler old`"),
            "{printed}"
        );
    }
    let (code, out, _) = run(&gateway, "handlers redrive old --to new").await;
    assert_eq!(
        (code, out.as_str()),
        (0, "3 jobs of old ended, and 0 of new were made.\n"),
        "new has had them: cancelled"
    );
    let (code, _, err) = run(&gateway, "handlers retire old").await;
    assert!(
        code == 2 && err.contains("served by a worker") && err.contains("--yes"),
        "{err}"
    );
    let (code, out, _) = run(&gateway, "handlers retire old --yes").await;
    assert_eq!(
        (code, out.as_str()),
        (0, "old is retired: 0 of its jobs are cancelled.\n")
    );
    let (code, out, _) = run(&gateway, "handlers list").await;
    assert!(
        code == 0 && out.contains("retired 20") && out.contains("live"),
        "{out}"
    );
    assert!(handler(&gateway, "old").await["retired_at"].is_string());

    deliver(&gateway, 4, "in_1").await;
    calls.next().await.succeed();
    eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
    assert_eq!(dead_reasons(&pool).await.len(), 6);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_bulk_command_with_a_wrong_count_changes_nothing() {
    let (database, pool) = database_with_effects().await;
    let names = ["cancelled", "moved", "retired", "ordered", "kept"];
    let handlers =
        names.map(|name| controlled_handler(on("stripe", &["*"]).name(name).order(Order::Lane)).0);
    let gateway = start(&database, "", handlers.into()).await;
    assert_eq!(run(&gateway, "pause --all").await.0, 0);
    for n in 0..3 {
        deliver(&gateway, n, "in_1").await;
    }
    let lanes = get(&gateway, "lanes?handler=ordered").await;
    let cancel_lane = format!(
        "lanes cancel {}",
        lanes["items"][0]["id"].as_str().expect("a lane")
    );
    for command in [
        "jobs cancel --handler cancelled --yes",
        "handlers redrive moved --to kept",
        &cancel_lane,
        "handlers retire retired --yes",
    ] {
        let before = unfinished(&pool).await;
        let (code, _, err) = run(&gateway, &format!("{command} --count 2")).await;
        assert!(code != 0 && err.contains("--count 3"), "{command}: {err}");
        assert_eq!(unfinished(&pool).await, before, "{command}");
        assert!(handler(&gateway, "retired").await["retired_at"].is_null());
        let (code, _, err) = run(&gateway, &format!("{command} --count 3")).await;
        assert_eq!(
            (code, unfinished(&pool).await),
            (0, before - 3),
            "{command}: {err}"
        );
    }
    gateway.shutdown().await;
}
