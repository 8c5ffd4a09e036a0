//! The idempotency checks that the probe runs against a service. Each check sends requests and compares the service's
//! records before and after.

use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::Trouble;
use crate::connection::{DisconnectAt, Response};
use crate::exchange::Outgoing;
use crate::placeholders::Placeholders;
use crate::plan::Plan;
use crate::report::{Check, Finding, Outcome, Report};
use crate::state::Change;

/// The number of rounds in the `race` check. A race condition may not show in a single round.
const RACES: usize = 5;

/// The first request, which the later checks repeat.
struct First {
    intent: Placeholders,
    request: Outgoing,
    answer: Response,
    /// The service's response time for the first request.
    usual: Duration,
}

impl Plan {
    pub(crate) async fn run(&self) -> Result<Report, Trouble> {
        let begun = Instant::now();
        let (first, held) = self.once().await?;
        let mut findings = vec![finding(Check::Once, held, begun.elapsed())];
        for check in &self.checks {
            if findings[0].outcome == Outcome::Failed {
                let detail = "the first request did not create exactly one record".to_owned();
                findings.push(Finding {
                    check: *check,
                    outcome: Outcome::Skipped,
                    detail,
                    took: Duration::ZERO,
                });
                continue;
            }
            let begun = Instant::now();
            let held = match check {
                Check::Once
                | Check::LateAttempt
                | Check::ForcedReplay
                | Check::Swapped
                | Check::Kill => continue,
                Check::Repeat => self.repeat(&first).await,
                Check::OtherBody => self.other_body(&first).await,
                Check::Race => self.race().await,
                Check::LostAnswer => self.lost_answer(first.usual).await,
            };
            findings.push(finding(*check, held, begun.elapsed()));
        }
        let subject = format!("{} {}{}", self.method, self.target.url(), self.path);
        Ok(Report { subject, findings })
    }

    /// Sends the first request and checks that it creates exactly one record. The inner `Result` says whether this
    /// check passed. An outer `Err` means that the probe can't run any checks.
    async fn once(&self) -> Result<(First, Result<String, Trouble>), Trouble> {
        let intent = Placeholders::new();
        let before = self.read(&intent).await?;
        let request = self.request(&intent, false)?;
        let connection = self.open().await?;
        let begun = Instant::now();
        let answer = self.send(connection, request.clone()).await?;
        let usual = begun.elapsed();
        if !answer.is_success() {
            let hint = if answer.status.is_redirection() {
                "; redirects are not followed"
            } else {
                ""
            };
            return Err(Trouble::new(format!(
                "the first request must succeed, but got {}{hint}",
                self.summary(&answer)
            )));
        }
        if let Some(pointer) = &self.expect.id
            && id(&answer, pointer).is_none()
        {
            return Err(Trouble::new(format!(
                "the response has no id at `expect.id`, {pointer}: the service answered {}",
                self.summary(&answer)
            )));
        }
        let changes = self.changes(&intent, before).await?;
        let held = match changes.iter().find(|change| change.made() != 1) {
            None => Ok(format!("one request made one record: {}", list(&changes))),
            Some(change) if change.made() == 0 => Err(Trouble::new(format!(
                "one request made no record: {change}; if the service works in the background, set `wait`, otherwise \
                 correct [[state]]"
            ))),
            Some(change) => Err(Trouble::new(format!(
                "one request made {}: {change}",
                records(change.made())
            ))),
        };
        Ok((
            First {
                intent,
                request,
                answer,
                usual,
            },
            held,
        ))
    }

    async fn repeat(&self, first: &First) -> Result<String, Trouble> {
        let before = self.read(&first.intent).await?;
        let answer = self.deliver(&first.request).await?;
        let changes = self.changes(&first.intent, before).await?;
        expect_no_change("the second identical request", &changes)?;
        match self.expect.repeat {
            Some(wanted) => self.expect_status(wanted, "the second identical request", &answer)?,
            None => self.expect_success("the second identical request", &answer)?,
        }
        self.same_id(&first.answer, &answer)?;
        Ok(format!(
            "the second identical request changed nothing: {}",
            list(&changes)
        ))
    }

    async fn other_body(&self, first: &First) -> Result<String, Trouble> {
        let before = self.read(&first.intent).await?;
        let answer = self
            .send(self.open().await?, self.request(&first.intent, true)?)
            .await?;
        let changes = self.changes(&first.intent, before).await?;
        expect_no_change("a different body with the same key", &changes)?;
        let wanted = self.expect.other_body;
        self.expect_status(wanted, "a different body with the same key", &answer)?;
        Ok(format!(
            "a different body with the same key got {wanted} and changed nothing: {}",
            list(&changes)
        ))
    }

    async fn race(&self) -> Result<String, Trouble> {
        for _ in 0..RACES {
            let intent = Placeholders::new();
            let before = self.read(&intent).await?;
            let request = self.request(&intent, false)?;
            // Open both connections first, so that the two requests arrive at nearly the same time.
            let (one, other) = (self.open().await?, self.open().await?);
            let (one, other) = tokio::join!(
                self.send(one, request.clone()),
                self.send(other, request.clone())
            );
            let mut answers = [one?, other?];
            for answer in &mut answers {
                if self.is_running(answer) {
                    *answer = self.deliver(&request).await?;
                }
            }
            let changes = self.changes(&intent, before).await?;
            expect_one_record("two concurrent identical requests", &changes)?;
            for answer in &answers {
                self.expect_success("one of two concurrent identical requests", answer)?;
            }
            self.same_id(&answers[0], &answers[1])?;
        }
        Ok(format!(
            "two concurrent identical requests made one record, {RACES} times out of {RACES}"
        ))
    }

    async fn lost_answer(&self, usual: Duration) -> Result<String, Trouble> {
        for cut in [DisconnectAt::AtResponse, DisconnectAt::After(usual / 2)] {
            let intent = Placeholders::new();
            let before = self.read(&intent).await?;
            let request = self.request(&intent, false)?;
            self.send_and_disconnect(request.clone(), cut).await?;
            let answer = self.deliver(&request).await?;
            // Wait before counting records, because the service may still be processing the disconnected request.
            sleep(usual * 2).await;
            let changes = self.changes(&intent, before).await?;
            expect_one_record("a retry after a lost response", &changes)?;
            self.expect_success("a retry after a lost response", &answer)?;
        }
        Ok("a retry after a lost response made one record".to_owned())
    }

    fn expect_status(&self, wanted: u16, who: &str, answer: &Response) -> Result<(), Trouble> {
        if answer.status.as_u16() == wanted {
            return Ok(());
        }
        Err(Trouble::new(format!(
            "{who} must get {wanted}, but got {}",
            self.summary(answer)
        )))
    }

    /// Checks that the response is a success or has the status in `expect.repeat`.
    fn expect_success(&self, who: &str, answer: &Response) -> Result<(), Trouble> {
        if answer.is_success() || self.expect.repeat == Some(answer.status.as_u16()) {
            return Ok(());
        }
        Err(Trouble::new(format!(
            "{who} must succeed, but got {}",
            self.summary(answer)
        )))
    }

    fn same_id(&self, one: &Response, other: &Response) -> Result<(), Trouble> {
        let Some(pointer) = &self.expect.id else {
            return Ok(());
        };
        match (id(one, pointer), id(other, pointer)) {
            (Some(one), Some(other)) if one != other => {
                let [one, other] =
                    [one, other].map(|id| self.secrets.excerpt(id.to_string().as_bytes()));
                Err(Trouble::new(format!(
                    "two identical requests got two ids at {pointer}: {one} and {other}"
                )))
            }
            _ => Ok(()),
        }
    }
}

pub(crate) fn finding(check: Check, held: Result<String, Trouble>, took: Duration) -> Finding {
    let (outcome, detail) = match held {
        Ok(detail) => (Outcome::Passed, detail),
        Err(trouble) => (Outcome::Failed, trouble.0),
    };
    Finding {
        check,
        outcome,
        detail,
        took,
    }
}

fn id(answer: &Response, pointer: &str) -> Option<Value> {
    serde_json::from_slice::<Value>(&answer.body)
        .ok()?
        .pointer(pointer)
        .cloned()
}

/// Checks that a repeated request changed no records.
fn expect_no_change(who: &str, changes: &[Change]) -> Result<(), Trouble> {
    match changes.iter().find(|change| change.made() != 0) {
        None => Ok(()),
        Some(change) if change.made() == 1 => Err(Trouble::new(format!(
            "{who} made a second record: {change}"
        ))),
        Some(change) => Err(Trouble::new(format!(
            "{who} made {}: {change}",
            records(change.made())
        ))),
    }
}

/// Checks that a request and its retries together created exactly one record.
fn expect_one_record(who: &str, changes: &[Change]) -> Result<(), Trouble> {
    match changes.iter().find(|change| change.made() != 1) {
        None => Ok(()),
        Some(change) => Err(Trouble::new(format!(
            "{who} made {}: {change}",
            records(change.made())
        ))),
    }
}

fn records(number: i64) -> String {
    match number {
        0 => "no record".to_owned(),
        1 => "one record".to_owned(),
        number => format!("{number} records"),
    }
}

fn list(changes: &[Change]) -> String {
    changes
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("; ")
}
