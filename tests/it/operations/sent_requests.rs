//! Operators see what an attempt sent, although only the original is stored, and what a command printed.

use std::collections::BTreeMap;

use hookgate::Running;
use hookgate::config::{Mode, Settings};
use serde_json::{Value, json};
use sqlx::PgPool;

use crate::operations::archiving::restoring::restore;
use crate::operations::archiving::{ARCHIVE, age, is_dropped, lines};
use crate::support::days::day;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, gateway_builder, toml};
use crate::support::operator::command;
use crate::support::operator::{erase, get, post};
use crate::support::postgres::{TestDatabase, database};
use crate::support::rows::{count, tables_with};
use crate::support::s3::S3;
use crate::support::work::{execute, unfinished};

const SECRET: &str = "routing-key-4711";
const MARK: &str = "alice-liddell";

async fn start(database: &TestDatabase, more: &str) -> Running {
    let env = BTreeMap::from([("KEY".to_owned(), SECRET.to_owned())]);
    let settings = Settings::from_toml(&toml(database, more), &env, Mode::Dev);
    gateway_builder()
        .settings(settings.unwrap_or_else(|error| panic!("{error}")))
        .start()
        .await
        .unwrap()
}

fn forward(name: &str, to: &Destination, script: Option<&str>) -> String {
    let script = script.map(|script| {
        format!("transform = '''{script}'''\ntransform_env = {{ KEY = {{ env = 'KEY' }}, CHANNEL = 'ops' }}\n")
    });
    let (to, script) = (to.url(), script.unwrap_or_default());
    format!(
        "[[forward]]\nname = '{name}'\nfrom = '*'\nto = '{to}'\nsign = 'none'\nretry = ['10ms']\n{script}"
    )
}

fn shell(name: &str, program: &str, more: &str) -> String {
    format!(
        "[[forward]]\nname = '{name}'\nfrom = '*'\ncommand = ['/bin/sh', '-c', '''{program}''']\nattempts = 1\n{more}\n"
    )
}

/// Sends an event, and returns its delivery's id once no job is left.
async fn deliver(gateway: &Running, pool: &PgPool, request: Signed) -> String {
    let id = request
        .send(gateway.ingest_addr().unwrap())
        .await
        .id()
        .to_owned();
    eventually("all jobs have ended", 0, async || unfinished(pool).await).await;
    id
}

fn event() -> Signed {
    Signed::stripe_event("evt_1", "a.b", MARK).with("x-old", "1")
}

/// What the handler's attempts sent, the newest first.
async fn sent(gateway: &Running, id: &str, handler: &str) -> Value {
    get(gateway, &format!("deliveries/{id}/sent?handler={handler}")).await["items"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sent_request_is_still_shown_after_the_script_changes_or_the_forward_is_removed() {
    let (database, mut to) = (database().await, Destination::answering(&[500]).await);
    let pool = database.pool().await;
    let script = "(event, env) => ({ method: 'PUT', path: '/' + env.CHANNEL, query: { n: '1' },
        headers: { 'x-route': env.KEY, 'x-old': null },
        body: { who: event.body.data.object.id, key: env.KEY, job: event.key, at: Date.now(), luck: Math.random() } })";
    let own = "headers = { x-token = { env = 'KEY' } }\n";
    let first = start(&database, &(forward("chat", &to, Some(script)) + own)).await;
    let id = deliver(&first, &pool, event()).await;
    let arrived = String::from_utf8(to.next().await.body.to_vec()).unwrap();
    assert!(arrived.contains(SECRET), "{arrived}");
    first.shutdown().await;

    let second = start(
        &database,
        &forward("chat", &to, Some("() => ({ body: 'mended' })")),
    )
    .await;
    post(
        &second,
        &format!("deliveries/{id}/replay"),
        json!({"force": true}),
    )
    .await;
    eventually("it is replayed", 3, async || count(&pool, "attempts").await).await;
    second.shutdown().await;

    let third = start(&database, "").await;
    let items = sent(&third, &id, "chat").await;
    assert_eq!(
        (&items[0]["state"], &items[0]["message"]["body"]["preview"]),
        (&json!("transformed"), &json!("mended"))
    );
    let (old, message) = (&items[1], &items[1]["message"]);
    assert_eq!(
        (&old["state"], &old["attempts"]),
        (&json!("transformed"), &json!([1, 2])),
        "{items}"
    );
    assert_eq!(message["body"]["preview"], arrived.replace(SECRET, "***"));
    assert_eq!(
        [&message["method"], &message["path"], &message["query"]],
        ["PUT", "/ops", "n=1"]
    );
    assert!(
        message["headers"]
            .as_array()
            .unwrap()
            .contains(&json!({"name": "x-route", "value": "***"})),
        "{message}"
    );
    assert_eq!(message["removed_headers"], json!(["x-old"]));
    let own = [
        "hookgate-*",
        "idempotency-key",
        "webhook-id",
        "webhook-timestamp",
        "x-token",
    ];
    assert_eq!(message["forward_headers"], json!(own));
    assert_eq!(count(&pool, "scripts").await, 2);
    assert_eq!(tables_with(&pool, SECRET).await, [""; 0]);

    let (_, said) = command(&third, "deliveries show evt_1").await;
    for part in [
        "Sent by chat, run 0, attempts 1 to 2",
        "method   PUT",
        "x-old is removed",
        "timestamp, x-token",
        "  | mended",
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
    let (_, said) = command(&third, "deliveries show evt_1 --json").await;
    assert_eq!(
        serde_json::from_str::<Value>(&said).unwrap()["sent"]["items"],
        items
    );
    third.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sent_view_marks_requests_as_skipped_inexact_unavailable_or_erased() {
    let (database, to) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let forwards = [
        ("plain", None),
        ("skips", Some("() => null")),
        ("throws", Some("() => { throw new Error('no') }")),
        (
            "computes",
            Some("(_, env) => ({ body: [...env.KEY].reverse().join('') })"),
        ),
        (
            "needs",
            Some("(_, env) => ({ body: env.KEY.split('-')[1].length + '' })"),
        ),
        (
            "copies",
            Some("event => ({ body: { all: event.headers } })"),
        ),
    ];
    let more: String = forwards
        .map(|(name, script)| forward(name, &to, script) + "attempts = 1\n")
        .concat();
    let gateway = start(&database, &more).await;
    let id = deliver(&gateway, &pool, event()).await;
    let states = async || {
        let mut states = Vec::new();
        for (name, _) in forwards {
            states.push(sent(&gateway, &id, name).await[0]["state"].clone());
        }
        states
    };
    assert_eq!(
        states().await,
        [
            "original",
            "skipped",
            "nothing",
            "inexact",
            "unavailable",
            "transformed"
        ]
    );
    let all = get(&gateway, &format!("deliveries/{id}/sent"))
        .await
        .to_string();
    assert!(
        !all.contains("yek-gnituor") && !all.contains("v1="),
        "neither a secret nor a signature: {all}"
    );
    assert_eq!(
        count(
            &pool,
            "attempts where num_nonnulls(script, sent, output) = 0"
        )
        .await,
        1,
        "the plain forward's"
    );

    execute(&pool, "delete from hookgate.scripts").await;
    assert_eq!(states().await[3..], ["unavailable"; 3]);
    erase(&gateway, json!({"filter": {"source": "stripe"}})).await;
    assert_eq!(
        states().await,
        [
            "original", "skipped", "erased", "erased", "erased", "erased"
        ]
    );
    assert_eq!(count(&pool, "attempts where sent is not null").await, 0);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_command_arguments_are_not_shown_as_sent() {
    let database = database().await;
    let gateway = start(
        &database,
        &shell("deploy", "cat", r"transform = '() => ({ args: [`a\0b`] })'"),
    )
    .await;
    let id = deliver(&gateway, &database.pool().await, event()).await;
    let item = &sent(&gateway, &id, "deploy").await[0];
    assert_eq!(
        (&item["state"], &item["message"]["args"]),
        (&json!("nothing"), &json!(["a\0b"])),
        "{item}"
    );
    let (_, said) = command(&gateway, "deliveries show evt_1").await;
    assert!(
        said.contains("Not sent by deploy") && !said.contains("Sent by"),
        "{said}"
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_event_of_a_batch_shows_its_own_message() {
    let (database, to) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let source = "[source.gocardless]\nprovider = 'gocardless'\nsecrets = [{ literal = \"It's a Secret to Everybody\" }]\n";
    let gateway = start(
        &database,
        &(forward("each", &to, Some("event => ({ body: event.body.id })")) + source),
    )
    .await;
    let batch = json!({"events": [{"id": "EV0", "action": "a"}, {"id": "EV1", "action": "b"}]});
    let id = deliver(&gateway, &pool, Signed::gocardless(batch.to_string())).await;
    for n in 0..2 {
        let items = sent(&gateway, &id, &format!("each&event={n}")).await;
        assert_eq!(
            [&items[0]["state"], &items[0]["message"]["body"]["preview"]],
            [&json!("transformed"), &json!(format!("EV{n}"))]
        );
        assert!(items[1].is_null(), "{items}");
    }
    let (_, said) = command(&gateway, &format!("deliveries show {id}")).await;
    for row in [
        "each     1      0    done",
        "each     1      0    1        ok",
    ] {
        assert!(said.contains(row), "{row}: {said}");
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn output_is_kept_as_text_however_the_command_ends_and_is_sealed_and_erased() {
    let database = database().await;
    let pool = database.pool().await;
    let more = [
        shell(
            "works",
            r"cat; printf '\033[2J<b>\000\377\n'; echo warned >&2",
            "",
        ),
        shell(
            "fails",
            "i=0; while [ $i -lt 9000 ]; do echo line $i; i=$((i+1)); done; echo the end; exit 3",
            "",
        ),
        shell("hangs", "echo begun; exec sleep 600", "timeout = '3s'"),
        format!(
            "[secrets]\nseal_payloads = true\nsealing_key = {{ literal = \"{}=\" }}\n",
            "A".repeat(43)
        ),
    ];
    let gateway = start(&database, &more.concat()).await;
    let id = deliver(&gateway, &pool, event()).await;
    let output = async |handler: &str| {
        let attempts = get(&gateway, &format!("deliveries/{id}/attempts")).await;
        let attempt = attempts["items"]
            .as_array()
            .unwrap()
            .iter()
            .find(|one| one["handler"] == handler)
            .cloned();
        attempt.unwrap()["output"].as_str().map(str::to_owned)
    };
    let works = output("works").await.unwrap();
    assert!(
        [MARK, "\u{1b}[2J<b>", "\u{fffd}", "warned"]
            .iter()
            .all(|part| works.contains(part)),
        "{works}"
    );
    let fails = output("fails").await.unwrap();
    assert!(
        fails.contains("line 8999\nthe end") && (4096..17_000).contains(&fails.len()),
        "{fails}"
    );
    assert!(output("hangs").await.unwrap().contains("begun"));
    assert_eq!(
        count(&pool, "attempts where output like 'sealed:%'").await,
        3
    );

    let (_, said) = command(&gateway, "deliveries show evt_1").await;
    assert!(
        said.contains("Output of works, run 0, attempt 1") && said.contains("  | the end"),
        "{said}"
    );
    assert!(
        !said.contains(|c: char| c.is_control() && c != '\n'),
        "{said:?}"
    );
    assert!(
        command(&gateway, "deliveries export")
            .await
            .1
            .contains("warned")
    );

    erase(&gateway, json!({"filter": {"source": "stripe"}})).await;
    assert_eq!(
        (
            output("works").await,
            count(&pool, "attempts where output is not null").await
        ),
        (None, 0)
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archive_keeps_output_and_scripts_outlast_the_attempts_that_name_them() {
    enable_housekeeping();
    let (database, s3) = (database().await, S3::start().await);
    let pool = database.pool().await;
    let script = "transform = 'event => ({ body: event.body.data.object.id, args: [event.type] })'";
    let first = start(&database, &shell("deploy", "cat", script)).await;
    deliver(&first, &pool, event()).await;
    first.shutdown().await;
    age(&pool, day(1)).await;
    execute(&pool, "update hookgate.scripts set used_at = '2025-01-01'").await;
    let unused = "insert into hookgate.scripts values (gen_random_uuid(), '{}', '2024-12-01')";
    execute(&pool, unused).await;
    let archiving = format!("{ARCHIVE}{}", s3.section());
    let second = start(&database, &archiving).await;
    is_dropped(&pool, day(1)).await;
    second.shutdown().await;
    let line = lines(&s3, "archive/").remove(0);
    assert!(
        line["attempts"][0]["output"]
            .as_str()
            .unwrap()
            .contains(MARK),
        "{line}"
    );

    // Only the archive needs the script now.
    execute(&pool, unused).await;
    let third = start(&database, &archiving).await;
    eventually("the unused ones are gone", 0, async || {
        count(&pool, "scripts where definition = '{}'").await
    })
    .await;
    let id = line["id"].as_str().unwrap();
    assert!(
        get(&third, &format!("deliveries/{id}/sent"))
            .await
            .to_string()
            .contains("hookgate archive restore")
    );
    restore(&third, "stripe", day(1)).await;
    let item = &sent(&third, id, "deploy").await[0];
    assert_eq!(
        [&item["state"], &item["message"]["body"]["preview"]],
        ["transformed", MARK],
        "{item}"
    );
    assert_eq!(item["message"]["args"], json!(["a.b"]));
    assert_eq!(
        get(&third, &format!("deliveries/{id}")).await["attempts"][0]["output"],
        line["attempts"][0]["output"]
    );

    erase(&third, json!({"filter": {"source": "stripe"}})).await;
    let attempt = &lines(&s3, "archive/")[0]["attempts"][0];
    assert!(
        attempt["output"].is_null() && attempt["sent"].is_null(),
        "{attempt}"
    );
    assert_eq!(tables_with(&pool, MARK).await, [""; 0]);
    third.shutdown().await;
}
