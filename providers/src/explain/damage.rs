//! Detects irreversible damage to a request's body, such as truncation.

use super::Refused;
use super::finding::Finding;
use crate::coding::MAX_DECODED;
use crate::{Coding, json};

/// Looks for signs that a signed body was damaged. This runs only if no correction made the signature verify.
pub(super) fn visible(refused: &Refused<'_>) -> Option<Finding> {
    let request = &refused.request;
    if !refused.provider.covers.body {
        return None;
    }
    let header = |wanted: &str| {
        request
            .headers
            .iter()
            .find(|(name, _)| *name == wanted)
            .map(|(_, value)| value)
    };
    let claimed = header("content-length").and_then(|value| {
        std::str::from_utf8(value)
            .ok()?
            .trim()
            .parse::<usize>()
            .ok()
    });
    let coding = Coding::of(request.headers).filter(|coding| *coding != Coding::Identity);
    // If the body does not decode as its `Content-Encoding` says, a proxy has probably decompressed it.
    let was_packed =
        coding.is_some_and(|coding| coding.decode(request.body, MAX_DECODED).is_none());
    if request.body.is_empty() {
        Some(Finding::EmptyBody)
    } else if let Some(claimed) = claimed.filter(|claimed| *claimed != request.body.len()) {
        Some(Finding::Length {
            claimed,
            received: request.body.len(),
        })
    } else if was_packed {
        Some(Finding::Decompressed)
    } else if request
        .body
        .windows(3)
        .any(|bytes| bytes == "\u{fffd}".as_bytes())
    {
        Some(Finding::LostCharacters)
    } else {
        None
    }
}

/// Whether the event is marked as live mode (`true`) or test mode (`false`). Providers use a different secret for each
/// mode, so the mode shows which secret the source needs.
pub(super) fn live_mode(refused: &Refused<'_>) -> Option<bool> {
    const LIVE: [&str; 4] = ["/livemode", "/live_mode", "/liveMode", "/live"];
    const TEST: [&str; 4] = ["/testmode", "/test_mode", "/meta/test_mode", "/test"];
    let is = |pointers: &[&str], value: &str| {
        json::scan(refused.request.body, pointers)
            .into_iter()
            .flatten()
            .any(|found| found.trim_matches('"') == value)
    };
    if is(&LIVE, "true") || is(&TEST, "false") {
        Some(true)
    } else if is(&LIVE, "false") || is(&TEST, "true") {
        Some(false)
    } else {
        None
    }
}
