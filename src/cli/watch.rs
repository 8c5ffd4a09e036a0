//! Prints a line whenever an event is received, refused or handled, or fails. `dev` and `tail` use this module.
//!
//! All data comes from polling the operator API. If many events arrive at once, only some are printed. The log and
//! `hookgate deliveries list` show the others.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde_json::Value;

use super::feed::{Contact, Feed};
use crate::operations::{lanes, quarantine};
use crate::terminal::client::Client;
use crate::terminal::exit::Failure;
use crate::terminal::format::text_of;
use crate::terminal::print_stderr;
use crate::terminal::screen::Screen;

/// Time between two requests to the API.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The number of recent deliveries that each poll fetches.
const SEEN: usize = 100;
/// Each poll fetches the attempts of at most this many deliveries.
const FOLLOWED: usize = 20;

/// Prints the gateway's events, optionally only those of `source`, until the future is dropped. If the token is refused,
/// says so and prints no more.
pub(super) async fn print_events(screen: Screen, api: &Client, begun: DateTime<Utc>, source: Option<&str>) {
    print_until_refused(screen, api, begun, source).await;
    print_stderr("the token that reads the events is no longer accepted: restart to see events again".to_owned());
    std::future::pending().await
}

/// Prints the gateway's events until the token is refused, and returns that refusal.
pub(super) async fn print_until_refused(
    screen: Screen,
    api: &Client,
    begun: DateTime<Utc>,
    source: Option<&str>,
) -> Failure {
    let mut watch = Watch { begun, source: source.map(str::to_owned), ..Watch::default() };
    let mut late = Feed::of_late(source.iter().map(|source| ("source", (*source).to_owned())).collect(), begun);
    let mut contact = Contact::default();
    loop {
        match contact.keep(watch.poll_events(api, &mut late).await) {
            Ok(lines) => lines.iter().for_each(|line| screen.line(line)),
            Err(refusal) => return refusal,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Tracks which events and attempts were already printed, so that each is printed only once.
#[derive(Debug, Default)]
struct Watch {
    /// Events and attempts from before this time are not printed.
    begun: DateTime<Utc>,
    /// Only events of this source are printed.
    source: Option<String>,
    /// Maps each known delivery's id to the number of duplicates received for it.
    deliveries: HashMap<String, i64>,
    /// The attempts seen so far, each identified by delivery, handler, event, run and attempt number.
    attempts: HashSet<[String; 5]>,
    refusals: u64,
    /// A queue of the deliveries to poll for new attempts.
    open: VecDeque<String>,
}

impl Watch {
    /// Returns output lines for everything that happened since the last call.
    async fn poll_events(&mut self, api: &Client, late: &mut Feed) -> Result<Vec<String>, Failure> {
        let mut query = vec![("limit", SEEN.to_string())];
        query.extend(self.source.iter().map(|source| ("source", source.clone())));
        let page = api.get_json("deliveries", &query).await?;
        let refused = api.get_json("refusals", &[("limit", SEEN.to_string())]).await?;
        let mut newest = page["items"].as_array().cloned().unwrap_or_default();
        let mut older = late.next(api).await?;
        older.retain(|delivery| newest.iter().all(|listed| listed["id"] != delivery["id"]));
        newest.extend(older.into_iter().rev());
        let mut lines = self.refused(&refused);
        lines.extend(self.received(&newest));
        for _ in 0..self.open.len().min(FOLLOWED) {
            let Some(id) = self.open.pop_front() else { break };
            let Ok(shown) = api.get_json(&format!("deliveries/{id}"), &[]).await else { continue };
            lines.extend(self.attempted(&shown));
            if shown["state"] == "pending" {
                self.open.push_back(id);
            }
        }
        Ok(lines)
    }

    fn refused(&mut self, answer: &Value) -> Vec<String> {
        let counts = answer["counts"].as_array().into_iter().flatten();
        let all: u64 = counts.filter_map(|count| count["refusals"].as_u64()).sum();
        let fresh = usize::try_from(all.saturating_sub(self.refusals)).unwrap_or(usize::MAX);
        self.refusals = all;
        let items = answer["items"].as_array().map(Vec::as_slice).unwrap_or_default();
        let is_asked = |item: &&Value| self.source.is_none() || item["source"].as_str() == self.source.as_deref();
        let told = items.iter().take(fresh).rev().filter(is_asked).filter(|item| self.is_since_start(item, "at"));
        told.map(|item| {
            line(item, "at", &format!("refused, {}: {}", text_of(item, "reason"), quarantine::cli::help(item)))
        })
        .collect()
    }

    /// Records the deliveries of this poll, which must be sorted newest first. Returns output lines for new deliveries
    /// and new duplicates.
    fn received(&mut self, newest: &[Value]) -> Vec<String> {
        let mut lines = Vec::new();
        let mut known = HashMap::new();
        for delivery in newest.iter().rev() {
            let (id, copies) = (text_of(delivery, "id"), delivery["copies"].as_i64().unwrap_or_default());
            let before = self.deliveries.get(&id).copied();
            if before.is_none() && ["received_at", "recorded_at"].iter().any(|at| self.is_since_start(delivery, at)) {
                lines.push(line(delivery, "received_at", &format!("received{}", no_jobs_reason(delivery))));
            }
            if before.is_some_and(|before| before < copies) {
                lines.push(line(delivery, "", "received again: a duplicate, so no handler runs again"));
            }
            // A delivery can arrive and finish between two polls, and is then never seen as `pending`. Queue such a
            // delivery too, so that its attempts are printed.
            let state = text_of(delivery, "state");
            let has_run = before.is_none() && matches!(state.as_str(), "done" | "dead");
            if (state == "pending" || has_run) && !self.open.contains(&id) {
                self.open.push_back(id.clone());
            }
            known.insert(id, copies);
        }
        self.deliveries = known;
        lines
    }

    fn is_since_start(&self, item: &Value, key: &str) -> bool {
        DateTime::parse_from_rfc3339(&text_of(item, key)).is_ok_and(|at| at.to_utc() >= self.begun)
    }

    /// Returns output lines for the attempts of a delivery that were not printed yet.
    fn attempted(&mut self, shown: &Value) -> Vec<String> {
        let mut attempts: Vec<&Value> = shown["attempts"].as_array().into_iter().flatten().collect();
        attempts.sort_by_key(|attempt| text_of(attempt, "ended_at"));
        let mut lines = Vec::new();
        for attempt in attempts {
            let member = |key| text_of(attempt, key);
            let key = [text_of(shown, "id"), member("handler"), member("event"), member("run"), member("attempt")];
            if self.attempts.insert(key) && self.is_since_start(attempt, "ended_at") {
                let happened = describe_attempt(attempt, shown);
                lines.push(format!(
                    "{}  {:<16} {:<28} {happened}",
                    clock(attempt, "ended_at"),
                    text_of(shown, "source"),
                    event(shown)
                ));
            }
        }
        lines
    }
}

fn line(item: &Value, at: &str, what: &str) -> String {
    let id = text_of(item, "id");
    let which = if id.is_empty() { String::new() } else { format!(" (delivery {id})") };
    format!("{}  {:<16} {:<28} {what}{which}", clock(item, at), text_of(item, "source"), event(item))
}

fn event(item: &Value) -> String {
    text_of(item, "event_type")
}

/// Formats `item[key]` as a UTC time of day. Uses the current time if the field is missing or invalid.
fn clock(item: &Value, key: &str) -> String {
    let at = DateTime::parse_from_rfc3339(&text_of(item, key)).map_or_else(|_| Utc::now(), |at| at.to_utc());
    at.format("%H:%M:%SZ").to_string()
}

/// Explains why a delivery created no jobs. For a conflict, the text includes the replay command. Returns an empty
/// string if the delivery has jobs.
fn no_jobs_reason(delivery: &Value) -> String {
    match text_of(delivery, "state").as_str() {
        "unhandled" => "; no handler takes this event".to_owned(),
        "filtered" => "; filtered out by the handlers' conditions".to_owned(),
        "conflict" => {
            format!("; parked, since {}: `hookgate replay {}` runs it", why_parked(delivery), text_of(delivery, "id"))
        }
        _ => String::new(),
    }
}

/// Explains why a delivery was parked (stored without jobs).
///
/// If `conflict_with` is the delivery's own id, its event type contradicts its signed body. If `conflict_with` is
/// another delivery's id, either the event id came before with a different body, or the type contradicts a body that
/// came before. The API does not say which, so the returned text names both.
fn why_parked(delivery: &Value) -> &'static str {
    if !delivery["repeats"].is_null() {
        "its signed content came before under another id"
    } else if delivery["conflict_with"] == delivery["id"] {
        "its type contradicts its signed body"
    } else {
        "its id came before with another body, or its type contradicts a body that came before"
    }
}

/// Describes an attempt's outcome and, after a failure, what happens to the job next.
fn describe_attempt(attempt: &Value, shown: &Value) -> String {
    let (handler, number) = (text_of(attempt, "handler"), text_of(attempt, "attempt"));
    let outcome = text_of(attempt, "outcome");
    if outcome == "ok" {
        return format!("{handler}: handled (attempt {number})");
    }
    let same = |job: &&Value| ["handler", "event", "run", "attempt"].iter().all(|key| job[key] == attempt[key]);
    let job = shown["jobs"].as_array().into_iter().flatten().find(same);
    let next = match job.map(|job| text_of(job, "state")).as_deref() {
        Some("dead") => format!("; dead: `hookgate replay {}` tries again", text_of(shown, "id")),
        Some(_) if job.is_some_and(|job| job["stopped"].is_string()) => {
            format!(". {}", job.and_then(lanes::cli::advice).unwrap_or_default())
        }
        Some("waiting") => format!("; next try at {}", clock(job.unwrap_or(&Value::Null), "due")),
        _ => String::new(),
    };
    format!("{handler}: attempt {number} {outcome}: {}{next}", text_of(attempt, "error"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_delivery_is_told_once_and_its_copy_too() {
        let mut watch = Watch::default();
        let delivery = |copies: i64| {
            vec![json!({"id": "a", "source": "github", "event_type": "push", "state": "unhandled", "copies": copies,
                        "received_at": "2026-01-31T12:00:01Z"})]
        };
        let first = watch.received(&delivery(0));
        assert!(first[0].starts_with("12:00:01Z  github ") && first[0].contains("no handler takes"), "{first:?}");
        assert_eq!(watch.received(&delivery(0)), Vec::<String>::new());
        assert!(watch.received(&delivery(1))[0].contains("received again"));
    }

    #[test]
    fn a_failed_attempt_says_when_the_next_one_follows() {
        let mut watch = Watch::default();
        let attempt = json!({"handler": "billing", "event": 0, "run": 0, "attempt": 1, "outcome": "failed",
                             "error": "503", "ended_at": "2026-01-31T12:00:01Z"});
        let shown = json!({"id": "a", "source": "stripe", "event_type": "invoice.paid", "state": "pending",
            "attempts": [attempt],
            "jobs": [{"handler": "billing", "event": 0, "run": 0, "attempt": 1, "state": "waiting", "due": "2026-01-31T12:00:05Z"}]});
        let told = watch.attempted(&shown);
        assert!(told[0].ends_with("billing: attempt 1 failed: 503; next try at 12:00:05Z"), "{told:?}");
        assert_eq!(watch.attempted(&shown), Vec::<String>::new());
    }

    #[test]
    fn refusals_are_told_in_the_order_they_came() {
        let mut watch = Watch::default();
        let answer = json!({"counts": [{"refusals": 2}], "items": [
            {"source": "b", "reason": "signature_mismatch", "at": "2026-01-31T12:00:02Z"},
            {"source": "a", "reason": "signature_missing", "at": "2026-01-31T12:00:01Z"}]});
        let mut late = Watch { begun: "2026-01-31T12:00:02Z".parse().unwrap(), ..Watch::default() };
        assert_eq!(late.refused(&answer).len(), 1, "a refusal from before the start is not printed");
        let told = watch.refused(&answer);
        assert!(told[0].contains("explain --source a") && told[1].contains("explain --source b"), "{told:?}");
        assert_eq!(watch.refused(&answer), Vec::<String>::new());
    }

    #[test]
    fn a_parked_delivery_is_told_with_its_own_reason() {
        for (with, repeats, reason) in
            [("b", Some("b"), "since its signed content"), ("a", None, "since its type"), ("b", None, "since its id")]
        {
            let told =
                no_jobs_reason(&json!({"id": "a", "state": "conflict", "conflict_with": with, "repeats": repeats}));
            assert!(told.contains(reason), "{told}");
        }
    }
}
