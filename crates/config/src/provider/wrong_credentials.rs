//! Recognizes credentials of the wrong kind, such as an API key instead of the signing secret, by their prefix. This
//! module does no I/O.
//!
//! `MISTAKES` lists only providers that generate the signing secret themselves. If users choose the secret, it may
//! begin with anything, so a prefix proves nothing.

/// Describes a credential that users mistake for the webhook secret. The fields are the provider's name, the
/// credential's prefixes, a description of the credential, and a description of the correct secret.
type Mistake = (
    &'static str,
    &'static [&'static str],
    &'static str,
    &'static str,
);

const MISTAKES: [Mistake; 7] = [
    (
        "stripe",
        &[
            "sk_test_", "sk_live_", "rk_test_", "rk_live_", "pk_test_", "pk_live_",
        ],
        "an API key",
        "the signing secret of the webhook endpoint, which begins with whsec_",
    ),
    (
        "stripe",
        &["we_", "acct_"],
        "the id of an endpoint or account",
        "the signing secret of the webhook endpoint, which begins with whsec_",
    ),
    (
        "slack",
        &["xoxb-", "xoxp-", "xapp-"],
        "a token",
        "the Signing Secret under Basic Information",
    ),
    (
        "shopify",
        &["shpat_", "shpca_", "shppa_"],
        "an access token",
        "the app's client secret",
    ),
    (
        "linear",
        &["lin_api_"],
        "an API key",
        "the webhook's signing secret",
    ),
    (
        "clerk",
        &["sk_test_", "sk_live_", "pk_test_", "pk_live_"],
        "an API key",
        "the endpoint's signing secret, whsec_…",
    ),
    (
        "resend",
        &["re_"],
        "an API key",
        "the webhook's signing secret, whsec_…",
    ),
];

/// If `secret` is the wrong kind of credential, returns a message that names the kind and the secret to use instead.
pub(super) fn mistaken(provider: &str, secret: &str) -> Option<String> {
    let (.., what, wanted) = MISTAKES.iter().find(|(name, beginnings, ..)| {
        *name == provider && beginnings.iter().any(|start| secret.starts_with(start))
    })?;
    Some(format!(
        "this is {what}, which is not used to sign webhooks: write {wanted}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_credential_hints_apply_only_to_their_own_known_provider() {
        for (name, ..) in MISTAKES {
            assert!(hookgate_providers::find(name).is_some(), "{name}");
        }
        assert!(mistaken("stripe", "sk_test_x").is_some_and(|said| said.contains("whsec_")));
        // For Paystack, an API key is not a mistake: Paystack signs its webhooks with that key.
        assert_eq!(mistaken("paystack", "sk_test_x"), None);
    }
}
