//! Fakes of the providers' APIs, on loopback. Each is one file that implements [`Fake`] from the provider's published
//! description. [`FakeServer`] runs one, and has the controls that all share.
//!
//! The endpoint at the provider has a URL below [`PUBLIC_URL`]. That name is never resolved: its webhooks go to the
//! address that [`FakeServer::deliver_to`] names, so a gateway can restart on another port.

#![allow(dead_code, reason = "no fake needs every control")]

pub mod chargebee;
mod exchange;
mod fake_server;
pub mod github;
pub mod gitlab;
pub mod mollie;
pub mod paddle;
pub mod paypal;
mod rate_limit;
mod sdk;
pub mod square;
pub mod stripe;
pub mod workos;

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use hookgate_providers::{Headers, Secret, Unsigned, find, sign};
use serde_json::Value;

pub use exchange::{ApiRequest, Fault, Reply};
pub use fake_server::FakeServer;
use rate_limit::Allowance;
pub use sdk::run_sdk;

/// The name of the source that [`FakeServer::source_toml`] declares.
pub const SOURCE: &str = "shop";
pub const PUBLIC_URL: &str = "https://hooks.example.test";

/// What differs between providers. The implementing type holds whatever state [`World`] lacks.
pub trait Fake: Default + Send + 'static {
    /// The provider's name in the catalogue.
    const PROVIDER: &'static str;
    /// The endpoint's signing secret, which is in the variable `WEBHOOK_SECRET`.
    const SECRET: &'static str;
    /// The credential for the API, which is in the variable `API_TOKEN`.
    const TOKEN: &'static str;
    /// Two event types, as hookgate names them. The first is the default of [`Emit`].
    const TYPES: [&'static str; 2];
    /// Whether hookgate can have an event sent again, and whether it can fetch one.
    const RESENDS: bool;
    const FETCHES: bool;
    /// What follows the fake's origin in `api_url`.
    const API_PATH: &'static str = "";

    /// The provider's own lines of `[source.NAME.repair]`.
    fn options(&self) -> String {
        "token = { env = \"API_TOKEN\" }".to_owned()
    }

    /// More variables that these lines refer to.
    fn variables(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    /// The id of the event with this number, as hookgate finds it in the webhook.
    fn id(&self, number: usize) -> String;

    /// The headers and the body of an event's webhook, without the signature.
    fn webhook(&self, world: &World, event: &Event) -> (Headers, Vec<u8>);

    /// The headers that authenticate a webhook.
    fn sign(&self, webhook: &Unsigned<'_>, secret: &str) -> Headers {
        let provider = find(Self::PROVIDER).expect("a provider of this name");
        sign(provider, webhook, &Secret::new(secret).expect("a secret")).expect("sign")
    }

    /// Answers a request to the API. That includes refusing any credential but [`World::token`].
    fn answer(&mut self, world: &mut World, asked: &ApiRequest) -> Reply;

    /// An error in the provider's form, for a [`Fault`].
    fn error(&self, status: u16) -> Reply;
}

/// The state that every provider has.
#[derive(Debug)]
pub struct World {
    /// The fake's own address, as in `http://127.0.0.1:4000`.
    pub origin: String,
    /// The credential that the API accepts.
    pub token: String,
    pub hook: Hook,
    /// In the order of their numbers, which need not be that of their times.
    pub events: Vec<Event>,
    /// How far the `Date` of the API's answers is ahead. Events have the times that a test gives them.
    pub skew: TimeDelta,
    /// Shortens the pages, if it is below what was asked for.
    pub longest_page: usize,
    /// The numbers of the events that the API was asked to send again. A fake adds to it, and
    /// [`FakeServer`] sends them.
    pub resends: Vec<usize>,
}

impl World {
    /// The events that the API shows by now, newest first.
    pub fn listed(&self) -> Vec<&Event> {
        let mut listed: Vec<&Event> = self.events.iter().filter(|event| event.listed).collect();
        listed.sort_by_key(|event| std::cmp::Reverse((event.at, event.number)));
        listed
    }
}

/// The source's endpoint at the provider.
#[derive(Debug, Clone)]
pub struct Hook {
    pub exists: bool,
    pub enabled: bool,
    pub url: String,
    pub secret: String,
    /// The types that it subscribes to, as hookgate names them, or `*`.
    pub events: Vec<String>,
    pub created_at: DateTime<Utc>,
    /// When it was last edited. If a test does not set it, the provider fails to note the edit.
    pub updated_at: Option<DateTime<Utc>>,
}

impl Hook {
    fn new(secret: &str) -> Self {
        Self {
            exists: true,
            enabled: true,
            url: format!("{PUBLIC_URL}/in/{SOURCE}"),
            secret: secret.to_owned(),
            events: vec!["*".to_owned()],
            created_at: Utc::now() - TimeDelta::days(365),
            updated_at: None,
        }
    }

    fn changed_at(&self) -> DateTime<Utc> {
        self.updated_at.unwrap_or(self.created_at)
    }

    pub fn takes(&self, event_type: &str) -> bool {
        // GitHub's `issues` stands for `issues.opened` and the other actions.
        let name = event_type
            .split_once('.')
            .map_or(event_type, |(name, _)| name);
        self.events
            .iter()
            .any(|taken| taken == "*" || taken == event_type || taken == name)
    }
}

/// Something that happened at the provider.
#[derive(Debug, Clone)]
pub struct Event {
    /// Its index in [`World::events`].
    pub number: usize,
    pub id: String,
    pub event_type: String,
    /// The id of the object that it is about.
    pub object: String,
    pub at: DateTime<Utc>,
    pub listed: bool,
    /// Whether the endpoint was there, enabled and subscribed when it happened.
    pub for_hook: bool,
    /// The time of each attempt to send it, with the answer's status if there was one.
    pub attempts: Vec<(DateTime<Utc>, Option<u16>)>,
    /// What only one fake knows of, such as an account.
    pub extra: Value,
}

impl Event {
    /// The provider's success flag.
    pub fn is_delivered(&self) -> bool {
        self.attempts
            .iter()
            .any(|(_, status)| status.is_some_and(|status| status < 300))
    }
}

/// An event that is to happen. By default it happens now, and is listed at once.
#[derive(Debug, Clone, Default)]
pub struct Emit {
    event_type: Option<String>,
    object: Option<String>,
    at: Option<DateTime<Utc>>,
    unlisted: bool,
    extra: Value,
}

impl Emit {
    pub fn of(event_type: &str) -> Self {
        Self {
            event_type: Some(event_type.to_owned()),
            ..Self::default()
        }
    }

    pub fn about(self, object: &str) -> Self {
        Self {
            object: Some(object.to_owned()),
            ..self
        }
    }

    pub fn at(self, at: DateTime<Utc>) -> Self {
        Self {
            at: Some(at),
            ..self
        }
    }

    /// The API shows it only after [`FakeServer::list`].
    pub fn unlisted(self) -> Self {
        Self {
            unlisted: true,
            ..self
        }
    }

    pub fn with(self, extra: Value) -> Self {
        Self { extra, ..self }
    }
}
