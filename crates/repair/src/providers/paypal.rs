//! PayPal lists the events of an app, and sends one again to a webhook.
//! <https://github.com/paypal/paypal-rest-api-specifications/blob/main/openapi/notifications_webhooks_v1.json>
//!
//! - The list has the events of all the app's webhooks, in the form of a webhook's body.
//! - PayPal accepts a request to resend an event that it is still trying to deliver, and ignores it.
//! - Only PayPal can sign, so a fetched event has no signature.
//! - PayPal documents neither a rate limit nor how long it lists an event. Its example lists 45 days.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use hookgate_config::{Rate, RepairSettings};
use secrecy::{ExposeSecret, SecretString};
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::api::client::{ApiError, Client, ErrorKind, Request, Response, encoded};
use crate::api::timestamp::Timestamp;
use crate::api::{
    Abilities, ApiResult, Endpoint, EventResult, Kind, Listed, Listing, Page, ProviderApi, Trace,
    Webhook,
};

pub(super) const KIND: Kind = Kind {
    rules: hookgate_config::repair::providers::PAYPAL,
    open,
};

const EVENTS: &str = "/v1/notifications/webhooks-events";
const PAGE_SIZE: usize = 100;
const RATE: Rate = Rate {
    jobs: 5,
    per: Duration::from_secs(1),
};
/// A page may be shorter than asked for, so one empty page does not end the list. This many in a row do.
const EMPTY_PAGES: usize = 3;
/// What the API may add to an event about its deliveries (second-hand). It has the URLs of the app's webhooks, which
/// may hold secrets.
const DELIVERY_REPORT: [&str; 2] = ["status", "transmissions"];

fn open(repair: &RepairSettings, client: Client) -> Box<dyn ProviderApi> {
    Box::new(PayPal {
        client,
        id: repair
            .client_id
            .as_ref()
            .map_or("", |id| id.expose())
            .to_owned(),
        secret: repair
            .client_secret
            .as_ref()
            .map_or("", |secret| secret.expose())
            .into(),
        token: Mutex::default(),
    })
}

struct PayPal {
    client: Client,
    id: String,
    secret: SecretString,
    token: Mutex<Option<Token>>,
}

struct Token {
    value: SecretString,
    renew_at: Instant,
}

impl PayPal {
    /// An access token other than the `refused` one. PayPal limits how often they are asked for, so each is kept:
    /// <https://developer.paypal.com/api/rest/authentication/>.
    async fn token(&self, refused: Option<&SecretString>) -> Result<SecretString, ApiError> {
        #[derive(Deserialize)]
        struct Granted {
            access_token: String,
            expires_in: Option<u32>,
        }

        let mut held = self.token.lock().await;
        let is_good = |token: &&Token| {
            Instant::now() < token.renew_at
                && refused
                    .is_none_or(|refused| refused.expose_secret() != token.value.expose_secret())
        };
        if let Some(token) = held.as_ref().filter(is_good) {
            return Ok(token.value.clone());
        }
        let request = self
            .client
            .post("/v1/oauth2/token")
            .basic(&self.id, self.secret.expose_secret());
        let request = request
            .hiding(self.secret.expose_secret())
            .form(&[("grant_type", "client_credentials")]);
        let response =
            request.repeatable().send().await.map_err(|error| {
                match error.kind() {
            ErrorKind::Credentials => error.advise(
                "check `repair.client_id` and `repair.client_secret`; those of a sandbox app need \
                 `api_url = \"https://api-m.sandbox.paypal.com\"`",
            ),
            _ => error,
        }
            })?;
        let granted: Granted = response.json()?;
        let value = SecretString::from(granted.access_token);
        let renew_at = Instant::now()
            + Duration::from_secs(granted.expires_in.unwrap_or(3600).saturating_sub(60).into());
        *held = Some(Token {
            value: value.clone(),
            renew_at,
        });
        Ok(value)
    }

    /// A token can be revoked before it expires, so a refused request is made once more with a new one.
    async fn send<'a>(
        &'a self,
        request: impl Fn() -> Request<'a> + Send + Sync,
    ) -> Result<Response, ApiError> {
        let secret = self.secret.expose_secret();
        let token = self.token(None).await?;
        let mut answer = request()
            .hiding(secret)
            .bearer(token.expose_secret())
            .send()
            .await;
        if answer
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::Credentials)
        {
            let token = self.token(Some(&token)).await?;
            answer = request()
                .hiding(secret)
                .bearer(token.expose_secret())
                .send()
                .await;
        }
        answer.map_err(|error| match error.kind() {
            ErrorKind::Forbidden => {
                error.advise("use the credentials of the PayPal app that has the webhook")
            }
            _ => error,
        })
    }
}

#[async_trait]
impl ProviderApi for PayPal {
    fn abilities(&self) -> Abilities {
        Abilities {
            keeps: Duration::from_secs(30 * 86_400),
            resends: Some(RATE),
            fetches: true,
            reads: RATE,
        }
    }

    async fn get_url(&self, url: &str) -> ApiResult<Response> {
        self.send(|| self.client.get(url)).await
    }

    async fn endpoints(&self) -> ApiResult<Vec<Endpoint>> {
        let list: Webhooks = self
            .send(|| self.client.get("/v1/notifications/webhooks"))
            .await?
            .json()?;
        let endpoints = list.webhooks.into_iter().flatten().map(|webhook| Endpoint {
            id: webhook.id,
            url: webhook.url,
            events: Some(
                webhook
                    .event_types
                    .into_iter()
                    .map(|event| event.name)
                    .collect(),
            ),
            ..Endpoint::default()
        });
        Ok(endpoints.collect())
    }

    /// The token of a page is its query.
    async fn page(&self, listing: Listing<'_>) -> ApiResult<Page> {
        // Events have milliseconds, and the filter is documented with whole seconds.
        let time = |at: DateTime<Utc>| at.to_rfc3339_opts(SecondsFormat::Secs, true);
        let start = time(listing.since);
        let end = time(listing.until + TimeDelta::nanoseconds(999_999_999));
        let first = format!("page_size={PAGE_SIZE}&start_time={start}&end_time={end}");
        let mut query = listing.page.map_or(first, str::to_owned);
        for _ in 0..EMPTY_PAGES {
            let response = self
                .send(|| self.client.get(format!("{EVENTS}?{query}")))
                .await?;
            let list: Events<'_> = response.json()?;
            let events: Vec<_> = list
                .events
                .iter()
                .flatten()
                .map(|event| listed(event))
                .collect::<Result<_, _>>()?;
            match list.next() {
                Some(next) if next == query && !events.is_empty() => {
                    return Err(ApiError::unreadable("PayPal gave the same page twice"));
                }
                Some(next) if events.is_empty() => query = next,
                next => return Ok(Page { events, next }),
            }
        }
        Ok(Page {
            events: Vec::new(),
            next: None,
        })
    }

    async fn resend(&self, endpoint: &Endpoint, event: &Listed) -> ApiResult<EventResult<()>> {
        // Without the id, the app's other webhooks would get the event again too.
        let body = serde_json::json!({ "webhook_ids": [endpoint.id] });
        let path = format!("{EVENTS}/{}/resend", encoded(&event.handle));
        match self.send(|| self.client.post(&path).json(&body)).await {
            Ok(_) => Ok(EventResult::Done(())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(gone()),
            Err(error) if error.kind() == ErrorKind::Refused => {
                Ok(EventResult::Later(error.to_string()))
            }
            Err(error) => Err(error),
        }
    }

    async fn fetch(&self, _: &Endpoint, event: &Listed) -> ApiResult<EventResult<Webhook>> {
        match self
            .send(|| {
                self.client
                    .get(format!("{EVENTS}/{}", encoded(&event.handle)))
            })
            .await
        {
            Ok(response) => Ok(listed(response.json()?)?
                .webhook
                .map_or_else(gone, EventResult::Done)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(gone()),
            Err(error) => Err(error),
        }
    }
}

fn gone<T>() -> EventResult<T> {
    EventResult::Never("PayPal no longer has the event".into())
}

#[derive(Deserialize)]
struct Webhooks {
    webhooks: Option<Vec<Listener>>,
}

#[derive(Deserialize)]
struct Listener {
    id: String,
    url: String,
    event_types: Vec<EventType>,
}

#[derive(Deserialize)]
struct EventType {
    name: String,
}

#[derive(Deserialize)]
struct Events<'a> {
    #[serde(borrow)]
    events: Option<Vec<&'a RawValue>>,
    links: Option<Vec<Link>>,
}

#[derive(Deserialize)]
struct Link {
    href: String,
    rel: String,
}

impl Events<'_> {
    /// The query of the next page. The link itself has another of PayPal's hosts, and in PayPal's example its
    /// ampersands are escaped as in HTML.
    fn next(&self) -> Option<String> {
        let link = self
            .links
            .iter()
            .flatten()
            .find(|link| link.rel == "next")?;
        Some(link.href.split_once('?')?.1.replace("&amp;", "&"))
    }
}

fn listed(event: &RawValue) -> Result<Listed, ApiError> {
    #[derive(Deserialize)]
    struct Head {
        id: String,
        event_type: String,
        create_time: Timestamp,
        #[serde(default)]
        status: serde_json::Value,
    }

    let unreadable = |_| {
        ApiError::unreadable("an event from PayPal lacks its `id`, `event_type` or `create_time`")
    };
    let head: Head = serde_json::from_str(event.get()).map_err(unreadable)?;
    let mut fields: BTreeMap<String, &RawValue> =
        serde_json::from_str(event.get()).map_err(unreadable)?;
    let all = fields.len();
    fields.retain(|name, _| !DELIVERY_REPORT.contains(&name.as_str()));
    let body = if fields.len() == all {
        Bytes::copy_from_slice(event.get().as_bytes())
    } else {
        serde_json::to_vec(&fields).map_err(unreadable)?.into()
    };
    let trace = Trace::from_delivered((head.status == "SUCCESS").then_some(true));
    Ok(Listed {
        trace,
        ..Listed::whole(
            head.id,
            Some(head.event_type),
            head.create_time.0,
            Webhook::json(body),
        )
    })
}
