//! Tests that secrets and payloads don't leak, even at the most verbose log level. Every secret and payload contains a
//! unique marker string, and the tests search all output for these markers (H01 in docs/CASES.md).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hookgate::config::{LoadOptions, Mode, Settings};
use hookgate::{Context, Gateway, Handler, HandlerError, Raw, on, telemetry};
use hookgate_providers::{Headers, Secret, Unsigned, find, sign};
use http::{HeaderMap, StatusCode};
use sqlx::{AssertSqlSafe, PgPool};
use tokio::net::TcpListener;

use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::client;
use crate::support::postgres::{TestDatabase, database};
use crate::support::rows::tables_with;
use crate::support::work::{execute, number};

/// The secrets, as pairs of an environment variable's name and value. The 32-byte sealing key is configured in base64.
const SECRETS: [(&str, &str); 9] = [
    ("SIGNING", "h01-signing-secret"),
    ("VERIFY", "verify:h01-verify-token"),
    ("URL_KEY", "h01-key-in-the-url-0123"),
    ("OPERATOR", "h01-token-of-an-operator"),
    ("BEARER", "h01-token-of-a-destination"),
    ("HEADER", "h01-header-of-a-destination"),
    ("PROXY", "h01-password-of-a-proxy"),
    ("DATABASE_PASSWORD", "h01-password-of-the-database"),
    ("SEALING", "h01-sealing-key-0123456789abcdef"),
];

/// Credentials in incoming requests. The admin API must never reveal them.
const BROUGHT: [&str; 5] = [
    "h01-authorization",
    "h01-cookie",
    "h01-token-in-the-query",
    "h01-wrong-key-in-the-url",
    "h01-wrong-operator",
];

/// Markers in a delivery's payload. The API shows them only to a caller that asks for that particular delivery.
const PAYLOAD: [&str; 3] = ["h01p-in-the-body", "h01p-in-a-header", "h01p-in-the-query"];

/// Returns the markers that occur in `text` as plaintext, hex or base64.
fn found<'m>(markers: impl IntoIterator<Item = &'m str>, text: &str) -> Vec<&'m str> {
    let is_in = |marker: &&str| {
        let marker = marker.trim_start_matches("verify:");
        let base64 = BASE64_STANDARD.encode(marker);
        let base64 = &base64[..marker.len() / 3 * 4];
        [marker, &hex::encode(marker), base64]
            .iter()
            .any(|form| text.contains(*form))
    };
    markers.into_iter().filter(is_in).collect()
}

fn secrets() -> impl Iterator<Item = &'static str> {
    SECRETS.iter().map(|(_, value)| *value).chain(BROUGHT)
}

/// The environment variables to which the configuration refers for its secrets.
fn environment(database: &TestDatabase) -> BTreeMap<String, String> {
    let mut env: BTreeMap<String, String> = SECRETS
        .iter()
        .map(|(name, value)| (format!("H01_{name}"), (*value).to_owned()))
        .collect();
    env.insert(
        "H01_SEALING".to_owned(),
        BASE64_STANDARD.encode(SECRETS[8].1),
    );
    env.insert(
        "H01_DATABASE".to_owned(),
        database
            .url()
            .replacen('@', &format!(":{}@", SECRETS[7].1), 1),
    );
    env
}

fn configuration(works: &str, echoes: &str) -> String {
    format!(
        r#"
[server]
ingest = "127.0.0.1:0"
operator = "127.0.0.1:0"
[log]
level = "trace"
[worker]
poll = "200ms"
[database]
url = {{ env = "H01_DATABASE" }}
[secrets]
seal_payloads = true
sealing_key = {{ env = "H01_SEALING" }}
[[operator.token]]
name = "ops"
role = "admin"
secret = {{ env = "H01_OPERATOR" }}
[source.github]
provider = "github"
secrets = [{{ env = "H01_SIGNING" }}]
[source.keyed]
provider = "github"
secrets = [{{ env = "H01_SIGNING" }}]
url_key = {{ env = "H01_URL_KEY" }}
[source.meta]
provider = "meta"
secrets = [{{ env = "H01_SIGNING" }}, {{ env = "H01_VERIFY" }}]
[[forward]]
name = "works"
from = "github"
to = "{works}"
sign = "none"
auth = {{ bearer = {{ env = "H01_BEARER" }} }}
headers = {{ x-app = {{ env = "H01_HEADER" }} }}
[[forward]]
name = "echoes"
from = "github"
to = "{echoes}"
sign = "none"
attempts = 1
auth = {{ bearer = {{ env = "H01_BEARER" }} }}
headers = {{ x-app = {{ env = "H01_HEADER" }} }}
[[forward]]
name = "proxied"
from = "github"
to = "https://nobody.invalid/hooks"
sign = "none"
attempts = 1
proxy = "{echoes}"
proxy_auth = {{ user = "hookgate", password = {{ env = "H01_PROXY" }} }}
"#
    )
}

fn text(Raw(body): Raw) -> String {
    String::from_utf8_lossy(&body).into_owned()
}

/// Returns handlers that fail in every possible way. Each failure quotes the payload.
fn handlers() -> Vec<Handler> {
    let named = |name: &str| on("github", &["*"]).name(name).attempts(1);
    vec![
        named("panics").run(
            async |event: Raw, _: &mut Context| -> Result<(), HandlerError> {
                panic!("what is this: {}", text(event))
            },
        ),
        named("fails").run(
            async |event: Raw, _: &mut Context| -> Result<(), HandlerError> {
                Err(HandlerError::because(text(event)).permanent())
            },
        ),
        named("asks-wrongly").run(async |event: Raw, cx: &mut Context| {
            // The payload appears in three places that could be logged: the statement's text, a notice and the error.
            let statement = format!(
                "do $$ begin raise notice 'got {0}'; perform '{0}'::int; end $$",
                text(event)
            );
            sqlx::raw_sql(AssertSqlSafe(statement))
                .execute(cx.tx().await?)
                .await?;
            Ok::<(), HandlerError>(())
        }),
        named("is-refused-at-the-end").run(async |event: Raw, cx: &mut Context| {
            sqlx::query("insert into noted values ($1)")
                .bind(text(event))
                .execute(cx.tx().await?)
                .await?;
            Ok::<(), HandlerError>(())
        }),
    ]
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "helper: the process that the next test starts and listens to"]
async fn a_gateway_that_logs_all_it_can() {
    let Some(file) = std::env::var_os("H01_CONFIGURATION") else {
        return;
    };
    let config = Settings::load(&LoadOptions::of_process(Some(file.into()), Mode::Serve)).unwrap();
    telemetry::init(telemetry::Format::Text, &config.log.level).unwrap();
    let builder = handlers()
        .into_iter()
        .fold(Gateway::builder().settings(config), |b, handler| {
            b.handler(handler)
        });
    let running = builder.start().await.unwrap();
    println!(
        "\nready {} {}",
        running.ingest_addr().unwrap(),
        running.operator_addr().unwrap()
    );
    std::future::pending::<()>().await;
}

/// The gateway's process. Killed when dropped.
struct VerboseGateway {
    child: Child,
    ingest: SocketAddr,
    operator: SocketAddr,
}

impl VerboseGateway {
    fn start(folder: &Path, env: &BTreeMap<String, String>) -> Self {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "--ignored",
                "--exact",
                "--nocapture",
                "edge::privacy_leaks::a_gateway_that_logs_all_it_can",
            ])
            .envs(env)
            .env("H01_CONFIGURATION", folder.join("hookgate.toml"))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(File::create(folder.join("log")).unwrap())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap())
            .lines()
            .map_while(Result::ok);
        let ready = lines
            .into_iter()
            .find_map(|line| line.strip_prefix("ready ").map(str::to_owned));
        let ready =
            ready.unwrap_or_else(|| panic!("{}", fs::read_to_string(folder.join("log")).unwrap()));
        let (ingest, operator) = ready.split_once(' ').unwrap();
        Self {
            child,
            ingest: ingest.parse().unwrap(),
            operator: operator.parse().unwrap(),
        }
    }

    /// Posts a GitHub event that is signed with `secret` and contains the markers that must not leak. Returns the
    /// response.
    async fn post(&self, path: &str, id: &str, secret: &str, body: &str) -> String {
        let url = format!("http://{}/in/{path}", self.ingest);
        let mut headers = Headers::new();
        headers.push("x-github-event", "push");
        let unsigned = Unsigned {
            method: "POST",
            url: &url,
            headers: &headers,
            body: body.as_bytes(),
            id,
            now: chrono::Utc::now().timestamp(),
        };
        let signed = sign(
            find("github").unwrap(),
            &unsigned,
            &Secret::new(secret).unwrap(),
        )
        .unwrap();
        headers.extend(signed.iter());
        headers.push("authorization", "Bearer h01-authorization");
        headers.push("cookie", "session=h01-cookie");
        headers.push("x-note", PAYLOAD[1]);
        let request = headers
            .iter()
            .fold(client().post(url), |request, (name, value)| {
                request.header(name, value)
            });
        request
            .body(body.to_owned())
            .send()
            .await
            .unwrap()
            .text()
            .await
            .unwrap()
    }

    /// The admin API's response for this path.
    async fn see(&self, path: &str, token: &str) -> String {
        let url = format!("http://{}{path}", self.operator);
        let answer = client().get(url).bearer_auth(token).send().await.unwrap();
        format!(
            "{:?} {}",
            answer.headers().clone(),
            answer.text().await.unwrap()
        )
    }
}

impl Drop for VerboseGateway {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts a destination that refuses every request and echoes it in the response, including the credentials.
async fn echo() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let router = axum::Router::new().fallback(async |headers: HeaderMap, body: String| {
        let credentials = ["authorization", "x-app"].map(|name| headers.get(name).cloned());
        (StatusCode::BAD_REQUEST, format!("{body} {credentials:?}"))
    });
    tokio::spawn(async move { axum::serve(listener, router).await });
    format!("http://{address}")
}

/// Makes a table whose trigger refuses rows at commit, with an error that quotes them.
async fn refuse_with_a_quotation(pool: &PgPool) {
    execute(
        pool,
        "create table noted (text text);
         create function quote_it() returns trigger language plpgsql as
             $$ begin raise exception 'not this: %', new.text; end $$;
         create constraint trigger quoting after insert on noted deferrable initially deferred
             for each row execute function quote_it();",
    )
    .await;
}

/// Sends every kind of valid and invalid request. Returns the responses, which the caller searches for leaked markers.
async fn receive_everything(gateway: &VerboseGateway) -> Vec<String> {
    let signing = SECRETS[0].1;
    let body = |n: u32| format!(r#"{{"n":{n},"note":"{}"}}"#, PAYLOAD[0]);
    let query = format!("github?token={}&note={}", BROUGHT[2], PAYLOAD[2]);
    let keyed = format!("keyed/{}", SECRETS[2].1);
    let wrong = format!("keyed/{}", BROUGHT[3]);
    let handshake = format!(
        "http://{}/in/meta?hub.mode=subscribe&hub.challenge=42&hub.verify_token=",
        gateway.ingest
    );
    let mut answers = Vec::new();
    for (path, id, secret, body) in [
        (&*query, "one", signing, body(1)),
        (&query, "one", signing, body(1)),
        (&query, "one", signing, body(2)),
        (&query, "two", "another-secret", body(3)),
        (&keyed, "three", signing, body(4)),
        (&wrong, "four", signing, body(5)),
        (BROUGHT[3], "five", signing, body(6)),
    ] {
        answers.push(gateway.post(path, id, secret, &body).await);
    }
    for token in ["h01-verify-token", BROUGHT[2]] {
        answers.push(
            client()
                .get(format!("{handshake}{token}"))
                .send()
                .await
                .unwrap()
                .text()
                .await
                .unwrap(),
        );
    }
    answers
}

#[tokio::test]
async fn h01_no_secret_or_payload_leaks_into_logs_metrics_responses_the_cli_or_tables() {
    let database = database().await;
    let pool = database.pool().await;
    refuse_with_a_quotation(&pool).await;
    let mut destination = Destination::answering(&[]).await;
    let folder = tempfile::tempdir().unwrap();
    let env = environment(&database);
    fs::write(
        folder.path().join("hookgate.toml"),
        configuration(&destination.url(), &echo().await),
    )
    .unwrap();
    let gateway = VerboseGateway::start(folder.path(), &env);

    let answers = receive_everything(&gateway).await;
    assert!(
        answers[0].contains("accepted") && answers[2].contains("conflict") && answers[7] == "42",
        "{answers:?}"
    );
    assert_eq!(
        destination.next().await.header("authorization").unwrap(),
        "Bearer h01-token-of-a-destination"
    );
    let ended = "select count(distinct subscription) from hookgate.attempts";
    eventually("every handler ran", 7, async || number(&pool, ended).await).await;
    eventually("and ended", 0, async || {
        number(&pool, "select count(*) from hookgate.jobs").await
    })
    .await;

    let token = SECRETS[3].1;
    let listed = gateway.see("/api/v1/deliveries?event=push", token).await;
    let id = listed
        .split(r#""id":""#)
        .last()
        .and_then(|rest| rest.split('"').next())
        .unwrap()
        .to_owned();
    let one = [
        format!("/api/v1/deliveries/{id}"),
        format!("/api/v1/deliveries/{id}/attempts"),
        "/api/v1/dead".to_owned(),
    ];
    assert!(
        gateway
            .see("/api/v1/dead", token)
            .await
            .contains(r#"[Some(\"***\"), Some(\"***\")]"#),
        "they were echoed"
    );
    for path in &one {
        let shown = gateway.see(path, token).await;
        assert!(
            shown.contains(PAYLOAD[0]),
            "{path} shows what is asked for: {shown}"
        );
        assert_eq!(found(secrets(), &shown), [] as [&str; 0], "{path}: {shown}");
    }
    let mut public = answers;
    public.push(listed);
    public.push(gateway.see(&one[0], BROUGHT[4]).await);
    for path in [
        "metrics",
        "readyz",
        "api/v1/refusals",
        "api/v1/sources/keyed",
        "api/v1/handlers",
        "api/v1/breakers",
    ] {
        public.push(gateway.see(&format!("/{path}"), token).await);
    }
    for path in [
        "api/v1/deliveries?h01-token-in-the-query=1",
        "api/v1/deliveries/x",
        "h01-token-in-the-query",
    ] {
        gateway.see(&format!("/{path}"), token).await;
    }
    for shown in public {
        assert_eq!(
            found(secrets().chain(PAYLOAD), &shown),
            [] as [&str; 0],
            "{shown}"
        );
    }

    let api = format!("http://{}", gateway.operator);
    for line in [
        "check",
        "check --json",
        "sources list",
        "deliveries list --all",
        "handlers list",
        &format!("deliveries show {id}"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hookgate"));
        command
            .current_dir(folder.path())
            .envs(&env)
            .env("HOOKGATE_TOKEN", token)
            .args(line.split(' '));
        if !line.starts_with("check") {
            command.args(["--api", &api]);
        }
        let output = command.output().unwrap();
        let said = [output.stdout, output.stderr].concat();
        let said = String::from_utf8_lossy(&said);
        assert!(output.status.success(), "{line}: {said}");
        assert_eq!(found(secrets(), &said), [] as [&str; 0], "{line}: {said}");
    }

    for marker in secrets().chain(PAYLOAD) {
        assert_eq!(
            tables_with(&pool, marker).await,
            [] as [&str; 0],
            "{marker}"
        );
    }
    drop(gateway);
    let log = fs::read_to_string(folder.path().join("log")).unwrap();
    for told in [
        "DEBUG",
        "attempt.ended",
        r#"step="settle""#,
        "privacy_leaks.rs",
    ] {
        assert!(
            log.contains(told),
            "the log says too little to prove anything: no {told}"
        );
    }
    for line in log.lines() {
        assert_eq!(
            found(secrets().chain(PAYLOAD), line),
            [] as [&str; 0],
            "{line}"
        );
    }
}
