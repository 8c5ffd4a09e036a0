//! `[traces]`: which deliveries are traced, and where the traces go.

use reqwest::Url;
use serde::{Deserialize, Serialize};

use super::config_error::Complaints;
use super::forward::{Auth, StaticHeader, as_optional_text, as_shown, http_url};
use super::secret::Keyring;

/// `[traces]`: OpenTelemetry traces of deliveries.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Traces {
    /// The base URL of a collector that takes OTLP over HTTP. If `None`, nothing is traced.
    #[serde(serialize_with = "as_optional_text", skip_serializing_if = "Option::is_none")]
    pub otlp: Option<Url>,
    /// Credentials for the collector, sent in the `authorization` header.
    #[serde(serialize_with = "as_shown", skip_serializing_if = "Option::is_none")]
    pub auth: Option<StaticHeader>,
    /// The fraction of deliveries that are traced, from 0 to 1. A sampling decision in the sender's `traceparent` takes
    /// precedence.
    pub sample: f64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table of settings")]
pub(super) struct TracesSettings {
    otlp: Option<String>,
    auth: Option<Auth>,
    sample: f64,
}

impl TracesSettings {
    pub(super) fn resolve(self, keyring: &Keyring<'_>, complaints: &mut Complaints) -> Traces {
        if !(0.0..=1.0).contains(&self.sample) {
            complaints.push(format!("`traces.sample` is {}: write a share from 0 to 1, such as 0.1", self.sample));
        }
        Traces {
            otlp: self.otlp.and_then(|text| complaints.take(http_url("traces", "otlp", &text))),
            auth: self.auth.and_then(|auth| complaints.take(auth.resolve("traces", keyring))),
            sample: self.sample,
        }
    }
}
