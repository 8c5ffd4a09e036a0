//! Reads and lists Stripe's objects: <https://docs.stripe.com/api/pagination>.

use std::collections::{BTreeMap, HashSet};

use hookgate_base::objects::stripe::{
    account_in_events, is_api_path, key_livemode, object_path, object_type,
};
use hookgate_base::objects::{
    FetchError, FetchErrorKind, Fetched, ListedObject, ObjectPage, ObjectRef, Priority,
    ReadInterval, Scope,
};
use hookgate_config::Secret;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::errors::{described, missing_at, not_found};
use crate::api::ApiResult;
use crate::api::client::{ApiError, Client, ErrorKind, Request, Response};
use crate::providers::stripe::{Created, VERSION};

const PAGE_SIZE: usize = 100;
/// How many pages of deletion events are searched for an object that returns 404.
const MAX_DELETION_PAGES: usize = 10;
/// `/v2` does not exist in earlier API versions.
const FIRST_V2_VERSION: &str = "2024-09-30";

pub(super) struct StripeObjects {
    pub(super) client: Client,
    pub(super) key: Secret,
    pub(super) test_key: Option<Secret>,
    pub(super) version: Option<String>,
}

/// A JSON object whose values are not parsed, so that numbers keep all their digits.
type Fields = BTreeMap<String, Box<RawValue>>;

#[derive(Deserialize)]
struct List {
    data: Vec<Box<RawValue>>,
    has_more: bool,
}

#[derive(Deserialize)]
struct NestedList {
    has_more: bool,
    url: String,
}

#[derive(Deserialize)]
struct Summary {
    #[serde(default)]
    id: String,
    livemode: Option<bool>,
    deleted: Option<bool>,
}

impl StripeObjects {
    pub(super) fn livemodes(&self) -> Vec<bool> {
        match key_livemode(self.key.expose()) {
            Some(false) => vec![false],
            _ if self.test_key.is_some() => vec![true, false],
            _ => vec![true],
        }
    }

    pub(super) async fn get(
        &self,
        object: &ObjectRef,
        priority: Priority,
    ) -> Result<Fetched, FetchError> {
        let session = self.session(&object.scope, priority)?;
        let event: Value = serde_json::from_slice(&object.event).unwrap_or_default();
        let path = object_path(object, &event).ok_or_else(|| {
            FetchError::rejected(format!(
                "Stripe's API has no path for this {}",
                object.kind.escape_debug()
            ))
        })?;

        let response = match session.send(session.request(&path)).await {
            Ok(response) => response,
            Err(error) => return session.confirm_deletion(object, &event, error).await,
        };

        let mut read = response.read_interval();
        if response.json::<Summary>()?.deleted == Some(true) {
            return Ok(Fetched { data: None, read });
        }
        let data = session.complete_lists(response.json()?, &mut read).await?;
        Ok(Fetched {
            data: Some(data),
            read,
        })
    }

    /// A cursor has the form `INDEX:ID`. The index selects one of the type's lists, and the id is empty at its start.
    pub(super) async fn list(
        &self,
        kind: &str,
        scope: &Scope,
        cursor: Option<&str>,
    ) -> Result<ObjectPage, FetchError> {
        let (index, after) = cursor
            .and_then(|cursor| cursor.split_once(':'))
            .unwrap_or_default();
        let index: usize = index.parse().unwrap_or_default();
        let after = (!after.is_empty()).then_some(after);
        let lists = object_type(kind).map(|kind| kind.lists).unwrap_or_default();
        let path = lists.get(index).ok_or_else(|| {
            FetchError::rejected(format!("Stripe can't list all objects of the type {kind}"))
        })?;

        let session = self.session(scope, Priority::Background)?;
        let (list, mut read) = match session.page(session.request(path), after).await {
            Ok(page) => page,
            Err(error) if after.is_some() && is_resource_missing(&error) => {
                return Err(described(error, FetchErrorKind::InvalidCursor, ""));
            }
            Err(error) => return Err(error.into()),
        };

        let next = match list.next_id()? {
            Some(id) if Some(id.as_str()) == after => return Err(repeated_page().into()),
            Some(id) => Some(format!("{index}:{id}")),
            None if index + 1 < lists.len() => Some(format!("{}:", index + 1)),
            None => None,
        };

        let mut objects = Vec::new();
        for data in list.data {
            let Summary { id, livemode, .. } = parse(&data)?;
            let livemode = livemode.or(key_livemode(session.key)).unwrap_or(true);
            // Events about a connected account belong to that account, although the platform lists it.
            let owner = if kind == "account" {
                Some(id.as_str())
            } else {
                scope.account.as_deref()
            };
            let account = account_in_events(kind, owner, livemode);

            let data = session.complete_lists(data, &mut read).await?;
            objects.push(ListedObject {
                cursor: format!("{index}:{id}"),
                id,
                account,
                data,
            });
        }
        Ok(ObjectPage {
            objects,
            next,
            read,
        })
    }

    /// Never uses a key of the other mode: a product or coupon can have the same id in both.
    fn session<'a>(
        &'a self,
        scope: &'a Scope,
        priority: Priority,
    ) -> Result<Session<'a>, FetchError> {
        let key = match (
            scope.livemode,
            key_livemode(self.key.expose()),
            &self.test_key,
        ) {
            (Some(false), _, Some(test_key)) => test_key,
            (Some(false), Some(true), None) => {
                let kind = match scope.account {
                    Some(_) => FetchErrorKind::NoTestKey,
                    None => FetchErrorKind::Rejected,
                };
                return Err(FetchError::new(
                    kind,
                    "the object is in Stripe's test mode, and the source has only a live key: set `api.test_token`",
                ));
            }
            (Some(true), Some(false), _) => {
                return Err(FetchError::rejected(
                    "the object is in Stripe's live mode, and the source has only a test key: set `api.token` to a live key",
                ));
            }
            _ => &self.key,
        };
        Ok(Session {
            client: &self.client,
            key: key.expose(),
            account: scope.account.as_deref(),
            version: self.version.as_deref().or(scope.api_version.as_deref()),
            priority,
        })
    }
}

/// What all requests for one object or page have in common.
struct Session<'a> {
    client: &'a Client,
    key: &'a str,
    account: Option<&'a str>,
    version: Option<&'a str>,
    priority: Priority,
}

impl Session<'_> {
    /// <https://docs.stripe.com/connect/authentication>, <https://docs.stripe.com/context>
    fn request(&self, path: &str) -> Request<'_> {
        let is_v2 = path.starts_with("/v2/");
        let mut request = self.client.get(path).bearer(self.key);

        let version = if is_v2 {
            self.version
                .filter(|version| *version >= FIRST_V2_VERSION)
                .or(Some(VERSION))
        } else {
            self.version
        };
        if let Some(version) = version {
            request = request.header("stripe-version", version);
        }

        match self.account {
            Some(context) if is_v2 || context.contains('/') => {
                request.header("stripe-context", context)
            }
            Some(account) => request.header("stripe-account", account),
            None => request,
        }
    }

    async fn send(&self, request: Request<'_>) -> ApiResult<Response> {
        if self.priority == Priority::Background {
            self.client.wait_for_background_turn().await?;
        }
        // Stripe's limits are per second, and its 429 responses may have no `Retry-After`.
        request.retried_at_limit().send().await
    }

    async fn page(
        &self,
        request: Request<'_>,
        after: Option<&str>,
    ) -> ApiResult<(List, ReadInterval)> {
        let request = request
            .query("limit", PAGE_SIZE)
            .cursor("starting_after", after);
        let response = self.send(request).await?;
        Ok((response.json()?, response.read_interval()))
    }

    /// Replaces each truncated list in `object` with all its items, and extends `read` to the last request.
    async fn complete_lists(
        &self,
        object: Box<RawValue>,
        read: &mut ReadInterval,
    ) -> ApiResult<Box<RawValue>> {
        let mut fields: Fields = parse(&object)?;
        let mut has_changed = false;
        for field in fields.values_mut() {
            let Some(path) = truncated_list_path(field) else {
                continue;
            };
            let items = self.all_items(&path, read).await?;

            let mut list: Fields = parse(field)?;
            list.insert("data".to_owned(), serialize(&items)?);
            list.insert("has_more".to_owned(), serialize(&false)?);
            *field = serialize(&list)?;
            has_changed = true;
        }

        if has_changed {
            serialize(&fields)
        } else {
            Ok(object)
        }
    }

    async fn all_items(
        &self,
        path: &str,
        read: &mut ReadInterval,
    ) -> ApiResult<Vec<Box<RawValue>>> {
        if !is_api_path(path) {
            return Err(ApiError::unreadable(
                "the URL of a nested list is not a path of Stripe's API",
            ));
        }

        let mut items = Vec::new();
        let mut after: Option<String> = None;
        let mut cursors = HashSet::new();
        loop {
            let (page, page_read) = match self.page(self.request(path), after.as_deref()).await {
                Err(error) if is_resource_missing(&error) => {
                    return Err(ApiError::new(
                        ErrorKind::Unavailable,
                        "a Stripe object changed while its nested list was being read",
                    ));
                }
                result => result?,
            };
            read.latest = read.latest.max(page_read.latest);
            after = page.next_id()?;
            items.extend(page.data);

            let Some(id) = &after else {
                return Ok(items);
            };
            if !cursors.insert(id.clone()) {
                return Err(repeated_page());
            }
        }
    }

    /// A 404 is a deletion only if an event says so. Every other failure remains an error.
    async fn confirm_deletion(
        &self,
        object: &ObjectRef,
        event: &Value,
        error: ApiError,
    ) -> Result<Fetched, FetchError> {
        let Some(read) = missing_at(&error) else {
            return Err(error.into());
        };
        if object.is_deletion {
            return Ok(Fetched { data: None, read });
        }
        if !is_resource_missing(&error) {
            return Err(error.into());
        }

        match self.has_deletion_event(object, event).await {
            Ok(true) => Ok(Fetched { data: None, read }),
            Ok(false) => Err(not_found(error, read)),
            Err(search) if search.kind() == ErrorKind::Forbidden => {
                let advice = "let the API key read Events, so that hookgate can check whether the object was deleted";
                Err(described(error, FetchErrorKind::NotFound(read), advice))
            }
            Err(search) => Err(search.into()),
        }
    }

    /// Whether Stripe lists a deletion of the object since `event`. Waiting for the deletion's webhook would not work,
    /// because it may be queued behind this event.
    async fn has_deletion_event(&self, object: &ObjectRef, event: &Value) -> ApiResult<bool> {
        let kind = object_type(&object.kind).filter(|kind| kind.is_missing_once_deleted());
        let (Some(kind), Ok(created)) = (kind, Created::deserialize(&event["created"])) else {
            return Ok(false);
        };

        let mut request = self
            .request("/v1/events")
            .query("created[gte]", created.time().timestamp());
        for (index, event_type) in kind.deletion_events.iter().enumerate() {
            request = request.query(&format!("types[{index}]"), event_type);
        }

        let mut after: Option<String> = None;
        for _ in 0..MAX_DELETION_PAGES {
            let (page, _) = self.page(request.clone(), after.as_deref()).await?;
            for listed in &page.data {
                let listed: Value = parse(listed)?;
                let is_deletion = kind
                    .deletion_events
                    .iter()
                    .any(|name| listed["type"] == *name);
                if is_deletion && listed["data"]["object"]["id"] == object.id {
                    return Ok(true);
                }
            }

            after = page.next_id()?;
            if after.is_none() {
                break;
            }
        }
        Ok(false)
    }
}

impl List {
    /// The `starting_after` of the next page, if there is one.
    fn next_id(&self) -> ApiResult<Option<String>> {
        if !self.has_more {
            return Ok(None);
        }
        let last = self
            .data
            .last()
            .ok_or_else(|| ApiError::unreadable("Stripe returned an empty page with `has_more`"))?;
        Ok(Some(parse::<Summary>(last)?.id))
    }
}

fn truncated_list_path(field: &RawValue) -> Option<String> {
    if !field.get().starts_with('{') {
        return None;
    }
    let list: NestedList = serde_json::from_str(field.get()).ok()?;
    list.has_more.then_some(list.url)
}

/// A proxy's 404, or one for an unknown path, lacks this code: <https://docs.stripe.com/error-codes#resource-missing>.
fn is_resource_missing(error: &ApiError) -> bool {
    let body = error
        .response()
        .and_then(|response| response.json::<Value>().ok());
    body.is_some_and(|body| body["error"]["code"] == "resource_missing")
}

fn repeated_page() -> ApiError {
    ApiError::unreadable("Stripe returned the same page of a list twice")
}

fn parse<'a, T: Deserialize<'a>>(json: &'a RawValue) -> ApiResult<T> {
    serde_json::from_str(json.get())
        .map_err(|_| ApiError::unreadable("Stripe returned an object in an unexpected format"))
}

fn serialize(value: &impl Serialize) -> ApiResult<Box<RawValue>> {
    to_raw_value(value)
        .map_err(|_| ApiError::unreadable("a Stripe object can't be written as JSON"))
}
