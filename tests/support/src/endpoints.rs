//! Fixtures for endpoint tests: starts a gateway with the template `shop`, and creates customers' endpoints from it.

use std::collections::BTreeMap;

use hookgate::config::{Mode, Settings};
use hookgate::{EndpointSpec, Handler, Running};
use hookgate_providers::Headers;

use crate::gateway::{GatewayResponse, Signed, gateway_builder, toml};
use crate::postgres::TestDatabase;

/// A template whose provider is GitHub. Options that follow it belong to it.
pub const SHOP: &str = "[source.shop]\ntemplate = true\nprovider = \"github\"\n";

/// The usual test configuration with the TOML in `more`, which may have templates.
pub fn settings(database: &TestDatabase, more: &str) -> Settings {
    let toml = toml(database, more);
    Settings::from_toml(&toml, &BTreeMap::new(), Mode::Dev)
        .unwrap_or_else(|error| panic!("{error}\n{toml}"))
}

/// Starts a gateway with all roles. `more` has its templates, such as [`SHOP`].
pub async fn start(database: &TestDatabase, more: &str, handlers: Vec<Handler>) -> Running {
    let builder = gateway_builder().settings(settings(database, more));
    handlers
        .into_iter()
        .fold(builder, |builder, handler| builder.handler(handler))
        .start()
        .await
        .expect("a gateway")
}

/// An endpoint as its provider knows it.
#[derive(Debug, Clone)]
pub struct Customer {
    /// `/in/TEMPLATE.ID/KEY`.
    pub path: String,
    pub secret: String,
}

impl Customer {
    /// Creates the endpoint `name`, such as `shop.acme`, with a secret of its own. Its tenant is its ID.
    pub async fn of(gateway: &Running, name: &str) -> Self {
        Self::with(
            gateway,
            EndpointSpec::new(name),
            &format!("secret-of-{name}"),
        )
        .await
    }

    pub async fn with(gateway: &Running, spec: EndpointSpec, secret: &str) -> Self {
        let endpoint = gateway
            .endpoints()
            .put(spec.secret(secret))
            .await
            .expect("an endpoint");
        Self {
            path: endpoint.path().expect("a path").to_owned(),
            secret: secret.to_owned(),
        }
    }

    /// A GitHub event for this endpoint, with this delivery id.
    pub fn event(&self, id: &str, event: &str, body: impl Into<Vec<u8>>) -> Signed {
        let mut headers = Headers::new();
        headers.push("x-github-event", event);
        headers.push("content-type", "application/json");
        let source = self
            .path
            .strip_prefix("/in/")
            .expect("a path")
            .to_owned()
            .leak();
        Signed::new(source, "github", &self.secret, headers, id, body.into())
    }

    /// Sends a `push` whose id and body follow from `id`.
    pub async fn send(&self, gateway: &Running, id: &str) -> GatewayResponse {
        let body = serde_json::json!({ "after": id }).to_string();
        self.event(id, "push", body)
            .send(gateway.ingest_addr().expect("an ingest listener"))
            .await
    }
}
