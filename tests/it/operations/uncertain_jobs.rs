//! Tests dead jobs that may already have taken effect. They run again only if an operator names them, or
//! explicitly includes uncertain jobs.

use hookgate::config::{Mode, Settings};
use hookgate::{HandlerError, Running, on};
use serde_json::{Value, json};

use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, gateway_builder, start};
use crate::support::postgres::each_case;
use crate::support::rows::count;
use crate::support::work::{database_with_effects, dead_reasons, execute, unfinished};

async fn post(gateway: &Running, path: &str, body: Value) -> (u16, Value) {
    let url = format!("http://{}/api/v1/{path}", gateway.operator_addr().unwrap());
    let response = client().post(url).json(&body).send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap())
}

#[tokio::test]
async fn uncertain_jobs_are_not_repeated_by_a_resend_redrive_or_default_bulk_replay() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) = controlled_handler(on("stripe", &["*"]).name("book"));
    let gateway = start(&database, "", vec![handler.clone()]).await;
    let to = gateway.ingest_addr().unwrap();
    let events =
        ["cancelled", "escaped", "poison", "plain"].map(|id| Signed::stripe_event(id, "a.b", id));
    let mut ids = Vec::new();
    for (n, event) in events.iter().enumerate() {
        ids.push(event.send(to).await.id().to_owned());
        let call = calls.next().await;
        if n == 0 {
            let (status, said) = post(
                &gateway,
                "jobs/cancel",
                json!({"handler": "book", "running": true}),
            )
            .await;
            assert_eq!(status, 200, "{said}");
        }
        call.end(HandlerError::because("no").permanent());
        eventually("its death", n + 1, async || dead_reasons(&pool).await.len()).await;
    }
    for (id, reason) in [(&ids[1], "transaction_escaped"), (&ids[2], "poison")] {
        execute(
            &pool,
            &format!("update hookgate.dead set reason = '{reason}' where delivery = '{id}'"),
        )
        .await;
    }
    for event in &events[..3] {
        assert_eq!(event.send(to).await.outcome(), "duplicate");
    }

    let dead = json!({"state": "dead"});
    let (_, plan) = post(
        &gateway,
        "replays",
        json!({"filter": dead, "plan": true, "force": true}),
    )
    .await;
    assert_eq!(
        (
            &plan["deliveries"],
            &plan["uncertain"],
            &plan["uncertain_ids"]
        ),
        (&json!(1), &json!(3), &json!(ids[..3]))
    );
    assert_eq!(
        plan["handlers"][1],
        json!({"handler": "book", "state": "uncertain", "deliveries": 3, "replayed": false})
    );
    let (_, replay) = post(&gateway, "replays", json!({"filter": dead})).await;
    assert_eq!(
        (&replay["expected"], &replay["uncertain"]),
        (&json!(1), &json!(3)),
        "{replay}"
    );
    let call = calls.next().await;
    assert_eq!(call.object, "plain");
    call.succeed();
    eventually("its end", 1, async || {
        count(&pool, "bulk_replays where state = 'done'").await
    })
    .await;
    eventually("the job's end", 0, async || unfinished(&pool).await).await;
    gateway.shutdown().await;

    let (other, _never) = controlled_handler(on("stripe", &["*"]).name("other"));
    let gateway = start(&database, "", vec![handler, other]).await;
    for dry_run in [true, false] {
        let (_, done) = post(
            &gateway,
            "handlers/book/redrive",
            json!({"to": "other", "dry_run": dry_run}),
        )
        .await;
        assert_eq!(
            (&done["moved"], &done["uncertain"]),
            (&json!(0), &json!(3)),
            "{done}"
        );
    }
    assert_eq!(
        (dead_reasons(&pool).await.len(), calls.has_more()),
        (3, false)
    );

    let (_, one) = post(
        &gateway,
        &format!("deliveries/{}/replay", ids[1]),
        json!({"handlers": ["book"]}),
    )
    .await;
    assert_eq!(
        (&one["redriven"], &one["uncertain"]),
        (&json!(["book"]), &json!(["book"])),
        "{one}"
    );
    calls.next().await.succeed();
    let mut all = json!({"filter": dead, "only": "failed", "run_uncertain": true});
    assert_eq!(
        post(&gateway, "replays", all.clone()).await.0,
        409,
        "it takes the plan's number"
    );
    all["count"] = json!(2);
    assert_eq!(post(&gateway, "replays", all).await.0, 202);
    for _ in 0..2 {
        calls.next().await.succeed();
    }
    assert!(dead_reasons(&pool).await.is_empty());
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_timed_out_local_command_and_a_job_cancelled_after_a_lost_attempt_are_uncertain() {
    let (database, pool) = database_with_effects().await;
    let deploy = "[[forward]]\nname = 'deploy'\nfrom = 'github'\ncommand = ['/bin/sleep', '60']\nattempts = 1\ntimeout = '1s'\n";
    let text = crate::support::gateway::toml(&database, deploy);
    let settings = Settings::from_toml(&text, &Default::default(), Mode::Dev).unwrap();
    let (handler, mut calls) = controlled_handler(on("stripe", &["*"]).name("book"));
    let gateway = gateway_builder()
        .settings(settings)
        .handler(handler)
        .start()
        .await
        .unwrap();
    let (to, push) = (
        gateway.ingest_addr().unwrap(),
        Signed::github("1", "push", "{}"),
    );
    push.send(to).await;
    eventually("its death", 1, async || dead_reasons(&pool).await.len()).await;
    assert_eq!(push.send(to).await.outcome(), "duplicate");

    Signed::stripe_event("cut off", "a.b", "one").send(to).await;
    let call = calls.next().await;
    post(&gateway, "pause", json!({"handler": "book"})).await;
    call.end(HandlerError::because("later"));
    eventually("its attempt", 2, async || count(&pool, "attempts").await).await;
    execute(
        &pool,
        "update hookgate.attempts set outcome = 'lost' where output is null",
    )
    .await;
    assert_eq!(
        post(&gateway, "jobs/cancel", json!({"handler": "book"}))
            .await
            .0,
        200
    );
    let (_, plan) = post(
        &gateway,
        "replays",
        json!({"filter": {"state": "dead"}, "plan": true}),
    )
    .await;
    assert_eq!(
        (&plan["deliveries"], &plan["uncertain"]),
        (&json!(0), &json!(2)),
        "{plan}"
    );
}

#[tokio::test]
async fn a_local_command_killed_by_a_signal_is_uncertain_but_a_failed_one_is_not() {
    let sealed = format!(
        "[secrets]\nseal_payloads = true\nsealing_key = {{ literal = '{}=' }}\n",
        "A".repeat(43)
    );
    for (script, more, resend) in each_case([
        ("kill -TERM $$", "", "duplicate"),
        ("kill -KILL $$", "", "duplicate"),
        ("exit 1", "", "requeued"),
        (
            "echo a child was ended by signal 15 >&2; exit 1",
            "",
            "requeued",
        ),
        ("echo private >&2; kill -KILL $$", &sealed, "duplicate"),
        ("echo private >&2; exit 1", &sealed, "requeued"),
        ("echo earlier release; kill -KILL $$", &sealed, "duplicate"),
    ]) {
        let (database, pool) = database_with_effects().await;
        let deploy = format!(
            "[[forward]]\nname = 'deploy'\nfrom = 'github'\ncommand = ['/bin/sh', '-c', '{script}']\nattempts = 1\n{more}"
        );
        let text = crate::support::gateway::toml(&database, &deploy);
        let settings = Settings::from_toml(&text, &Default::default(), Mode::Dev).unwrap();
        let gateway = gateway_builder().settings(settings).start().await.unwrap();
        let (to, push) = (
            gateway.ingest_addr().unwrap(),
            Signed::github("1", "push", "{}"),
        );
        push.send(to).await;
        eventually("its death", 1, async || dead_reasons(&pool).await.len()).await;
        if script.contains("earlier release") {
            // It sealed the error too.
            sqlx::query("update hookgate.attempts set error = output, ended_by_signal = null")
                .execute(&pool)
                .await
                .unwrap();
        }
        assert_eq!(push.send(to).await.outcome(), resend, "{script}");
        assert_eq!(
            count(
                &pool,
                "attempts where concat(error, output) like '%private%'"
            )
            .await,
            0
        );
        gateway.shutdown().await;
    }
}
