//! Paddle Billing keeps each destination's notifications for 90 days, with their payloads, and replays them.
//! <https://developer.paddle.com/api-reference/notifications/list-notifications>
//!
//! - A replay is a new notification with the same `event_id`. Only the original can be replayed, and only once Paddle
//!   has delivered it or given up: <https://developer.paddle.com/api-reference/notifications/replay-notification>
//! - Paddle answers 403 both to a wrong key and to a missing permission:
//!   <https://developer.paddle.com/errors/shared/invalid_token>

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use hookgate_config::{Rate, RepairSettings, Secret};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::api::client::{ApiError, Client, ErrorKind, Request, Response, encoded};
use crate::api::timestamp::Timestamp;
use crate::api::unlisted;
use crate::api::{
    Abilities, ApiResult, Endpoint, EventResult, Kind, Listed, Listing, Page, ProviderApi, Trace,
    Webhook,
};

pub(super) const KIND: Kind = Kind {
    rules: hookgate_config::repair::providers::PADDLE,
    open,
};

const PER_PAGE: usize = 200;
/// Paddle allows an IP address 240 requests a minute, which other programs there may need too:
/// <https://developer.paddle.com/api-reference/about/rate-limiting>.
const RATE: Rate = Rate {
    jobs: 200,
    per: Duration::from_secs(60),
};

fn open(repair: &RepairSettings, client: Client) -> Box<dyn ProviderApi> {
    Box::new(Paddle {
        client,
        token: repair.token.clone(),
    })
}

struct Paddle {
    client: Client,
    token: Option<Secret>,
}

impl Paddle {
    async fn send(&self, request: Request<'_>, permission: &str) -> Result<Response, ApiError> {
        let request = request
            .bearer(self.token.as_ref().map_or("", Secret::expose))
            .header("paddle-version", "1");
        request.send().await.map_err(|error| match error.kind() {
            ErrorKind::Forbidden if code(&error).is_none_or(|code| code == "forbidden") => {
                error.advise(format!("give `repair.token` the permission `{permission}`"))
            }
            ErrorKind::Forbidden | ErrorKind::Credentials => {
                let advice = "`repair.token` is wrong, expired, or for the other of live and sandbox: make a new key";
                ApiError::new(ErrorKind::Credentials, error.advise("").to_string()).advise(advice)
            }
            _ => error,
        })
    }

    /// A page, from the entity after the one with this id. New entities come last, so none is skipped:
    /// <https://developer.paddle.com/api-reference/about/pagination>.
    fn list(&self, path: &str, after: Option<&str>) -> Request<'_> {
        self.client
            .get(path)
            .query("order_by", "id[ASC]")
            .query("per_page", PER_PAGE)
            .cursor("after", after)
    }
}

#[async_trait]
impl ProviderApi for Paddle {
    fn lists_oldest_first(&self) -> bool {
        true
    }

    fn abilities(&self) -> Abilities {
        Abilities {
            keeps: Duration::from_secs(90 * 86_400),
            resends: Some(RATE),
            fetches: true,
            reads: RATE,
        }
    }

    async fn get_url(&self, url: &str) -> ApiResult<Response> {
        self.send(self.client.get(url), "read").await
    }

    fn has_own_lists(&self) -> bool {
        true
    }

    async fn endpoints(&self) -> ApiResult<Vec<Endpoint>> {
        let mut endpoints = Vec::new();
        let mut after = None::<String>;
        loop {
            let request = self.list("/notification-settings", after.as_deref());
            let response = self.send(request, "notification_setting.read").await;
            let list: List<Destination> = response
                .map_err(|error| unlisted::or_set(error, "`repair.endpoint`"))?
                .json()?;
            after = list.next(|destination| &destination.id, after.as_deref())?;
            endpoints.extend(list.data.into_iter().filter_map(Destination::endpoint));
            if after.is_none() {
                return Ok(endpoints);
            }
        }
    }

    fn described(&self, repair: &RepairSettings) -> Option<Endpoint> {
        unlisted::described(repair, true)
    }

    async fn page(&self, listing: Listing<'_>) -> ApiResult<Page> {
        // Paddle does not say whether the ends are included.
        let margin = TimeDelta::seconds(1);
        let time = |at: DateTime<Utc>| at.to_rfc3339_opts(SecondsFormat::Secs, true);
        let request = self
            .list("/notifications", listing.page)
            .query("notification_setting_id", &listing.endpoint.id)
            .query("from", time(listing.since - margin))
            .query("to", time(listing.until + margin));
        let response = self.send(request, "notification.read").await?;
        let list: List<Notification<'_>> = response.json()?;
        let next = list.next(|notification| &notification.id, listing.page)?;
        let originals = list
            .data
            .iter()
            .filter(|notification| notification.origin.as_deref() != Some("replay"));
        Ok(Page {
            events: originals
                .map(Notification::listed)
                .collect::<Result<_, _>>()?,
            next,
        })
    }

    async fn resend(&self, _: &Endpoint, event: &Listed) -> ApiResult<EventResult<()>> {
        let request = self
            .client
            .post(format!("/notifications/{}/replay", encoded(&event.handle)));
        let Err(error) = self.send(request, "notification.write").await else {
            return Ok(EventResult::Done(()));
        };
        match error.kind() {
            ErrorKind::NotFound => Ok(gone()),
            _ if code(&error).is_some_and(|code| code == "notification_cannot_replay") => Ok(
                EventResult::Later("Paddle is still trying to deliver it".into()),
            ),
            ErrorKind::Refused => Ok(EventResult::Later(error.to_string())),
            _ => Err(error),
        }
    }

    async fn fetch(&self, _: &Endpoint, event: &Listed) -> ApiResult<EventResult<Webhook>> {
        let request = self
            .client
            .get(format!("/notifications/{}", encoded(&event.handle)));
        match self.send(request, "notification.read").await {
            Ok(response) => Ok(EventResult::Done(
                response.json::<One<'_>>()?.data.webhook(),
            )),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(gone()),
            Err(error) => Err(error),
        }
    }
}

fn gone<T>() -> EventResult<T> {
    EventResult::Never("Paddle no longer has the notification".into())
}

/// <https://developer.paddle.com/api-reference/about/errors>
fn code(error: &ApiError) -> Option<String> {
    let body: Value = error.response()?.json().ok()?;
    body["error"]["code"].as_str().map(str::to_owned)
}

#[derive(Deserialize)]
struct List<T> {
    data: Vec<T>,
    meta: Option<Meta>,
}

#[derive(Deserialize)]
struct Meta {
    pagination: Option<Pagination>,
}

/// Its link `next` is also there on the last page.
#[derive(Deserialize)]
struct Pagination {
    has_more: Option<bool>,
}

impl<T> List<T> {
    /// The `after` of the next page, given this page's own.
    fn next(
        &self,
        id: impl Fn(&T) -> &String,
        after: Option<&str>,
    ) -> Result<Option<String>, ApiError> {
        let has_more = self
            .meta
            .as_ref()
            .and_then(|meta| meta.pagination.as_ref()?.has_more);
        match self
            .data
            .last()
            .map(id)
            .filter(|_| has_more.unwrap_or(self.data.len() >= PER_PAGE))
        {
            Some(last) if Some(last.as_str()) == after => {
                Err(ApiError::unreadable("Paddle gave the same page twice"))
            }
            last => Ok(last.cloned()),
        }
    }
}

/// <https://developer.paddle.com/api-reference/notification-settings/list-notification-settings>
#[derive(Deserialize)]
struct Destination {
    id: String,
    r#type: Option<String>,
    destination: String,
    active: Option<bool>,
    subscribed_events: Option<Vec<EventType>>,
    traffic_source: Option<String>,
}

#[derive(Deserialize)]
struct EventType {
    name: String,
}

impl Destination {
    /// `None` if it is an e-mail address.
    fn endpoint(self) -> Option<Endpoint> {
        let disabled = match (self.active, self.traffic_source.as_deref()) {
            (Some(false), _) => Some("the destination is not active"),
            (_, Some("simulation")) => Some("the destination gets only simulated events"),
            _ => None,
        };
        self.r#type
            .is_none_or(|kind| kind == "url")
            .then(|| Endpoint {
                id: self.id,
                url: self.destination,
                disabled: disabled.map(str::to_owned),
                events: self
                    .subscribed_events
                    .map(|events| events.into_iter().map(|event| event.name).collect()),
                ..Endpoint::default()
            })
    }
}

#[derive(Deserialize)]
struct One<'a> {
    #[serde(borrow)]
    data: Notification<'a>,
}

#[derive(Deserialize)]
struct Notification<'a> {
    id: String,
    r#type: String,
    origin: Option<String>,
    status: Option<String>,
    occurred_at: Timestamp,
    #[serde(borrow)]
    payload: &'a RawValue,
}

impl Notification<'_> {
    fn listed(&self) -> Result<Listed, ApiError> {
        let key = hookgate_providers::element(self.payload.get().as_bytes(), "/event_id");
        let key = key.and_then(|key| serde_json::from_str(key).ok());
        Ok(Listed {
            key: key.ok_or_else(|| {
                ApiError::unreadable("a notification in Paddle's list has no `event_id`")
            })?,
            event_type: Some(self.r#type.clone()),
            at: self.occurred_at.0,
            handle: self.id.clone(),
            webhook: Some(self.webhook()),
            trace: Trace::from_delivered(self.status.as_ref().map(|status| status == "delivered")),
        })
    }

    fn webhook(&self) -> Webhook {
        Webhook::json(self.payload.get().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use hookgate_config::{Mode, Settings};

    fn api_of(key: &str) -> Result<String, String> {
        let text = format!(
            "[source.s]\nprovider = 'paddle'\nsecrets = ['secret']\nrepair = {{ token = '{key}' }}"
        );
        let settings = Settings::from_toml(&text, &Default::default(), Mode::Dev)
            .map_err(|error| error.to_string())?;
        let repair = settings.sources["s"].repair.as_ref().unwrap();
        Ok(super::KIND.rules.default_api_url(repair)?)
    }

    #[test]
    fn api_key_prefix_selects_the_sandbox_or_live_api() {
        assert_eq!(
            api_of("pdl_sdbx_apikey_01").unwrap(),
            "https://sandbox-api.paddle.com"
        );
        assert_eq!(
            api_of("pdl_live_apikey_01").unwrap(),
            "https://api.paddle.com"
        );
        assert!(
            api_of("pdl_ntfset_01")
                .unwrap_err()
                .contains("belongs in `secrets`")
        );
    }
}
