//! Scripts in the real engine.

mod edits;
mod forms;
mod limits;
mod numbers;
mod results;
mod same_bytes;
mod samples;
mod svix;
mod v8;

use std::time::Duration;

use chrono::DateTime;
use hookgate_config::{Reference, ScriptSource};
use http::HeaderMap;

use super::{Input, Limits, Output, Script, ScriptError};

const LIMITS: Limits = Limits {
    time: Duration::from_secs(20),
    memory: 32 << 20,
    output: 1 << 20,
};
const FORM: &str = "application/x-www-form-urlencoded";
const SECRET: &str = "hush/\"hush\"";

fn compile(text: &str, limits: Limits) -> Result<Script, ScriptError> {
    Script::compile(
        &ScriptSource {
            name: "a.js".to_owned(),
            text: text.to_owned(),
        },
        limits,
    )
}

fn script(text: &str) -> Script {
    compile(text, LIMITS).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn typed(content_type: &str, body: &[u8]) -> Input {
    let headers = [("content-type", content_type), ("x-team", "ops")];
    let env = [
        ("KEY", SECRET, Reference::Env("KEY".to_owned())),
        ("CHANNEL", "ops", Reference::Literal),
    ];
    Input {
        body: body.to_vec().into(),
        content_type: Some(content_type.to_owned()),
        headers: HeaderMap::from_iter(
            headers.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())),
        ),
        method: "POST".to_owned(),
        query: Some("b=1&a=x+y&b=2".to_owned()),
        delivery_id: "delivery".to_owned(),
        key: "downstream".to_owned(),
        now: DateTime::from_timestamp(1_700_000_000, 0).unwrap(),
        env: env
            .into_iter()
            .map(|(name, value, from)| (name.to_owned(), value.to_owned(), from))
            .collect(),
        ..Input::default()
    }
}

fn json(body: &str) -> Input {
    typed("application/json", body.as_bytes())
}

fn wait<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap()
        .block_on(future)
}

#[track_caller]
fn output(script: &Script, input: Input) -> Output {
    wait(script.run(input)).unwrap().expect("it does not skip")
}

#[track_caller]
fn sent(script: &Script, input: Input) -> String {
    String::from_utf8(output(script, input).body.expect("a new body").to_vec()).unwrap()
}

/// Asserts that the script fails, when it is compiled or run, with a message that has each of the `parts`.
#[track_caller]
fn fails(text: &str, limits: Limits, parts: &[&str]) {
    let error = compile(text, limits)
        .and_then(|script| wait(script.run(json(r#"{"id":1}"#))))
        .expect_err(text);
    assert!(
        parts.iter().all(|part| error.text.contains(part)) && !error.is_transient(),
        "{text}: {error}"
    );
}
