//! Runs the demo: sends the requests in order, and prints what the API says about them as a timeline.

use std::collections::HashSet;
use std::time::Duration;

use chrono::{DateTime, Utc};
use reqwest::Url;
use tokio::time::Instant;
use uuid::Uuid;

use super::cast::{COPIED, Sender};
use super::verdict::{RequestKind, Sent};
use crate::cli::sample::{Signed, Wish, signed};
use crate::cli::send;
use crate::operations::deliveries::api::{Attempt, AttemptOutcome, Delivery, DeliveryState};
use crate::operations::quarantine::api::RecentRefusals;
use crate::terminal::client::{self, Client};
use crate::terminal::exit::Failure;
use crate::terminal::format::text;
use crate::terminal::screen::Screen;

/// How long to wait for the last jobs after everything was sent.
const DEADLINE: Duration = Duration::from_secs(30);
/// Time between two requests to the API.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the demo waits, at most, for one webhook's jobs before it sends the next webhook. Without this wait,
/// attempts would be printed after webhooks that were sent later.
const PAUSE: Duration = Duration::from_millis(200);

/// Sends the demo's webhooks and prints a live timeline, built from the gateway's responses and the operator API.
pub(super) struct Story {
    screen: Screen,
    http: reqwest::Client,
    ingest: Url,
    api: Client,
    begun: DateTime<Utc>,
    sent: Vec<Sent>,
    told: HashSet<(String, String, i32)>,
}

impl Story {
    pub(super) fn new(screen: Screen, ingest: Url, api: Client) -> Result<Self, Failure> {
        let http = client::http()?;
        Ok(Self { screen, http, ingest, api, begun: Utc::now(), sent: Vec::new(), told: HashSet::new() })
    }

    /// Sends all of the demo's webhooks, then waits until their jobs finish or `DEADLINE` passes. Returns the requests
    /// with their results, and the number of refusals that the API lists.
    pub(super) async fn run_scenario(mut self, senders: &[Sender]) -> Result<(Vec<Sent>, usize), Failure> {
        for sender in senders {
            let request = self.request(sender)?;
            self.send(RequestKind::Deliver, sender, request.clone()).await?;
            if sender.source == COPIED {
                self.send(RequestKind::Copy, sender, request.clone()).await?;
                self.send(RequestKind::Forge, sender, request.tampered(&sender.provider)).await?;
            }
            self.poll_until_done(PAUSE).await?;
        }
        self.poll_until_done(DEADLINE).await?;
        let refusals = self.api.get::<RecentRefusals>("refusals", &[]).await?.items.len();
        Ok((self.sent, refusals))
    }

    fn request(&self, sender: &Sender) -> Result<Signed, Failure> {
        let url = send::ingest_url(self.ingest.clone(), &sender.source)?;
        let wish = Wish {
            provider: &sender.provider,
            event: sender.event,
            // Use a new event id in every run. Otherwise a second demo run on the same database would produce only
            // duplicates.
            id: &Uuid::now_v7().to_string(),
            data: None,
            url: url.as_str(),
            token: None,
            now: Utc::now().timestamp(),
        };
        signed(&wish, &sender.key)
    }

    async fn send(&mut self, kind: RequestKind, sender: &Sender, request: Signed) -> Result<(), Failure> {
        let url = send::ingest_url(self.ingest.clone(), &sender.source)?;
        let answer = send::post(&self.http, &url, request).await?;
        let (status, word) = (answer.status.as_u16(), answer.word());
        let label = match kind {
            RequestKind::Deliver => "",
            RequestKind::Copy => " (the same request again)",
            RequestKind::Forge => " (one byte changed after signing)",
        };
        let took = answer.took.as_secs_f64() * 1000.0;
        self.line(Utc::now(), &sender.source, sender.event, &format!("{word}, {status} in {took:.1} ms{label}"));
        self.sent.push(Sent {
            kind,
            source: sender.source.clone(),
            event: sender.event.to_owned(),
            status,
            word,
            delivery: answer.delivery,
            details: None,
        });
        Ok(())
    }

    /// Polls until everything sent so far is done, but for no longer than `at_most`.
    async fn poll_until_done(&mut self, at_most: Duration) -> Result<(), Failure> {
        let deadline = Instant::now() + at_most;
        loop {
            self.poll_attempts().await?;
            if self.is_over() || Instant::now() >= deadline {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Fetches each unfinished delivery from the API, and prints its new attempts.
    async fn poll_attempts(&mut self) -> Result<(), Failure> {
        let mut news = Vec::new();
        let deliveries = self.sent.iter_mut().filter(|sent| sent.kind == RequestKind::Deliver);
        for sent in deliveries.filter(|sent| sent.state() != Some(&DeliveryState::Done)) {
            let Some(id) = &sent.delivery else { continue };
            sent.details = Some((*self.api.get::<Delivery>(&format!("deliveries/{id}"), &[]).await?).clone());
            for attempt in sent.attempts() {
                if self.told.insert((id.clone(), attempt.handler.clone(), attempt.attempt)) {
                    news.push((attempt.ended_at, sent.source.clone(), sent.event.clone(), describe_attempt(attempt)));
                }
            }
        }
        news.sort();
        for (at, source, event, what) in news {
            self.line(at.0, &source, &event, &what);
        }
        Ok(())
    }

    fn is_over(&self) -> bool {
        let mut deliveries = self.sent.iter().filter(|sent| sent.kind == RequestKind::Deliver);
        deliveries.all(|sent| {
            matches!(sent.state(), Some(DeliveryState::Done | DeliveryState::Dead)) || sent.delivery.is_none()
        })
    }

    fn line(&self, at: DateTime<Utc>, source: &str, event: &str, what: &str) {
        let seconds = (at - self.begun).num_milliseconds() as f64 / 1000.0;
        self.screen.line(format!("{seconds:>+8.3} s  {source:<18} {event:<20} {what}"));
    }
}

/// Describes an attempt's outcome in one line.
fn describe_attempt(attempt: &Attempt) -> String {
    let line = format!("{}: attempt {} {}", text(&attempt.handler), attempt.attempt, text(&attempt.outcome));
    if attempt.outcome == AttemptOutcome::Ok { line } else { format!("{line}: {}", text(&attempt.error)) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::operations::deliveries::samples;

    #[test]
    fn an_attempt_is_told_with_its_number_and_its_error() {
        let ok = samples::attempt(json!({"handler": "a", "attempt": 2, "outcome": "ok", "error": null}));
        assert_eq!(describe_attempt(&ok), "a: attempt 2 ok");
        let failed = samples::attempt(json!({"handler": "a", "attempt": 1, "outcome": "failed", "error": "away"}));
        assert_eq!(describe_attempt(&failed), "a: attempt 1 failed: away");
    }
}
