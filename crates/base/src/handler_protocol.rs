//! The parts of `docs/reference/formats.md#handler-protocol` that both forwards and the probe use. This module does no
//! I/O.

use std::time::Duration;

use chrono::Utc;
use hookgate_providers::scheme::SharedKey;
use http::{HeaderMap, HeaderValue};
use serde::Deserialize;
use uuid::Uuid;

use crate::{misleads, retry_after};

/// The value of `hookgate-protocol`. It tells a pull worker which fields its reports may have.
pub const VERSION: &str = "2";

/// The limits for the two parts of a [`FailureReport`].
const MAX_SUMMARY_BYTES: usize = 1024;
const MAX_DETAILS_BYTES: usize = 8192;

/// The most bytes of a confirmed result, which has to fit a header.
pub const MAX_RESULT_BYTES: usize = 2000;

/// Adds `hookgate-signature` to headers that have a `webhook-signature` for the time `now`. It covers that one, and with
/// it the key and the body.
pub fn sign_headers(key: &SharedKey, headers: &mut HeaderMap, now: i64) {
    let is_signed = |name: &str| name.starts_with("hookgate-") || name == "webhook-signature";
    let lines = headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_bytes()));
    // Some proxies drop a header without a value.
    let mut lines: Vec<_> = lines
        .filter(|(name, value)| is_signed(name) && !value.is_empty())
        .collect();
    lines.sort_unstable();
    let parts: Vec<&[u8]> = lines
        .into_iter()
        .flat_map(|(name, value)| [name.as_bytes(), b":", value, b"\n"])
        .collect();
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
    pub fn from_headers(headers: &HeaderMap) -> Option<Result<Self, &'static str>> {
        Some(
            match &*headers
                .get("hookgate-outcome")?
                .as_bytes()
                .to_ascii_lowercase()
            {
                b"permanent" => Ok(Self::Permanent),
                b"later" => Ok(Self::Later(
                    retry_after(headers, Utc::now()).unwrap_or(Duration::from_secs(5)),
                )),
                b"uncertain" => {
                    let question = headers
                        .get("hookgate-question")
                        .map(|id| Uuid::try_parse_ascii(id.as_bytes()));
                    question
                        .transpose()
                        .map(Self::Uncertain)
                        .map_err(|_| "with a hookgate-question that is no UUID")
                }
                _ => Err("with a hookgate-outcome other than permanent, later and uncertain"),
            },
        )
    }
}

/// The jobs of a request for which the application has no handler.
#[derive(Debug, Clone, Default)]
pub struct UnhandledJobs {
    /// A hexadecimal number, in which bit n stands for job n.
    mask: Option<HeaderValue>,
}

impl UnhandledJobs {
    pub const NONE: Self = Self { mask: None };

    /// Reads the header `hookgate-unhandled`, and ignores a value that is not hexadecimal.
    pub fn from_headers(headers: &HeaderMap) -> Self {
        let mask = headers
            .get("hookgate-unhandled")
            .filter(|mask| mask.as_bytes().iter().all(u8::is_ascii_hexdigit));
        Self {
            mask: mask.cloned(),
        }
    }

    /// Whether the job at this position in the request is unhandled.
    pub fn contains(&self, position: usize) -> bool {
        let digit = self
            .mask
            .as_ref()
            .and_then(|mask| mask.as_bytes().iter().nth_back(position / 4));
        let bits = digit
            .and_then(|digit| char::from(*digit).to_digit(16))
            .unwrap_or(0);
        bits & (1 << (position % 4)) != 0
    }
}

/// Which part of an application has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FailedPart {
    /// The handler of this event. Other events may succeed.
    Handler,
    /// Something that all handlers need, such as the database.
    Application,
}

impl FailedPart {
    /// Reads the header `hookgate-failure`. If it is present, the body is a [`FailureReport`].
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let is_handler = headers
            .get("hookgate-failure")?
            .as_bytes()
            .eq_ignore_ascii_case(b"handler");
        Some(if is_handler {
            Self::Handler
        } else {
            Self::Application
        })
    }
}

/// An application's description of a failure. It has no `Debug`, because it may quote the payload.
pub struct FailureReport {
    /// The root cause, on one line.
    pub summary: String,
    /// The remaining lines, such as the steps and the stack.
    pub details: Option<String>,
}

impl FailureReport {
    /// Returns `None` if the text is blank.
    pub fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines().map(|line| line.replace(misleads, " "));
        let summary = lines.find(|line| !line.trim().is_empty())?;
        let details = lines.collect::<Vec<_>>().join("\n");
        let details = details.trim_start_matches('\n').trim_end();

        Some(Self {
            summary: truncated(summary.trim(), MAX_SUMMARY_BYTES),
            details: (!details.is_empty()).then(|| truncated(details, MAX_DETAILS_BYTES)),
        })
    }
}

fn truncated(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(max_bytes)])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unhandled_positions(mask: &'static str) -> Vec<usize> {
        let mut headers = HeaderMap::new();
        headers.insert("hookgate-unhandled", HeaderValue::from_static(mask));
        let unhandled = UnhandledJobs::from_headers(&headers);
        (0..100)
            .filter(|position| unhandled.contains(*position))
            .collect()
    }

    #[test]
    fn each_bit_of_the_unhandled_mask_maps_to_a_batch_position() {
        assert_eq!(unhandled_positions("1"), [0]);
        assert_eq!(unhandled_positions("1A"), [1, 3, 4]);
        assert_eq!(unhandled_positions("100000000000000000"), [68]);
        for mask in ["", "0", "false", "-1"] {
            assert!(unhandled_positions(mask).is_empty(), "{mask}");
        }
    }

    #[test]
    fn the_first_line_of_a_report_is_its_summary() {
        let report =
            FailureReport::parse("\nKeyError:\0'id'\r\n\r\nStack:\r\n  at\u{1b}paid\n").unwrap();
        assert_eq!(report.summary, "KeyError: 'id'");
        assert_eq!(report.details.as_deref(), Some("Stack:\n  at paid"));

        assert_eq!(FailureReport::parse("KeyError\n").unwrap().details, None);
        assert!(FailureReport::parse(" \n").is_none());
    }

    #[test]
    fn a_long_summary_leaves_room_for_the_details() {
        let long = "€".repeat(10_000);
        let report = FailureReport::parse(&format!("{long}\nFailed step: mail\n{long}")).unwrap();
        assert_eq!(report.summary, "€".repeat(MAX_SUMMARY_BYTES / 3) + "…");

        let details = report.details.unwrap();
        assert!(details.starts_with("Failed step: mail\n€"));
        assert!(details.len() <= MAX_DETAILS_BYTES + "…".len());
    }
}
