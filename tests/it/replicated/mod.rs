//! `database.replicated`, against a real primary and its standby.

mod no_standby;
mod settings;

use std::collections::BTreeMap;

use hookgate::config::{Mode, Settings};
use hookgate::{Builder, Running};
use serde_json::Value;
use sqlx::postgres::PgConnectOptions;

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, gateway_builder, toml};
use crate::support::postgres::TestDatabase;
use crate::support::postgres_clusters::PostgresClusters;

/// A primary and its synchronous standby, which uses a slot. The gateway's role `app` has no special privileges.
struct Pair {
    site: PostgresClusters,
    primary: u16,
    standby: u16,
}

impl Pair {
    async fn new() -> Self {
        let site = PostgresClusters::new().await;
        site.create("primary");
        let primary = site.start("primary", "wal_retrieve_retry_interval = 100ms");
        site.sql(
            primary,
            "create role app login; alter database postgres owner to app",
        );
        // The test's own statements must not wait for a standby.
        site.sql(
            primary,
            "alter role postgres set synchronous_commit = local",
        );
        let mut pair = Self {
            site,
            primary,
            standby: 0,
        };
        builder(&toml(&pair.database("app"), ""))
            .migrate()
            .await
            .unwrap();
        pair.standby = pair
            .site
            .follow(primary, "standby", "--slot=standby --create-slot");
        pair.set("synchronous_standby_names = 'ANY 1 (gone, standby)'");
        pair
    }

    fn database(&self, user: &str) -> TestDatabase {
        let options = PgConnectOptions::new_without_pgpass()
            .socket(&self.site.folder)
            .port(self.primary);
        TestDatabase::at("postgres", options.username(user).database("postgres"))
    }

    /// The configuration of a gateway. It ends in the section `[database]`.
    fn toml(&self, more: &str) -> String {
        toml(&self.database("app"), more) + "replicated = true\n"
    }

    fn sql(&self, sql: &str) -> String {
        self.site.sql(self.primary, sql)
    }

    /// Changes a setting of the running primary.
    fn set(&self, setting: &str) {
        self.sql(&format!(
            "alter system set {setting}; select pg_reload_conf()"
        ));
    }

    fn count(&self, port: u16, table: &str) -> usize {
        self.site
            .sql(port, &format!("select count(*) from hookgate.{table}"))
            .parse()
            .unwrap()
    }
}

fn builder(toml: &str) -> Builder {
    gateway_builder().settings(Settings::from_toml(toml, &BTreeMap::new(), Mode::Dev).unwrap())
}

/// Sends the event with this id, and returns the response's status.
async fn send(gateway: &Running, id: &str) -> u16 {
    Signed::stripe_event(id, "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await
        .status
}

async fn accepts(gateway: &Running, id: &str) {
    eventually("the event is acknowledged", 202, async || {
        send(gateway, id).await
    })
    .await;
}

async fn get(gateway: &Running, path: &str) -> Value {
    let url = format!("http://{}/{path}", gateway.operator_addr().unwrap());
    client()
        .get(url)
        .send()
        .await
        .unwrap()
        .json()
        .await
        .unwrap()
}

/// Waits until readiness and `status` name this cause.
async fn names(gateway: &Running, cause: &str) {
    for (path, verdict) in [("readyz", "ready"), ("api/v1/attention", "ok")] {
        let look = async || {
            let answer = get(gateway, path).await;
            if answer[verdict] == false && answer.to_string().contains(cause) {
                cause.into()
            } else {
                answer
            }
        };
        eventually(path, Value::from(cause), look).await;
    }
}
