//! Recognises interactions: the slash commands, clicks and form submissions of Slack and Discord.

use serde_json::Value;

pub fn is_interaction(provider: &str, body: &[u8]) -> bool {
    match provider {
        // The Events API sends JSON, and everything else is a form.
        "slack" => body.first().is_some_and(u8::is_ascii_alphabetic),
        // Only an interaction has a token for follow-up messages.
        "discord" => {
            serde_json::from_slice::<Value>(body).is_ok_and(|json| json["token"].is_string())
        }
        _ => false,
    }
}

/// Whether [`is_interaction`] can hold for this provider. It saves loading the bodies of other providers' requests.
pub fn has_interactions(provider: &str) -> bool {
    matches!(provider, "slack" | "discord")
}
