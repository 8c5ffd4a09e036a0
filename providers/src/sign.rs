//! Makes requests as a provider would send them: for the simulator, re-signed forwards, and tests.

use std::borrow::Cow;

use crate::{Headers, Locate, Provider, Request, Secret, SecretError};

/// A request to sign.
#[derive(Debug, Clone, Copy)]
pub struct Unsigned<'a> {
    /// The method, upper case.
    pub method: &'a str,
    /// The destination URL, for providers that sign it.
    pub url: &'a str,
    /// The headers that the request already has.
    pub headers: &'a Headers,
    /// The body.
    pub body: &'a [u8],
    /// The delivery id, for providers that send it in a header.
    pub id: &'a str,
    /// The time of sending, Unix seconds.
    pub now: i64,
}

impl<'a> Unsigned<'a> {
    pub(crate) fn request(&self) -> Request<'a> {
        Request {
            method: self.method,
            url: self.url,
            headers: self.headers,
            body: self.body,
        }
    }
}

/// Why a request cannot be signed as this provider would.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SignError {
    /// The provider signs with a private key that receivers do not have.
    #[error("this provider's requests cannot be signed with the keys that a receiver has")]
    NotSignable,
    /// The secret is a public key, which can't sign.
    #[error(
        "whpk_ is a public key, which only verifies: sign with the whsk_ key that belongs to it"
    )]
    PublicKey,
    /// The secret does not have the format that this provider requires.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The id is empty or has a dot.
    #[error("the id is part of what is signed: it must not be empty or contain a dot")]
    UnusableId,
    /// A signed header is missing.
    #[error("a header that the signature covers is missing")]
    SignedHeaderMissing,
    /// The provider puts the signature or its timestamp in the body, and hookgate does not modify forwarded bodies.
    #[error(
        "this provider writes its signature into the body, which is sent on as it was received"
    )]
    InBody,
    /// The signature or the token belongs in the URL, and hookgate does not modify the destination's URL.
    #[error(
        "this provider writes its signature into the URL, and the destination has a URL of its own"
    )]
    InUrl,
}

/// The headers to add to a request so that it looks as if `provider` had sent it.
pub fn sign(
    provider: &Provider,
    unsigned: &Unsigned<'_>,
    secret: &Secret,
) -> Result<Headers, SignError> {
    let family = family(provider, unsigned.headers);
    let id_header = match provider.delivery_id.first() {
        Some(Locate::Header(name)) => Some((*name).to_owned()),
        Some(Locate::Family(name)) => Some(format!("{family}{name}")),
        _ => None,
    };
    let mut complete = unsigned.headers.clone();
    let mut added = Headers::new();
    if let Some(name) = id_header
        && !unsigned.id.is_empty()
        && unsigned.headers.single(&name) == Ok(None)
    {
        complete.push(&name, unsigned.id);
        added.push(&name, unsigned.id);
    }
    let body = as_signed(provider, unsigned);
    let signed = provider.scheme.sign(
        &Unsigned {
            headers: &complete,
            body: &body,
            ..*unsigned
        },
        family,
        secret,
    )?;
    added.extend(
        signed
            .iter()
            .filter(|(name, _)| complete.single(name) == Ok(None)),
    );
    Ok(added)
}

/// Returns the body as the provider would sign it, decompressing it if necessary. Falls back to the raw bytes if
/// decompression fails.
fn as_signed<'a>(provider: &Provider, unsigned: &Unsigned<'a>) -> Cow<'a, [u8]> {
    provider
        .signed_body(&unsigned.request())
        .unwrap_or(Cow::Borrowed(unsigned.body))
}

/// The names of the headers that authenticate a request: its signature, the signature's parameters, and its timestamp.
/// The headers with the delivery id and the event type are not included, since signing a request again does not change
/// them.
pub fn signature_headers<'h>(provider: &Provider, headers: &'h Headers) -> Vec<&'h str> {
    let names = headers.iter().map(|(name, _)| name);
    names
        .filter(|name| provider.scheme.writes(provider.families, name))
        .collect()
}

/// Signs a received request again with a new URL, secret and time, using the scheme of `provider`. Returns the complete
/// set of headers. Authentication headers are replaced, and the others are unchanged.
///
/// Pass the received headers as `request.headers`. If they contain a delivery id, that id is kept. `request.id` is used
/// only if the scheme signs an id and the headers have none.
pub fn resign(
    provider: &Provider,
    request: &Unsigned<'_>,
    secret: &Secret,
) -> Result<Headers, SignError> {
    // Fail if the signature is in the body, which must not be changed. If the provider can also sign in a header,
    // adding that header would not help: the destination could still check the old signature in the body and refuse the
    // request.
    provider.scheme.check_resigning(secret)?;
    let body = as_signed(provider, request);
    let request = &Unsigned {
        body: &body,
        ..*request
    };
    let received = request.request();
    let family = provider.scheme.family(provider.families, request.headers);
    let old = signature_headers(provider, request.headers);
    let mut headers: Headers = request
        .headers
        .iter()
        .filter(|(name, _)| !old.contains(name))
        .collect();
    let unsigned = Unsigned {
        headers: &headers,
        ..*request
    };
    let signed = provider
        .scheme
        .sign_as_received(&received, &unsigned, family, secret)?;
    let added: Vec<_> = signed
        .iter()
        .filter(|(name, _)| headers.single(name) == Ok(None))
        .collect();
    headers.extend(added);
    Ok(headers)
}

impl Provider {
    /// Whether a header of this name (in lower case) holds this provider's signature or token. The value of such a
    /// header must not be shown.
    pub fn vouches_in_header(&self, name: &str) -> bool {
        self.scheme
            .signature_locations()
            .iter()
            .any(|place| match place {
                // Match by prefix, because some providers number their signature headers, as in `x-docusign-signature-1`.
                Locate::Header(known) | Locate::Pair(known, _) => name.starts_with(known),
                Locate::Family(rest) => self
                    .families
                    .iter()
                    .any(|family| name.strip_prefix(family) == Some(rest)),
                _ => false,
            })
    }

    /// Whether the header `name` (in lower case) holds this provider's signature or token, or is covered by it. `lines`
    /// are the request's headers, in which some providers list what they have signed.
    pub fn signature_needs<'h>(
        &self,
        name: &str,
        mut lines: impl Iterator<Item = (&'h str, &'h [u8])>,
    ) -> bool {
        self.vouches_in_header(name)
            || self.scheme.writes(self.families, name)
            || self
                .scheme
                .signs_any(&|part| part.is_header(self.families, name))
            || lines.any(|(header, value)| {
                self.scheme
                    .signs_any(&|part| part.lists(header, value, name))
            })
    }

    /// Whether a query parameter of this name holds a signature or a token of this provider.
    pub fn vouches_in_query(&self, name: &str) -> bool {
        self.scheme
            .signature_locations()
            .iter()
            .any(|place| matches!(place, Locate::Query(known) if *known == name))
    }

    /// Checks that [`resign`] can sign with this secret.
    ///
    /// Call this when loading configuration. Signing can still fail later if a request lacks a part that must be
    /// signed.
    pub fn check_resigning(&self, secret: &Secret) -> Result<(), SignError> {
        self.scheme.check_resigning(secret)
    }
}

/// Some providers have several prefixes for their header names (`provider.families`). Returns the prefix that the
/// request already uses. If it uses none, returns the last prefix in the list, which most receivers support.
fn family(provider: &Provider, headers: &Headers) -> &'static str {
    let used = |family: &&&str| headers.iter().any(|(name, _)| name.starts_with(**family));
    provider
        .families
        .iter()
        .find(used)
        .or(provider.families.last())
        .copied()
        .unwrap_or_default()
}
