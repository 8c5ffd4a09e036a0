//! The parts of `docs/reference/formats.md#handler-protocol` that both forwards and the probe use. This module does no
//! I/O.

use std::time::Duration;

use chrono::Utc;
use hookgate_providers::scheme::SharedKey;
use http::{HeaderMap, HeaderValue};
use uuid::Uuid;

use crate::retry_after;

/// The most bytes of a confirmed result, which has to fit a header.
pub const LONGEST_RESULT: usize = 2000;

/// Adds `hookgate-signature` to headers that have a `webhook-signature` for the time `now`. It covers that one, and with
/// it the key and the body.
pub fn sign_headers(key: &SharedKey, headers: &mut HeaderMap, now: i64) {
    let is_signed = |name: &str| name.starts_with("hookgate-") || name == "webhook-signature";
    let lines = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
    // Some proxies drop a header without a value.
    let mut lines: Vec<_> = lines.filter(|(name, value)| is_signed(name) && !value.is_empty()).collect();
    lines.sort_unstable();
    let parts: Vec<&[u8]> = lines.into_iter().flat_map(|(name, value)| [name.as_bytes(), b":", value, b"\n"]).collect();
    if let Ok(signature) = HeaderValue::try_from(key.sign("hookgate", now, &parts.concat())) {
        headers.insert("hookgate-signature", signature);
    }
}

/// What an application says about its own job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stated {
    Permanent,
    Later(Duration),
    /// A person decides: about the whole job, or about the question with this id.
    Uncertain(Option<Uuid>),
}

impl Stated {
    /// Reads the header `hookgate-outcome`. The error says why it can't be understood.
    pub fn of(headers: &HeaderMap) -> Option<Result<Self, &'static str>> {
        Some(match &*headers.get("hookgate-outcome")?.as_bytes().to_ascii_lowercase() {
            b"permanent" => Ok(Self::Permanent),
            b"later" => Ok(Self::Later(retry_after(headers, Utc::now()).unwrap_or(Duration::from_secs(5)))),
            b"uncertain" => {
                let question = headers.get("hookgate-question").map(|id| Uuid::try_parse_ascii(id.as_bytes()));
                question.transpose().map(Self::Uncertain).map_err(|_| "with a hookgate-question that is no UUID")
            }
            _ => Err("with a hookgate-outcome other than permanent, later and uncertain"),
        })
    }
}
