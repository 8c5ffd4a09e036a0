//! Lists the known event names of each provider. The lists for Stripe, GitHub and GitLab are complete, and the list for
//! Shopify is partial. For all other providers, only the event names of their sample requests are known.
//!
//! The lists have one object or event per line, followed by its actions. Retired event names stay listed, because
//! accounts on an older API version still receive those events.
//!
//! - `stripe.txt`: the event types in Stripe's own Node packages, versions 8 to 23 with their previews. The names of
//!   Stripe's "thin events" begin with `v1.` or `v2.`. <https://docs.stripe.com/api/events/types> A `?` marks
//!   those that version 23 lacks, to which not every account can subscribe.
//! - `github.txt`: the OpenAPI descriptions of GitHub's webhooks, for github.com, Enterprise Cloud and Enterprise
//!   Server 3.14 to 3.19. <https://github.com/octokit/openapi-webhooks>
//! - `gitlab.txt`: <https://docs.gitlab.com/user/project/integrations/webhook_events/>
//! - `shopify.txt`: only the common topics.
//!   <https://shopify.dev/docs/api/admin-graphql/latest/enums/WebhookSubscriptionTopic>

use hookgate_providers::Provider;

/// Returns the provider's known event names, and whether that list was complete when it was written.
pub(super) fn events(provider: &Provider) -> (Vec<String>, bool) {
    let (names, is_complete) = marked(provider);
    (
        names
            .iter()
            .map(|name| name.trim_end_matches('?').to_owned())
            .collect(),
        is_complete,
    )
}

/// The event types that the provider with this name offers to every account.
pub fn current(provider: &str) -> Vec<String> {
    let names = hookgate_providers::find(provider)
        .into_iter()
        .flat_map(|provider| marked(provider).0);
    names.filter(|name| !name.ends_with('?')).collect()
}

fn marked(provider: &Provider) -> (Vec<String>, bool) {
    let list = match provider.name {
        "stripe" => include_str!("stripe.txt"),
        "github" => include_str!("github.txt"),
        "gitlab" => include_str!("gitlab.txt"),
        "shopify" => include_str!("shopify.txt"),
        _ => "",
    };
    let (between, is_complete) = if provider.name == "shopify" {
        ('/', false)
    } else {
        ('.', !list.is_empty())
    };
    let written = list.lines().flat_map(|line| {
        let (object, actions) = line.split_once(':').unwrap_or((line, ""));
        let plain = actions.trim().is_empty().then(|| object.to_owned());
        actions
            .split_whitespace()
            .map(move |action| format!("{object}{between}{action}"))
            .chain(plain)
    });
    let samples = provider
        .samples
        .iter()
        .map(|sample| sample.event.to_owned());
    (written.chain(samples).collect(), is_complete)
}

/// Returns the event types that GitLab sends when its `X-Gitlab-Event` header is `value`. The list is empty if the
/// provider is not GitLab, or if `value` does not end in ` Hook`.
pub(super) fn under_header(provider: &Provider, value: &str) -> Vec<String> {
    let Some(name) = value
        .strip_suffix(" Hook")
        .filter(|_| provider.name == "gitlab")
    else {
        return Vec::new();
    };
    let name = name.to_lowercase().replace(' ', "_");
    let kinds = match name.as_str() {
        "issue" => vec!["issue", "work_item"],
        "job" => vec!["build"],
        "member" => vec!["user_*_group"],
        "project" => vec!["project_*"],
        "resource_access_token" => vec!["access_token"],
        "subgroup" => vec!["subgroup_*"],
        name => vec![name],
    };
    kinds
        .into_iter()
        .flat_map(|kind| [kind.to_owned(), format!("{kind}.*")])
        .collect()
}

/// Returns advice if `pattern` is a name that the provider uses for something other than an event type, such as Slack's
/// `message.channels`.
pub(super) fn advice(provider: &Provider, pattern: &str) -> Option<&'static str> {
    match provider.name {
        // <https://docs.slack.dev/reference/events/message.channels>
        "slack" if pattern.starts_with("message.") => {
            Some("write \"message\", and select by /event/channel_type with `when`")
        }
        "shopify" if pattern.contains('_') && !pattern.contains(char::is_lowercase) => {
            Some("write the topic as in X-Shopify-Topic, such as \"orders/create\"")
        }
        "gitlab" if pattern.contains(' ') => {
            Some("write the body's `object_kind` or `event_name`, such as \"issue\"")
        }
        _ => None,
    }
}
