//! Tests what happens by default to webhooks while the database is down.

use std::collections::BTreeMap;
use std::path::Path;

use hookgate::Running;
use hookgate::config::{Mode, Settings};
use hookgate_providers::Headers;

use super::intake::{Site, assert_spooled, event};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, gateway_builder, toml};
use crate::support::operator::{call, get};
use crate::support::rows::count;

async fn start(site: &Site, folder: &Path) -> Running {
    start_with(site, folder, "").await
}

/// `more` continues the table `[intake]`.
async fn start_with(site: &Site, folder: &Path, more: &str) -> Running {
    let intake = format!("[intake]\nfolder = {folder:?}\n{more}");
    let text = toml(&site.through, &intake);
    let settings = Settings::from_toml(&text, &BTreeMap::new(), Mode::Dev).unwrap();
    gateway_builder().settings(settings).start().await.unwrap()
}

const SECRET: &str = "the-secret-of-this-test";

fn source(name: &str, provider: &str) -> String {
    format!("[source.{name}]\nprovider = '{provider}'\nsecrets = [{{ literal = '{SECRET}' }}]\n")
}

async fn buffered(gateway: &Running) -> u64 {
    get(gateway, "intake").await["deliveries"].as_u64().unwrap()
}

fn push() -> Signed {
    Signed::github("push-1", "push", "{}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_that_got_503_survives_a_restart_and_its_retry_is_a_duplicate() {
    let site = Site::new().await;
    let gateway = start(&site, &site.folder).await;
    let address = gateway.ingest_addr().unwrap();

    site.proxy.cut();
    assert_spooled(&push().send(address).await);
    assert_eq!(event("in_1", 1).send(address).await.status, 503);
    gateway.shutdown().await;

    site.proxy.open();
    let gateway = start(&site, &site.folder).await;
    site.all_done(2).await;
    let retry = event("in_1", 1)
        .send_with_retries(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(retry.outcome(), "duplicate");
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_whose_retry_could_run_again_are_acknowledged() {
    let site = Site::new().await;
    let sources =
        source("no-id", "token") + &source("own-id", "token") + "delivery_id = 'json:/ticket'";
    let gateway = start_with(&site, &site.folder, &sources).await;
    let address = gateway.ingest_addr().unwrap();

    site.proxy.cut();
    for (source, body) in [
        ("no-id", "{}"),
        ("no-id", "{}"),
        ("own-id", r#"{"ticket":1,"state":"open"}"#),
        ("own-id", r#"{"ticket":1,"state":"closed"}"#),
    ] {
        let webhook = Signed::new(source, "token", SECRET, Headers::new(), "", body.into());
        assert_eq!(webhook.send(address).await.outcome(), "spooled");
    }

    site.proxy.open();
    site.all_done(4).await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slash_command_that_got_503_is_not_buffered() {
    let site = Site::new().await;
    let gateway = start_with(&site, &site.folder, &source("slack", "slack")).await;
    let address = gateway.ingest_addr().unwrap();
    let headers = [("content-type", "application/x-www-form-urlencoded")];
    let headers = headers.into_iter().collect();
    let body = "command=%2Fdeploy&trigger_id=1.2.3";
    let command = Signed::new("slack", "slack", SECRET, headers, "", body.into());

    site.proxy.cut();
    assert_eq!(command.send(address).await.status, 503);
    assert_eq!(buffered(&gateway).await, 0);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_that_get_503_leave_half_of_the_log_to_the_others() {
    let site = Site::new().await;
    let gateway = start_with(&site, &site.folder, "size = '64kB'").await;
    let address = gateway.ingest_addr().unwrap();
    let large = |id: &str| format!(r#"{{"id":"{id}","pad":"{}"}}"#, "x".repeat(8_000));

    site.proxy.cut();
    for number in 0..10 {
        let webhook = Signed::stripe(large(&format!("evt_{number}")));
        assert_eq!(webhook.send(address).await.status, 503);
    }
    assert_eq!(buffered(&gateway).await, 4);

    for id in ["push-1", "push-2"] {
        assert_spooled(&Signed::github(id, "push", large(id)).send(address).await);
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_folder_a_webhook_waits_for_the_database() {
    let site = Site::new().await;
    let gateway = start(&site, Path::new("/dev/null/intake")).await;
    let address = gateway.ingest_addr().unwrap();

    site.proxy.cut();
    let outage = async {
        // This response shows that writes have failed.
        assert_eq!(event("in_1", 1).send(address).await.status, 503);
        site.proxy.open();
    };
    let push = push();
    let (response, ()) = tokio::join!(push.send(address), outage);

    assert_eq!((response.status, response.outcome()), (202, "unrouted"));
    let pushes = "deliveries where provider_id = 'push-1'";
    assert_eq!(count(&site.pool, pushes).await, 1);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_opens_the_log_once_its_predecessor_has_stopped() {
    let site = Site::new().await;
    let first = start(&site, &site.folder).await;
    let second = start(&site, &site.folder).await;
    first.shutdown().await;

    eventually("it has a log", true, async || {
        call(&second, "intake", None).await.0 == 200
    })
    .await;
    assert_eq!(get(&second, "intake").await["log"], "local");
    site.proxy.cut();
    assert_spooled(&push().send(second.ingest_addr().unwrap()).await);
    second.shutdown().await;
}
