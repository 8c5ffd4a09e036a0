//! Reads an object of any provider from the URL in `api.object_url`.

use std::collections::HashMap;

use hookgate_base::objects::{FetchError, Fetched, ObjectRef, fill_template};
use hookgate_config::SourceApiSettings;
use serde_json::Value;
use serde_json::value::RawValue;

use super::errors::{missing_at, not_found};
use crate::api::client::{Client, Response};
use crate::api::{ApiResult, ProviderApi};

pub(super) struct TemplateObjects {
    pub(super) client: Client,
    pub(super) template: String,
    pub(super) settings: SourceApiSettings,
    /// Authenticates the requests if `api` has no credentials of its own.
    pub(super) repair: Option<Box<dyn ProviderApi>>,
}

impl TemplateObjects {
    pub(super) async fn get(&self, object: &ObjectRef) -> Result<Fetched, FetchError> {
        let url = self.url(object)?;
        let response = match self.send(&url).await {
            Ok(response) => response,
            Err(error) => {
                return match missing_at(&error) {
                    Some(read) if object.is_deletion => Ok(Fetched { data: None, read }),
                    Some(read) => Err(not_found(error, read)),
                    None => Err(error.into()),
                };
            }
        };

        let pointer = self.settings.object_pointer.as_deref().unwrap_or_default();
        let data = object_at(response.json()?, pointer).ok_or_else(|| {
            FetchError::rejected("the provider's API returned no JSON object: check `api.object_url` and `api.object_pointer`")
        })?;
        Ok(Fetched {
            data: Some(data.to_owned()),
            read: response.read_interval(),
        })
    }

    fn url(&self, object: &ObjectRef) -> Result<String, FetchError> {
        let value_of = |name: &str| match name {
            "id" => Some(object.id.clone()),
            "type" => Some(object.kind.clone()),
            pointer => event_field(&object.event, pointer),
        };
        fill_template(&self.template, value_of).map_err(|name| {
            FetchError::rejected(format!("the event has no usable value for {{{name}}} in `api.object_url`: correct the URL, or exclude this event type"))
        })
    }

    async fn send(&self, url: &str) -> ApiResult<Response> {
        if let Some(repair) = &self.repair {
            return repair.get_url(url).await;
        }

        let mut request = self.client.get(url);
        if let Some(auth) = &self.settings.auth {
            request = request.header(
                auth.name.as_str(),
                String::from_utf8_lossy(auth.value.as_bytes()),
            );
        } else if let Some(token) = &self.settings.token {
            let token = token.expose().trim();
            request = match &self.settings.token_header {
                Some(name) => request.hiding(token).header(name, token),
                None => request.bearer(token),
            };
        }
        request.send().await
    }
}

fn event_field(event: &[u8], pointer: &str) -> Option<String> {
    let event: Value = serde_json::from_slice(event).ok()?;
    match event.pointer(pointer)? {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Follows a JSON pointer without parsing numbers, so that they keep all their digits.
fn object_at<'a>(mut value: &'a RawValue, pointer: &str) -> Option<&'a RawValue> {
    for segment in pointer.split('/').skip(1) {
        value = if value.get().starts_with('[') {
            let items: Vec<&RawValue> = serde_json::from_str(value.get()).ok()?;
            items.get(segment.parse::<usize>().ok()?).copied()?
        } else {
            let mut fields: HashMap<String, &RawValue> = serde_json::from_str(value.get()).ok()?;
            fields.remove(&segment.replace("~1", "/").replace("~0", "~"))?
        };
    }
    value.get().starts_with('{').then_some(value)
}
