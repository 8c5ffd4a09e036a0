//! Tests searching deliveries by JSON value, showing a delivery's history, and the `export`, `tail` and `listen`
//! commands.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use hookgate::{Context, Handler, HandlerError, Raw, Running, on};
use serde_json::{Value, json};

use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{STANDARD_SECRET, STRIPE_SECRET, Signed, client, start};
use crate::support::postgres::{TestDatabase, database, each_case};
use crate::support::rows::count;

pub(crate) const SEALED: &str = "[secrets]\nsealing_key = \"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\"\nseal_payloads = true\n";

fn credit() -> Handler {
    on("stripe", &["*"])
        .name("credit")
        .run(async |_: Raw, _: &mut Context| Ok::<_, HandlerError>(()))
}

pub(crate) async fn get(running: &Running, path: &str, query: &[(&str, &str)]) -> (u16, Value) {
    let url = format!(
        "http://{}/api/v1/{path}",
        running.operator_addr().expect("it has an API")
    );
    let url = reqwest::Url::parse_with_params(&url, query).expect("a URL");
    let answer = client().get(url).send().await.expect("an answer");
    (answer.status().as_u16(), answer.json().await.expect("JSON"))
}

/// Searches deliveries. Returns the provider's event id for each match, and whether there may be more results.
pub(crate) async fn found(running: &Running, query: &[(&str, &str)]) -> (Vec<String>, bool) {
    let limit = query
        .iter()
        .find(|(name, _)| *name == "limit")
        .map_or(usize::MAX, |(_, limit)| limit.parse().unwrap());
    let (mut ids, mut next) = (Vec::new(), None::<String>);
    // A page also ends when its time is over.
    loop {
        let cursor = next.as_deref().map(|next| ("cursor", next));
        let (status, page) = get(
            running,
            "deliveries",
            &query.iter().copied().chain(cursor).collect::<Vec<_>>(),
        )
        .await;
        assert_eq!(status, 200, "{page}");
        let items = page["items"].as_array().expect("items");
        ids.extend(
            items
                .iter()
                .map(|item| item["provider_id"].as_str().unwrap_or("").to_owned()),
        );
        next = page["next"].as_str().map(str::to_owned);
        if next.is_none() || ids.len() >= limit {
            return (ids, next.is_some());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_json_pointer_search_also_covers_sealed_bodies_and_batches() {
    const YEAR: (&str, &str) = ("after", "2020-01-01T00:00:00Z");
    let gocardless = "[source.gocardless]\nprovider = 'gocardless'\nsecrets = [\"It's a Secret to Everybody\"]\n";
    for more in each_case([gocardless.to_owned(), format!("{gocardless}{SEALED}")]) {
        let database = database().await;
        let gateway = start(&database, &more, Vec::new()).await;
        let at = gateway.ingest_addr().expect("it receives");
        for (id, object) in [("evt_1", "in_1"), ("evt_2", "in_2"), ("evt_3", "in_1")] {
            assert_eq!(
                Signed::stripe_event(id, "invoice.paid", object)
                    .send(at)
                    .await
                    .status,
                202
            );
        }
        let batch = json!({"events": [{"id": "EV1", "links": {"payment": "PM1"}}, {"id": "EV2", "links": {"payment": "PM2"}}]});
        assert!(Signed::gocardless(batch.to_string()).send(at).await.status < 300);

        let object = ("pointer", "/data/object/id");
        assert_eq!(
            found(&gateway, &[object, ("equals", "in_1"), YEAR]).await,
            (vec!["evt_3".into(), "evt_1".into()], false)
        );
        assert_eq!(
            found(
                &gateway,
                &[object, ("equals", "in_1"), YEAR, ("limit", "1")]
            )
            .await,
            (vec!["evt_3".into()], true)
        );
        assert_eq!(
            found(
                &gateway,
                &[object, ("equals", "in_1"), YEAR, ("source", "github")]
            )
            .await
            .0
            .len(),
            0
        );
        assert_eq!(found(&gateway, &[object, YEAR]).await.0.len(), 3);
        assert_eq!(
            found(
                &gateway,
                &[("pointer", "/created"), ("equals", "1700000000"), YEAR]
            )
            .await
            .0
            .len(),
            3
        );
        assert_eq!(
            found(
                &gateway,
                &[("pointer", "/links/payment"), ("equals", "PM2"), YEAR]
            )
            .await
            .0
            .len(),
            1
        );
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn an_invalid_search_gets_400_with_an_explanation() {
    let gateway = start(&database().await, "", Vec::new()).await;
    let after = ("after", "2020-01-01T00:00:00Z");
    for (query, part) in [
        (vec![("status", "5x")], "5xx"),
        (vec![("pointer", "items[*].id")], "wildcards"),
        (vec![("equals", "x"), after], "pointer"),
        (vec![("exact", "a"), ("id", "evt_1")], "one of them"),
    ] {
        let (status, problem) = get(&gateway, "deliveries", &query).await;
        assert!(
            status == 400 && problem["detail"].as_str().unwrap().contains(part),
            "{query:?}: {problem}"
        );
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deliverys_timeline_lists_attempts_duplicates_and_replays_in_order() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, "", vec![credit()]).await;
    let event = Signed::stripe_event("evt_1", "invoice.paid", "in_1");
    let answer = event.send(gateway.ingest_addr().unwrap()).await;
    eventually("it is handled", 1, async || count(&pool, "attempts").await).await;
    assert_eq!(
        event.send(gateway.ingest_addr().unwrap()).await.outcome(),
        "duplicate"
    );
    let replay = format!(
        "http://{}/api/v1/deliveries/{}/replay",
        gateway.operator_addr().unwrap(),
        answer.id()
    );
    let replayed = client()
        .post(replay)
        .json(&json!({"force": true}))
        .send()
        .await
        .expect("an answer");
    assert_eq!(replayed.status(), 202);
    eventually("it is handled again", 2, async || {
        count(&pool, "attempts").await
    })
    .await;
    eventually("the copy is noted", 1, async || {
        count(&pool, "copies").await
    })
    .await;

    let (_, shown) = get(&gateway, &format!("deliveries/{}", answer.id()), &[]).await;
    let timeline = shown["timeline"].as_array().expect("a list");
    let words: Vec<&str> = timeline
        .iter()
        .map(|moment| moment["what"].as_str().expect("a word"))
        .collect();
    let expected = [
        "received",
        "attempt_started",
        "attempt_ended",
        "received_again",
        "replayed",
        "attempt_started",
        "attempt_ended",
    ];
    assert_eq!(words, expected, "{timeline:#?}");
    assert_eq!(
        (&timeline[0]["secret_index"], &timeline[4]["by"]),
        (&json!(0), &json!("local"))
    );
    gateway.shutdown().await;
}

/// A running command. Killed when dropped.
struct Program(Child);

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn hookgate(gateway: &Running, line: &str) -> Command {
    let mut command = Command::new(crate::support::built::hookgate());
    command
        .args(line.split_whitespace())
        .env_remove("HOOKGATE_TOKEN")
        .env("APP_SECRET", STRIPE_SECRET);
    command.arg("--api").arg(format!(
        "http://{}",
        gateway.operator_addr().expect("it has an API")
    ));
    command.stdout(Stdio::piped());
    command
}

async fn with_one_delivery(database: &TestDatabase) -> Running {
    let gateway = start(database, "", vec![credit()]).await;
    let event = Signed::stripe_event("evt_1", "invoice.paid", "in_1").with("x-shop", "7");
    assert_eq!(event.send(gateway.ingest_addr().unwrap()).await.status, 202);
    gateway
}

#[tokio::test(flavor = "multi_thread")]
async fn listen_sends_signed_deliveries_to_a_local_program_without_affecting_handlers() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = with_one_delivery(&database).await;
    let mut program = Destination::answering(&[200, 500]).await;
    let line = format!(
        "listen --source stripe --to {} --since 1h --secret-env APP_SECRET",
        program.url()
    );
    let mut listening = Program(hookgate(&gateway, &line).spawn().expect("it starts"));
    let first = program.next().await;
    assert!(first.body.windows(5).any(|part| part == b"evt_1"));
    assert_eq!(first.header("x-shop").as_deref(), Some("7"));

    // Check the signature by sending the request to a source that has the same secret.
    let mut again = client()
        .post(format!(
            "http://{}/in/stripe",
            gateway.ingest_addr().unwrap()
        ))
        .body(first.body.clone());
    again = again.header(
        "stripe-signature",
        first.header("stripe-signature").expect("a signature"),
    );
    assert_eq!(again.send().await.expect("an answer").status(), 202);

    Signed::stripe_event("evt_2", "invoice.paid", "in_2")
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert!(
        program
            .next()
            .await
            .body
            .windows(5)
            .any(|part| part == b"evt_2")
    );
    let mut lines = BufReader::new(listening.0.stdout.take().expect("its output")).lines();
    let told = lines
        .by_ref()
        .map_while(Result::ok)
        .find(|line| line.contains(" 500 "));
    assert!(
        told.is_some_and(|line| line.contains("invoice.paid")),
        "the program's answer is shown"
    );
    eventually("each ran once", 2, async || count(&pool, "attempts").await).await;
    assert!(!program.has_more());
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listen_keeps_the_webhook_id_and_signs_with_it() {
    let database = database().await;
    let svix = format!("[source.svix]\nprovider = 'svix'\nsecrets = [{STANDARD_SECRET:?}]\n");
    let gateway = start(&database, &svix, Vec::new()).await;
    let at = gateway.ingest_addr().unwrap();
    for source in ["standard", "svix"] {
        assert_eq!(
            Signed::standard("msg_1", r#"{"type":"a.b"}"#)
                .to(source)
                .send(at)
                .await
                .status,
            202
        );
        let arrived = async |options: &str| {
            let mut program = Destination::answering(&[]).await;
            let line = format!(
                "listen --source {source} --to {} --since 1h {options}",
                program.url()
            );
            let _listening = Program(
                hookgate(&gateway, &line)
                    .env("APP_SECRET", STANDARD_SECRET)
                    .spawn()
                    .expect("it starts"),
            );
            program.next().await
        };
        let plain = arrived("").await;
        assert_eq!(
            (
                plain.header("webhook-id").as_deref(),
                plain.header("webhook-signature")
            ),
            (Some("msg_1"), None)
        );

        let signed = arrived("--secret-env APP_SECRET").await;
        assert_eq!(
            signed.header("webhook-id").as_deref(),
            Some("msg_1"),
            "{source}"
        );
        let mut again = client()
            .post(format!("http://{at}/in/{source}"))
            .body(signed.body.clone());
        for name in ["webhook-id", "webhook-timestamp", "webhook-signature"] {
            again = again.header(name, signed.header(name).expect(name));
        }
        assert_eq!(
            again.send().await.expect("an answer").status(),
            202,
            "{source}"
        );
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deliveries_are_exported_and_tailed_as_one_json_value_a_line() {
    let database = database().await;
    let gateway = with_one_delivery(&database).await;
    let mut export = hookgate(&gateway, "deliveries export --source stripe --since 1h");
    let exported = tokio::task::spawn_blocking(move || export.output())
        .await
        .unwrap()
        .expect("it runs");
    let text = String::from_utf8(exported.stdout).expect("text");
    let lines: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    assert_eq!(
        (lines.len(), &lines[0]["provider_id"]),
        (1, &json!("evt_1"))
    );
    assert!(
        lines[0]["body"]["base64"]
            .as_str()
            .is_some_and(|body| body.len() > 100)
    );

    let mut tail = Program(
        hookgate(&gateway, "tail --json --source stripe")
            .spawn()
            .expect("it starts"),
    );
    let mut output = BufReader::new(tail.0.stdout.take().expect("its output")).lines();
    let line =
        tokio::task::spawn_blocking(move || output.next().expect("a line").expect("readable"));
    // `hookgate tail` needs a moment to start, so keep sending events until it prints a line.
    eventually("a line is printed", true, async || {
        Signed::stripe(json!({"type": "ping", "id": uuid::Uuid::now_v7()}).to_string())
            .send(gateway.ingest_addr().unwrap())
            .await;
        line.is_finished()
    })
    .await;
    let line: Value = serde_json::from_str(&line.await.unwrap()).expect("one value");
    assert_eq!(line["source"], "stripe");
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_delivery_stops_neither_export_nor_listen() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, "", vec![]).await;
    let to = gateway.ingest_addr().unwrap();
    let erased = Signed::stripe_event("evt_erased", "a.b", "in_1")
        .send(to)
        .await;
    let kept = Signed::stripe_event("evt_kept", "a.b", "in_2")
        .send(to)
        .await;
    let erasures = format!(
        "http://{}/api/v1/erasures",
        gateway.operator_addr().unwrap()
    );
    let request = json!({"filter": {"ids": [erased.id()]}, "reason": "requested"});
    client()
        .post(erasures)
        .json(&request)
        .send()
        .await
        .unwrap()
        .error_for_status()
        .unwrap();
    eventually("one is erased", 1, async || {
        count(&pool, "deliveries where erased_at is not null").await
    })
    .await;

    let mut export = hookgate(&gateway, "deliveries export --source stripe");
    let exported = tokio::task::spawn_blocking(move || export.output())
        .await
        .unwrap()
        .expect("it runs");
    let lines = serde_json::Deserializer::from_slice(&exported.stdout).into_iter::<Value>();
    let has_body: Vec<bool> = lines
        .map(|line| line.unwrap()["body"]["base64"].is_string())
        .collect();
    assert_eq!(
        (exported.status.code(), has_body),
        (Some(0), vec![true, false])
    );

    let mut program = Destination::answering(&[]).await;
    let listen = format!("listen --source stripe --since 1h --to {}", program.url());
    let _listening = Program(hookgate(&gateway, &listen).spawn().expect("it starts"));
    assert_eq!(
        program
            .next()
            .await
            .header("hookgate-delivery-id")
            .as_deref(),
        Some(kept.id())
    );
    gateway.shutdown().await;
}
