//! The HTTP methods that a provider uses.

use crate::Provider;
use crate::handshake::When;

impl Provider {
    /// Returns the HTTP methods that this provider uses for events, followed by those for handshakes. The caller can
    /// list them in the `Allow` header of a response.
    pub fn accepts(&self) -> impl Iterator<Item = &'static str> + use<> {
        let handshakes = self
            .handshake
            .iter()
            .flat_map(|handshake| handshake.when)
            .filter_map(|when| match *when {
                When::Method(method) => Some(method),
                _ => None,
            });
        let mut methods = self.methods.to_vec();
        for method in handshakes {
            if !methods.contains(&method) {
                methods.push(method);
            }
        }
        methods.into_iter()
    }

    /// Whether the provider sends events with this HTTP method. The caller must refuse a request with another method,
    /// even an authentic one, unless it is a handshake. Some providers authenticate only with a token in the URL.
    /// Without this check, a plain GET of that URL would be stored as an event.
    pub fn sends_events_by(&self, method: &str) -> bool {
        self.methods.contains(&method)
    }
}

#[cfg(test)]
mod tests {
    use crate::{ALL, Provider, find};

    fn accepts(name: &str) -> Vec<&'static str> {
        find(name)
            .map(|provider| provider.accepts().collect())
            .unwrap_or_default()
    }

    #[test]
    fn handshakes_add_their_methods_to_those_of_events_once() {
        assert_eq!(accepts("github"), ["POST"]);
        assert_eq!(accepts("graph"), ["POST"]);
        assert_eq!(accepts("trello"), ["POST", "HEAD"]);
        assert_eq!(accepts("meta"), ["POST", "GET"]);
        assert_eq!(accepts("azure-event-grid"), ["POST", "OPTIONS"]);
        assert_eq!(accepts("gitea"), ["POST", "GET"]);
        assert!(find("meta").is_some_and(|meta| !meta.sends_events_by("GET")));
    }

    #[test]
    fn every_provider_sends_events_by_some_method_and_methods_are_upper_case() {
        let upper = |provider: &Provider| {
            provider
                .accepts()
                .all(|method| method.bytes().all(|byte| byte.is_ascii_uppercase()))
        };
        for provider in ALL {
            assert!(
                !provider.methods.is_empty() && upper(provider),
                "{}",
                provider.name
            );
        }
    }
}
