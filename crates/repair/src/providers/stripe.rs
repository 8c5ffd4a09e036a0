//! Stripe lists an account's events for 30 days: snapshot events in `/v1`, thin events in `/v2`.
//! <https://docs.stripe.com/api/events/list>, <https://docs.stripe.com/api/v2/core/events/list>
//!
//! - A list has the events of every type, and of one account. The key decides between live and test mode.
//! - A snapshot event is listed in the account's API version, even if the endpoint is pinned to another.
//! - Resending is not in the API's reference. It is used only with `method = "resend"`, the way Stripe's CLI does it:
//!   <https://github.com/stripe/stripe-cli/blob/master/pkg/cmd/resource/events_resend.go>.

mod endpoints;
mod events;
mod register;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use hookgate_base::locked;
use hookgate_config::{Rate, RepairMethod, RepairSettings};
use http::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::api::client::{ApiError, Client, ErrorKind, Request, Response, encoded, query_of};
use crate::api::timestamp::Timestamp;
use crate::api::{
    Abilities, ApiResult, Endpoint, EventResult, Kind, Listed, Listing, Page, ProviderApi,
    Registered, Remark, Wanted, Webhook,
};
use events::{handle, outcome, webhook};

pub(super) const KIND: Kind = Kind {
    rules: hookgate_config::repair::providers::STRIPE,
    open,
};

const ENDPOINTS: &str = "/v1/webhook_endpoints";
const DESTINATIONS: &str = "/v2/core/event_destinations";
const AFTER: &str = "starting_after=";
/// `/v2` needs a version: <https://docs.stripe.com/api-v2-overview>. Requests to `/v1` name none.
pub(crate) const VERSION: &str = "2026-03-25.dahlia";
/// `*` does not subscribe to these: <https://docs.stripe.com/api/events/types>.
const OPT_IN: [&str; 3] = [
    "identity.verification_session.redacted",
    "issuing_authorization.request",
    "reporting.report_type.updated",
];
/// The most payloads that wait to be asked for.
const READ_AHEAD: usize = 2_000;

fn open(repair: &RepairSettings, client: Client) -> Box<dyn ProviderApi> {
    Box::new(Stripe {
        client,
        repair: repair.clone(),
        has_v1: AtomicBool::default(),
        has_v2: AtomicBool::default(),
        v2_lists_all: AtomicBool::default(),
        connected: Mutex::default(),
        read_ahead: Mutex::default(),
        left_out: Mutex::default(),
        versions: Mutex::default(),
        default_version: Mutex::default(),
    })
}

struct Stripe {
    client: Client,
    repair: RepairSettings,
    /// Whether the key has ever been able to list endpoints, and event destinations.
    has_v1: AtomicBool,
    has_v2: AtomicBool,
    /// Whether that list was seen to repeat the one of `/v1`. Accounts have a monthly allowance of reads.
    v2_lists_all: AtomicBool,
    /// When each account was connected. Its list also has the events from before.
    connected: Mutex<HashMap<String, Option<Created>>>,
    /// The other events on the pages that `fetch` has read, by their ids.
    read_ahead: Mutex<HashMap<String, Webhook>>,
    /// The patterns that the endpoint could not subscribe to.
    left_out: Mutex<BTreeSet<String>>,
    /// For each pinned endpoint, its API version and another in which events were listed.
    versions: Mutex<BTreeMap<String, (String, String)>>,
    /// The account's default API version.
    default_version: Mutex<Option<String>>,
}

/// What [`Endpoint::details`] holds.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Details {
    is_thin: bool,
    /// Whether it is changed through `/v2`.
    is_v2: bool,
    /// Whether it gets the events of the key's own account, and those of connected accounts.
    of_self: bool,
    of_accounts: bool,
    version: Option<String>,
    types: Vec<String>,
}

impl Details {
    fn from_endpoint(endpoint: &Endpoint) -> Self {
        Self::deserialize(&endpoint.details).unwrap_or_default()
    }

    fn events_path(&self) -> &'static str {
        if self.is_thin {
            "/v2/core/events"
        } else {
            "/v1/events"
        }
    }
}

#[derive(Deserialize)]
struct List<T> {
    data: Vec<T>,
    has_more: Option<bool>,
    next_page_url: Option<String>,
}

#[derive(Deserialize)]
struct Object {
    id: String,
    /// For an account, when it was connected: <https://docs.stripe.com/api/accounts/object>.
    created: Option<Created>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(untagged)]
pub(crate) enum Created {
    V1(#[serde(with = "chrono::serde::ts_seconds")] DateTime<Utc>),
    V2(Timestamp),
}

impl Created {
    pub(crate) fn time(self) -> DateTime<Utc> {
        let (Self::V1(at) | Self::V2(Timestamp(at))) = self;
        at
    }
}

#[async_trait]
impl ProviderApi for Stripe {
    fn abilities(&self) -> Abilities {
        // Each operation allows 25 a second: <https://docs.stripe.com/rate-limits>.
        let rate = Rate {
            jobs: 20,
            per: Duration::from_secs(1),
        };
        let resends = (self.repair.method == RepairMethod::Resend).then_some(rate);
        Abilities {
            keeps: Duration::from_secs(30 * 86_400),
            resends,
            fetches: true,
            reads: rate,
        }
    }

    async fn get_url(&self, url: &str) -> ApiResult<Response> {
        send(self.request(Method::GET, url, "")).await
    }

    async fn endpoints(&self) -> ApiResult<Vec<Endpoint>> {
        *locked(&self.read_ahead) = HashMap::new();
        self.list_v1_and_v2().await
    }

    fn described(&self, _: &RepairSettings) -> Option<Endpoint> {
        let events = Vec::from_iter(self.repair.events.iter().map(ToString::to_string));
        let id = self
            .repair
            .endpoint
            .as_ref()
            .filter(|_| !events.is_empty() && !self.has_v1.load(Relaxed))?;
        let is_thin = events.iter().all(|name| is_thin(name));
        let of_accounts = !self.repair.accounts.is_empty();
        // The API takes no patterns, so all types are listed.
        let types = [&events[..], &["*".to_owned()]].concat();
        let details = json!(Details {
            is_thin,
            of_self: !of_accounts,
            of_accounts,
            types,
            ..Details::default()
        });
        Some(Endpoint {
            id: id.to_string(),
            events: Some(events),
            details,
            ..Endpoint::default()
        })
    }

    /// A list is named by its connected account. The key's own has no name.
    async fn lists(&self, endpoint: &Endpoint) -> ApiResult<Vec<String>> {
        let details = Details::from_endpoint(endpoint);
        let mut lists =
            BTreeSet::from_iter((details.of_self || !details.of_accounts).then(String::new));
        if details.of_accounts {
            lists.extend(self.accounts().await?);
        }
        Ok(lists.into_iter().collect())
    }

    async fn page(&self, listing: Listing<'_>) -> ApiResult<Page> {
        // Another gateway may have begun the comparison.
        if !listing.list.is_empty() && locked(&self.connected).is_empty() {
            self.accounts().await?;
        }
        self.events(listing).await
    }

    async fn trace(&self, listing: Listing<'_>, events: Vec<&mut Listed>) -> ApiResult<()> {
        self.find_failures(listing, events).await
    }

    async fn resend(&self, endpoint: &Endpoint, event: &Listed) -> ApiResult<EventResult<()>> {
        if Details::from_endpoint(endpoint).is_thin {
            return Ok(EventResult::Later(
                "Stripe's API can't resend a thin event: remove `repair.method`".into(),
            ));
        }
        let (account, ..) = handle(event)?;
        let mut form = vec![("webhook_endpoint", endpoint.id.as_str())];
        form.extend((!account.is_empty()).then_some(("account", account.as_str())));
        let path = format!("/v1/events/{}/retry", encoded(&event.key));
        // A second resend is only a duplicate.
        match send(
            self.request(Method::POST, &path, "")
                .form(&form)
                .repeatable(),
        )
        .await
        {
            Ok(_) => Ok(EventResult::Done(())),
            Err(error) => outcome(error),
        }
    }

    /// Reads the event's page again, because missing events come in runs, and a request for each would use up the
    /// allowance.
    async fn fetch(&self, endpoint: &Endpoint, event: &Listed) -> ApiResult<EventResult<Webhook>> {
        let (account, since, until, page) = handle(event)?;
        if !locked(&self.read_ahead).contains_key(&event.key) {
            let listing = Listing {
                endpoint,
                list: &account,
                since,
                until,
                page: page.as_deref(),
            };
            let events = match self.events(listing).await {
                Ok(page) => page.events,
                // The cursor may have expired.
                Err(error) => outcome::<()>(error).map(|_| Vec::new())?,
            };
            let mut read_ahead = locked(&self.read_ahead);
            if read_ahead.len() > READ_AHEAD {
                read_ahead.clear();
            }
            read_ahead.extend(
                events
                    .into_iter()
                    .filter_map(|event| Some((event.key, event.webhook?))),
            );
        }
        if let Some(webhook) = locked(&self.read_ahead).remove(&event.key) {
            return Ok(EventResult::Done(webhook));
        }
        // The event may have been listed for another endpoint, which is gone.
        let details = Details {
            is_thin: event.event_type.as_deref().is_some_and(is_thin),
            ..Details::default()
        };
        let path = format!("{}/{}", details.events_path(), encoded(&event.key));
        match send(self.request(Method::GET, &path, &account)).await {
            Ok(response) => {
                webhook(response.json()?, details.is_thin, &account).map(EventResult::Done)
            }
            Err(error) => outcome(error),
        }
    }

    async fn register(
        &self,
        wanted: &Wanted,
        existing: Option<&Endpoint>,
    ) -> Option<ApiResult<Registered>> {
        Some(self.create_or_update(wanted, existing).await)
    }

    async fn remove(&self, endpoint: &Endpoint) -> ApiResult<()> {
        self.delete(endpoint).await
    }

    fn default_api_version(&self) -> Option<String> {
        locked(&self.default_version).clone()
    }

    fn left_out_events(&self) -> Vec<String> {
        locked(&self.left_out).iter().cloned().collect()
    }

    fn remarks(&self) -> Vec<Remark> {
        let mut remarks = Vec::from_iter(locked(&self.left_out).iter().map(|pattern| Remark {
            text: format!("\"{pattern}\" is left out, because one endpoint can't get both thin and snapshot events"),
            advice: "register a second source for it, with --name NAME".to_owned(),
        }));
        remarks.extend(locked(&self.versions).iter().map(|(id, (pinned, listed))| Remark {
            text: format!(
                "the endpoint {id} is pinned to the API version {pinned}, and fetched events have the version {listed}"
            ),
            advice: "set `repair.method` to \"fetch\" if your handlers read both, or else to \"resend\"".to_owned(),
        }));
        remarks
    }
}

impl Stripe {
    async fn all<T: DeserializeOwned>(
        &self,
        path: &str,
        account: &str,
        filter: &[(String, String)],
    ) -> Result<Vec<T>, ApiError> {
        let mut all = Vec::new();
        let mut cursor = None::<String>;
        let mut seen = BTreeSet::new();
        loop {
            let (response, next) = self.list(path, account, filter, cursor.as_deref()).await?;
            all.extend(response.json::<List<T>>()?.data);
            match next {
                Some(next) if seen.insert(next.clone()) => cursor = Some(next),
                Some(_) => {
                    return Err(ApiError::unreadable(format!(
                        "Stripe's list {path} goes round in a circle"
                    )));
                }
                None => return Ok(all),
            }
        }
    }

    /// Returns a page, and the cursor of the next. A cursor is a query, so a link's host is never used.
    async fn list(
        &self,
        path: &str,
        account: &str,
        filter: &[(String, String)],
        cursor: Option<&str>,
    ) -> Result<(Response, Option<String>), ApiError> {
        let target = cursor.map_or_else(|| path.to_owned(), |cursor| format!("{path}?{cursor}"));
        let mut request = self.request(Method::GET, &target, account);
        // A link of `/v2` stands for the whole request.
        if cursor.is_none_or(|cursor| cursor.starts_with(AFTER) && !cursor.contains('&')) {
            request = filter
                .iter()
                .fold(request.query("limit", 100), |request, (name, value)| {
                    request.query(name, value)
                });
        }
        let response = send(request).await?;
        if path == ENDPOINTS {
            // The request names no version, so the response has the default: <https://docs.stripe.com/api/versioning>.
            // Stripe's SDK reads the same response header:
            // <https://github.com/stripe/stripe-node/blob/014ae1a03afb4e1bcc5e7099b438196a3622c5b5/src/RequestSender.ts>
            *locked(&self.default_version) = response.header("stripe-version").map(str::to_owned);
        }
        let list: List<Object> = response.json()?;
        let next = match list.next_page_url.filter(|link| !link.is_empty()) {
            Some(link) => query_of(&link).map(str::to_owned),
            None if list.has_more == Some(true) => list
                .data
                .last()
                .map(|last| format!("{AFTER}{}", encoded(&last.id))),
            None => return Ok((response, None)),
        };
        match next.filter(|next| Some(next.as_str()) != cursor) {
            Some(next) => Ok((response, Some(next))),
            None => Err(ApiError::unreadable(format!(
                "Stripe's list {path} has more pages, but no way to the next"
            ))),
        }
    }

    /// <https://docs.stripe.com/connect/authentication>, <https://docs.stripe.com/context>
    fn request(&self, method: Method, target: &str, account: &str) -> Request<'_> {
        let request = self
            .client
            .request(method, target)
            .bearer(self.repair.token.as_ref().map_or("", |key| key.expose()));
        let (request, of_account) = match target.starts_with("/v2") {
            true => (request.header("stripe-version", VERSION), "stripe-context"),
            false => (request, "stripe-account"),
        };
        if account.is_empty() {
            request
        } else {
            request.header(of_account, account)
        }
    }
}

fn is_thin(name: &str) -> bool {
    name.starts_with("v1.") || name.starts_with("v2.")
}

async fn send(request: Request<'_>) -> Result<Response, ApiError> {
    // Stripe's limits are by the second, and its 429 need not name a wait.
    request.retried_at_limit().send().await.map_err(|error| match error.kind() {
        ErrorKind::Credentials => {
            error.advise("`api.token` or `repair.token` is wrong, rolled or expired: make a new key in the Dashboard")
        }
        ErrorKind::Forbidden => error.advise(
            "a restricted key must read Events and Webhook Endpoints (or set `repair.endpoint` and `repair.events`), \
             for Connect also the connected accounts' Events, and to register write Webhook Endpoints",
        ),
        _ => error,
    })
}
