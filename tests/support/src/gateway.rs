//! Helpers that start an in-process gateway on free ports, connected to the test's database.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::OnceLock;
use std::time::Duration;

use hookgate::config::{Mode, Settings};
use hookgate::{Builder, Gateway, Handler, Running};
use hookgate_base::intervals::{SPEEDUP_VARIABLE, set_speedup, speedup};
use hookgate_config::ProcessRole;
use hookgate_providers::{Headers, Secret, Unsigned, find, sign};
use sha2::{Digest, Sha256};
use tokio::runtime::Handle;

use super::postgres::TestDatabase;

/// Secrets of the sources in [`SOURCES`].
pub const GITHUB_SECRET: &str = "It's a Secret to Everybody";
pub const STRIPE_SECRET: &str = "whsec_test_secret_of_stripe";
pub const STANDARD_SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

pub const SLACK_SECRET: &str = "8f742231b10e8888abcd99yyyzzz85a5";

/// A short `worker.lease`, for tests that need workers to be declared dead quickly.
pub const SHORT_LEASE: Duration = Duration::from_secs(2);

/// The base configuration for every test, with three sources. Intervals are short to keep tests fast, but the lease is
/// long so that it doesn't expire on a busy machine. Lease tests use [`SHORT_LEASE`].
const SOURCES: &str = r#"
[server]
ingest = "127.0.0.1:0"
operator = "127.0.0.1:0"
shutdown_grace = "5s"
[worker]
poll = "200ms"
heartbeat = "300ms"
lease = "10s"
[source.github]
provider = "github"
secrets = [{ literal = "It's a Secret to Everybody" }]
[source.stripe]
provider = "stripe"
secrets = [{ literal = "whsec_test_secret_of_stripe" }]
[source.standard]
provider = "standard-webhooks"
secrets = [{ literal = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw" }]
"#;

/// Builds a test gateway's configuration from [`SOURCES`], the test's database and the TOML in `more`. `more` may start
/// with top-level dotted keys, followed by tables.
pub fn config(database: &TestDatabase, more: &str) -> Settings {
    let toml = toml(database, more);
    Settings::from_toml(&toml, &BTreeMap::new(), Mode::Dev)
        .unwrap_or_else(|error| panic!("{error}\n{toml}"))
}

/// Like `config`, but for a database behind a connection pooler in transaction mode.
pub fn pooled(through: &TestDatabase, more: &str) -> Settings {
    let mut config = config(through, more);
    (config.database.pooler, config.database.listen) = (true, false);
    config
}

/// Returns the configuration as TOML text, for a gateway in another process.
pub fn toml(database: &TestDatabase, more: &str) -> String {
    // Gateways in the tests' process would share the default log's folder.
    let intake = if more.contains("[intake]") || more.contains("intake = ") {
        ""
    } else {
        "[intake]\nlog = 'off'\n"
    };
    format!(
        "{more}\n{intake}{SOURCES}\n[database]\nurl = {:?}\n",
        database.url()
    )
}

thread_local! {
    /// Each test has its own thread, so this is a setting of the current test.
    static HOUSEKEEPING: Cell<bool> = const { Cell::new(false) };
}

/// Makes the gateways that this test starts from now on run retention, archiving, search indexing and the sampling of
/// gauges. A test needs this if it asserts what those tasks do, or what they leave alone. A test that generates load
/// needs it too, because housekeeping also prepares the sessions for ingest and resizes the pools.
pub fn enable_housekeeping() {
    HOUSEKEEPING.set(true);
}

/// Makes the fixed intervals of this test's gateways five times shorter from now on, such as the pause between two
/// checks for alerts. Call it only in a test that waits for such an interval, because the extra runs cost processor time.
pub fn shorten_intervals() {
    const FACTOR: NonZeroU32 = NonZeroU32::new(5).unwrap();
    set_speedup(&Handle::current(), FACTOR);
}

/// The environment that passes [`shorten_intervals`] on to a gateway in another process.
pub fn speedup_environment() -> [(&'static str, String); 1] {
    [(SPEEDUP_VARIABLE, speedup().to_string())]
}

/// A builder for a test's gateway. Housekeeping adds a quarter to the cost of a typical test, so it is off unless the test has
/// called [`enable_housekeeping`]. `HOOKGATE_TEST_HOUSEKEEPING=1` gives it to every test.
pub fn gateway_builder() -> Builder {
    if HOUSEKEEPING.get() || std::env::var_os("HOOKGATE_TEST_HOUSEKEEPING").is_some() {
        Gateway::builder()
    } else {
        Gateway::builder().without_housekeeping()
    }
}

/// Starts a gateway with all roles.
pub async fn start(database: &TestDatabase, more: &str, handlers: Vec<Handler>) -> Running {
    start_with(config(database, more), handlers).await
}

/// Starts a gateway with only the `ingest` role, so it stores webhooks but runs no jobs.
pub async fn start_receiving(database: &TestDatabase, more: &str) -> Running {
    let mut config = config(database, more);
    config.server.roles = [ProcessRole::Ingest].into();
    start_with(config, Vec::new()).await
}

/// Starts a gateway with a configuration of the test's own.
pub async fn start_with(config: Settings, handlers: Vec<Handler>) -> Running {
    let builder = handlers
        .into_iter()
        .fold(gateway_builder().settings(config), |b, handler| {
            b.handler(handler)
        });
    builder.start().await.expect("start the gateway")
}

/// A webhook request, signed the way that its provider would sign it.
#[derive(Debug, Clone)]
pub struct Signed {
    pub source: &'static str,
    pub headers: Headers,
    pub body: Vec<u8>,
}

impl Signed {
    /// A GitHub event with this delivery id.
    pub fn github(id: &str, event: &str, body: impl Into<Vec<u8>>) -> Self {
        let mut headers = Headers::new();
        headers.push("x-github-event", event);
        headers.push("content-type", "application/json");
        Self::new("github", "github", GITHUB_SECRET, headers, id, body.into())
    }

    /// A Stripe event; its id is in the body.
    pub fn stripe(body: impl Into<Vec<u8>>) -> Self {
        let mut headers = Headers::new();
        headers.push("content-type", "application/json");
        Self::new("stripe", "stripe", STRIPE_SECRET, headers, "", body.into())
    }

    /// A Stripe event signed at another time, in Unix seconds.
    pub fn stripe_at(body: impl Into<Vec<u8>>, at: i64) -> Self {
        Self::signed_at(
            "stripe",
            "stripe",
            STRIPE_SECRET,
            Headers::new(),
            "",
            body.into(),
            at,
        )
    }

    /// A Stripe event of this id and type about this object.
    pub fn stripe_event(id: &str, event: &str, object: &str) -> Self {
        let body = serde_json::json!({
            "id": id, "object": "event", "type": event, "created": 1_700_000_000,
            "data": {"object": {"id": object}},
        });
        Self::stripe(body.to_string())
    }

    /// A GoCardless request. Its events and their ids are in the body. A test that uses it must configure the source.
    pub fn gocardless(body: impl Into<Vec<u8>>) -> Self {
        Self::new(
            "gocardless",
            "gocardless",
            GITHUB_SECRET,
            Headers::new(),
            "",
            body.into(),
        )
    }

    /// A Standard Webhooks message with this id.
    pub fn standard(id: &str, body: impl Into<Vec<u8>>) -> Self {
        let mut headers = Headers::new();
        headers.push("content-type", "application/json");
        Self::new(
            "standard",
            "standard-webhooks",
            STANDARD_SECRET,
            headers,
            id,
            body.into(),
        )
    }

    /// A Standard Webhooks message signed at another time, in Unix seconds.
    pub fn standard_at(id: &str, body: impl Into<Vec<u8>>, at: i64) -> Self {
        Self::signed_at(
            "standard",
            "standard-webhooks",
            STANDARD_SECRET,
            Headers::new(),
            id,
            body.into(),
            at,
        )
    }

    /// Redirects the request to `source`, which must use the same provider and secret.
    pub fn to(mut self, source: &'static str) -> Self {
        self.source = source;
        self
    }

    /// Adds a header that is not covered by the signature.
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.headers.push(name, value);
        self
    }

    /// SHA-256 of the body.
    pub fn sha256(&self) -> Vec<u8> {
        Sha256::digest(&self.body).to_vec()
    }

    /// A slash command for the source `slack`.
    pub fn slack_command(trigger_id: &str) -> Self {
        let body = format!("team_id=T1&channel_id=C1&command=%2Fdeploy&trigger_id={trigger_id}");
        Self::slack("application/x-www-form-urlencoded", body)
    }

    /// An event of Slack's Events API, in the same channel as [`Self::slack_command`].
    pub fn slack_message(id: &str) -> Self {
        let event = serde_json::json!({"type": "message", "channel": "C1", "ts": id});
        let body = serde_json::json!({"type": "event_callback", "team_id": "T1", "event_id": id, "event": event});
        Self::slack("application/json", body.to_string())
    }

    fn slack(content_type: &str, body: String) -> Self {
        Self::new(
            "slack",
            "slack",
            SLACK_SECRET,
            Headers::new(),
            "",
            body.into(),
        )
        .with("content-type", content_type)
    }

    /// Builds a request for `source` and signs it with `secret` in the format of `provider`.
    pub fn new(
        source: &'static str,
        provider: &str,
        secret: &str,
        headers: Headers,
        id: &str,
        body: Vec<u8>,
    ) -> Self {
        Self::signed_at(
            source,
            provider,
            secret,
            headers,
            id,
            body,
            chrono::Utc::now().timestamp(),
        )
    }

    fn signed_at(
        source: &'static str,
        provider: &str,
        secret: &str,
        mut headers: Headers,
        id: &str,
        body: Vec<u8>,
        now: i64,
    ) -> Self {
        let provider = find(provider).expect("a provider of this name");
        let url = format!("http://127.0.0.1/in/{source}");
        let unsigned = Unsigned {
            method: "POST",
            url: &url,
            headers: &headers,
            body: &body,
            id,
            now,
        };
        let added =
            sign(provider, &unsigned, &Secret::new(secret).expect("a secret")).expect("sign");
        for (name, value) in added.iter() {
            headers.push(name, value);
        }
        Self {
            source,
            headers,
            body,
        }
    }

    /// The request's head as HTTP/1.1, without the headers for the body's length, and without the empty line at the
    /// end.
    pub fn head(&self) -> String {
        let lines = self
            .headers
            .iter()
            .map(|(name, value)| format!("{name}: {}\r\n", String::from_utf8_lossy(value)));
        format!(
            "POST /in/{} HTTP/1.1\r\nhost: x\r\n{}",
            self.source,
            lines.collect::<String>()
        )
    }

    /// Posts the request.
    pub async fn send(&self, to: SocketAddr) -> GatewayResponse {
        self.try_send(to).await.expect("an answer")
    }

    /// Posts the request again after 503 or no answer, as a provider does. A busy machine can cause both.
    pub async fn send_with_retries(&self, to: SocketAddr) -> GatewayResponse {
        for _ in 0..20 {
            if let Some(answer) = self
                .try_send(to)
                .await
                .filter(|answer| answer.status != 503)
            {
                return answer;
            }
        }
        self.send(to).await
    }

    /// Posts the request. Returns `None` if the connection ended without an answer.
    pub async fn try_send(&self, to: SocketAddr) -> Option<GatewayResponse> {
        let mut request = client()
            .post(format!("http://{to}/in/{}", self.source))
            .body(self.body.clone());
        for (name, value) in self.headers.iter() {
            request = request.header(name, value);
        }
        let response = request.send().await.ok()?;
        let status = response.status().as_u16();
        let headers = response.headers().clone();
        let text = response.text().await.ok()?;
        let json = serde_json::from_str(&text).unwrap_or_default();
        Some(GatewayResponse {
            status,
            headers,
            text,
            json,
        })
    }
}

/// The gateway's response.
#[derive(Debug, Clone)]
pub struct GatewayResponse {
    pub status: u16,
    pub headers: http::HeaderMap,
    pub text: String,
    pub json: serde_json::Value,
}

impl GatewayResponse {
    /// The outcome in the response, such as `accepted` or `duplicate`.
    pub fn outcome(&self) -> &str {
        self.json["status"].as_str().unwrap_or(&self.text)
    }

    /// The delivery id, as text.
    pub fn id(&self) -> &str {
        self.json["id"].as_str().expect("an id")
    }
}

/// Returns the HTTP client that all tests share, because building a client is slow in debug builds. Connection pooling
/// is off, because a connection is tied to the runtime of the test that opened it.
pub fn client() -> &'static reqwest::Client {
    static CLIENT: OnceLock<reqwest::Client> = OnceLock::new();
    CLIENT.get_or_init(|| {
        // rustls needs a crypto provider, even if no URL is https.
        let _ = hookgate_config::crypto_provider().install_default();
        reqwest::Client::builder()
            .pool_max_idle_per_host(0)
            .build()
            .expect("a client")
    })
}
