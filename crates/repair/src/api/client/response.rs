//! Reads a response of a provider's API: its time, its link to the next page and its JSON. This module does no I/O.

use std::time::Duration;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use hookgate_base::objects::ReadInterval;
use http::{HeaderMap, StatusCode, header};
use serde::Deserialize;

use super::{ApiError, MAX_DATE_LAG, error};

/// It has no `Debug`, because it holds payloads.
#[derive(Clone)]
pub struct Response {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// The request's method, host and path.
    pub(super) asked: String,
    /// How long the request took.
    pub(super) elapsed: Duration,
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// When it was sent, by the provider's clock if it tells.
    pub(crate) fn date(&self) -> DateTime<Utc> {
        error::date(&self.headers).unwrap_or_else(Utc::now)
    }

    /// When the provider read what this response contains.
    pub(crate) fn read_interval(&self) -> ReadInterval {
        let date = self.date();
        ReadInterval {
            earliest: date - self.elapsed,
            latest: date + MAX_DATE_LAG,
        }
    }

    /// The link to the next page in the header `Link`: <https://www.rfc-editor.org/rfc/rfc8288#section-3>.
    pub(crate) fn next_link(&self) -> Option<&str> {
        let values = self
            .headers
            .get_all(header::LINK)
            .into_iter()
            .filter_map(|value| value.to_str().ok());
        let is_next = |relations: &str| {
            relations
                .split([' ', '"', ','])
                .any(|it| it.eq_ignore_ascii_case("next"))
        };
        values.flat_map(|value| value.split('<')).find_map(|link| {
            let (target, parameters) = link.split_once('>')?;
            let mut parameters = parameters
                .split(';')
                .filter_map(|parameter| parameter.split_once('='));
            parameters
                .any(|(name, value)| name.trim().eq_ignore_ascii_case("rel") && is_next(value))
                .then_some(target)
        })
    }

    /// The error names the field, and quotes no value.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, ApiError> {
        serde_json::from_slice(&self.body).map_err(|error| {
            let what = if error.is_data() {
                let traced = serde_path_to_error::deserialize::<_, T>(
                    &mut serde_json::Deserializer::from_slice(&self.body),
                );
                let path = traced
                    .err()
                    .map(|error| error.path().to_string())
                    .unwrap_or_default();
                let text = error.to_string();
                match text
                    .strip_prefix("missing field ")
                    .and_then(|rest| rest.split(' ').next())
                {
                    Some(field) => format!("lacks {field}"),
                    None if path == "." => "has an unexpected form".to_owned(),
                    None => format!("has an unexpected value at `{}`", path.escape_debug()),
                }
            } else {
                "is not JSON".to_owned()
            };
            ApiError::unreadable(format!("the answer to {} {what}", self.asked))
                .advise("check that `repair.api_url` is the address of the provider's API")
        })
    }
}
