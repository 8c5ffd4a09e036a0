//! Which headers a scheme writes, and whether a forwarded request can be signed again.

use super::jwt::TokenPlace;
use super::{Algorithm, Jwt, Listing, Part, Scheme, Signed, Token, ebay, paypal, twilio};
use crate::{Headers, Locate, Request, Secret, SignError, Unsigned};

impl Scheme {
    /// Whether the header `name` holds this scheme's signature, signature parameters or timestamp.
    pub(crate) fn writes(&self, families: &[&str], name: &str) -> bool {
        match self {
            Self::Undeclared
            | Self::AdyenItems
            | Self::Sns
            | Self::AppStore
            | Self::DropboxSign
            | Self::VonageSms => false,
            Self::Signed(signed) => signed.writes(families, name),
            Self::StandardWebhooks(_) => {
                let of_family = families
                    .iter()
                    .filter_map(|family| name.strip_prefix(family));
                of_family
                    .into_iter()
                    .any(|rest| matches!(rest, "signature" | "timestamp"))
            }
            Self::Jwt(Jwt {
                at: TokenPlace::Header(known, _) | TokenPlace::HeaderOptional(known, _),
                ..
            }) => name == *known,
            Self::Jwt(_) => false,
            Self::Token(token) => is_at(&token.at, families, name),
            Self::Basic => name == "authorization",
            Self::Twilio => matches!(name, twilio::SIGNATURE | twilio::SETTINGS),
            Self::PayPal => paypal::WRITTEN.contains(&name),
            Self::Ebay => name == ebay::HEADER,
            Self::FirstCarried(schemes) | Self::OnlyCarried(schemes) => {
                schemes.iter().any(|scheme| scheme.writes(families, name))
            }
        }
    }

    /// Whether `wanted` holds for any part of the signed text.
    pub(crate) fn signs_any(&self, wanted: &dyn Fn(&Part) -> bool) -> bool {
        match self {
            Self::Signed(signed) => signed.signs.iter().chain(signed.or_signs).any(wanted),
            Self::FirstCarried(schemes) | Self::OnlyCarried(schemes) => {
                schemes.iter().any(|scheme| scheme.signs_any(wanted))
            }
            _ => false,
        }
    }

    /// Whether a field of a form holds the signature, or is signed.
    pub(crate) fn reads_form(&self) -> bool {
        self.signs_any(&|part| matches!(part, Part::At(Locate::Form(_))))
            || self
                .signature_locations()
                .iter()
                .any(|place| matches!(place, Locate::Form(_)))
    }

    /// Returns where a request carries its signature or token. Signature parameters and timestamps are not included.
    pub(crate) fn signature_locations(&self) -> Vec<Locate> {
        match self {
            Self::Undeclared
            | Self::AdyenItems
            | Self::Sns
            | Self::AppStore
            | Self::DropboxSign => Vec::new(),
            Self::Signed(Signed {
                signature,
                listing: Listing::AlsoIn(other),
                ..
            }) => {
                vec![*signature, Locate::Header(other)]
            }
            Self::Signed(signed) => vec![signed.signature],
            Self::StandardWebhooks(_) => vec![Locate::Family("signature")],
            Self::Jwt(Jwt {
                at: TokenPlace::Header(name, _) | TokenPlace::HeaderOptional(name, _),
                ..
            }) => {
                vec![Locate::Header(name)]
            }
            Self::Jwt(_) => Vec::new(),
            Self::Token(token) => vec![token.at],
            Self::Basic => vec![Locate::Header("authorization")],
            Self::Twilio => vec![Locate::Header(twilio::SIGNATURE)],
            Self::VonageSms => vec![Locate::Query("sig")],
            Self::PayPal => vec![Locate::Header("paypal-transmission-sig")],
            Self::Ebay => vec![Locate::Header(ebay::HEADER)],
            Self::FirstCarried(schemes) | Self::OnlyCarried(schemes) => {
                schemes.iter().flat_map(Self::signature_locations).collect()
            }
        }
    }

    /// Checks that `secret` can re-sign a received request of this scheme by changing only its headers.
    pub(crate) fn check_resigning(&self, secret: &Secret) -> Result<(), SignError> {
        match self {
            Self::Undeclared => Err(SignError::NotSignable),
            Self::AdyenItems | Self::Sns | Self::AppStore | Self::DropboxSign | Self::VonageSms => {
                Err(SignError::InBody)
            }
            Self::Jwt(Jwt {
                at: TokenPlace::Body,
                ..
            }) => Err(SignError::InBody),
            Self::Signed(signed) => signed.check_resigning(secret),
            Self::Token(Token {
                at: Locate::Header(_),
                ..
            })
            | Self::Basic
            | Self::Twilio => self.check_secret(secret).map_err(SignError::from),
            Self::Token(Token {
                at: Locate::Query(_),
                ..
            }) => Err(SignError::InUrl),
            Self::Token(_) => Err(SignError::InBody),
            // These schemes need nothing from the received request in order to sign. So test the secret by signing an
            // empty dummy request.
            Self::Jwt(_) | Self::StandardWebhooks(_) | Self::PayPal | Self::Ebay => {
                let headers = Headers::new();
                let probe = Unsigned {
                    method: "POST",
                    url: "",
                    headers: &headers,
                    body: b"",
                    id: "id",
                    now: 0,
                };
                self.sign(&probe, "", secret).map(|_| ())
            }
            Self::FirstCarried(schemes) | Self::OnlyCarried(schemes) => {
                let checked: Vec<_> = schemes
                    .iter()
                    .map(|scheme| scheme.check_resigning(secret))
                    .collect();
                // Refuse to re-sign if any scheme puts its signature in the body or URL. Re-signing replaces only
                // headers, so the old signature would remain. The destination might check that old signature and refuse
                // the request.
                let stuck = |result: &&Result<(), SignError>| {
                    matches!(result, Err(SignError::InBody | SignError::InUrl))
                };
                let verdict = checked
                    .iter()
                    .find(stuck)
                    .or_else(|| checked.iter().find(|result| result.is_ok()));
                verdict
                    .or(checked.first())
                    .copied()
                    .unwrap_or(Err(SignError::NotSignable))
            }
        }
    }

    /// Signs like [`Scheme::sign`]. If the provider has several schemes, uses the one with which `received` was signed.
    /// If `secret` can't sign with that scheme, falls back to another.
    pub(crate) fn sign_as_received(
        &self,
        received: &Request<'_>,
        unsigned: &Unsigned<'_>,
        family: &str,
        secret: &Secret,
    ) -> Result<Headers, SignError> {
        let (Self::FirstCarried(schemes) | Self::OnlyCarried(schemes)) = self else {
            return self.sign(unsigned, family, secret);
        };
        let carried = schemes
            .iter()
            .find(|scheme| scheme.is_carried(received, family));
        let fits = carried
            .into_iter()
            .chain(*schemes)
            .filter(|scheme| scheme.check_resigning(secret).is_ok());
        let results = fits.map(|scheme| scheme.sign(unsigned, family, secret));
        super::first_success(results).unwrap_or(Err(SignError::NotSignable))
    }
}

impl Signed {
    fn writes(&self, families: &[&str], name: &str) -> bool {
        let in_listing = match (self.listing, self.signature) {
            (Listing::AlsoIn(other), _) => name == other,
            (Listing::Numbered, Locate::Header(known)) => name
                .strip_prefix(known)
                .is_some_and(|number| number.parse::<u16>().is_ok()),
            _ => false,
        };
        let places = [
            Some(self.signature),
            self.timestamp.map(|timestamp| timestamp.at),
            self.key_name,
        ];
        in_listing
            || places
                .iter()
                .flatten()
                .any(|place| is_at(place, families, name))
            || self.only_with.iter().any(|(known, _)| name == *known)
            || matches!(self.algorithm, Algorithm::HmacNamedIn(known, _) if name == known)
    }

    fn check_resigning(&self, secret: &Secret) -> Result<(), SignError> {
        let place = |place: Locate| match place {
            Locate::Header(_) | Locate::Family(_) | Locate::Pair(..) => Ok(()),
            Locate::Query(_) => Err(SignError::InUrl),
            _ => Err(SignError::InBody),
        };
        place(self.signature)?;
        self.timestamp
            .map_or(Ok(()), |timestamp| place(timestamp.at))?;
        self.check_secret(secret)?;
        match self.algorithm {
            Algorithm::PublicKey(kind) => kind.sign(secret, b"").map(|_| ()),
            _ => Ok(()),
        }
    }
}

impl Part {
    /// Whether this part is read from the header `name`.
    pub(crate) fn is_header(&self, families: &[&str], name: &str) -> bool {
        match self {
            Self::Header(known)
            | Self::ValuesNamedIn(known, _)
            | Self::HeadersListedIn(known, _) => name == *known,
            Self::At(Locate::Join(_, places)) => {
                places.iter().any(|place| is_at(place, families, name))
            }
            Self::At(place) => is_at(place, families, name),
            _ => false,
        }
    }

    /// Whether this part takes a list of signed headers from `header`, whose `value` has `name` in that list.
    pub(crate) fn lists(&self, header: &str, value: &[u8], name: &str) -> bool {
        matches!(self, Self::ValuesNamedIn(list, _) | Self::HeadersListedIn(list, _) if *list == header)
            && value
                .split(|byte| b", =".contains(byte))
                .any(|listed| listed.eq_ignore_ascii_case(name.as_bytes()))
    }
}

fn is_at(place: &Locate, families: &[&str], name: &str) -> bool {
    match place {
        Locate::Header(known) | Locate::Pair(known, _) => name == *known,
        Locate::Family(rest) => families
            .iter()
            .any(|family| name.strip_prefix(family) == Some(rest)),
        _ => false,
    }
}
