//! Reads Stripe's endpoints of `/v1` and its event destinations of `/v2` as one list.

use std::sync::atomic::Ordering::Relaxed;

use hookgate_base::locked;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Created, DESTINATIONS, Details, ENDPOINTS, Stripe};
use crate::api::client::{ApiError, ErrorKind};
use crate::api::{ApiResult, Endpoint};

impl Stripe {
    pub(super) async fn list_v1_and_v2(&self) -> ApiResult<Vec<Endpoint>> {
        let mut all = Vec::new();
        if !self.v2_lists_all.load(Relaxed) {
            let objects = self.all::<Value>(ENDPOINTS, "", &[]).await.map_err(|error| match error.kind() {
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
            match all
                .iter_mut()
                .find(|endpoint| endpoint.id == destination.id)
            {
                Some(same) => {
                    let details = Details {
                        is_v2: false,
                        ..Details::from_endpoint(&destination)
                    };
                    repeated += usize::from(
                        same.url == destination.url && Details::from_endpoint(same) == details,
                    );
                    // The time of the last change holds only for the state that comes with it.
                    let kept = if details.of_accounts {
                        json!(details)
                    } else {
                        same.details.take()
                    };
                    let url = if destination.url.is_empty() {
                        same.url.clone()
                    } else {
                        destination.url.clone()
                    };
                    *same = if details.is_thin {
                        destination
                    } else {
                        Endpoint {
                            url,
                            details: kept,
                            ..destination
                        }
                    };
                }
                None => all.push(destination),
            }
        }
        self.v2_lists_all
            .fetch_or(of_v1 > 0 && repeated == of_v1, Relaxed);
        // `accounts` is meant for the Connect endpoint. If a URL has none, the option is taken at its word.
        let connect = all
            .iter()
            .filter(|endpoint| Details::from_endpoint(endpoint).of_accounts);
        let connect: Vec<String> = connect.map(|endpoint| endpoint.url.clone()).collect();
        for endpoint in all
            .iter_mut()
            .filter(|it| !self.repair.accounts.is_empty() && !connect.contains(&it.url))
        {
            endpoint.details["of_accounts"] = true.into();
        }
        locked(&self.versions).retain(|id, _| all.iter().any(|endpoint| endpoint.id == *id));
        Ok(all)
    }

    async fn destinations(&self) -> Result<Vec<Endpoint>, ApiError> {
        let include = [("include[0]".to_owned(), "webhook_endpoint.url".to_owned())];
        let objects = match self.all::<Value>(DESTINATIONS, "", &include).await {
            // Snapshot events need no `/v2`. But a destination that was seen must not seem to be gone.
            Err(error) if is_lasting(&error) && !self.has_v2.load(Relaxed) => {
                tracing::debug!(%error, "Stripe does not list event destinations, so thin events are not compared");
                return Ok(Vec::new());
            }
            objects => objects?,
        };
        self.has_v2.store(true, Relaxed);
        objects
            .iter()
            .filter(|it| it["webhook_endpoint"].is_object())
            .map(|it| endpoint(it, true))
            .collect()
    }
}

/// Reads an endpoint of `/v1` or a destination of `/v2`: <https://docs.stripe.com/api/webhook_endpoints/object>,
/// <https://docs.stripe.com/api/v2/core/event-destinations/object>.
pub(super) fn endpoint(object: &Value, is_v2: bool) -> Result<Endpoint, ApiError> {
    let text = |places: &[&str]| {
        places
            .iter()
            .find_map(|place| object.pointer(place)?.as_str())
            .map(str::to_owned)
    };
    let (Some(id), Ok(types)) = (
        text(&["/id"]),
        Vec::<String>::deserialize(&object["enabled_events"]),
    ) else {
        return Err(ApiError::unreadable(
            "Stripe's answer has an endpoint without `id` or `enabled_events`",
        ));
    };
    // `/v1` shows a Connect endpoint by its application. The scopes of `/v2` were renamed in 2026.
    let scopes = object["events_from"]
        .as_array()
        .map_or(&[][..], Vec::as_slice);
    let has = |names: [&str; 2]| {
        names
            .iter()
            .any(|name| scopes.iter().any(|scope| scope == name))
    };
    let of_accounts = has(["@accounts", "other_accounts"])
        || object["application"].is_string()
        || object["connect"] == true;
    Ok(Endpoint {
        id,
        url: text(&["/url", "/webhook_endpoint/url"]).unwrap_or_default(),
        disabled: text(&["/status_details/disabled/reason", "/status"])
            .filter(|_| object["status"] == "disabled"),
        events: Some(types.clone()),
        created_at: Created::deserialize(&object["created"])
            .ok()
            .map(Created::time),
        scope: u8::from(of_accounts) + 2 * u8::from(object["event_payload"] == "thin"),
        changed_at: Created::deserialize(&object["updated"])
            .ok()
            .map(Created::time),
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

/// Whether the key or the server lacks what was asked for.
fn is_lasting(error: &ApiError) -> bool {
    !matches!(error.kind(), ErrorKind::Limited | ErrorKind::Unavailable)
        || error.status() == Some(501)
}
