//! Warnings about gaps in a provider's authentication. Each says what an attacker who has seen one request could do.

use std::fmt;

use crate::scheme::{Scheme, Token};
use crate::{Locate, Provider};

/// A weakness in the way that a provider authenticates its requests.
///
/// The variants are ordered from most to least severe. They assume an attacker who has seen one request, for example in
/// a proxy's log, but does not have the provider's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Warning {
    /// Requests contain the secret itself, in a header, in the body, or as HTTP Basic credentials. For some providers,
    /// this depends on how the webhook is configured.
    SecretInRequest,
    /// The secret is part of the URL.
    SecretInUrl,
    /// The signature does not cover the body, or a part of it.
    BodyNotSigned,
    /// The signature does not cover the delivery id.
    IdNotSigned,
    /// The provider gives its events no id.
    NoDeliveryId,
    /// The signature does not cover the event type.
    EventTypeNotSigned,
    /// The request has no signed time.
    TimeNotSigned,
}

impl Warning {
    /// All warnings.
    pub const ALL: [Self; 7] = [
        Self::SecretInRequest,
        Self::SecretInUrl,
        Self::BodyNotSigned,
        Self::IdNotSigned,
        Self::NoDeliveryId,
        Self::EventTypeNotSigned,
        Self::TimeNotSigned,
    ];

    /// A stable snake_case label for lists and JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::SecretInRequest => "secret_in_request",
            Self::SecretInUrl => "secret_in_url",
            Self::BodyNotSigned => "body_not_signed",
            Self::IdNotSigned => "id_not_signed",
            Self::NoDeliveryId => "no_delivery_id",
            Self::EventTypeNotSigned => "event_type_not_signed",
            Self::TimeNotSigned => "time_not_signed",
        }
    }

    /// A sentence about what a forger could do.
    pub const fn consequence(self) -> &'static str {
        match self {
            Self::SecretInRequest => {
                "Where a shared token or HTTP Basic is used, anyone who has seen one request knows the secret and can send any event until you change the secret."
            }
            Self::SecretInUrl => {
                "Anyone who reads the URL, in a log or in the provider's settings, knows the secret and can send any event until you change the secret."
            }
            Self::BodyNotSigned => {
                "Anyone who has seen one request can send it again with changes to any part of the body that is not signed."
            }
            Self::IdNotSigned => {
                "Anyone who has seen one request can send it again under another delivery id, and it counts as a new event."
            }
            Self::NoDeliveryId => {
                "Anyone who has seen one request can send it again, and it counts as a new event, as do the provider's own retries."
            }
            Self::EventTypeNotSigned => {
                "Anyone who has seen one request can send it under another event type, and the handlers of that type get it."
            }
            Self::TimeNotSigned => {
                "Anyone who has seen one request can send it again at any later time, and hookgate detects this only if it still remembers the request's delivery id."
            }
        }
    }
}

/// Writes [`Warning::consequence`].
impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.consequence())
    }
}

impl Provider {
    /// Whether somebody who has seen one request can send its signed content again under another delivery id.
    pub fn takes_repeats(&self) -> bool {
        self.covers.body && !self.covers.id && !self.delivery_id.is_empty()
    }

    /// The warnings for this provider, the worst first. Empty if the signature covers everything.
    pub fn warnings(&self) -> Vec<Warning> {
        let holds = |warning: &Warning| match warning {
            Warning::SecretInRequest => {
                carries(&self.scheme, &|at| !matches!(at, Locate::Query(_)))
            }
            Warning::SecretInUrl => carries(&self.scheme, &|at| matches!(at, Locate::Query(_))),
            Warning::BodyNotSigned => !self.covers.body,
            Warning::IdNotSigned => !self.covers.id && !self.delivery_id.is_empty(),
            Warning::NoDeliveryId => self.delivery_id.is_empty(),
            Warning::EventTypeNotSigned => !self.covers.event_type && !self.event_type.is_empty(),
            Warning::TimeNotSigned => !self.covers.time,
        };
        Warning::ALL.into_iter().filter(holds).collect()
    }
}

/// Whether this scheme may send the secret itself at a location that satisfies the predicate `is`.
fn carries(scheme: &Scheme, is: &dyn Fn(&Locate) -> bool) -> bool {
    match scheme {
        Scheme::Token(Token { at, .. }) => is(at),
        Scheme::Basic => is(&Locate::Header("authorization")),
        Scheme::FirstCarried(schemes) | Scheme::OnlyCarried(schemes) => {
            schemes.iter().any(|scheme| carries(scheme, is))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Coverage;

    const ALL_COVERED: Provider = Provider {
        delivery_id: &[Locate::Json("/id")],
        event_type: &[Locate::Json("/type")],
        covers: Coverage {
            body: true,
            id: true,
            event_type: true,
            time: true,
        },
        ..Provider::DEFAULT
    };

    #[test]
    fn provider_that_signs_everything_has_no_warnings() {
        assert_eq!(ALL_COVERED.warnings(), []);
    }

    #[test]
    fn each_unsigned_part_has_its_own_warning() {
        let covers = ALL_COVERED.covers;
        for (covers, warning) in [
            (
                Coverage {
                    body: false,
                    ..covers
                },
                "body_not_signed",
            ),
            (
                Coverage {
                    id: false,
                    ..covers
                },
                "id_not_signed",
            ),
            (
                Coverage {
                    event_type: false,
                    ..covers
                },
                "event_type_not_signed",
            ),
            (
                Coverage {
                    time: false,
                    ..covers
                },
                "time_not_signed",
            ),
        ] {
            let warnings = Provider {
                covers,
                ..ALL_COVERED
            }
            .warnings();
            assert_eq!(
                warnings
                    .iter()
                    .map(|warning| warning.as_str())
                    .collect::<Vec<_>>(),
                [warning]
            );
        }
    }

    #[test]
    fn absent_id_and_type_cause_no_unsigned_warning() {
        let covers = Coverage {
            id: false,
            event_type: false,
            ..ALL_COVERED.covers
        };
        let bare = Provider {
            covers,
            delivery_id: &[],
            event_type: &[],
            ..ALL_COVERED
        };
        assert_eq!(bare.warnings(), [Warning::NoDeliveryId]);
    }

    #[test]
    fn secret_sent_in_the_request_causes_a_warning_even_as_a_fallback_scheme() {
        const TOKEN: Scheme = Scheme::Token(Token::at(Locate::Header("x-token")));
        let either = Provider {
            scheme: Scheme::FirstCarried(&[Scheme::Undeclared, TOKEN]),
            ..ALL_COVERED
        };
        assert_eq!(either.warnings(), [Warning::SecretInRequest]);
        let in_url = Provider {
            scheme: Scheme::Token(Token::at(Locate::Query("token"))),
            ..ALL_COVERED
        };
        assert_eq!(in_url.warnings(), [Warning::SecretInUrl]);
        assert_eq!(
            Provider {
                scheme: Scheme::Basic,
                ..ALL_COVERED
            }
            .warnings(),
            [Warning::SecretInRequest]
        );
    }

    #[test]
    fn labels_are_unique_and_each_consequence_is_one_sentence() {
        let mut labels = Warning::ALL.map(Warning::as_str);
        labels.sort_unstable();
        assert!(labels.is_sorted_by(|one, other| one < other));
        for warning in Warning::ALL {
            let text = warning.to_string();
            assert!(
                text.starts_with("Anyone who") || text.starts_with("Where"),
                "{text}"
            );
            assert_eq!(text.matches(['.', '!']).count(), 1, "{text}");
        }
    }
}
