//! A gateway between a sender and an application. Requests must pass through it unchanged.

use hookgate::Running;
use serde_json::Value;

use crate::support::destination::Destination;
use crate::support::gateway::{GatewayResponse, Signed, client, start};
use crate::support::postgres::{TestDatabase, database};

/// A gateway that forwards everything to one destination.
pub(super) struct PassThroughFixture {
    pub(super) gateway: Running,
    pub(super) destination: Destination,
    pub(super) database: TestDatabase,
}

impl PassThroughFixture {
    /// Starts the gateway. `more` is appended to the `[[forward]]` table, so it may set options of the forward before
    /// adding other tables.
    pub(super) async fn open(more: &str) -> Self {
        let database = database().await;
        let destination = Destination::answering(&[]).await;
        let forward = format!(
            "[[forward]]\nname = \"app\"\nfrom = \"*\"\nto = {:?}\nsign = \"none\"\n",
            destination.url()
        );
        let gateway = start(&database, &format!("{forward}{more}"), vec![]).await;
        Self {
            gateway,
            destination,
            database,
        }
    }

    pub(super) async fn send(&self, sent: &Signed) -> GatewayResponse {
        sent.send(self.gateway.ingest_addr().expect("it receives"))
            .await
    }

    /// Sends a request and checks that it reaches the destination unchanged. Also checks the API's list, search,
    /// download and detail endpoints, and returns the delivery's details.
    pub(super) async fn pass(&mut self, what: &str, sent: &Signed) -> Value {
        let answer = self.send(sent).await;
        assert!(
            (200..300).contains(&answer.status),
            "{what}: {} {}",
            answer.status,
            answer.text
        );
        let arrived = self.destination.next().await;
        assert_eq!(
            arrived.sha256(),
            sent.sha256(),
            "{what}: other bytes arrived"
        );
        for name in ["content-type", "content-encoding"] {
            assert_eq!(
                arrived.headers.single(name),
                sent.headers.single(name),
                "{what}: another {name} arrived"
            );
        }
        let id = answer.headers["hookgate-delivery-id"]
            .to_str()
            .expect("an id")
            .to_owned();
        let shown = self.read(what, &format!("deliveries/{id}")).await;
        assert_eq!(
            shown["body"]["sha256"],
            hex::encode(sent.sha256()),
            "{what}"
        );
        let event = shown["event_type"].as_str().unwrap_or("*").to_owned();
        for query in [
            "limit=1".to_owned(),
            format!("id={id}"),
            format!("event={}&limit=1", escaped(&event)),
        ] {
            let listed = self.read(what, &format!("deliveries?{query}")).await;
            assert_eq!(listed["items"][0]["id"], id.as_str(), "{what}: {query}");
        }
        let download = self
            .get(&format!("deliveries/{id}/body"))
            .await
            .bytes()
            .await
            .expect("the body");
        assert_eq!(download, sent.body, "{what}: another download");
        shown
    }

    async fn read(&self, what: &str, path: &str) -> Value {
        let answer = self.get(path).await;
        assert_eq!(answer.status(), 200, "{what}: {path}");
        answer.json().await.expect("JSON")
    }

    /// The status with which the API answers this path.
    pub(super) async fn asked(&self, path: &str) -> u16 {
        self.get(path).await.status().as_u16()
    }

    async fn get(&self, path: &str) -> reqwest::Response {
        let operator = self.gateway.operator_addr().expect("it has operators");
        client()
            .get(format!("http://{operator}/api/v1/{path}"))
            .send()
            .await
            .expect("an answer")
    }
}

fn escaped(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

/// The same request with this content type, or without one.
pub(super) fn typed(sent: Signed, content_type: Option<&str>) -> Signed {
    let mut headers = without(&sent, "content-type");
    headers.extend(content_type.map(|text| ("content-type", text)));
    Signed { headers, ..sent }
}

/// The request's headers without this one.
pub(super) fn without(sent: &Signed, header: &str) -> hookgate_providers::Headers {
    sent.headers
        .iter()
        .filter(|(name, _)| *name != header)
        .collect()
}
