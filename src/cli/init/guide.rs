//! Setup instructions for each provider: where to paste the URL, which events to select, and where to get the secret.

use hookgate_providers::Provider;

/// Instructions for setting up webhooks with one provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Guide {
    /// The provider's name, as given to `init` and written in the configuration. "hmac" stands for any sender that is
    /// not built in.
    pub(super) name: &'static str,
    /// Where to paste the webhook URL in the provider's settings.
    pub(super) paste: &'static str,
    /// Advice on which event types to subscribe to.
    pub(super) events: &'static str,
    pub(super) secret: SecretOrigin,
}

/// Where the secret comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SecretOrigin {
    /// The provider lets the receiver choose the secret, so `init` generates one.
    Ours(Form),
    /// The provider generates the secret. The text says where the user finds it.
    Theirs(&'static str),
}

/// The format of a generated secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Hex,
    Whsec,
}

const GUIDES: &[Guide] = &[
    Guide {
        name: "github",
        paste: "Repository or organisation > Settings > Webhooks > Add webhook: payload URL, content type application/json, and the secret from .env",
        events: "\"Let me select individual events\": the events that your handlers need, such as \
                 Pushes, Issues, Pull requests",
        secret: SecretOrigin::Ours(Form::Hex),
    },
    Guide {
        name: "stripe",
        paste: "Workbench > Webhooks > Add destination > Webhook endpoint (or: stripe listen --forward-to URL)",
        events: "the events that your handlers need, such as invoice.paid, customer.subscription.updated",
        secret: SecretOrigin::Theirs(
            "Workbench > Webhooks > your endpoint > Signing secret (whsec_...)",
        ),
    },
    Guide {
        name: "shopify",
        paste: "your app's configuration (shopify.app.toml, [webhooks] subscriptions), or Settings > Notifications > Webhooks in the store's admin",
        events: "the topics that your handlers need, such as orders/create",
        secret: SecretOrigin::Theirs(
            "the app's client secret; for webhooks made in the admin, the value shown below their list",
        ),
    },
    Guide {
        name: "slack",
        paste: "api.slack.com/apps > your app > Event Subscriptions > Request URL (hookgate answers its challenge)",
        events: "bot events such as message.channels, app_mention; interactivity and slash commands take the same URL",
        secret: SecretOrigin::Theirs(
            "api.slack.com/apps > your app > Basic Information > Signing Secret",
        ),
    },
    Guide {
        name: "standard-webhooks",
        paste: "the sender's webhook settings: endpoint URL; enter the secret from .env, or copy the sender's own secret to .env",
        events: "the events that your handlers need",
        secret: SecretOrigin::Ours(Form::Whsec),
    },
    Guide {
        name: "api",
        paste: "your services and agents: they post to this URL plus /OPERATION, with the secret from .env as `Authorization: Bearer` and an Idempotency-Key",
        events: "the operation in the URL is the event type, such as charge",
        secret: SecretOrigin::Ours(Form::Hex),
    },
    Guide {
        name: "token",
        paste: "your script or CI job: it posts to this URL with `Authorization: Bearer` and the secret from .env",
        events: "the body's field `type` is the event type; an Idempotency-Key makes a repeated request run once",
        secret: SecretOrigin::Ours(Form::Hex),
    },
    Guide {
        name: "hmac",
        paste: "the sender's webhook settings; then describe in [source.NAME.hmac] how it signs, and check the guesses for `delivery_id` and `event_type`",
        events: "the events that your handlers need",
        secret: SecretOrigin::Ours(Form::Hex),
    },
];

/// The guide for "hmac" or a built-in provider. A provider that is not in `GUIDES` gets a generic guide with a link to
/// its documentation.
pub(super) fn guide(name: &str, provider: Option<&'static Provider>) -> Option<Guide> {
    let written = GUIDES.iter().find(|guide| guide.name == name).copied();
    written.or(provider.map(|provider| Guide {
        name: provider.name,
        paste: "the provider's webhook settings",
        events: "the events that your handlers need",
        secret: SecretOrigin::Theirs(provider.docs),
    }))
}

/// Commands that let a provider reach a gateway on the user's own machine.
pub(super) fn tunnels(port: u16) -> [(&'static str, String); 4] {
    [
        (
            "cloudflared",
            format!("cloudflared tunnel --url http://127.0.0.1:{port}"),
        ),
        ("ngrok", format!("ngrok http {port}")),
        ("tailscale", format!("tailscale funnel {port}")),
        (
            "ssh",
            format!("ssh -R 80:127.0.0.1:{port} nokey@localhost.run"),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_guide_is_for_a_known_provider() {
        for guide in GUIDES {
            assert!(
                guide.name == "hmac" || hookgate_providers::find(guide.name).is_some(),
                "{}",
                guide.name
            );
        }
    }
}
