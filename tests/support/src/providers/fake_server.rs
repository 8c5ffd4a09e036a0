//! Serves a fake provider API on loopback, and sends its webhooks. Tests can inject faults into both.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use chrono::Utc;
use hookgate::config::{Mode, Settings};
use hookgate::{Handler, Running};
use hookgate_providers::Unsigned;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::exchange::pairs;
use super::{ApiRequest, Emit, Event, Fake, Fault, Hook, PUBLIC_URL, Reply, SOURCE, World};
use crate::gateway::{client, gateway_builder, toml};
use crate::postgres::TestDatabase;

/// A running fake. It stops when it is dropped.
pub struct FakeServer<F> {
    shared: Arc<Shared<F>>,
    server: JoinHandle<()>,
}

struct Shared<F> {
    state: Mutex<State<F>>,
    route: watch::Sender<Route>,
    /// Requests whose path contains this wait.
    held: watch::Sender<Option<String>>,
}

struct State<F> {
    fake: F,
    world: World,
    faults: Vec<Fault>,
    requests: Vec<ApiRequest>,
}

/// Where [`PUBLIC_URL`] leads.
#[derive(Clone, Copy, PartialEq)]
enum Route {
    Nowhere,
    /// A gateway may ask for a resend before the test knows its port. Such webhooks wait.
    Starting,
    To(SocketAddr),
}

impl<F: Fake> FakeServer<F> {
    pub async fn start() -> Self {
        Self::start_with(F::default()).await
    }

    pub async fn start_with(fake: F) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let world = World {
            origin: format!("http://{}", listener.local_addr().expect("an address")),
            token: F::TOKEN.to_owned(),
            hook: Hook::new(F::SECRET),
            events: Vec::new(),
            skew: chrono::TimeDelta::zero(),
            longest_page: usize::MAX,
            resends: Vec::new(),
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(State {
                fake,
                world,
                faults: Vec::new(),
                requests: Vec::new(),
            }),
            route: watch::Sender::new(Route::Nowhere),
            held: watch::Sender::new(None),
        });
        let answering = Arc::clone(&shared);
        let app = axum::Router::new()
            .fallback(move |request: Request| Arc::clone(&answering).answer(request));
        let server =
            tokio::spawn(async move { axum::serve(listener, app).await.expect("serve the fake") });
        Self { shared, server }
    }

    /// Reads or changes the fake's state.
    pub fn with<T>(&self, act: impl FnOnce(&mut F, &mut World) -> T) -> T {
        let State { fake, world, .. } = &mut *self.shared.state();
        act(fake, world)
    }

    pub fn api_url(&self) -> String {
        self.with(|_, world| format!("{}{}", world.origin, F::API_PATH))
    }

    /// The source [`SOURCE`]. It ends in the table `repair`, so that more of its options can follow.
    pub fn source_toml(&self) -> String {
        format!(
            "[source.{SOURCE}]\nprovider = \"{}\"\nsecrets = [{{ env = \"WEBHOOK_SECRET\" }}]\n\
             public_url = \"{PUBLIC_URL}\"\n[source.{SOURCE}.repair]\napi_url = \"{}\"\n{}\n",
            F::PROVIDER,
            self.api_url(),
            self.with(|fake, _| fake.options()),
        )
    }

    /// The variables that [`Self::source_toml`] refers to.
    pub fn variables(&self) -> BTreeMap<String, String> {
        let (secret, more) = self.with(|fake, world| (world.hook.secret.clone(), fake.variables()));
        let common = [
            ("WEBHOOK_SECRET".to_owned(), secret),
            ("API_TOKEN".to_owned(), F::TOKEN.to_owned()),
        ];
        common.into_iter().chain(more).collect()
    }

    /// A test gateway's settings with the source. `more` may begin with options of `repair`, followed by tables.
    pub fn settings(&self, database: &TestDatabase, more: &str) -> Settings {
        let text = toml(database, &(self.source_toml() + more));
        Settings::from_toml(&text, &self.variables(), Mode::Dev)
            .unwrap_or_else(|error| panic!("{error}\n{text}"))
    }

    /// Starts a gateway with [`Self::settings`], and sends webhooks to it from now on.
    pub async fn gateway(
        &self,
        database: &TestDatabase,
        more: &str,
        handlers: Vec<Handler>,
    ) -> Running {
        self.expect_gateway();
        let builder = gateway_builder().settings(self.settings(database, more));
        let builder = handlers
            .into_iter()
            .fold(builder, |builder, handler| builder.handler(handler));
        let running = builder.start().await.expect("start the gateway");
        self.deliver_to(running.ingest_addr());
        running
    }

    /// Makes webhooks wait for the next [`Self::deliver_to`].
    pub fn expect_gateway(&self) {
        self.shared.route.send_replace(Route::Starting);
    }

    /// With `None`, webhooks are lost, as with a wrong DNS record.
    pub fn deliver_to(&self, gateway: Option<SocketAddr>) {
        self.shared
            .route
            .send_replace(gateway.map_or(Route::Nowhere, Route::To));
    }

    /// An event happens, and its webhook never arrives.
    pub fn miss(&self, emit: Emit) -> Event {
        self.happen(emit, true)
    }

    /// An event happens, and its webhook is sent if the endpoint takes it.
    pub async fn emit(&self, emit: Emit) -> Event {
        let event = self.happen(emit, false);
        if event.for_hook {
            self.deliver(&event).await;
        }
        self.with(|_, world| world.events[event.number].clone())
    }

    fn happen(&self, emit: Emit, is_lost: bool) -> Event {
        self.with(|fake, world| {
            let (number, at) = (world.events.len(), emit.at.unwrap_or_else(Utc::now));
            let event_type = emit.event_type.unwrap_or_else(|| F::TYPES[0].to_owned());
            let for_hook = world.hook.exists && world.hook.enabled && world.hook.takes(&event_type);
            let event = Event {
                number,
                id: fake.id(number),
                event_type,
                object: emit.object.unwrap_or_else(|| (1_000 + number).to_string()),
                at,
                listed: !emit.unlisted,
                for_hook,
                attempts: if for_hook && is_lost {
                    vec![(at, None)]
                } else {
                    Vec::new()
                },
                extra: emit.extra,
            };
            world.events.push(event.clone());
            event
        })
    }

    /// Sends an event's webhook now. Returns the gateway's status and answer, if it gave one.
    pub async fn deliver(&self, event: &Event) -> Option<(u16, String)> {
        self.shared.send(event.number).await
    }

    /// Lets the API show an event that was [`Emit::unlisted`].
    pub fn list(&self, event: &Event) {
        self.with(|_, world| world.events[event.number].listed = true);
    }

    pub fn fail(&self, fault: Fault) {
        self.shared.state().faults.push(fault);
    }

    /// Ends every fault, and accepts the token again.
    pub fn clear_faults(&self) {
        self.shared.state().faults.clear();
        self.with(|_, world| world.token = F::TOKEN.to_owned());
    }

    pub fn expire_token(&self) {
        self.with(|_, world| world.token = format!("{}2", F::TOKEN));
    }

    pub fn disable_endpoint(&self) {
        self.with(|_, world| world.hook.enabled = false);
    }

    /// Points the endpoint at another server, which gets nothing.
    pub fn move_endpoint(&self) {
        self.with(|_, world| world.hook.url = "https://elsewhere.example.test/webhooks".to_owned());
    }

    pub fn subscribe(&self, event_types: &[&str]) {
        self.with(|_, world| {
            world.hook.events = event_types.iter().map(|&it| it.to_owned()).collect()
        });
    }

    /// Makes the requests whose path contains this wait for [`Self::release`]. They are logged when they arrive.
    pub fn hold(&self, path: &str) {
        self.shared.held.send_replace(Some(path.to_owned()));
    }

    pub fn release(&self) {
        self.shared.held.send_replace(None);
    }

    /// Every request to the API so far.
    pub fn requests(&self) -> Vec<ApiRequest> {
        self.shared.state().requests.clone()
    }
}

impl<F> Drop for FakeServer<F> {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl<F: Fake> Shared<F> {
    fn state(&self) -> MutexGuard<'_, State<F>> {
        self.state.lock().expect("the fake has not panicked")
    }

    async fn answer(self: Arc<Self>, request: Request) -> Response {
        let (head, body) = request.into_parts();
        let asked = ApiRequest {
            method: head.method.to_string(),
            path: head.uri.path().to_owned(),
            query: pairs(head.uri.query().unwrap_or_default()),
            headers: head.headers,
            body: axum::body::to_bytes(body, usize::MAX)
                .await
                .unwrap_or_default()
                .to_vec(),
        };
        self.state().requests.push(asked.clone());
        let is_free =
            |held: &Option<String>| held.as_ref().is_none_or(|path| !asked.path.contains(path));
        drop(self.held.subscribe().wait_for(is_free).await);
        let (reply, resends) = self.reply(&asked);
        for number in resends {
            let shared = Arc::clone(&self);
            tokio::spawn(async move { shared.send(number).await });
        }
        let (mut response, skew) = (
            Response::builder().status(reply.status),
            self.state().world.skew,
        );
        if !skew.is_zero() {
            response = response.header("date", httpdate::fmt_http_date((Utc::now() + skew).into()));
        }
        let response = reply
            .headers
            .iter()
            .fold(response, |response, (name, value)| {
                response.header(name, value)
            });
        response.body(Body::from(reply.body)).expect("a response")
    }

    /// The answer, and the events that the request asked for again.
    fn reply(&self, asked: &ApiRequest) -> (Reply, Vec<usize>) {
        let State {
            fake,
            world,
            faults,
            ..
        } = &mut *self.state();
        // Every fault counts every request.
        let striking: Vec<Fault> = faults
            .iter_mut()
            .filter_map(|it| it.strikes(asked).then(|| it.clone()))
            .collect();
        if let Some(fault) = striking.first() {
            let mut reply = fake.error(fault.status);
            reply.headers.extend(
                fault
                    .retry_after
                    .map(|seconds| ("retry-after".to_owned(), seconds.to_string())),
            );
            return (reply, Vec::new());
        }
        let before = world.resends.len();
        let reply = fake.answer(world, asked);
        (reply, world.resends[before..].to_vec())
    }

    async fn send(&self, number: usize) -> Option<(u16, String)> {
        let route = *self
            .route
            .subscribe()
            .wait_for(|route| *route != Route::Starting)
            .await
            .ok()?;
        let mut answer = None;
        if let Some(request) = self.webhook(number, route)
            && let Ok(response) = request.send().await
        {
            answer = Some((
                response.status().as_u16(),
                response.text().await.unwrap_or_default(),
            ));
        }
        let status = answer.as_ref().map(|(status, _)| *status);
        self.state().world.events[number]
            .attempts
            .push((Utc::now(), status));
        answer
    }

    /// The signed request, if the endpoint's URL leads to a gateway.
    fn webhook(&self, number: usize, route: Route) -> Option<reqwest::RequestBuilder> {
        let State { fake, world, .. } = &*self.state();
        let (Route::To(gateway), Some(path)) = (route, world.hook.url.strip_prefix(PUBLIC_URL))
        else {
            return None;
        };
        let event = &world.events[number];
        let (headers, body) = fake.webhook(world, event);
        let (url, now) = (&world.hook.url, Utc::now().timestamp());
        let unsigned = Unsigned {
            method: "POST",
            url,
            headers: &headers,
            body: &body,
            id: &event.id,
            now,
        };
        let signature = fake.sign(&unsigned, &world.hook.secret);
        let request = client().post(format!("http://{gateway}{path}")).body(body);
        Some(
            headers
                .iter()
                .chain(signature.iter())
                .fold(request, |request, (name, value)| {
                    request.header(name, value)
                }),
        )
    }
}
