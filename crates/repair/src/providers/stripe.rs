//! Stripe lists an account's events for 30 days: snapshot events in `/v1`, thin events in `/v2`.
//! <https://docs.stripe.com/api/events/list>, <https://docs.stripe.com/api/v2/core/events/list>
//!
//! - A list has the events of every type, and of one account. The key decides between live and test mode.
//! - A snapshot event is listed in the account's API version, even if the endpoint is pinned to another.
//! - Resending is not in the API's reference. It is used only with `method = "resend"`, the way Stripe's CLI does it:
//!   <https://github.com/stripe/stripe-cli/blob/master/pkg/cmd/resource/events_resend.go>.

mod register;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use chrono::{DateTime, Utc};
use http::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use crate::api::{
    Abilities, Answer, Asked, Endpoint, Kind, Listed, Listing, Page, ProviderApi, Registered, Remark, Wanted, Webhook,
};
use crate::client::{ApiError, Client, ErrorKind, Request, Response, encoded, query_of};
use crate::timestamp::Timestamp;
use hookgate_base::lock::locked;
use hookgate_config::{Rate, RepairMethod, RepairSettings};

pub(super) const KIND: Kind = Kind { rules: hookgate_config::repair::providers::STRIPE, open };

const ENDPOINTS: &str = "/v1/webhook_endpoints";
const DESTINATIONS: &str = "/v2/core/event_destinations";
const AFTER: &str = "starting_after=";
/// `/v2` needs a version: <https://docs.stripe.com/api-v2-overview>. Requests to `/v1` name none.
const VERSION: &str = "2026-03-25.dahlia";
/// `*` does not subscribe to these: <https://docs.stripe.com/api/events/types>.
const OPT_IN: [&str; 3] =
    ["identity.verification_session.redacted", "issuing_authorization.request", "reporting.report_type.updated"];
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
        left_out: register::LeftOut::default(),
        versions: Mutex::default(),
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
    left_out: register::LeftOut,
    /// For each pinned endpoint, its API version and another in which events were listed.
    versions: Mutex<BTreeMap<String, (String, String)>>,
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
    fn of(endpoint: &Endpoint) -> Self {
        Self::deserialize(&endpoint.details).unwrap_or_default()
    }

    fn events_path(&self) -> &'static str {
        if self.is_thin { "/v2/core/events" } else { "/v1/events" }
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
enum Created {
    V1(#[serde(with = "chrono::serde::ts_seconds")] DateTime<Utc>),
    V2(Timestamp),
}

impl Created {
    fn time(self) -> DateTime<Utc> {
        let (Self::V1(at) | Self::V2(Timestamp(at))) = self;
        at
    }
}

#[derive(Deserialize)]
struct Event {
    id: String,
    #[serde(rename = "type")]
    event_type: String,
    created: Created,
    api_version: Option<String>,
}

/// Reads an endpoint of `/v1` or a destination of `/v2`: <https://docs.stripe.com/api/webhook_endpoints/object>,
/// <https://docs.stripe.com/api/v2/core/event-destinations/object>.
fn endpoint(object: &Value, is_v2: bool) -> Result<Endpoint, ApiError> {
    let text = |places: &[&str]| places.iter().find_map(|place| object.pointer(place)?.as_str()).map(str::to_owned);
    let (Some(id), Ok(types)) = (text(&["/id"]), Vec::<String>::deserialize(&object["enabled_events"])) else {
        return Err(ApiError::unreadable("Stripe's answer has an endpoint without `id` or `enabled_events`"));
    };
    // `/v1` shows a Connect endpoint by its application. The scopes of `/v2` were renamed in 2026.
    let scopes = object["events_from"].as_array().map_or(&[][..], Vec::as_slice);
    let has = |names: [&str; 2]| names.iter().any(|name| scopes.iter().any(|scope| scope == name));
    let of_accounts =
        has(["@accounts", "other_accounts"]) || object["application"].is_string() || object["connect"] == true;
    Ok(Endpoint {
        id,
        url: text(&["/url", "/webhook_endpoint/url"]).unwrap_or_default(),
        disabled: text(&["/status_details/disabled/reason", "/status"]).filter(|_| object["status"] == "disabled"),
        events: Some(types.clone()),
        created_at: Created::deserialize(&object["created"]).ok().map(Created::time),
        details: json!(Details {
            is_thin: object["event_payload"] == "thin",
            is_v2,
            of_self: has(["@self", "self"]) || !of_accounts,
            of_accounts,
            version: text(&["/api_version", "/snapshot_api_version"]),
            types,
        }),
        ..Endpoint::default()
    })
}

/// Gives a listed event the webhook's shape. A thin event's notification lacks the fields that must be fetched
/// (<https://docs.stripe.com/api/v2/core/events/event-types>), and a webhook names the connected account
/// (<https://docs.stripe.com/connect/webhooks>).
fn webhook(event: &RawValue, is_thin: bool, account: &str) -> Result<Webhook, ApiError> {
    let reshaped = || {
        let mut fields: BTreeMap<String, Box<RawValue>> = serde_json::from_str(event.get())?;
        fields.retain(|name, _| !(is_thin && matches!(name.as_str(), "changes" | "data")));
        let owner = if is_thin { "context" } else { "account" };
        if !account.is_empty() && fields.get(owner).is_none_or(|value| value.get() == "null") {
            fields.insert(owner.to_owned(), to_raw_value(account)?);
        }
        serde_json::to_vec(&fields)
    };
    let body = if is_thin || !account.is_empty() { reshaped() } else { Ok(event.get().into()) };
    let body = body.map_err(|_| ApiError::unreadable("Stripe's answer has an event that is not an object"))?;
    let headers = [
        ("content-type", "application/json; charset=utf-8"),
        ("user-agent", "Stripe/1.0 (+https://stripe.com/docs/webhooks)"),
    ];
    Ok(Webhook { headers: headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into(), body: body.into() })
}

/// What [`Listed::handle`] holds: the account, and the window and the cursor of the page that had the event.
type Handle = (String, DateTime<Utc>, DateTime<Utc>, Option<String>);

fn handle(event: &Listed) -> Result<Handle, ApiError> {
    serde_json::from_str(&event.handle).map_err(|_| ApiError::unreadable("the event was not listed by Stripe"))
}

/// Whether a connected account has withdrawn the platform's access: <https://docs.stripe.com/error-codes#account-invalid>.
fn is_account_gone(error: &ApiError) -> bool {
    let body = error.response().and_then(|response| response.json::<Value>().ok());
    body.is_some_and(|body| body["error"]["code"] == "account_invalid")
}

/// Names the connected account whose list was refused, which the request's path does not.
fn about_account(error: ApiError, account: &str) -> ApiError {
    if account.is_empty() || !(error.kind() == ErrorKind::Forbidden || is_account_gone(&error)) {
        return error;
    }
    error.advise(format!(
        "check that {account} is connected and that the key may read its Events, or set `repair.accounts` without it"
    ))
}

impl ProviderApi for Stripe {
    fn abilities(&self) -> Abilities {
        // Each operation allows 25 a second: <https://docs.stripe.com/rate-limits>.
        let rate = Rate { jobs: 20, per: Duration::from_secs(1) };
        let resends = (self.repair.method == RepairMethod::Resend).then_some(rate);
        Abilities { keeps: Duration::from_secs(30 * 86_400), resends, fetches: true, reads: rate }
    }

    fn endpoints(&self) -> Answer<'_, Vec<Endpoint>> {
        Box::pin(async move {
            *locked(&self.read_ahead) = HashMap::new();
            let mut all = Vec::new();
            if !self.v2_lists_all.load(Relaxed) {
                let objects = self.all::<Value>(ENDPOINTS, &[]).await.map_err(|error| match error.kind() {
                    ErrorKind::NotFound => error.advise(
                        "check `repair.api_url`, or describe the endpoint with `repair.endpoint` and `repair.events`",
                    ),
                    _ => error,
                })?;
                for object in objects {
                    all.push(endpoint(&object, false)?);
                }
                self.has_v1.store(true, Relaxed);
            }
            let of_v1 = all.len();
            let mut repeated = 0;
            for destination in self.destinations().await? {
                match all.iter_mut().find(|endpoint| endpoint.id == destination.id) {
                    Some(same) => {
                        let details = Details { is_v2: false, ..Details::of(&destination) };
                        repeated += usize::from(same.url == destination.url && Details::of(same) == details);
                        if details.is_thin {
                            *same = destination;
                        } else if details.of_accounts {
                            same.details = json!(details);
                        }
                    }
                    None => all.push(destination),
                }
            }
            self.v2_lists_all.fetch_or(of_v1 > 0 && repeated == of_v1, Relaxed);
            // `accounts` is meant for the Connect endpoint. If a URL has none, the option is taken at its word.
            let connect = all.iter().filter(|endpoint| Details::of(endpoint).of_accounts);
            let connect: Vec<String> = connect.map(|endpoint| endpoint.url.clone()).collect();
            for endpoint in all.iter_mut().filter(|it| !self.repair.accounts.is_empty() && !connect.contains(&it.url)) {
                endpoint.details["of_accounts"] = true.into();
            }
            locked(&self.versions).retain(|id, _| all.iter().any(|endpoint| endpoint.id == *id));
            Ok(all)
        })
    }

    fn described(&self) -> Option<Endpoint> {
        let events = Vec::from_iter(self.repair.events.iter().map(ToString::to_string));
        let id = self.repair.endpoint.as_ref().filter(|_| !events.is_empty() && !self.has_v1.load(Relaxed))?;
        let is_thin = events.iter().all(|name| is_thin(name));
        let of_accounts = !self.repair.accounts.is_empty();
        // The API takes no patterns, so all types are listed.
        let types = [&events[..], &["*".to_owned()]].concat();
        let details = json!(Details { is_thin, of_self: !of_accounts, of_accounts, types, ..Details::default() });
        Some(Endpoint { id: id.to_string(), events: Some(events), details, ..Endpoint::default() })
    }

    /// A list is named by its connected account. The key's own has no name.
    fn lists<'a>(&'a self, endpoint: &'a Endpoint) -> Answer<'a, Vec<String>> {
        Box::pin(async move {
            let details = Details::of(endpoint);
            let mut lists = BTreeSet::from_iter(details.of_self.then(String::new));
            if details.of_accounts {
                lists.extend(self.accounts().await?);
            }
            Ok(lists.into_iter().collect())
        })
    }

    fn page<'a>(&'a self, listing: Listing<'a>) -> Answer<'a, Page> {
        Box::pin(async move {
            // Another gateway may have begun the comparison.
            if !listing.list.is_empty() && locked(&self.connected).is_empty() {
                self.accounts().await?;
            }
            self.events(listing).await
        })
    }

    fn resend<'a>(&'a self, endpoint: &'a Endpoint, event: &'a Listed) -> Answer<'a, Asked<()>> {
        Box::pin(async move {
            if Details::of(endpoint).is_thin {
                return Ok(Asked::Later("Stripe's API can't resend a thin event: remove `repair.method`".into()));
            }
            let (account, ..) = handle(event)?;
            let mut form = vec![("webhook_endpoint", endpoint.id.as_str())];
            form.extend((!account.is_empty()).then_some(("account", account.as_str())));
            let path = format!("/v1/events/{}/retry", encoded(&event.key));
            // A second resend is only a duplicate.
            match send(self.request(Method::POST, &path, "").form(&form).repeatable()).await {
                Ok(_) => Ok(Asked::Done(())),
                Err(error) => outcome(error),
            }
        })
    }

    /// Reads the event's page again, because missing events come in runs, and a request for each would use up the
    /// allowance.
    fn fetch<'a>(&'a self, endpoint: &'a Endpoint, event: &'a Listed) -> Answer<'a, Asked<Webhook>> {
        Box::pin(async move {
            let (account, since, until, page) = handle(event)?;
            if !locked(&self.read_ahead).contains_key(&event.key) {
                let listing = Listing { endpoint, list: &account, since, until, page: page.as_deref() };
                let events = match self.events(listing).await {
                    Ok(page) => page.events,
                    // The cursor may have expired.
                    Err(error) => outcome::<()>(error).map(|_| Vec::new())?,
                };
                let mut read_ahead = locked(&self.read_ahead);
                if read_ahead.len() > READ_AHEAD {
                    read_ahead.clear();
                }
                read_ahead.extend(events.into_iter().filter_map(|event| Some((event.key, event.webhook?))));
            }
            if let Some(webhook) = locked(&self.read_ahead).remove(&event.key) {
                return Ok(Asked::Done(webhook));
            }
            // The event may have been listed for another endpoint, which is gone.
            let details = Details { is_thin: event.event_type.as_deref().is_some_and(is_thin), ..Details::default() };
            let path = format!("{}/{}", details.events_path(), encoded(&event.key));
            match send(self.request(Method::GET, &path, &account)).await {
                Ok(response) => webhook(response.json()?, details.is_thin, &account).map(Asked::Done),
                Err(error) => outcome(error),
            }
        })
    }

    fn register<'a>(&'a self, wanted: &'a Wanted, existing: Option<&'a Endpoint>) -> Option<Answer<'a, Registered>> {
        Some(Box::pin(self.bring_in_line(wanted, existing)))
    }

    fn remove<'a>(&'a self, endpoint: &'a Endpoint) -> Option<Answer<'a, ()>> {
        Some(Box::pin(self.delete(endpoint)))
    }

    fn remarks(&self) -> Vec<Remark> {
        let mut remarks = self.left_out.remarks();
        remarks.extend(locked(&self.versions).iter().map(|(id, (pinned, listed))| Remark {
            text: format!(
                "the endpoint {id} is pinned to the API version {pinned}, and fetched events have the version {listed}"
            ),
            advice: "set `repair.method` to \"fetch\" if your handlers read both, or else to \"resend\"".to_owned(),
        }));
        remarks
    }
}

/// Whether the key or the server lacks what was asked for.
fn is_lasting(error: &ApiError) -> bool {
    !matches!(error.kind(), ErrorKind::Limited | ErrorKind::Unavailable) || error.status() == Some(501)
}

/// Tells a refusal of one event from a fault that concerns all.
fn outcome<T>(error: ApiError) -> Result<Asked<T>, ApiError> {
    let is_own = matches!(error.status(), Some(400 | 404)) || is_account_gone(&error);
    if is_own { Ok(Asked::Later(error.advise("").to_string())) } else { Err(error) }
}

impl Stripe {
    async fn destinations(&self) -> Result<Vec<Endpoint>, ApiError> {
        let include = [("include[0]".to_owned(), "webhook_endpoint.url".to_owned())];
        let objects = match self.all::<Value>(DESTINATIONS, &include).await {
            // Snapshot events need no `/v2`. But a destination that was seen must not seem to be gone.
            Err(error) if is_lasting(&error) && !self.has_v2.load(Relaxed) => {
                tracing::debug!(%error, "Stripe does not list event destinations, so thin events are not compared");
                return Ok(Vec::new());
            }
            objects => objects?,
        };
        self.has_v2.store(true, Relaxed);
        objects.iter().filter(|it| it["webhook_endpoint"].is_object()).map(|it| endpoint(it, true)).collect()
    }

    /// The connected accounts to compare. Named ones need no request, and no permission.
    async fn accounts(&self) -> Result<Vec<String>, ApiError> {
        if self.repair.accounts.iter().any(|account| account != "*") {
            return Ok(self.repair.accounts.clone());
        }
        let all: Vec<Object> = self.all("/v1/accounts", &[]).await.map_err(|error| match error.kind() {
            ErrorKind::Forbidden | ErrorKind::NotFound => {
                error.advise("let the key read Accounts, or name the connected accounts in `repair.accounts`")
            }
            _ => error,
        })?;
        *locked(&self.connected) = all.iter().map(|it| (it.id.clone(), it.created)).collect();
        Ok(all.into_iter().map(|account| account.id).collect())
    }

    async fn events(&self, listing: Listing<'_>) -> Result<Page, ApiError> {
        let Listing { endpoint, list: account, since, until, page } = listing;
        let details = Details::of(endpoint);
        let time =
            |at: DateTime<Utc>| if details.is_thin { Timestamp(at).to_string() } else { at.timestamp().to_string() };
        let mut filter = vec![("created[gte]".to_owned(), time(since)), ("created[lte]".to_owned(), time(until))];
        if details.types.len() <= 20 && !details.types.concat().contains('*') {
            filter.extend(details.types.iter().enumerate().map(|(at, name)| (format!("types[{at}]"), name.clone())));
        }
        let listed = self.list(details.events_path(), account, &filter, page).await;
        let (response, next) = listed.map_err(|error| about_account(error, account))?;
        let (heads, bodies): (List<Event>, List<&RawValue>) = (response.json()?, response.json()?);
        if account.is_empty() && page.is_none() && !heads.data.is_empty() {
            // The account's version may have been upgraded.
            locked(&self.versions).remove(&endpoint.id);
        }
        let handle = json!([account, since, until, page]).to_string();
        let mut events = Vec::new();
        let connected = locked(&self.connected).get(account).copied().flatten();
        for (event, body) in heads.data.into_iter().zip(bodies.data) {
            let is_unasked = OPT_IN.contains(&event.event_type.as_str()) && !details.types.contains(&event.event_type);
            if is_unasked || connected.is_some_and(|connected| event.created.time() < connected.time()) {
                continue;
            }
            let versions = details.version.clone().zip(event.api_version).filter(|(pinned, listed)| pinned != listed);
            if let Some(versions) = versions.filter(|_| self.repair.method == RepairMethod::Auto) {
                locked(&self.versions).insert(endpoint.id.clone(), versions);
            }
            events.push(Listed {
                key: event.id,
                event_type: Some(event.event_type),
                at: event.created.time(),
                handle: handle.clone(),
                webhook: Some(webhook(body, details.is_thin, account)?),
            });
        }
        Ok(Page { events, next })
    }

    async fn all<T: DeserializeOwned>(&self, path: &str, filter: &[(String, String)]) -> Result<Vec<T>, ApiError> {
        let mut all = Vec::new();
        let mut cursor = None::<String>;
        let mut seen = BTreeSet::new();
        loop {
            let (response, next) = self.list(path, "", filter, cursor.as_deref()).await?;
            all.extend(response.json::<List<T>>()?.data);
            match next {
                Some(next) if seen.insert(next.clone()) => cursor = Some(next),
                Some(_) => return Err(ApiError::unreadable(format!("Stripe's list {path} goes round in a circle"))),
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
            request =
                filter.iter().fold(request.query("limit", 100), |request, (name, value)| request.query(name, value));
        }
        let response = send(request).await?;
        let list: List<Object> = response.json()?;
        let next = match list.next_page_url.filter(|link| !link.is_empty()) {
            Some(link) => query_of(&link).map(str::to_owned),
            None if list.has_more == Some(true) => list.data.last().map(|last| format!("{AFTER}{}", encoded(&last.id))),
            None => return Ok((response, None)),
        };
        match next.filter(|next| Some(next.as_str()) != cursor) {
            Some(next) => Ok((response, Some(next))),
            None => Err(ApiError::unreadable(format!("Stripe's list {path} has more pages, but no way to the next"))),
        }
    }

    /// <https://docs.stripe.com/connect/authentication>, <https://docs.stripe.com/context>
    fn request(&self, method: Method, target: &str, account: &str) -> Request<'_> {
        let request =
            self.client.request(method, target).bearer(self.repair.token.as_ref().map_or("", |key| key.expose()));
        let (request, of_account) = match target.starts_with("/v2") {
            true => (request.header("stripe-version", VERSION), "stripe-context"),
            false => (request, "stripe-account"),
        };
        if account.is_empty() { request } else { request.header(of_account, account) }
    }
}

fn is_thin(name: &str) -> bool {
    name.starts_with("v1.") || name.starts_with("v2.")
}

async fn send(request: Request<'_>) -> Result<Response, ApiError> {
    // Stripe's limits are by the second, and its 429 need not name a wait.
    request.retried_at_limit().send().await.map_err(|error| match error.kind() {
        ErrorKind::Credentials => {
            error.advise("`repair.token` is wrong, rolled or expired: make a new key in the Dashboard")
        }
        ErrorKind::Forbidden => error.advise(
            "a restricted key must read Events and Webhook Endpoints (or set `repair.endpoint` and `repair.events`), \
             for Connect also the connected accounts' Events, and to register write Webhook Endpoints",
        ),
        _ => error,
    })
}
