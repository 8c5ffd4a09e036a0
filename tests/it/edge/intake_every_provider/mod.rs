//! Takes every provider in the catalogue through a database outage with default settings. Each has one sender that
//! retries after 503 and one that doesn't, whatever the catalogue says.

mod webhooks;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use futures_util::{StreamExt, stream};
use hookgate::config::{Mode, Settings};
use hookgate::{Context, HandlerError, Raw, on};
use hookgate_providers::{ALL, Provider, Request};
use serde_json::json;

use super::intake::Site;
use super::privacy_markers::senders::{PUBLIC_URL, Webhook};
use crate::support::eventually::eventually;
use crate::support::gateway::{client, gateway_builder, toml};
use crate::support::operator::get;
use crate::support::postgres::use_fresh_databases;
use crate::support::rows::count;

const CONCURRENT_REQUESTS: usize = 32;

struct Sender {
    provider: &'static Provider,
    source: String,
    secret: String,
    webhook: Webhook,
    retries: bool,
}

impl Sender {
    fn new(provider: &'static Provider, retries: bool) -> Option<Self> {
        let prefix = if retries { "from-retrying" } else { "from" };
        let source = format!("{prefix}-{}", provider.name);
        let (secret, webhook) = webhooks::authentic(provider, &format!("/in/{source}"))?;
        Some(Self {
            provider,
            source,
            secret,
            webhook,
            retries,
        })
    }

    fn toml(&self) -> String {
        let (source, provider, secret) = (&self.source, self.provider.name, &self.secret);
        format!(
            "[source.{source}]\nprovider = '{provider}'\nsecrets = [{{ literal = {secret:?} }}]\npublic_url = '{PUBLIC_URL}'\n\
             tolerance = '1h'\n"
        )
    }

    fn event_count(&self) -> usize {
        let request = Request {
            method: "POST",
            url: &self.webhook.target,
            headers: &self.webhook.headers,
            body: &self.webhook.body,
        };
        self.provider.claimed_events(&request).len()
    }

    async fn send(&self, to: SocketAddr) -> u16 {
        let mut request = client().post(format!("http://{to}{}", self.webhook.target));
        for (name, value) in self.webhook.headers.iter() {
            request = request.header(name, value);
        }
        let response = request.body(self.webhook.body.clone()).send().await;
        response.unwrap().status().as_u16()
    }
}

/// Sends each sender's webhook, and returns the senders that got 503.
async fn send_all<'a>(senders: &[&'a Sender], to: SocketAddr) -> Vec<&'a Sender> {
    let responses: Vec<_> = stream::iter(senders)
        .map(async |sender| (*sender, sender.send(to).await))
        .buffer_unordered(CONCURRENT_REQUESTS)
        .collect()
        .await;

    let unexpected: Vec<_> = responses
        .iter()
        .filter(|(_, status)| !matches!(status, 200..300 | 503))
        .map(|(sender, status)| format!("{}: {status}", sender.source))
        .collect();
    assert!(unexpected.is_empty(), "{unexpected:#?}");

    let rejected = responses.into_iter().filter(|(_, status)| *status == 503);
    rejected.map(|(sender, _)| sender).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_event_of_an_outage_runs_under_one_key() {
    let (mut senders, mut unsigned) = (Vec::new(), BTreeSet::new());
    for provider in ALL.iter().filter(|provider| !provider.takes_commands()) {
        for retries in [true, false] {
            match Sender::new(provider, retries) {
                Some(sender) => senders.push(sender),
                None => drop(unsigned.insert(provider.name)),
            }
        }
    }
    assert!(unsigned.is_empty(), "the test can't sign for {unsigned:?}");

    let keys_by_source = Arc::new(Mutex::new(BTreeMap::<String, BTreeSet<String>>::new()));
    let keys = Arc::clone(&keys_by_source);
    let handler = on("from-*", &["*"])
        .name("app")
        .run(move |_: Raw, cx: &mut Context| {
            let mut keys = keys.lock().unwrap();
            let of_source = keys.entry(cx.delivery().source().to_owned()).or_default();
            of_source.insert(cx.idempotency_key().to_owned());
            async { Ok::<_, HandlerError>(()) }
        });

    use_fresh_databases();
    let site = Site::new().await;
    let sources: String = senders.iter().map(Sender::toml).collect();
    let text = toml(
        &site.through,
        &format!("{sources}[intake]\nfolder = {:?}", site.folder),
    );
    let settings = Settings::from_toml(&text, &BTreeMap::new(), Mode::Dev).unwrap();
    let builder = gateway_builder().settings(settings).handler(handler);
    let gateway = builder.start().await.unwrap();
    let address = gateway.ingest_addr().unwrap();

    site.proxy.cut();
    let mut retrying = send_all(&senders.iter().collect::<Vec<_>>(), address).await;
    assert!(retrying.iter().any(|it| it.provider.name == "stripe"));
    assert_eq!(get(&gateway, "intake").await["deliveries"], senders.len());

    // The first retry fails too, and the second comes after the outage.
    retrying.retain(|sender| sender.retries);
    assert_eq!(send_all(&retrying, address).await.len(), retrying.len());
    site.proxy.open();
    let wait_until_drained = async || {
        eventually("the log is empty", json!(0), async || {
            get(&gateway, "intake").await["deliveries"].clone()
        })
        .await;
    };
    while !retrying.is_empty() {
        wait_until_drained().await;
        retrying = send_all(&retrying, address).await;
    }
    wait_until_drained().await;
    eventually("all is handled", 0, async || {
        count(&site.pool, "jobs").await
    })
    .await;
    gateway.shutdown().await;

    let keys_by_source = keys_by_source.lock().unwrap();
    let failures: Vec<_> = senders
        .iter()
        .filter_map(|sender| {
            let keys = keys_by_source.get(&sender.source).map_or(0, BTreeSet::len);
            let events = sender.event_count();
            (keys != events || events == 0)
                .then(|| format!("{}: {keys} keys for {events} events", sender.source))
        })
        .collect();
    assert!(failures.is_empty(), "{failures:#?}");
}
