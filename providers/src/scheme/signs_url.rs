//! Determines which schemes sign the URL. To verify such a signature behind a proxy, hookgate must know the public URL.

use super::jwt::Signer;
use super::{Part, Scheme};

impl Scheme {
    /// Whether the signature covers the public URL or a part of it, which a proxy could change.
    pub fn signs_url(&self) -> bool {
        match self {
            Self::Signed(signed) => signed
                .signs
                .iter()
                .chain(signed.or_signs)
                .any(Part::is_of_the_url),
            // Google's tokens contain the URL as their audience claim, unless the secret configures a different
            // audience.
            Self::Jwt(jwt) => jwt.url.is_some() || jwt.signer == Signer::Google,
            Self::Twilio => true,
            Self::FirstCarried(schemes) | Self::OnlyCarried(schemes) => {
                schemes.iter().any(Self::signs_url)
            }
            Self::Undeclared
            | Self::StandardWebhooks(_)
            | Self::Token(_)
            | Self::Basic
            | Self::AdyenItems => false,
            Self::Sns
            | Self::AppStore
            | Self::PayPal
            | Self::Ebay
            | Self::DropboxSign
            | Self::VonageSms => false,
        }
    }
}

impl Part {
    fn is_of_the_url(&self) -> bool {
        matches!(
            self,
            Self::Url
                | Self::UrlUnescaped(_)
                | Self::TargetEscapedTwice
                | Self::UrlWithoutQuery
                | Self::UrlAndFormSorted
                | Self::Path
                | Self::QuerySorted
        )
    }
}

#[cfg(test)]
mod tests {
    use crate::scheme::{Part, Scheme, Signed};
    use crate::{Locate, find};

    #[test]
    fn a_signed_path_or_query_counts_as_the_url() {
        assert!(find("sinch-application").is_some_and(|provider| provider.scheme.signs_url()));
        let signed = Signed::hex(Locate::Header("signature"));
        assert!(Scheme::Signed(signed.signs(&[Part::QuerySorted])).signs_url());
        assert!(Scheme::Signed(signed.or_signs(&[Part::Url])).signs_url());
    }

    #[test]
    fn signs_url_is_true_only_for_schemes_that_sign_the_url() {
        for name in [
            "twilio",
            "square",
            "trello",
            "hubspot",
            "mandrill",
            "plivo-v2",
            "plivo-v3",
            "contentful",
            "google-pubsub",
        ] {
            assert!(
                find(name).is_some_and(|provider| provider.scheme.signs_url()),
                "{name}"
            );
        }
        for name in [
            "github",
            "stripe",
            "standard-webhooks",
            "strava",
            "adyen",
            "okta",
        ] {
            assert!(
                find(name).is_some_and(|provider| !provider.scheme.signs_url()),
                "{name}"
            );
        }
    }
}
