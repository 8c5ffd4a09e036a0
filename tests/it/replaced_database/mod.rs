//! Tests of gateways whose database is restored, replaced or copied.

mod approvals;
mod copied;
mod jobs_of_copies;
mod restored;

use std::collections::BTreeMap;

use hookgate::config::{Mode, Settings};
use hookgate::{Gateway, Handler, Running};
use serde_json::Value;
use sqlx::postgres::PgConnectOptions;

use crate::support::eventually::eventually;
use crate::support::gateway::{GatewayResponse, Signed, client, toml};
use crate::support::postgres::TestDatabase;
use crate::support::postgres_clusters::PostgresClusters;

const SEALING: &str = "[secrets]\nsealing_key = 'AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA='\nseal_payloads = true\n";

/// Starts the cluster `name`, and makes it first unless it is there. Returns its port.
fn server(site: &PostgresClusters, name: &str) -> u16 {
    if !site.folder.join(name).exists() {
        site.create(name);
    }
    site.start(name, "")
}

fn at(site: &PostgresClusters, port: u16, name: &str) -> TestDatabase {
    let options = PgConnectOptions::new_without_pgpass()
        .socket(&site.folder)
        .port(port)
        .username("postgres");
    TestDatabase::at(name, options.database(name))
}

/// Runs a client program of Postgres.
fn tool(site: &PostgresClusters, port: u16, command: &str) -> String {
    site.run(&format!(
        "export PGHOST=\"$PWD\" PGPORT={port} PGUSER=postgres PGDATABASE=live; {command}"
    ))
}

/// Makes the database `live`, and migrates it.
async fn live(site: &PostgresClusters, port: u16) -> TestDatabase {
    tool(site, port, "createdb live");
    let database = at(site, port, "live");
    Gateway::builder()
        .settings(settings(&toml(&database, "")))
        .migrate()
        .await
        .unwrap();
    database
}

fn settings(text: &str) -> Settings {
    Settings::from_toml(text, &BTreeMap::new(), Mode::Dev).unwrap_or_else(|error| panic!("{error}"))
}

async fn start(text: &str, handlers: Vec<Handler>) -> Running {
    let builder = handlers
        .into_iter()
        .fold(Gateway::builder().settings(settings(text)), |it, one| {
            it.handler(one)
        });
    builder.start().await.unwrap()
}

async fn send(gateway: &Running, id: &str) -> GatewayResponse {
    let answer = Signed::github(id, "push", format!(r#"{{"is": "{id}"}}"#))
        .send_with_retries(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(answer.status, 202, "{answer:?}");
    answer
}

/// The text of a successful response of the admin API.
async fn ask(gateway: &Running, path: &str, body: Option<Value>) -> Option<String> {
    let url = format!("http://{}/api/v1/{path}", gateway.operator_addr().unwrap());
    let request = body.map_or_else(
        || client().get(&url),
        |body| client().post(&url).json(&body),
    );
    request
        .send()
        .await
        .unwrap()
        .error_for_status()
        .ok()?
        .text()
        .await
        .ok()
}

/// The subject and severity of each finding of this kind. `None` while the API does not answer.
async fn findings(gateway: &Running, kind: &str) -> Option<Vec<String>> {
    let all: Value = serde_json::from_str(&ask(gateway, "attention", None).await?).unwrap();
    let found = all["findings"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|finding| finding["kind"] == kind);
    Some(
        found
            .map(|it| {
                format!(
                    "{} {}",
                    it["about"].as_str().unwrap(),
                    it["severity"].as_str().unwrap()
                )
            })
            .collect(),
    )
}

async fn finds(gateway: &Running, kind: &str, expected: &[&str]) {
    let expected = Some(expected.iter().map(ToString::to_string).collect());
    eventually(kind, expected, async || findings(gateway, kind).await).await;
}

/// Waits until the gateway can show the content of this delivery.
async fn has(gateway: &Running, answer: &GatewayResponse, id: &str) {
    let path = format!("deliveries/{}", answer.id());
    eventually(id, true, async || {
        ask(gateway, &path, None)
            .await
            .is_some_and(|it| it.contains(&format!("\\\"{id}\\\"")))
    })
    .await;
}
