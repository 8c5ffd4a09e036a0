//! Records which events ran and how long they waited. The records show whether each event ran once, and whether each
//! key's events ran in order. This module runs in a gateway with a Rust handler, or in the destination of forwards
//! (`sink.rs`).
//!
//! Headers contain the event's number, its key's number and the time when it was sent (`feed.rs`). The feeder sends a
//! key's events one after another, so the gateway receives them in the order of their numbers.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hyper::HeaderMap;
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;

use crate::BoxError;

/// The header with the event's number, starting at 0.
pub(crate) const EVENT: &str = "x-bench-event";
/// The header with the ordering key, which is either a number starting at 0 or [`BLOCKED`].
pub(crate) const KEY: &str = "x-bench-key";
/// The header with the send time, in microseconds since the Unix epoch.
pub(crate) const SENT: &str = "x-bench-sent";
/// The key whose events always fail.
pub(crate) const BLOCKED: &str = "blocked";

/// Describes the events that a benchmark run should deliver, so that missing or reordered events can be detected.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct Expected {
    /// Number of events.
    #[arg(long, default_value_t = 0)]
    pub(crate) events: usize,
    /// The number of ordering keys. With 0, the order is not checked.
    #[arg(long, default_value_t = 0)]
    pub(crate) keys: usize,
    /// The number of handlers that get each event. The first `ordered` of them run in lanes.
    #[arg(long, default_value_t = 1)]
    pub(crate) handlers: usize,
    #[arg(long, default_value_t = 1)]
    pub(crate) ordered: usize,
}

/// Counters that all handler runs in the process share.
#[derive(Debug)]
pub(crate) struct Tally {
    expected: Expected,
    /// The delay from sending to the first run, for each handler and event. Stored as microseconds plus one, so that 0
    /// means "never ran".
    waited: Vec<AtomicU32>,
    /// The most recently run event for each ordered handler and key. Stored as the event's number plus one, so that 0
    /// means "none yet".
    last: Vec<AtomicU32>,
    ran: AtomicU64,
    repeated: AtomicU64,
    disordered: AtomicU64,
    first: AtomicU64,
    latest: AtomicU64,
    all: Notify,
}

/// The final counts, which the process prints as one line of JSON.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct FinalCounts {
    /// The total number of runs, including repeats.
    pub(crate) ran: u64,
    /// The number of expected jobs (one per handler and event) that never ran.
    pub(crate) missing: u64,
    /// Repeated runs of the same event by the same handler.
    pub(crate) repeated: u64,
    /// The number of runs that were out of order: a newer event with the same key had already run.
    pub(crate) disordered: u64,
    /// The delays from sending an event to its first run, in microseconds, ordered by handler and then by event.
    pub(crate) waited: Vec<u32>,
}

impl Tally {
    pub(crate) fn new(expected: Expected) -> Self {
        let zeros = |count: usize| (0..count).map(|_| AtomicU32::new(0)).collect();
        Self {
            expected,
            waited: zeros(expected.events * expected.handlers),
            last: zeros(expected.keys * expected.ordered),
            ran: AtomicU64::new(0),
            repeated: AtomicU64::new(0),
            disordered: AtomicU64::new(0),
            first: AtomicU64::new(0),
            latest: AtomicU64::new(0),
            all: Notify::new(),
        }
    }

    /// Records that a job started. Competing gateways don't forward the header with the event number, so their jobs are
    /// counted but not checked for order or duplicates.
    pub(crate) fn starts(&self, handler: usize, headers: &HeaderMap) {
        let now = micros();
        self.first.compare_exchange(0, now, Relaxed, Relaxed).ok();
        self.latest.fetch_max(now, Relaxed);
        if let Some(event) = number(headers, EVENT) {
            let sent = number(headers, SENT).unwrap_or(now);
            let waited = u32::try_from(now.saturating_sub(sent)).unwrap_or(u32::MAX - 1) + 1;
            let place = self
                .waited
                .get(handler * self.expected.events + event as usize);
            if place
                .is_none_or(|place| place.compare_exchange(0, waited, Relaxed, Relaxed).is_err())
            {
                self.repeated.fetch_add(1, Relaxed);
            }
            if let Some(key) = number(headers, KEY)
                && handler < self.expected.ordered
                && let Some(last) = self.last.get(handler * self.expected.keys + key as usize)
                && last.swap(event as u32 + 1, Relaxed) > event as u32
            {
                self.disordered.fetch_add(1, Relaxed);
            }
        }
        if self.ran.fetch_add(1, Relaxed) + 1 == self.wanted() {
            self.all.notify_one();
        }
    }

    /// Prints progress to stdout until SIGTERM. Prints `ran N FIRST` while jobs are running, and `all FIRST LAST` once
    /// all have run. `N` is the number of runs, and `FIRST` and `LAST` are the start times of the first and last run.
    ///
    /// `first_line` says that the process is ready. The parent may send SIGTERM as soon as it has read that line, and a
    /// signal that arrives while the handler is being installed is lost.
    pub(crate) async fn report(&self, first_line: &str) -> Result<(), BoxError> {
        let mut terminate = signal(SignalKind::terminate())?;
        println!("{first_line}");

        let mut beat = tokio::time::interval(Duration::from_millis(200));
        let mut told = 0;
        loop {
            tokio::select! {
                _ = terminate.recv() => return Ok(()),
                () = self.all.notified() => println!("all {} {}", self.first.load(Relaxed), self.latest.load(Relaxed)),
                _ = beat.tick() => {
                    let ran = self.ran.load(Relaxed);
                    if std::mem::replace(&mut told, ran) != ran {
                        println!("ran {ran} {}", self.first.load(Relaxed));
                    }
                }
            }
        }
    }

    pub(crate) fn books(&self) -> FinalCounts {
        let waited: Vec<u32> = self
            .waited
            .iter()
            .map(|waited| waited.load(Relaxed))
            .collect();
        FinalCounts {
            ran: self.ran.load(Relaxed),
            missing: waited.iter().filter(|waited| **waited == 0).count() as u64,
            repeated: self.repeated.load(Relaxed),
            disordered: self.disordered.load(Relaxed),
            waited: waited
                .into_iter()
                .map(|waited| waited.saturating_sub(1))
                .collect(),
        }
    }

    fn wanted(&self) -> u64 {
        (self.expected.events * self.expected.handlers).max(1) as u64
    }
}

/// Microseconds since 1970. All processes of the machine share this clock.
pub(crate) fn micros() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_micros() as u64)
}

pub(crate) fn number(headers: &HeaderMap, name: &str) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(event: u32, key: u32) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(EVENT, event.into());
        headers.insert(KEY, key.into());
        headers
    }

    #[test]
    fn missing_duplicate_and_reordered_events_are_counted_separately() {
        let tally = Tally::new(Expected {
            events: 4,
            keys: 2,
            handlers: 1,
            ordered: 1,
        });
        for (number, key) in [(2, 0), (0, 0), (1, 1), (1, 1)] {
            tally.starts(0, &event(number, key));
        }
        let books = tally.books();
        assert_eq!(
            (books.ran, books.missing, books.repeated, books.disordered),
            (4, 1, 1, 2)
        );
    }

    #[test]
    fn events_of_several_keys_may_overtake_each_other() {
        let tally = Tally::new(Expected {
            events: 3,
            keys: 2,
            handlers: 1,
            ordered: 1,
        });
        for (number, key) in [(1, 1), (0, 0), (2, 0)] {
            tally.starts(0, &event(number, key));
        }
        let books = tally.books();
        assert_eq!((books.missing, books.repeated, books.disordered), (0, 0, 0));
    }
}
