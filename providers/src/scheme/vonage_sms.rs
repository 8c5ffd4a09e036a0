//! Verifies Vonage's SMS webhooks. The parameter `sig`, in the form, query or JSON body, signs all other parameters.
//! <https://developer.vonage.com/en/getting-started/concepts/signing-messages>
//!
//! The algorithm is an account setting that the request does not name, so it is inferred from the signature's length.
//! The algorithm is an HMAC with MD5, SHA-1, SHA-256 or SHA-512. The oldest accounts use plain MD5 with the secret
//! appended.
//!
//! Before signing, `&` and `=` in names and values are replaced by `_`. So the signature does not distinguish these
//! three characters, and a forger could replace one of them with another.

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;
use subtle::ConstantTimeEq;

use super::message::{is_form, require_empty_body};
use super::{Clock, Encoding, Hash, Timestamp};
use crate::fields::form::whole_query;
use crate::{Locate, Reject, Request, Secret};

/// The signed timestamp may be up to a day old. Vonage retries for that long, and a retry may still have the first
/// attempt's timestamp (Vonage does not document this).
const TIME: Timestamp = Timestamp::seconds(Locate::Form("timestamp")).within(86_400);
const HASHES: [Hash; 4] = [Hash::Md5, Hash::Sha1, Hash::Sha256, Hash::Sha512];

pub(super) fn check(
    request: &Request<'_>,
    secrets: &[Secret],
    clock: Clock,
) -> Result<usize, Reject> {
    let mut parameters = parameters(request)?;
    parameters.sort_unstable();
    if parameters.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return Err(Reject::HeaderRepeated);
    }
    let value = |name: &str| {
        parameters
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    };
    let sig = value("sig")
        .filter(|sig| !sig.is_empty())
        .ok_or(Reject::SignatureMissing)?;
    let sig = Encoding::HexAnyCase
        .decode(sig)
        .ok_or(Reject::SignatureMalformed)?;
    let hash = HASHES
        .into_iter()
        .find(|hash| hash.size() == sig.len())
        .ok_or(Reject::SignatureMalformed)?;
    let time = value("timestamp").ok_or(Reject::TimestampMissing)?;
    let clean = |text: &str| text.replace(['&', '='], "_");
    let signed = parameters.iter().filter(|(name, _)| name != "sig");
    let signed: String = signed
        .map(|(name, value)| format!("&{}={}", clean(name), clean(value)))
        .collect();
    let is = |secret: &Secret| {
        let with_key = hash.hmac(secret.bytes(), &[signed.as_bytes().into()]);
        let plain = Hash::Md5.digest(&[signed.as_bytes().into(), secret.bytes().into()]);
        secret.verify_token().is_none() && bool::from(with_key.ct_eq(&sig) | plain.ct_eq(&sig))
    };
    let index = secrets
        .iter()
        .position(is)
        .ok_or(Reject::SignatureMismatch)?;
    TIME.check(time, clock).map(|()| index)
}

fn parameters(request: &Request<'_>) -> Result<Vec<(String, String)>, Reject> {
    if request.method == "GET" {
        require_empty_body(request)?;
        let query = whole_query(request.url).unwrap_or_default();
        return Ok(form_urlencoded::parse(query.as_bytes())
            .into_owned()
            .collect());
    }
    if is_form(request.headers) {
        return Ok(form_urlencoded::parse(request.body).into_owned().collect());
    }
    let Members(members) =
        serde_json::from_slice(request.body).map_err(|_| Reject::SignatureMissing)?;
    let text = |value: Value| match value {
        Value::String(text) => Ok(text),
        Value::Number(number) => Ok(number.to_string()),
        _ => Err(Reject::SignatureMalformed),
    };
    members
        .into_iter()
        .map(|(name, value)| Ok((name, text(value)?)))
        .collect()
}

/// All members of a JSON object, including repeated keys. A map would keep only the last value of a repeated key, so
/// the earlier values would escape the signature check.
struct Members(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}
