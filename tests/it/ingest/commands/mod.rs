//! Sources with `provider = "api"`: a command from a service or an agent runs once, however often it is sent.

mod agents;
mod approval;
mod decisions;
mod effects;
mod expired_keys;
mod fields;
mod forms;
mod keys;
mod races;
mod released;
mod responses;
mod results;
mod retries;
mod runs;
mod settings;
mod states;
mod uncertain;

use std::net::SocketAddr;

use hookgate::{Named, on};
use serde_json::json;

use crate::support::gateway::{GatewayResponse, client};

/// A source with the tokens of two callers.
const SOURCE: &str = r#"
[source.payments]
provider = "api"
secrets = [{ name = "acme", literal = "token-of-acme-01" }, { name = "globex", literal = "token-of-globex-01" }]
"#;
const ACME: &str = "token-of-acme-01";
const GLOBEX: &str = "token-of-globex-01";

/// Declares the handler `pay`, which receives all commands of the source `payments`.
fn pays() -> Named {
    on("payments", &["*"]).name("pay")
}

/// Builds a JSON body with the order's id in the field that `controlled_handler` reads.
fn order(id: &str) -> String {
    json!({"data": {"object": {"id": id}}}).to_string()
}

/// A builder for requests to the gateway, authenticated with a caller's token.
struct CommandRequest<'a> {
    to: SocketAddr,
    token: &'a str,
    headers: Vec<(&'static str, String)>,
}

impl<'a> CommandRequest<'a> {
    fn of(to: SocketAddr, token: &'a str) -> Self {
        Self {
            to,
            token,
            headers: Vec::new(),
        }
    }

    fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    async fn post(self, path: &str, key: &str, body: impl Into<String>) -> GatewayResponse {
        self.with("idempotency-key", key)
            .send("POST", path, body)
            .await
    }

    async fn get(self, path: &str) -> GatewayResponse {
        self.send("GET", path, "").await
    }

    async fn send(self, method: &str, path: &str, body: impl Into<String>) -> GatewayResponse {
        let request =
            client().request(method.parse().unwrap(), format!("http://{}{path}", self.to));
        let request = request
            .bearer_auth(self.token)
            .header("content-type", "application/json")
            .body(body.into());
        let value = |text: &str| http::HeaderValue::from_bytes(text.as_bytes()).expect("a header");
        let request = self.headers.iter().fold(request, |request, (name, text)| {
            request.header(*name, value(text))
        });
        let response = request.send().await.expect("an answer");
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let text = response.text().await.expect("a body");
        GatewayResponse {
            status,
            headers,
            json: serde_json::from_str(&text).unwrap_or_default(),
            text,
        }
    }
}

fn location(answer: &GatewayResponse) -> &str {
    answer.headers["location"].to_str().expect("text")
}

/// Returns the status of an `application/problem+json` response, and its `type` without the URN prefix.
fn problem(answer: &GatewayResponse) -> (u16, &str) {
    assert_eq!(
        answer.headers["content-type"], "application/problem+json",
        "{}",
        answer.text
    );
    let kind = answer.json["type"]
        .as_str()
        .and_then(|kind| kind.strip_prefix("urn:hookgate:idempotency:"));
    (answer.status, kind.unwrap_or(&answer.text))
}
