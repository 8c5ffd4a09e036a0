//! Stripe lists an account's events for 30 days: snapshot events in `/v1`, thin events in `/v2`.
//! <https://docs.stripe.com/api/events/list>, <https://docs.stripe.com/api/v2/core/events/list>
//!
//! - A list has the events of every type, and of one account. The key decides between live and test mode.
//! - A snapshot event is listed in the account's API version, even if the endpoint is pinned to another.
//! - Resending is not in the API's reference. It is used only with `method = "resend"`, the way Stripe's CLI does it:
//!   <https://github.com/stripe/stripe-cli/blob/master/pkg/cmd/resource/events_resend.go>.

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

use crate::config::{Pattern, Rate, RepairMethod, RepairSettings, events};
use crate::lock::locked;
use crate::repair::api::{
    Abilities, Answer, Endpoint, Kind, Listed, Listing, Outcome, Page, ProviderApi, Registered, Remark, Wanted, Webhook,
};
use crate::repair::client::{ApiError, Client, ErrorKind, Request, Response, encoded, parameter};
use crate::repair::timestamp::Timestamp;

pub(super) const KIND: Kind = Kind { provider: "stripe", options: &["token", "accounts"], check, open };

const ENDPOINTS: &str = "/v1/webhook_endpoints";
const DESTINATIONS: &str = "/v2/core/event_destinations";
/// `/v2` needs a version: <https://docs.stripe.com/api-v2-overview>. Requests to `/v1` name none.
const VERSION: &str = "2026-03-25.dahlia";
/// `*` does not subscribe to these: <https://docs.stripe.com/api/events/types>.
const OPT_IN: [&str; 3] =
    ["identity.verification_session.redacted", "issuing_authorization.request", "reporting.report_type.updated"];
/// The most payloads that wait to be asked for.
const READ_AHEAD: usize = 2_000;

/// The prefixes are those of <https://docs.stripe.com/keys>.
fn check(repair: &RepairSettings) -> Result<String, String> {
    let key =
        repair.token.as_ref().ok_or("`token` is not set: give it a restricted key (rk_…) or a secret key (sk_…)")?;
    let unfit = [("pk_", "a publishable key"), ("whsec_", "a signing secret"), ("sk_org", "an organization's key")];
    if let Some((_, what)) = unfit.iter().find(|(prefix, _)| key.expose().trim().starts_with(prefix)) {
        return Err(format!("`token` is {what}: use a restricted key (rk_…) or a secret key (sk_…) of the account"));
    }
    let is_id = |id: &String| id.starts_with("acct_") && id.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if repair.accounts != ["*"] && !repair.accounts.iter().all(is_id) {
        return Err("write `accounts` as ids that begin with acct_, or as [\"*\"] for all".to_owned());
    }
    Ok("https://api.stripe.com".to_owned())
}

fn open(repair: &RepairSettings, client: Client) -> Box<dyn ProviderApi> {
    Box::new(Stripe {
        client,
        repair: repair.clone(),
        has_v2: AtomicBool::default(),
        v2_lists_all: AtomicBool::default(),
        connected: Mutex::default(),
        read_ahead: Mutex::default(),
        left_out: Mutex::default(),
        versions: Mutex::default(),
    })
}

struct Stripe {
    client: Client,
    repair: RepairSettings,
    /// Whether the key has ever been able to list event destinations.
    has_v2: AtomicBool,
    /// Whether that list was seen to repeat the one of `/v1`. Accounts have a monthly allowance of reads.
    v2_lists_all: AtomicBool,
    /// When each account was connected. Its list also has the events from before.
    connected: Mutex<HashMap<String, DateTime<Utc>>>,
    /// The other events on the pages that `fetch` has read, by their ids.
    read_ahead: Mutex<HashMap<String, Webhook>>,
    /// The patterns that `register` could not subscribe to.
    left_out: Mutex<BTreeSet<String>>,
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

    fn path(&self, id: &str) -> String {
        format!("{}/{}", if self.is_v2 { DESTINATIONS } else { ENDPOINTS }, encoded(id))
    }
}

#[derive(Deserialize)]
struct List<T> {
    data: Vec<T>,
    #[serde(default)]
    has_more: bool,
    next_page_url: Option<String>,
}

#[derive(Deserialize)]
struct Object {
    id: String,
}

#[derive(Deserialize)]
struct Account {
    id: String,
    /// When it was connected: <https://docs.stripe.com/api/accounts/object>.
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
    let is_connect = object["application"].is_string() || object["connect"] == true;
    let scopes = object["events_from"].as_array().filter(|scopes| !scopes.is_empty());
    let has = |names: [&str; 2]| scopes.map(|scopes| names.iter().any(|name| scopes.iter().any(|it| it == name)));
    Ok(Endpoint {
        id,
        url: text(&["/url", "/webhook_endpoint/url"]).unwrap_or_default(),
        disabled: text(&["/status_details/disabled/reason", "/status"]).filter(|_| object["status"] == "disabled"),
        events: Some(types.clone()),
        created_at: Created::deserialize(&object["created"]).ok().map(Created::time),
        details: json!(Details {
            is_thin: object["event_payload"] == "thin",
            is_v2,
            of_self: has(["@self", "self"]).unwrap_or(!is_connect),
            of_accounts: has(["@accounts", "other_accounts"]).unwrap_or(is_connect),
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
                for object in self.all::<Value>(ENDPOINTS, &[]).await? {
                    all.push(endpoint(&object, false)?);
                }
            }
            let (of_v1, mut repeated) = (all.len(), 0);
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

    fn resend<'a>(&'a self, endpoint: &'a Endpoint, event: &'a Listed) -> Answer<'a, Outcome<()>> {
        Box::pin(async move {
            if Details::of(endpoint).is_thin {
                return Ok(Outcome::Later("Stripe's API can't resend a thin event: remove `repair.method`".into()));
            }
            let (account, ..) = handle(event)?;
            let mut form = vec![("webhook_endpoint", endpoint.id.as_str())];
            form.extend((!account.is_empty()).then_some(("account", account.as_str())));
            let path = format!("/v1/events/{}/retry", encoded(&event.key));
            // A second resend is only a duplicate.
            match self.send(|| self.request(Method::POST, &path, "").form(&form).repeatable()).await {
                Ok(_) => Ok(Outcome::Done(())),
                Err(error) => outcome(error),
            }
        })
    }

    /// Reads the event's page again, because missing events come in runs, and a request for each would use up the
    /// allowance.
    fn fetch<'a>(&'a self, endpoint: &'a Endpoint, event: &'a Listed) -> Answer<'a, Outcome<Webhook>> {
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
                return Ok(Outcome::Done(webhook));
            }
            // The event may have been listed for another endpoint, which is gone.
            let details = Details { is_thin: event.event_type.as_deref().is_some_and(is_thin), ..Details::default() };
            let path = format!("{}/{}", details.events_path(), encoded(&event.key));
            match self.send(|| self.request(Method::GET, &path, &account)).await {
                Ok(response) => webhook(response.json()?, details.is_thin, &account).map(Outcome::Done),
                Err(error) => outcome(error),
            }
        })
    }

    fn register<'a>(&'a self, wanted: &'a Wanted, existing: Option<&'a Endpoint>) -> Option<Answer<'a, Registered>> {
        Some(Box::pin(async move {
            let mut details = existing.map_or_else(|| self.fitting(wanted), Details::of);
            let added = self.lacking(&details, wanted);
            details.types.extend(added.iter().cloned());
            if details.types.iter().any(|name| name == "*") {
                details.types.retain(|name| name == "*" || OPT_IN.contains(&name.as_str()));
            }
            // The API neither shows a secret again nor replaces one.
            match existing.filter(|_| !wanted.replaces_secret) {
                Some(endpoint) => self.update(endpoint, &details, &added, &wanted.url).await,
                None => self.create(details, &wanted.url).await,
            }
        }))
    }

    fn remove<'a>(&'a self, endpoint: &'a Endpoint) -> Option<Answer<'a, ()>> {
        Some(Box::pin(async move {
            let path = Details::of(endpoint).path(&endpoint.id);
            match self.send(|| self.request(Method::DELETE, &path, "")).await {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
                _ => Ok(()),
            }
        }))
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

/// Tells a refusal of one event from a fault that concerns all.
fn outcome<T>(error: ApiError) -> Result<Outcome<T>, ApiError> {
    let is_own = matches!(error.status(), Some(400 | 404)) || is_account_gone(&error);
    if is_own { Ok(Outcome::Later(error.advise("").to_string())) } else { Err(error) }
}

/// Lists.
impl Stripe {
    async fn destinations(&self) -> Result<Vec<Endpoint>, ApiError> {
        let include = [("include[0]".to_owned(), "webhook_endpoint.url".to_owned())];
        let objects = match self.all::<Value>(DESTINATIONS, &include).await {
            // Snapshot events need no `/v2`. But a destination that was seen must not seem to be gone.
            Err(error) if matches!(error.status(), Some(400 | 403 | 404)) && !self.has_v2.load(Relaxed) => {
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
        let all: Vec<Account> = self.all("/v1/accounts", &[]).await?;
        *locked(&self.connected) = all.iter().filter_map(|it| Some((it.id.clone(), it.created?.time()))).collect();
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
        let (response, next) = self.list(details.events_path(), account, &filter, page).await?;
        let (heads, bodies): (List<Event>, List<&RawValue>) = (response.json()?, response.json()?);
        if account.is_empty() && page.is_none() && !heads.data.is_empty() {
            // The account's version may have been upgraded.
            locked(&self.versions).remove(&endpoint.id);
        }
        let handle = json!([account, since, until, page]).to_string();
        let (mut events, connected) = (Vec::new(), locked(&self.connected).get(account).copied());
        for (event, body) in heads.data.into_iter().zip(bodies.data) {
            let is_unasked = OPT_IN.contains(&event.event_type.as_str()) && !details.types.contains(&event.event_type);
            if is_unasked || connected.is_some_and(|connected| event.created.time() < connected) {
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
        let (mut all, mut cursor, mut seen) = (Vec::new(), None::<String>, BTreeSet::new());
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
        let request = || {
            let all = filter.iter().map(|(name, value)| (name.as_str(), value.as_str())).chain([("limit", "100")]);
            let lacking = all.filter(|(name, _)| parameter(&target, name).is_none());
            lacking
                .fold(self.request(Method::GET, &target, account), |request, (name, value)| request.query(name, value))
        };
        let response = self.send(request).await?;
        let list: List<Object> = response.json()?;
        let next = match list.next_page_url.filter(|link| !link.is_empty()) {
            Some(link) => link.split_once('?').map(|(_, query)| query.to_owned()),
            None if list.has_more => list.data.last().map(|last| format!("starting_after={}", encoded(&last.id))),
            None => return Ok((response, None)),
        };
        match next.filter(|next| Some(next.as_str()) != cursor) {
            Some(next) => Ok((response, Some(next))),
            None => Err(ApiError::unreadable(format!("Stripe's list {path} has more pages, but no way to the next"))),
        }
    }
}

fn is_thin(name: &str) -> bool {
    name.starts_with("v1.") || name.starts_with("v2.")
}

/// Registering.
impl Stripe {
    /// The kind of endpoint to create. It is not pinned, so its webhooks have the version of the listed events.
    fn fitting(&self, wanted: &Wanted) -> Details {
        let is_thin = !wanted.events.is_empty() && wanted.events.iter().all(|pattern| is_thin(pattern));
        let of_accounts = !self.repair.accounts.is_empty();
        let types = Vec::from_iter(wanted.events.is_empty().then(|| "*".to_owned()));
        Details { is_thin, is_v2: is_thin, of_self: is_thin || !of_accounts, of_accounts, version: None, types }
    }

    /// The names to add. Stripe takes no pattern but `*`, and an endpoint gets either thin or snapshot events.
    fn lacking(&self, details: &Details, wanted: &Wanted) -> Vec<String> {
        let (current, mut names) = (events::current("stripe"), BTreeSet::new());
        for pattern in wanted.events.iter().filter_map(|text| text.parse::<Pattern>().ok()) {
            if is_thin(pattern.as_str()) != details.is_thin {
                if pattern.as_str() != "*" {
                    locked(&self.left_out).insert(pattern.to_string());
                }
            } else if pattern.is_exact() || pattern.as_str() == "*" {
                names.insert(pattern.to_string());
            } else {
                let fits = |name: &&String| is_thin(name) == details.is_thin && !OPT_IN.contains(&name.as_str());
                names.extend(current.iter().filter(fits).filter(|name| pattern.matches(name)).cloned());
            }
        }
        let takes_all = names.contains("*") || details.types.iter().any(|name| name == "*");
        let is_implied = |name: &str| takes_all && name != "*" && !OPT_IN.contains(&name);
        names.into_iter().filter(|name| !details.types.contains(name) && !is_implied(name)).collect()
    }

    /// <https://docs.stripe.com/api/webhook_endpoints/create>, <https://docs.stripe.com/api/v2/core/event-destinations/create>
    async fn create(&self, details: Details, url: &str) -> Result<Registered, ApiError> {
        let Details { is_thin, is_v2, of_self, of_accounts, version, types } = details;
        if types.is_empty() {
            let error = ApiError::refused("the patterns match no event type that Stripe is known to send");
            return Err(error.advise("name the types with --events"));
        }
        let object = if is_v2 {
            let scopes = of_self.then_some("@self").into_iter().chain(of_accounts.then_some("@accounts"));
            let fields = json!({
                "name": "hookgate", "type": "webhook_endpoint", "webhook_endpoint": { "url": url },
                "event_payload": if is_thin { "thin" } else { "snapshot" }, "snapshot_api_version": version,
                "enabled_events": types, "events_from": of_accounts.then(|| scopes.collect::<Vec<_>>()),
                "include": ["webhook_endpoint.signing_secret", "webhook_endpoint.url"],
            });
            self.write(DESTINATIONS, fields, url).await?
        } else {
            let fields = json!({
                "description": "hookgate", "url": url, "enabled_events": types, "api_version": version,
                "connect": (!of_self).then_some(true),
            });
            self.write(ENDPOINTS, fields, url).await?
        };
        let endpoint = endpoint(&object, is_v2)?;
        let Some(secret) = object["secret"].as_str().or(object["webhook_endpoint"]["signing_secret"].as_str()) else {
            let error = ApiError::unreadable(format!("Stripe created {}, but did not show its secret", endpoint.id));
            return Err(error.advise("copy the secret from Stripe's Dashboard"));
        };
        let mode = if object["livemode"] == true { "live" } else { "test" };
        let changes = vec![format!("created the endpoint in {mode} mode")];
        Ok(Registered { endpoint, secret: Some(secret.into()), changes })
    }

    async fn update(&self, old: &Endpoint, new: &Details, added: &[String], url: &str) -> Result<Registered, ApiError> {
        let (path, moves, enables) = (new.path(&old.id), old.url != url, old.disabled.is_some());
        let mut fields = json!({ "enabled_events": (!added.is_empty()).then_some(&new.types) });
        if new.is_v2 {
            fields["webhook_endpoint"] = json!(moves.then(|| json!({ "url": url })));
        } else {
            (fields["url"], fields["disabled"]) = (json!(moves.then_some(url)), json!(enables.then_some(false)));
        }
        if !added.is_empty() || moves || (enables && !new.is_v2) {
            self.write(&path, fields, url).await?;
        }
        if enables && new.is_v2 {
            self.write(&format!("{path}/enable"), json!({}), url).await?;
        }
        let changes = [
            (!added.is_empty()).then(|| format!("added {}", added.join(", "))),
            moves.then(|| "corrected the URL".to_owned()),
            enables.then(|| "enabled it".to_owned()),
        ];
        let (url, events) = (url.to_owned(), Some(new.types.clone()));
        let endpoint = Endpoint { url, disabled: None, events, details: json!(new), ..old.clone() };
        Ok(Registered { endpoint, secret: None, changes: changes.into_iter().flatten().collect() })
    }

    /// Posts the fields that are not null. Every attempt has the same key, so a lost answer makes no second endpoint:
    /// <https://docs.stripe.com/api/idempotent_requests>.
    async fn write(&self, path: &str, fields: Value, url: &str) -> Result<Value, ApiError> {
        let fields: BTreeMap<_, _> = fields.as_object().into_iter().flatten().filter(|(_, it)| !it.is_null()).collect();
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let mut form = Vec::new();
        for (name, value) in &fields {
            match value.as_array() {
                Some(items) => {
                    form.extend(items.iter().enumerate().map(|(at, it)| (format!("{name}[{at}]"), text(it))))
                }
                None => form.push(((*name).clone(), text(value))),
            }
        }
        let key = hex::encode(rand::random::<[u8; 16]>());
        let request = || {
            let request = self.request(Method::POST, path, "").header("idempotency-key", &key).hiding(url).repeatable();
            if path.starts_with("/v2") { request.json(&fields) } else { request.form(&form) }
        };
        self.send(request).await?.json()
    }
}

/// Requests.
impl Stripe {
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

    /// Stripe's limits are by the second, and its 429 need not name a wait.
    async fn send<'a>(&'a self, request: impl Fn() -> Request<'a> + Send + Sync) -> Result<Response, ApiError> {
        let mut pauses = [500, 1_000, 2_000].into_iter();
        loop {
            let error = match request().send().await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let advice = match error.kind() {
                ErrorKind::Limited if error.retry_after().is_none() => {
                    let Some(pause) = pauses.next() else { return Err(error) };
                    self.client.pause(Duration::from_millis(pause));
                    continue;
                }
                _ if is_account_gone(&error) => {
                    "check that the account is connected, or remove it from `repair.accounts`"
                }
                ErrorKind::Credentials => "`repair.token` is wrong, rolled or expired: make a new key in the Dashboard",
                ErrorKind::Forbidden => {
                    "a restricted key must read Events and Webhook Endpoints, for Connect also Accounts and the \
                     connected accounts' Events, and to register write Webhook Endpoints"
                }
                _ => return Err(error),
            };
            return Err(error.advise(advice));
        }
    }
}
