//! Tracks refused requests and the reasons for refusing them. Only operators see the reasons; senders do not.
//!
//! This process keeps the last 500 refusals in memory, and a count for each source or template and reason. Payloads and header
//! values are never kept. Header names are kept, but limited in length and number, because senders control them.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Mutex;

use chrono::{DateTime, Utc};
use hookgate_base::locked;
use hookgate_config::{declared_name, is_endpoint};
use hookgate_store::sql::search::Stamp;
use hookgate_telemetry as telemetry;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const MAX_RECENT: usize = 500;
/// For how many endpoints the refusals outside the quarantine are remembered, and how many for each.
const MAX_ENDPOINTS: usize = 5_000;
const MAX_PER_ENDPOINT: usize = 20;
const MAX_HEADER_NAMES: usize = 64;
const MAX_NAME_BYTES: usize = 64;

/// The metric label of refusals whose path names no configured source.
const NO_SOURCE: &str = "unknown";

/// A rejected request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Refusal {
    pub at: Stamp,
    pub source: Option<String>,
    pub reason: Cow<'static, str>,
    pub peer: Option<IpAddr>,
    pub size: u64,
    headers: Vec<String>,
    /// Whether an operator has since released the request from the quarantine, using this gateway process.
    pub released: bool,
    /// Whether the request was handed to the quarantine.
    pub kept: bool,
}

/// A rejected request that only this process knows of.
#[derive(Debug, PartialEq, Eq)]
pub struct UnquarantinedRequest {
    pub source: String,
    pub reason: &'static str,
    pub at: DateTime<Utc>,
}

/// The in-memory history and counts of the requests that this process refused.
#[derive(Debug, Default)]
pub struct Refusals {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    recent: VecDeque<Refusal>,
    /// The source or template, reason and time of the newest refusals that were not offered to the quarantine.
    unquarantined: VecDeque<(String, &'static str, DateTime<Utc>)>,
    /// The same for each endpoint, unless the gateway was at fault. So one customer's flood hides nobody else's.
    at_endpoints: BTreeMap<String, VecDeque<(&'static str, DateTime<Utc>)>>,
    /// The keys of `at_endpoints`, oldest first.
    endpoints: VecDeque<String>,
    counts: BTreeMap<(Option<String>, &'static str), u64>,
}

impl Inner {
    fn record_at_endpoint(&mut self, name: &str, reason: &'static str, at: DateTime<Utc>) {
        let refusals = self.at_endpoints.entry(name.to_owned()).or_default();
        if refusals.is_empty() {
            self.endpoints.push_back(name.to_owned());
        } else if refusals.len() == MAX_PER_ENDPOINT {
            refusals.pop_front();
        }
        refusals.push_back((reason, at));
        if self.endpoints.len() > MAX_ENDPOINTS
            && let Some(oldest) = self.endpoints.pop_front()
        {
            self.at_endpoints.remove(&oldest);
        }
    }
}

/// Whether only those who run the gateway can end the refusals with this reason.
pub fn is_fault_of_gateway(reason: &str) -> bool {
    matches!(
        reason,
        "circle"
            | "endpoint_unreadable"
            | "key_unavailable"
            | "no_memory"
            | "not_opened"
            | "pairing_no_key"
            | "starting"
    )
}

/// The number of rejected requests for one source and reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RefusalCount")]
pub struct Count {
    pub source: Option<String>,
    pub reason: Cow<'static, str>,
    pub refusals: u64,
}

impl Refusals {
    /// Records a refused request in memory and counts it. Does no I/O.
    ///
    /// `source` must be the name of a configured source or an existing endpoint, or `None`. Otherwise senders could create unlimited counters
    /// and metric labels. `size` is the number of body bytes read, and `headers` lists header names without values.
    pub fn note<'a>(
        &self,
        source: Option<&str>,
        reason: &'static str,
        peer: Option<IpAddr>,
        at: DateTime<Utc>,
        size: u64,
        headers: impl IntoIterator<Item = &'a str>,
    ) {
        self.record(source, (reason, false), peer, at, size, headers);
    }

    /// Like [`Self::record`]. `is_kept` says that the request was handed to the quarantine.
    pub(crate) fn record<'a>(
        &self,
        source: Option<&str>,
        (reason, is_kept): (&'static str, bool),
        peer: Option<IpAddr>,
        at: DateTime<Utc>,
        size: u64,
        headers: impl IntoIterator<Item = &'a str>,
    ) {
        let declared = source.map(declared_name);
        let label = declared.unwrap_or(NO_SOURCE).to_owned();
        metrics::counter!(telemetry::REFUSALS, "source" => label, "reason" => reason).increment(1);
        let headers = headers
            .into_iter()
            .take(MAX_HEADER_NAMES)
            .map(truncate_name)
            .collect();
        let source = source.map(str::to_owned);
        let key = (declared.map(str::to_owned), reason);
        let at = Stamp(at);
        let refusal = Refusal {
            at,
            source,
            reason: reason.into(),
            peer,
            size,
            headers,
            released: false,
            kept: is_kept,
        };

        let mut inner = locked(&self.inner);
        *inner.counts.entry(key).or_default() += 1;
        if inner.recent.len() == MAX_RECENT {
            inner.recent.pop_front();
        }
        inner.recent.push_back(refusal);
    }

    /// Remembers a refusal of a configured source that the database will not know of.
    pub(crate) fn record_unquarantined(
        &self,
        source: &str,
        reason: &'static str,
        at: DateTime<Utc>,
    ) {
        let mut inner = locked(&self.inner);
        if is_endpoint(source) && !is_fault_of_gateway(reason) {
            return inner.record_at_endpoint(source, reason, at);
        }
        if inner.unquarantined.len() == MAX_RECENT {
            inner.unquarantined.pop_front();
        }
        inner
            .unquarantined
            .push_back((declared_name(source).to_owned(), reason, at));
    }

    /// The refusals since `since` that the database does not know of.
    pub(crate) fn unquarantined_since(&self, since: DateTime<Utc>) -> Vec<UnquarantinedRequest> {
        let inner = locked(&self.inner);
        let at_sources = inner
            .unquarantined
            .iter()
            .map(|(source, reason, at)| (source, *reason, *at));
        let at_endpoints = inner.at_endpoints.iter().flat_map(|(name, refusals)| {
            refusals
                .iter()
                .map(move |(reason, at)| (name, *reason, *at))
        });
        at_sources
            .chain(at_endpoints)
            .filter(|(.., at)| *at >= since)
            .map(|(source, reason, at)| UnquarantinedRequest {
                source: source.clone(),
                reason,
                at,
            })
            .collect()
    }

    /// Marks a refusal as released. Times are compared in microseconds, which is the precision that the quarantine
    /// stores.
    pub(crate) fn mark_released(&self, source: &str, at: DateTime<Utc>) {
        let mut inner = locked(&self.inner);
        let is_it = |refusal: &&mut Refusal| {
            refusal.source.as_deref() == Some(source)
                && refusal.at.0.timestamp_micros() == at.timestamp_micros()
        };
        if let Some(refusal) = inner.recent.iter_mut().find(is_it) {
            refusal.released = true;
        }
    }

    /// The newest `limit` refusals, newest first.
    pub fn recent(&self, limit: usize) -> Vec<Refusal> {
        locked(&self.inner)
            .recent
            .iter()
            .rev()
            .take(limit)
            .cloned()
            .collect()
    }

    /// Every count since the process started, by source and reason.
    pub fn counts(&self) -> Vec<Count> {
        let inner = locked(&self.inner);
        let counts = inner.counts.iter();
        counts
            .map(|((source, why), n)| Count {
                source: source.clone(),
                reason: (*why).into(),
                refusals: *n,
            })
            .collect()
    }
}

fn truncate_name(name: &str) -> String {
    name.chars()
        .take(MAX_NAME_BYTES)
        .filter(|c| c.is_ascii_graphic())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_at_endpoints_does_not_evict_other_rejections_and_uses_bounded_memory() {
        let refusals = Refusals::default();
        let at = DateTime::from_timestamp(1_700_000_000, 0).unwrap();
        let of = |name: &str| {
            refusals
                .unquarantined_since(at)
                .iter()
                .filter(|request| request.source == name)
                .count()
        };
        refusals.record_unquarantined("stripe", "too_large", at);
        refusals.record_unquarantined("shop.sealed", "endpoint_unreadable", at);
        refusals.record_unquarantined("shop.quiet", "too_large", at);
        (0..=MAX_RECENT)
            .for_each(|_| refusals.record_unquarantined("shop.loud", "wrong_url_key", at));
        assert_eq!(
            ["stripe", "shop", "shop.quiet", "shop.loud"].map(of),
            [1, 1, 1, MAX_PER_ENDPOINT]
        );
        (0..MAX_ENDPOINTS)
            .for_each(|n| refusals.record_unquarantined(&format!("shop.{n}"), "too_large", at));
        assert_eq!(refusals.unquarantined_since(at).len(), MAX_ENDPOINTS + 2);
    }

    #[test]
    fn rejection_log_is_bounded_but_counts_every_request() {
        let refusals = Refusals::default();
        let at = DateTime::from_timestamp(1_700_000_000, 0).unwrap();
        let long = "x".repeat(10_000);
        for n in 0..600 {
            refusals.note(
                Some("stripe"),
                "bad_signature",
                None,
                at,
                n,
                vec![long.as_str(); 100],
            );
        }
        refusals.note(None, "unknown_source", None, at, 0, []);
        let recent = refusals.recent(10_000);
        assert_eq!(recent.len(), MAX_RECENT);
        assert_eq!(recent[0].reason, "unknown_source", "newest first");
        assert_eq!(recent[1].size, 599);
        assert_eq!(
            (recent[1].headers.len(), recent[1].headers[0].len()),
            (MAX_HEADER_NAMES, MAX_NAME_BYTES)
        );
        let counts: Vec<_> = refusals
            .counts()
            .into_iter()
            .map(|c| (c.source, c.refusals))
            .collect();
        assert_eq!(counts, [(None, 1), (Some("stripe".to_owned()), 600)]);
    }

    #[test]
    fn release_marks_only_the_matching_rejected_request() {
        let refusals = Refusals::default();
        let at = |nanos| DateTime::from_timestamp(1_700_000_000, nanos).unwrap();
        for (source, nanos) in [("stripe", 1_999), ("github", 1_999), ("stripe", 2_000)] {
            refusals.note(Some(source), "bad_signature", None, at(nanos), 0, []);
        }
        refusals.mark_released("stripe", at(1_000));
        let marked: Vec<_> = refusals
            .recent(3)
            .into_iter()
            .map(|refusal| refusal.released)
            .collect();
        assert_eq!(marked, [false, false, true]);
    }
}
