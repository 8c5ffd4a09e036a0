//! Reads the events of an account from Stripe, and gives them the shape of their webhooks.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use hookgate_base::locked;
use hookgate_config::RepairMethod;
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use super::{Created, Details, List, OPT_IN, Object, Stripe};
use crate::api::client::{ApiError, ErrorKind};
use crate::api::timestamp::Timestamp;
use crate::api::{EventResult, Listed, Listing, Outcome, Page, Trace, Webhook};

#[derive(Deserialize)]
struct Event {
    id: String,
    #[serde(rename = "type")]
    event_type: String,
    created: Created,
    api_version: Option<String>,
    pending_webhooks: Option<i64>,
}

/// What [`Listed::handle`] holds: the account, and the window and the cursor of the page that had the event.
type Handle = (String, DateTime<Utc>, DateTime<Utc>, Option<String>);

impl Stripe {
    /// The connected accounts to compare. Named ones need no request, and no permission.
    pub(super) async fn accounts(&self) -> Result<Vec<String>, ApiError> {
        if self.repair.accounts.iter().any(|account| account != "*") {
            return Ok(self.repair.accounts.clone());
        }
        let all: Vec<Object> = self.all("/v1/accounts", "", &[]).await.map_err(|error| match error.kind() {
            ErrorKind::Forbidden | ErrorKind::NotFound => {
                error.advise("let the key read Accounts, or name the connected accounts in `repair.accounts`")
            }
            _ => error,
        })?;
        *locked(&self.connected) = all.iter().map(|it| (it.id.clone(), it.created)).collect();
        Ok(all.into_iter().map(|account| account.id).collect())
    }

    /// `delivery_success=false` lists what is pending or has failed at any endpoint: <https://docs.stripe.com/api/events/list>.
    /// `/v2` has no such filter, and Stripe does not say whose endpoints it means for a connected account.
    pub(super) async fn find_failures(
        &self,
        listing: Listing<'_>,
        events: Vec<&mut Listed>,
    ) -> Result<(), ApiError> {
        if Details::from_endpoint(listing.endpoint).is_thin || !listing.list.is_empty() {
            return Ok(());
        }
        let times = || events.iter().map(|event| event.at.timestamp());
        let [since, until] =
            [times().min(), times().max()].map(|time| time.unwrap_or_default().to_string());
        let filter = [
            ("created[gte]", since),
            ("created[lte]", until),
            ("delivery_success", "false".to_owned()),
        ];
        let failed: Vec<Object> = match self
            .all(
                "/v1/events",
                "",
                &filter.map(|(name, value)| (name.to_owned(), value)),
            )
            .await
        {
            Err(error) if error.status() == Some(400) => return Ok(()),
            failed => failed?,
        };
        for event in events {
            let has_failed = failed.iter().any(|failed| failed.id == event.key);
            event.trace.outcome = if has_failed {
                Outcome::FailedSomewhere
            } else {
                Outcome::NoFailure
            };
        }
        Ok(())
    }

    pub(super) async fn events(&self, listing: Listing<'_>) -> Result<Page, ApiError> {
        let Listing {
            endpoint,
            list: account,
            since,
            until,
            page,
        } = listing;
        let details = Details::from_endpoint(endpoint);
        let time = |at: DateTime<Utc>| {
            if details.is_thin {
                Timestamp(at).to_string()
            } else {
                at.timestamp().to_string()
            }
        };
        let mut filter = vec![
            ("created[gte]".to_owned(), time(since)),
            ("created[lte]".to_owned(), time(until)),
        ];
        if endpoint.other_types_until < Some(since)
            && details.types.len() <= 20
            && !details.types.concat().contains('*')
        {
            filter.extend(
                details
                    .types
                    .iter()
                    .enumerate()
                    .map(|(at, name)| (format!("types[{at}]"), name.clone())),
            );
        }
        let listed = self
            .list(details.events_path(), account, &filter, page)
            .await;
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
            let is_named = endpoint
                .events
                .iter()
                .flatten()
                .any(|name| *name == event.event_type);
            let is_unasked = OPT_IN.contains(&event.event_type.as_str()) && !is_named;
            if is_unasked
                || connected.is_some_and(|connected| event.created.time() < connected.time())
            {
                continue;
            }
            let versions = details
                .version
                .clone()
                .zip(event.api_version)
                .filter(|(pinned, listed)| pinned != listed);
            if let Some(versions) = versions
                .filter(|_| self.repair.method == RepairMethod::Auto && !endpoint.url.is_empty())
            {
                locked(&self.versions).insert(endpoint.id.clone(), versions);
            }
            events.push(Listed {
                key: event.id,
                event_type: Some(event.event_type),
                at: event.created.time(),
                handle: handle.clone(),
                webhook: Some(webhook(body, details.is_thin, account)?),
                trace: Trace {
                    is_pending: event.pending_webhooks > Some(0),
                    ..Trace::default()
                },
            });
        }
        Ok(Page { events, next })
    }
}

/// Gives a listed event the webhook's shape. A thin event's notification lacks the fields that must be fetched
/// (<https://docs.stripe.com/api/v2/core/events/event-types>), and a webhook names the connected account
/// (<https://docs.stripe.com/connect/webhooks>).
pub(super) fn webhook(event: &RawValue, is_thin: bool, account: &str) -> Result<Webhook, ApiError> {
    let reshaped = || {
        let mut fields: BTreeMap<String, Box<RawValue>> = serde_json::from_str(event.get())?;
        fields.retain(|name, _| !(is_thin && matches!(name.as_str(), "changes" | "data")));
        let owner = if is_thin { "context" } else { "account" };
        if !account.is_empty() && fields.get(owner).is_none_or(|value| value.get() == "null") {
            fields.insert(owner.to_owned(), to_raw_value(account)?);
        }
        serde_json::to_vec(&fields)
    };
    let body = if is_thin || !account.is_empty() {
        reshaped()
    } else {
        Ok(event.get().into())
    };
    let body = body
        .map_err(|_| ApiError::unreadable("Stripe's answer has an event that is not an object"))?;
    let headers = [
        ("content-type", "application/json; charset=utf-8"),
        (
            "user-agent",
            "Stripe/1.0 (+https://stripe.com/docs/webhooks)",
        ),
    ];
    Ok(Webhook {
        headers: headers
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        body: body.into(),
    })
}

pub(super) fn handle(event: &Listed) -> Result<Handle, ApiError> {
    serde_json::from_str(&event.handle)
        .map_err(|_| ApiError::unreadable("the event was not listed by Stripe"))
}

/// Whether a connected account has withdrawn the platform's access: <https://docs.stripe.com/error-codes#account-invalid>.
fn is_account_gone(error: &ApiError) -> bool {
    let body = error
        .response()
        .and_then(|response| response.json::<Value>().ok());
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

/// Tells a refusal of one event from a fault that concerns all.
pub(super) fn outcome<T>(error: ApiError) -> Result<EventResult<T>, ApiError> {
    let is_own = matches!(error.status(), Some(400 | 404)) || is_account_gone(&error);
    if is_own {
        Ok(EventResult::Later(error.advise("").to_string()))
    } else {
        Err(error)
    }
}
