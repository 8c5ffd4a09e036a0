//! A database at a new address runs its jobs only if it is known to be production.

use hookgate::Running;
use serde_json::{Value, json};

use super::{ask, at, finds, live, server, start, tool};
use crate::support::destination::Destination;
use crate::support::gateway::{Signed, toml};
use crate::support::postgres_clusters::PostgresClusters;

const COPY: [&str; 1] = ["database critical"];

fn forward(name: &str, from: &str, to: &Destination) -> String {
    format!(
        "[[forward]]\nname = '{name}'\nfrom = '{from}'\nto = '{}'\nsign = 'none'\n",
        to.url()
    )
}

async fn send_update(gateway: &Running, id: &str) {
    let response = Signed::stripe_event(id, "invoice.updated", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(response.outcome(), "accepted");
}

async fn next_body(destination: &mut Destination) -> Value {
    serde_json::from_slice(&destination.next().await.body).unwrap()
}

async fn post(gateway: &Running, path: &str, body: Value) -> Value {
    serde_json::from_str(&ask(gateway, path, Some(body)).await.unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn a_dump_at_a_new_address_accepts_webhooks_but_runs_no_jobs_until_the_takeover() {
    let site = PostgresClusters::new().await;
    let port = server(&site, "main");
    let mut app = Destination::answering(&[]).await;
    let mut pager = Destination::answering(&[]).await;
    let forwards = forward("app", "stripe", &app) + &forward("pager", "hookgate", &pager);

    let production = start(&toml(&live(&site, port).await, &forwards), Vec::new()).await;
    post(&production, "pause", json!({ "all": true })).await;
    send_update(&production, "evt_1").await;
    production.shutdown().await;
    tool(&site, port, "createdb copy; pg_dump | psql -Xq copy");

    let copy = start(&toml(&at(&site, port, "copy"), &forwards), Vec::new()).await;
    finds(&copy, "database.copy", &COPY).await;
    post(&copy, "resume", json!({ "all": true })).await;
    send_update(&copy, "evt_2").await;
    let alert = next_body(&mut pager).await;
    assert_eq!(alert["type"], "database.copy");
    assert!(alert.to_string().contains("hookgate config take-over"));

    let plan = post(&copy, "configuration/take-over", json!({ "plan": true })).await;
    assert!(plan["database"].is_string(), "{plan}");
    let unpaused = "psql -XAtc 'select count(*) from hookgate.routes where not paused' copy";
    assert_eq!(tool(&site, port, unpaused), "0");
    assert!(!app.has_more());

    post(&copy, "configuration/take-over", json!({ "plan": false })).await;
    assert_eq!(next_body(&mut app).await["id"], "evt_1");
    assert_eq!(next_body(&mut app).await["id"], "evt_2");
    finds(&copy, "database.copy", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_promoted_standby_at_a_new_address_runs_jobs_but_a_promoted_backup_does_not() {
    let site = PostgresClusters::new().await;
    let port = server(&site, "main");
    let database = live(&site, port).await;
    let standby = site.follow(port, "standby", "");
    let mut app = Destination::answering(&[]).await;
    let forwards = forward("app", "stripe", &app);
    start(&toml(&database, &forwards), Vec::new())
        .await
        .shutdown()
        .await;

    // Like a point-in-time recovery, this has the ids of the original and a new timeline.
    tool(&site, port, "pg_basebackup -D backup -R -c fast --no-sync");
    site.run("pg_ctl -D main -m fast stop; pg_ctl -D standby -w promote");
    let backup = server(&site, "backup");
    site.run("pg_ctl -D backup -w promote");

    let drill = start(&toml(&at(&site, backup, "live"), &forwards), Vec::new()).await;
    finds(&drill, "database.copy", &COPY).await;

    let production = start(&toml(&at(&site, standby, "live"), &forwards), Vec::new()).await;
    send_update(&production, "evt_1").await;
    assert_eq!(next_body(&mut app).await["id"], "evt_1");
    finds(&production, "database.copy", &[]).await;
}
