//! For every provider that defines objects, one gateway gets two versions of two objects: those of the first in order,
//! and those of the second in reverse. A handler and a state table must end with the newest state of each.
//!
//! Two providers are left out, because only they can sign. `providers/tests/it/object_versions.rs` covers their objects.

#[path = "../../../../providers/examples/vectors/secrets.rs"]
pub(crate) mod secrets;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use hookgate::config::{Mode, Settings};
use hookgate_providers::{
    ALL, Headers, Object, Objects, Payload, Provider, Request, Sample, Secret, Unsigned, document,
    element, sign,
};
use serde::Deserialize;
use serde_json::{Value, json};
use sqlx::PgPool;

use super::embedded_signatures::{self, Signed};
use crate::support::eventually::eventually;
use crate::support::gateway::{client, gateway_builder, toml};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::scripted_server::ScriptedServer;
use crate::support::work::{dead_reasons, unfinished};

/// Model-written events for the providers whose samples have a fixed version or id.
const CASE_FILES: [&str; 2] = [
    "providers/tests/it/object_versions.json",
    "tests/it/delivery/order/every_provider.json",
];

const SIGNED_WITH_PRIVATE_KEYS: [&str; 2] = ["app-store", "paddle-classic"];

const PUBLIC_URL: &str = "https://hooks.test";

/// See `providers/tests/it/object_versions.rs`.
#[derive(Deserialize)]
struct Case {
    provider: String,
    type_header: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    versions: Vec<String>,
    body: Value,
}

impl Case {
    fn all() -> Vec<Self> {
        let read =
            |name: &str| std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join(name)).unwrap();
        let parse = |name: &str| serde_json::from_slice::<Vec<Self>>(&read(name)).unwrap();
        CASE_FILES.into_iter().flat_map(parse).collect()
    }

    fn sample(&self, event_type: &str) -> Sample {
        let (content_type, template) = match &self.body {
            Value::String(form) => ("application/x-www-form-urlencoded", form.clone()),
            document => ("application/json", document.to_string()),
        };
        let event: &'static str = event_type.to_owned().leak();
        let mut headers = vec![("content-type", content_type)];
        if let Some(name) = self.type_header.clone() {
            headers.push((name.leak(), event));
        }
        for (name, value) in self.headers.clone() {
            headers.push((name.leak(), value.leak()));
        }

        Sample {
            event,
            headers: headers.leak(),
            body: template.replace("{{type}}", event).leak(),
            object: "",
        }
    }
}

struct Webhook {
    id: String,
    headers: Headers,
    body: Vec<u8>,
    object: Object,
    /// The object's JSON, if the event has all of it.
    state: Option<Value>,
}

impl Webhook {
    fn new(provider: &Provider, sample: &Sample, object_id: &str, time: i64) -> Option<Self> {
        let id = format!("{object_id}{time}");
        let (headers, body) = sample.render_for(object_id, &id, time);
        let request = Request {
            method: "POST",
            url: "/",
            headers: &headers,
            body: &body,
        };
        let [event] = provider.claimed_events(&request).try_into().ok()?;
        let object = *event.object?;

        let state = match object.payload {
            Payload::Whole(pointer) => {
                let pointer = event.pointer.unwrap_or_default() + pointer;
                element(&document(provider, &request), &pointer)
                    .map(|json| serde_json::from_str(json).unwrap())
            }
            _ => None,
        };
        Some(Self {
            id,
            headers,
            body,
            object,
            state,
        })
    }
}

/// One provider's source, with the webhooks of its two objects in the order in which they are sent.
struct Sender {
    provider: &'static Provider,
    secret: String,
    objects: [[Webhook; 2]; 2],
}

impl Sender {
    fn new(provider: &'static Provider, secret: String, cases: &[Case], now: i64) -> Option<Self> {
        let of_samples = provider.samples.iter().map(|sample| (*sample, *sample));
        let of_cases = cases
            .iter()
            .filter(|case| case.provider == provider.name && case.versions.len() > 1)
            .map(|case| {
                (
                    case.sample(&case.versions[0]),
                    case.sample(&case.versions[1]),
                )
            });

        let candidates = of_samples.chain(of_cases).filter_map(|(older, newer)| {
            let older = |id: &str| Webhook::new(provider, &older, id, now - 2);
            let newer = |id: &str| Webhook::new(provider, &newer, id, now - 1);
            let objects = [
                [older("101")?, newer("101")?],
                [newer("102")?, older("102")?],
            ];

            let keys = objects
                .each_ref()
                .map(|pair| pair.each_ref().map(|it| it.object.key()));
            let [[first, first_again], [second, second_again]] = keys;
            (first == first_again && second == second_again && first != second).then_some(objects)
        });
        let is_update = |[older, newer]: &[Webhook; 2]| {
            let is_newer =
                newer.object.version.is_none() || older.object.version < newer.object.version;
            is_newer && newer.object.payload != Payload::Deleted
        };
        let objects = candidates
            .filter(|[first, _]| is_update(first))
            .max_by_key(|[[_, newer], _]| {
                (newer.object.version.is_some(), newer.state.is_some())
            })?;

        Some(Self {
            provider,
            secret,
            objects,
        })
    }

    fn source(&self) -> String {
        format!("from-{}", self.provider.name)
    }

    fn toml(&self, api: SocketAddr) -> String {
        let (source, provider, secret) = (self.source(), self.provider.name, &self.secret);
        let mut text = format!(
            "[source.{source}]\nprovider = '{provider}'\nsecrets = [{{ literal = {secret:?} }}]\npublic_url = '{PUBLIC_URL}'\n\
             tolerance = '1h'\n"
        );
        if self.objects[0][0].state.is_none() {
            text += &format!("api = {{ token = 'token', object_url = 'http://{api}/{{id}}' }}\n");
        }
        text
    }

    /// Returns the request, and the headers that its signature adds.
    fn sign(&self, webhook: &Webhook) -> Result<(Signed, Headers), String> {
        let (name, path) = (self.provider.name, format!("/in/{}", self.source()));
        let body = String::from_utf8_lossy(&webhook.body).replace("{{secret}}", &self.secret);
        if embedded_signatures::PROVIDERS.contains(&name) {
            let signed = embedded_signatures::sign(name, &self.secret, &webhook.id, &path, &body);
            return Ok((signed, Headers::new()));
        }

        let token: String = form_urlencoded::byte_serialize(self.secret.as_bytes()).collect();
        let target = format!("{path}?token={token}&code={token}");
        let unsigned = Unsigned {
            method: "POST",
            url: &format!("{PUBLIC_URL}{target}"),
            headers: &webhook.headers,
            body: body.as_bytes(),
            id: &webhook.id,
            now: chrono::Utc::now().timestamp(),
        };
        let secret = Secret::new(self.secret.as_str()).unwrap();
        let signature = sign(self.provider, &unsigned, &secret)
            .map_err(|error| format!("{}: {error}", self.source()))?;
        Ok((Signed { target, body }, signature))
    }

    async fn send(&self, webhook: &Webhook, to: SocketAddr) -> Result<(), String> {
        let (Signed { target, body }, signature) = self.sign(webhook)?;
        let mut request = client()
            .post(format!("http://{to}{target}"))
            .header("x-test-id", &webhook.id);
        for (name, value) in webhook.headers.iter().chain(signature.iter()) {
            request = request.header(name, value);
        }
        let status = request.body(body).send().await.unwrap().status();
        if status.is_success() {
            Ok(())
        } else {
            Err(format!("{}: {status}", self.source()))
        }
    }
}

/// Without versions, the event that arrived last counts as the newest.
fn newest([first, second]: &[Webhook; 2]) -> &Webhook {
    if first.object.version > second.object.version {
        first
    } else {
        second
    }
}

async fn row(pool: &PgPool, source: &str, object: &Object) -> Option<Value> {
    let query = "select data from objects where (source, type, id) = ($1, $2, $3) and account = coalesce($4, '')";
    sqlx::query_scalar(query)
        .bind(source)
        .bind(&object.kind)
        .bind(&object.id)
        .bind(&object.account)
        .fetch_optional(pool)
        .await
        .unwrap()
}

#[tokio::test]
async fn a_handler_and_a_state_table_end_with_the_newest_state_of_each_object() {
    let cases = Case::all();
    let now = chrono::Utc::now().timestamp();
    let mut failures = Vec::new();
    let mut senders = Vec::new();
    for provider in ALL.iter().filter(|it| it.objects() == Objects::Defined) {
        if SIGNED_WITH_PRIVATE_KEYS.contains(&provider.name) {
            continue;
        }
        let secret = if embedded_signatures::PROVIDERS.contains(&provider.name) {
            "a-secret-of-32-characters-or-more".to_owned()
        } else {
            secrets::secret_for(provider, "right").expect(provider.name)
        };
        match Sender::new(provider, secret, &cases, now) {
            Some(sender) => senders.push(sender),
            None => failures.push(format!(
                "{}: add a case to every_provider.json",
                provider.name
            )),
        }
    }

    let round = Arc::new(AtomicUsize::new(0));
    let current_round = Arc::clone(&round);
    let api = ScriptedServer::start(move |_| {
        let object = json!({ "round": current_round.load(Ordering::SeqCst) });
        async move { object.to_string() }
    })
    .await;
    let app = ScriptedServer::start(|_| async { "" }).await;

    use_fresh_databases();
    let database = database().await;
    let sources: String = senders.iter().map(|sender| sender.toml(api.addr)).collect();
    let text = format!(
        "{sources}\
         [[forward]]\nname = 'app'\nfrom = 'from-*'\nto = 'http://{}'\nsign = 'none'\norder = 'latest'\n\
         [[forward]]\nname = 'table'\nfrom = 'from-*'\nto = '{}'\ntable = 'objects'\nmode = 'state'\nattempts = 1",
        app.addr,
        database.url()
    );
    let settings =
        Settings::from_toml(&toml(&database, &text), &BTreeMap::new(), Mode::Dev).unwrap();
    let gateway = gateway_builder().settings(settings).start().await.unwrap();
    let (address, pool) = (gateway.ingest_addr().unwrap(), database.pool().await);

    for number in 0..2 {
        round.store(number, Ordering::SeqCst);
        for sender in &senders {
            let requests = sender
                .objects
                .iter()
                .map(|pair| sender.send(&pair[number], address));
            failures.extend(join_all(requests).await.into_iter().filter_map(Result::err));
        }
        eventually("all jobs are done", 0, async || unfinished(&pool).await).await;
    }
    failures.extend(dead_reasons(&pool).await);

    let handled = app.asked();
    for sender in &senders {
        let source = sender.source();
        for pair in &sender.objects {
            let newest = newest(pair);
            let last_handled = handled
                .iter()
                .filter(|request| request.header("hookgate-source") == source)
                .map(|request| request.header("x-test-id"))
                .rfind(|id| pair.iter().any(|webhook| webhook.id == *id));
            if last_handled != Some(newest.id.as_str()) {
                failures.push(format!(
                    "{source}: the handler ends with {last_handled:?}, not {}",
                    newest.id
                ));
            }

            // An older event causes no fetch, so the row is from the round in which the newest event was sent.
            let expected = match &newest.state {
                Some(state) => state.clone(),
                None => json!({ "round": usize::from(newest.id == pair[1].id) }),
            };
            let stored = row(&pool, &source, &newest.object).await;
            if stored.as_ref() != Some(&expected) {
                failures.push(format!(
                    "{source}: the table has {stored:?}, not {expected}"
                ));
            }
        }
    }

    assert!(failures.is_empty(), "{failures:#?}");
    gateway.shutdown().await;
}
