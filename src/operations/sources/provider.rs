//! Describes a source's provider in API responses. The field names match `hookgate providers show --json`.

use hookgate_providers::Provider;
use schemars::JsonSchema;
use serde::Serialize;

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "ProviderFacts")]
pub(crate) struct Facts {
    title: &'static str,
    /// The URL of the provider's webhook documentation.
    docs: &'static str,
    /// How long the provider waits for the answer.
    ack_deadline_seconds: u64,
    resends_automatically: bool,
    /// How long after the first try the provider may still send an event again.
    retry_horizon_seconds: u64,
    /// The names of the sample events that are available to `hookgate send`.
    samples: Vec<&'static str>,
    /// Notes on this provider's unusual behaviour.
    quirks: &'static str,
}

impl From<Provider> for Facts {
    fn from(provider: Provider) -> Self {
        Self {
            title: provider.title,
            docs: provider.docs,
            ack_deadline_seconds: provider.ack_deadline.as_secs(),
            resends_automatically: provider.resends_automatically,
            retry_horizon_seconds: provider.retry_horizon.as_secs(),
            samples: provider.samples.iter().map(|sample| sample.event).collect(),
            quirks: provider.quirks,
        }
    }
}
