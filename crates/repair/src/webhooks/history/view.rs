//! The history of a source's webhooks, as operators see it.

use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{History, Owner, Span};

/// How many spans of each webhook are shown.
const MAX_SHOWN_SPANS: usize = 10;

/// A period during which a webhook's settings at the provider are known to have been unchanged. The webhook was edited
/// between two such periods.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct WebhookState {
    /// The provider's id for the webhook endpoint.
    pub endpoint: String,
    pub since: Stamp,
    pub until: Stamp,
    /// A description of where the webhook's URL pointed.
    pub led_to: String,
    pub enabled: bool,
    /// The event types that the webhook subscribed to.
    pub events: Vec<String>,
}

impl History {
    /// Leaves out the webhooks that have never been the source's.
    pub(crate) fn shown(&self) -> Vec<WebhookState> {
        let mut shown = Vec::new();
        for hook in self
            .hooks
            .iter()
            .filter(|hook| hook.own_spans().next().is_some())
        {
            for Span {
                since,
                until,
                state,
            } in &hook.spans[hook.spans.len().saturating_sub(MAX_SHOWN_SPANS)..]
            {
                let led_to = match &state.owner {
                    Owner::Here if state.path.is_empty() => {
                        "this source, as its options say".to_owned()
                    }
                    Owner::Here => "this source".to_owned(),
                    Owner::Unclear => format!("{}, which may be this source", state.origin),
                    Owner::Renamed => "another name of this source".to_owned(),
                    Owner::Source(name) => format!("the source {name}"),
                    Owner::Stranger => state.origin.clone(),
                    Owner::Nobody => "nowhere: it was deleted".to_owned(),
                };
                shown.push(WebhookState {
                    endpoint: hook.id.clone(),
                    since: Stamp(*since),
                    until: Stamp(*until.max(since)),
                    led_to,
                    enabled: state.is_enabled && state.owner != Owner::Nobody,
                    events: state.types.iter().map(ToString::to_string).collect(),
                });
            }
        }
        shown
    }
}
