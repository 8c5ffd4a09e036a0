//! A script in a file, and the options that go with it.

use std::collections::BTreeMap;
use std::fs;

use hookgate::config::{LoadOptions, Mode, Settings};

use crate::support::destination::Destination;
use crate::support::gateway::{Signed, gateway_builder, toml};
use crate::support::postgres::database;

fn forward(to: &str, lines: &str) -> String {
    format!("[[forward]]\nname = 'chat'\nfrom = 'github'\nto = '{to}'\nsign = 'none'\n{lines}\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_rereads_the_script_file_and_keeps_the_old_script_if_it_is_broken() {
    let (database, folder) = (database().await, tempfile::tempdir().unwrap());
    let mut to = Destination::answering(&[]).await;
    let file = folder.path().join("hookgate.toml");
    let lines = "transform = 'chat.js'\ntransform_env = { KEY = { env = 'KEY' }, TEAM = 'ops' }";
    fs::write(&file, toml(&database, &forward(&to.url(), lines))).unwrap();
    let write = |text: &str| fs::write(folder.path().join("chat.js"), text).unwrap();
    let options = LoadOptions {
        file: Some(file),
        env: [("KEY".into(), "hidden".into())].into(),
        mode: Mode::Dev,
    };
    let load = move || Settings::load(&options);

    write("\u{feff}export default (event, env) =>\r\n  ({ body: env })\r\n");
    let first = load().unwrap();
    assert!(first.to_toml().contains("file = \"chat.js\"") && !first.to_toml().contains("hidden"));
    let running = gateway_builder()
        .settings(first)
        .reload_settings_with(load)
        .start()
        .await
        .unwrap();
    let mut sent = async |id: &str| {
        Signed::github(id, "push", "{}")
            .send_with_retries(running.ingest_addr().unwrap())
            .await;
        to.next().await.body
    };
    assert_eq!(sent("1").await, r#"{"KEY":"hidden","TEAM":"ops"}"#);

    write("event => ({ body: event.id })");
    assert_eq!(
        running.reload().await.unwrap(),
        ["~ forward chat: transform"]
    );
    assert_eq!(sent("2").await, "2");

    write("event => {\n  return { body: }\n}");
    let refusal = format!(
        "{:#}",
        anyhow::Error::from(running.reload().await.unwrap_err())
    );
    assert!(
        refusal.contains("chat.js, line 2: SyntaxError"),
        "{refusal}"
    );
    assert_eq!(sent("3").await, "3");
}

#[test]
fn an_invalid_transform_option_is_rejected_by_name() {
    for (lines, part) in [
        (
            "transform = 'missing.js'",
            "`forward.chat.transform` names the file missing.js, which cannot be read",
        ),
        ("transform = 1", "a JavaScript function in quotes"),
        (
            "transform = 'e => e'\ntransform_env = { A = 1 }",
            "a string in quotes",
        ),
        (
            "transform = 'e => e'\ntransform_env = { A = { env = 'UNSET' } }",
            "`forward.chat.transform_env.A` refers",
        ),
        (
            "transform = 'e => e'\ntransform_limits = { memory = '1kB' }",
            "transform_limits.memory` is too small",
        ),
        (
            "transform = 'e => e'\ntransform_limits = { time = '0s' }",
            "transform_limits.time` is 0",
        ),
    ] {
        let text = format!(
            "[source.github]\nprovider = 'github'\nsecrets = ['s']\n{}",
            forward("http://127.0.0.1:9", lines)
        );
        let loaded = Settings::from_toml(&text, &BTreeMap::new(), Mode::Dev);
        let refusal = loaded
            .and_then(|settings| settings.refuse_contradictions().map(drop))
            .unwrap_err()
            .to_string();
        assert!(refusal.contains(part), "{refusal}");
    }
}
