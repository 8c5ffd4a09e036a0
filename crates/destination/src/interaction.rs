//! Decides how to forward interactions: the slash commands, clicks and form submissions of Slack and Discord.
//!
//! Unlike an event, an interaction is sent only once, so applications don't guard against duplicates. `retry_safety.rs`
//! therefore holds one that may have run, instead of retrying it.

pub(super) use hookgate_base::interaction::is_interaction;
use hookgate_config::{ForwardSettings, Method, Signing};
use hookgate_net::Refusal;

/// Whether the destination was written to be called by the provider, and nothing says that it can handle duplicates. An
/// application that verifies hookgate's own signature is expected to deduplicate by `webhook-id`.
pub(super) fn expects_no_duplicates(forward: &ForwardSettings) -> bool {
    let repeats = &forward.repeats;
    let is_safe_to_retry =
        repeats.idempotent || repeats.lookup.is_some() || repeats.method == Method::Put;
    let gets_original_request = forward.is_http()
        && forward.transform.is_none()
        && !matches!(forward.signing, Signing::StandardWebhooks { .. });

    (forward.respond || gets_original_request) && forward.batch.is_none() && !is_safe_to_retry
}

/// Whether a listener may have run although the response normally rules that out. If a listener does not call `ack()`
/// within three seconds, Bolt responds with 404 and lets it continue:
/// <https://github.com/slackapi/bolt-js/blob/main/src/receivers/HTTPModuleFunctions.ts>.
pub(super) fn may_be_unacknowledged(refusal: &Refusal) -> bool {
    refusal.status == 404 && !refusal.is_by_rule
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_clicks_are_interactions_and_events_are_not() {
        let mut interactions = Vec::new();
        for provider in ["slack", "discord", "twilio", "github"] {
            for sample in hookgate_providers::find(provider).unwrap().samples {
                let (_, body) = sample.render("1", 0);
                if is_interaction(provider, &body) {
                    interactions.push((provider, sample.event));
                }
            }
        }
        assert_eq!(
            interactions,
            [
                ("slack", "block_actions"),
                ("slack", "/deploy"),
                ("discord", "2")
            ]
        );
    }
}
