//! `hookgate transform`.

use std::io::Write as _;
use std::process::Stdio;

use hookgate::config::{Mode, Settings};
use serde_json::json;

use super::{code, err, folder, hookgate, json, out, run};
use crate::support::destination::Destination;
use crate::support::gateway::{GITHUB_SECRET, Signed, gateway_builder, toml};
use crate::support::postgres::database;

#[test]
fn transform_runs_a_forwards_script_on_a_sample_and_shows_no_secret() {
    let folder = folder();
    let config = "[source.shop]\nprovider = 'stripe'\nsecrets = ['whsec_1']\n\
                  [[forward]]\nname = 'chat'\nfrom = 'shop'\nto = { env = 'URL' }\nsign = 'none'\n\
                  headers = { 'x-team' = { env = 'KEY' } }\n\
                  transform = { file = 'chat.js' }\ntransform_env = { KEY = { env = 'KEY' } }";
    let script = "(event, env) => {\n  console.log('of', event.source)\n  \
                  return { path: 'a', query: { k: env.KEY }, body: { text: event.type, key: env.KEY } }\n}";
    let env = "URL=https://chat.example.com/hidden-path?hidden=1\nKEY=hidden-key\n";
    for (name, text) in [
        ("hookgate.toml", config),
        ("chat.js", script),
        (".env", env),
        ("bad.js", "e => {\n e.a.b }"),
    ] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let tried = |rest: &str| run(folder.path(), &format!("--env-file .env transform {rest}"));
    let shown = tried("chat invoice.paid");
    assert_eq!(code(&shown), 0, "{}", err(&shown));
    for part in [
        "# console: of shop\n",
        "POST https://chat.example.com/***/a?k=***\n",
        r#"{"text":"invoice.paid","key":"***"}"#,
    ] {
        assert!(
            out(&shown).contains(part) && !out(&shown).contains("hidden"),
            "{}",
            out(&shown)
        );
    }

    let failed = tried("chat invoice.paid --script bad.js --json");
    assert_eq!(
        (code(&failed), &json(&failed)["events"][0]["outcome"]),
        (1, &json!("failed"))
    );
    assert!(err(&failed).contains("bad.js, line 2"), "{}", err(&failed));
    for (rest, exit, part) in [
        ("chat", 2, "invoice.paid"),
        ("chta invoice.paid", 5, "are: chat"),
        ("no.js a", 2, "no.js"),
    ] {
        let refused = tried(rest);
        assert!(
            code(&refused) == exit && err(&refused).contains(part),
            "{rest}: {}",
            err(&refused)
        );
    }
}

#[test]
fn transform_runs_an_inline_script_on_each_event_from_stdin_with_tokens_masked() {
    let folder = folder();
    let script = "e => e.body.n == 1 ? null : { body: e.text, key: 'k' }";
    let mut command = hookgate(folder.path());
    command.args([
        "transform",
        script,
        "--source",
        "sharepoint",
        "--data",
        "-",
        "--json",
    ]);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let batch = r#"{"value": [{"n":1,"clientState":"hidden"}, {"n":2,"clientState":"hidden"}]}"#;
    child
        .stdin
        .take()
        .unwrap()
        .write_all(batch.as_bytes())
        .unwrap();
    let events = json(&child.wait_with_output().unwrap())["events"].take();
    assert_eq!([&events[0]["outcome"], &events[1]["key"]], ["skipped", "k"]);
    assert_eq!(events[1]["body"], r#"{"n":2,"clientState":"***"}"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn transform_on_a_stored_delivery_reproduces_what_the_forward_sent() {
    let (database, mut to, folder) = (
        database().await,
        Destination::answering(&[]).await,
        folder(),
    );
    let more = format!(
        "[source.gocardless]\nprovider = 'gocardless'\nsecrets = [{GITHUB_SECRET:?}]\n\
         [[forward]]\nname = 'app'\nfrom = 'gocardless'\nto = '{}'\nsign = 'none'\norder = 'lane'\n\
         ordering_key = ['json:/group']\n\
         transform = 'e => ({{ body: {{ ...e, at: Date.now(), luck: Math.random() }} }})'",
        to.url()
    );
    let text = toml(&database, &more);
    std::fs::write(folder.path().join("hookgate.toml"), &text).unwrap();
    let settings = Settings::from_toml(&text, &Default::default(), Mode::Dev).unwrap();
    let running = gateway_builder().settings(settings).start().await.unwrap();
    let batch = json!({"events": [{"id": "EV1", "group": "g"}, {"id": "EV2", "group": "g"}]});
    Signed::gocardless(batch.to_string())
        .with("x-a", "1")
        .send_with_retries(running.ingest_addr().unwrap())
        .await;
    let sent = [to.next().await, to.next().await];

    let line = format!(
        "transform app --delivery EV1 --json --api http://{}",
        running.operator_addr().unwrap()
    );
    let shown = tokio::task::spawn_blocking(move || json(&run(folder.path(), &line)))
        .await
        .unwrap();
    for (index, sent) in sent.iter().enumerate() {
        assert_eq!(
            shown["events"][index]["body"],
            *String::from_utf8_lossy(&sent.body)
        );
    }
}
