//! Reads an object of any provider from the URL in `api.object_url`.

use hookgate_base::objects::{
    FetchError, FetchErrorKind, Fetched, ObjectRef, PlaceholderError, fill_template, text_at,
};
use hookgate_config::SourceApiSettings;
use hookgate_providers::element;
use hookgate_store::sql::effects::derived_keys::MAX_READABLE_BYTES;
use serde_json::value::RawValue;

use super::errors::{described, inaccessible, is_expected, missing_at};
use crate::api::client::{Client, Response};
use crate::api::{ApiResult, ProviderApi};

/// An ordering key is cut at a character boundary when it is stored, so a longer one may have been cut.
const MAX_ORDERING_KEY_BYTES: usize = MAX_READABLE_BYTES - 4;
const NOT_FOUND_ADVICE: &str = "this does not prove a deletion; if it continues, check that `api.object_url` fits this \
    type of event, and that the API key is for the account that sent it";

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
                    _ if is_expected(&error, object) => Err(inaccessible(error)),
                    Some(read) => Err(described(
                        error,
                        FetchErrorKind::NotFound(read),
                        NOT_FOUND_ADVICE,
                    )),
                    None => Err(error.into()),
                };
            }
        };

        let pointer = self.settings.object_pointer.as_deref().unwrap_or_default();
        let data = object_at(response.json()?, pointer).ok_or_else(|| {
            FetchError::rejected("the provider's API returned no JSON object: check `api.object_url` and `api.object_pointer`")
        })?;
        Ok(Fetched {
            data: Some(data),
            read: response.read_interval(),
        })
    }

    fn url(&self, object: &ObjectRef) -> Result<String, FetchError> {
        let is_ordering_key = object.kind.is_empty();
        if is_ordering_key && self.template.contains("{id}") && may_be_altered(&object.id) {
            return Err(FetchError::rejected(format!(
                "the ordering key is longer than {MAX_ORDERING_KEY_BYTES} bytes or has a NUL character, so it may not be \
                 the object's exact id: use a JSON pointer instead of {{id}} in `api.object_url`"
            )));
        }

        let value_of = |name: &str| match name {
            "id" => Some(object.id.clone()),
            "type" => Some(object.kind.clone()),
            pointer => text_at(&object.event, pointer),
        };
        fill_template(&self.template, value_of).map_err(|PlaceholderError { name }| {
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

/// Whether storing this ordering key may have changed it. See [`hookgate_store::hashes::storable_key`].
fn may_be_altered(ordering_key: &str) -> bool {
    ordering_key.len() > MAX_ORDERING_KEY_BYTES || ordering_key.contains('\u{2400}')
}

fn object_at(response: &RawValue, pointer: &str) -> Option<Box<RawValue>> {
    let object = element(response.get().as_bytes(), pointer).filter(|it| it.starts_with('{'))?;
    RawValue::from_string(object.to_owned()).ok()
}
