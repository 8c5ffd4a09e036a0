//! Encrypts an arrival, and decides whether its body may be compressed first.
//!
//! A body gets shorter when text in it repeats. So somebody who can put guesses into events and see their stored lengths
//! could work out a secret that is in every body. Such bodies are not compressed.

use hookgate_base::sealing::{DataKeys, SealedRequest, TooLarge};
use hookgate_providers::{Locate, Provider, Scheme};

use super::Arrival;

impl Arrival {
    /// Returns `None` if payload encryption is off.
    pub(super) fn seal(&self, keys: &DataKeys) -> Result<Option<SealedRequest>, TooLarge> {
        if has_secret_in_body(&self.provider) {
            keys.seal_request(self.id, &self.target, &self.headers, &self.body)
        } else {
            keys.compress_and_seal_request(self.id, &self.target, &self.headers, &self.body)
        }
    }
}

/// Slack signs its requests, but each body also has the app's verification token.
fn has_secret_in_body(provider: &Provider) -> bool {
    provider.name == "slack" || has_token_in_body(&provider.scheme)
}

fn has_token_in_body(scheme: &Scheme) -> bool {
    match scheme {
        Scheme::Token(token) => !matches!(token.at, Locate::Header(_) | Locate::Query(_)),
        Scheme::FirstCarried(schemes) | Scheme::OnlyCarried(schemes) => {
            schemes.iter().any(has_token_in_body)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_in_the_body_counts_but_a_signature_or_a_token_elsewhere_does_not() {
        let has_secret = |name| has_secret_in_body(hookgate_providers::find(name).unwrap());

        for name in [
            "aircall",
            "figma",
            "meraki",
            "prismic",
            "sharepoint",
            "slack",
        ] {
            assert!(has_secret(name), "{name}");
        }
        for name in ["github", "stripe", "gitlab", "jotform", "token"] {
            assert!(!has_secret(name), "{name}");
        }
    }
}
