//! Runs the checks of `hookgate probe` against a webhook handler. Each check first delivers events normally, and
//! records how the application's state changes. It then delivers new events with a fault, such as a lost response or a
//! crash. An idempotent handler changes the state in the same way both times.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hookgate_base::handler_protocol::UnhandledJobs;
use tokio::time::{Instant, sleep, timeout};

use super::Handler;
use super::application::Application;
use super::webhook::{Signer, Webhook};
use crate::checks::finding;
use crate::connection::DisconnectAt;
use crate::exchange::{Outgoing, PAUSE};
use crate::state::StateValue;
use crate::{Check, Mock, Report, Trouble};

const RACES: usize = 5;
/// How many of a handler's transactions are rolled back, each in a run of its own.
const MAX_ROLLBACKS: usize = 20;
/// The default port of `hookgate mock`, for an application that is running already.
const MOCK_PORT: u16 = 4010;
/// How long a newer event gets to overtake an attempt that hangs. A handler may rightly make it wait.
const OVERTAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// How the events for one object are delivered. The first four are reference runs without a fault.
/// `call` counts the calls to the mock, from 0.
#[derive(Clone, Copy)]
enum Fault {
    Clean,
    InOrder,
    OnlyNewer,
    Replayed,
    Repeated,
    Restarted,
    Raced,
    Lost(DisconnectAt),
    ReplayRetried,
    Swapped,
    Delayed,
    Hanging { call: usize },
    Killed { call: usize },
    Failed { call: usize },
    RolledBack { transaction: usize },
}

struct Testbed<'a> {
    handler: &'a Handler,
    mock: Option<Mock>,
    application: Option<Application>,
    /// How long the last successful request took.
    usual_duration: std::sync::Mutex<Duration>,
    /// Whether the handler has reported an uncertain outcome in the current run.
    needs_review: AtomicBool,
    /// The mock's effects in the last play.
    effects: usize,
    /// Whether the handler had the transaction that it was last asked to roll back.
    has_rolled_back: bool,
}

impl Handler {
    pub(crate) async fn run(&self) -> Result<Report, Trouble> {
        let begun = Instant::now();
        let mut testbed = Testbed {
            handler: self,
            mock: None,
            application: None,
            usual_duration: Default::default(),
            needs_review: false.into(),
            effects: 0,
            has_rolled_back: false,
        };
        if let Some(routes) = &self.routes {
            let port = if self.command.is_empty() {
                MOCK_PORT
            } else {
                0
            };
            let here = (Ipv4Addr::LOCALHOST, port).into();
            let mock = Mock::start(routes.clone().losing_nothing(), here, |_| {}).await;
            testbed.mock = Some(mock.map_err(|error| {
                Trouble::new(format!("the mock can't listen at {here}: {error}"))
            })?);
        }

        testbed.restart().await?;
        let first = testbed.play(Fault::Clean).await?;
        let before = testbed.calls().len();
        let clean = testbed.play(Fault::Clean).await?;
        let (calls, usual_duration) = (
            testbed.calls().len() - before,
            *hookgate_base::locked(&testbed.usual_duration),
        );
        if first != clean {
            let (first, clean) = (first.join("; "), clean.join("; "));
            return Err(Trouble::new(format!(
                "two clean runs differ: first {first}, then {clean}. The handler may be treating different events as duplicates. Otherwise, put {{key}} and {{random}} into the event, and keep timestamps and serial numbers out of [[state]]"
            )));
        }
        if calls == 0 && testbed.mock.is_some() {
            return Err(Trouble::new(
                "the handler never called the mock: give it {url} in `handler.env`",
            ));
        }

        let mut findings = vec![finding(Check::Once, Ok(clean.join("; ")), begun.elapsed())];
        for check in &self.checks {
            let begun = Instant::now();
            findings.push(finding(
                *check,
                testbed.check(*check, calls, usual_duration).await,
                begun.elapsed(),
            ));
        }

        let is_direct = self.sender.target.url() == self.plan.target.url();
        let caveat = if is_direct {
            ""
        } else {
            " (the gateway drops duplicates, but its retries can still repeat an event: also probe the handler directly)"
        };
        Ok(Report {
            subject: format!(
                "POST {}{}{caveat}",
                self.sender.target.url(),
                self.sender.path
            ),
            findings,
        })
    }
}

impl Testbed<'_> {
    async fn check(
        &mut self,
        check: Check,
        calls: usize,
        usual_duration: Duration,
    ) -> Result<String, Trouble> {
        use Fault::*;
        // An older event may be skipped or take effect, as long as the newer one has the last word.
        let (fault, plays, references): (_, Vec<Fault>, &[Fault]) = match check {
            Check::Race => ("two attempts at once", vec![Raced; RACES], &[Clean]),
            Check::LostAnswer => (
                "a lost answer",
                vec![
                    Lost(DisconnectAt::After(usual_duration / 2)),
                    Lost(DisconnectAt::AtResponse),
                ],
                &[Clean],
            ),
            Check::ForcedReplay => (
                "a forced replay and its retry",
                vec![ReplayRetried],
                &[Replayed],
            ),
            Check::Swapped => (
                "two events in the wrong order",
                vec![Swapped],
                &[InOrder, OnlyNewer],
            ),
            Check::LateAttempt => {
                let plays = (0..calls).map(|call| Hanging { call }).chain([Delayed]);
                (
                    "an attempt that a newer event overtook",
                    plays.collect(),
                    &[InOrder, OnlyNewer],
                )
            }
            Check::Kill => {
                let plays = (0..calls)
                    .flat_map(|call| [Killed { call }, Failed { call }])
                    .chain([Restarted]);
                ("a kill or a failed call", plays.collect(), &[Clean])
            }
            Check::Repeat | Check::Once | Check::OtherBody => {
                ("a repeat", vec![Repeated], &[Clean])
            }
        };

        let mut expected = Vec::new();
        for reference in references {
            expected.push(self.play(*reference).await?);
        }
        if let [in_order, only_newer] = &expected[..] {
            let only_older = self.play(Clean).await?;
            if only_older == *only_newer {
                return Err(Trouble::new(
                    "no [[state]] shows which event came last: add one with kind = \"value\"",
                ));
            }
            if only_older == *in_order {
                return Err(Trouble::new(
                    "the newer event changed nothing, even in the right order",
                ));
            }
        }

        let (mut or_waits, max_effects) = ("", self.effects);
        for play in plays {
            let found = self.play(play).await?;
            // Asking for review is correct after an interrupted call to a system without idempotency keys.
            if matches!(play, Killed { .. } | Failed { .. })
                && *self.needs_review.get_mut()
                && self.effects <= max_effects
            {
                or_waits = ", or waits for a person";
                continue;
            }
            for (n, found) in found.iter().enumerate() {
                if expected.iter().all(|expected| expected[n] != *found) {
                    return Err(Trouble::new(format!(
                        "after {fault}, {found}; in a clean run, {}",
                        expected[0][n]
                    )));
                }
            }
        }

        if check == Check::Repeat && matches!(self.handler.signer, Signer::Forward(_)) {
            self.check_rollbacks(&expected[0]).await?;
        }
        Ok(format!(
            "{fault} had the same result as a clean run{or_waits}"
        ))
    }

    /// Rolls back each transaction in turn, and retries. A write that bypasses the transaction then happens twice.
    async fn check_rollbacks(&mut self, clean: &[String]) -> Result<(), Trouble> {
        for transaction in 1..=MAX_ROLLBACKS {
            let states = self.play(Fault::RolledBack { transaction }).await?;
            if !self.has_rolled_back {
                break;
            }
            if let Some((found, expected)) = states
                .iter()
                .zip(clean)
                .find(|(found, expected)| found != expected)
            {
                return Err(Trouble::new(format!(
                    "after transaction {transaction} was rolled back and retried, {found}; in a clean run, {expected}. \
                     Write only through the `tx` that cx.tx() provides, and call other systems in cx.step()"
                )));
            }
        }
        Ok(())
    }

    /// Returns a sentence for each state and for the mock, without what differs between objects.
    async fn play(&mut self, play: Fault) -> Result<Vec<String>, Trouble> {
        let (plan, event) = (&self.handler.plan, Webhook::new());
        let (newer, calls) = (event.newer(), self.calls().len());
        let before = plan.read(&event.intent).await?;
        *self.needs_review.get_mut() = false;

        self.perform(play, &event, &newer).await?;
        let changes = plan.changes(&event.intent, before).await?;
        let effects = self.calls()[calls..]
            .iter()
            .filter(|call| call.effect)
            .count();
        self.effects = effects;
        if matches!(play, Fault::Clean) && changes.iter().all(|change| change.made() == 0) {
            return Err(Trouble::new(
                "an event changed no [[state]]: check its type, put {key} and {random} into it, or set `wait`",
            ));
        }

        let mut states = Vec::new();
        for (change, n) in changes.iter().zip(1..) {
            let text = match &change.after {
                StateValue::Count(_) => {
                    format!("state {n} ({}) grew by {}", change.label, change.made())
                }
                value => format!("state {n} ({}) was {value}", change.label),
            };
            let text = event.intent.unfill(&text, "{key}");
            states.push(newer.intent.unfill(&text, "{newer key}"));
        }
        if self.mock.is_some() {
            states.push(format!("the mock's effects grew by {effects}"));
        }
        Ok(states)
    }

    async fn perform(
        &mut self,
        play: Fault,
        event: &Webhook,
        newer: &Webhook,
    ) -> Result<(), Trouble> {
        let handler = self.handler;
        let first = handler.request(event)?;
        match play {
            Fault::Clean => self.deliver(&[event]).await,
            Fault::InOrder => self.deliver(&[event, newer]).await,
            Fault::OnlyNewer => self.deliver(&[newer]).await,
            Fault::Repeated => {
                self.deliver(&[event]).await?;
                // A retry has another time, and so another signature.
                sleep(Duration::from_secs(1)).await;
                self.deliver(&[event]).await
            }
            Fault::Failed { call } => {
                self.mock.iter().for_each(|mock| mock.fail(call));
                self.deliver(&[event]).await
            }
            Fault::RolledBack { transaction } => {
                self.has_rolled_back =
                    !attempt(handler, handler.request(&event.rolling_back(transaction))?).await;
                if self.has_rolled_back {
                    self.deliver(&[event]).await
                } else {
                    Ok(())
                }
            }
            Fault::Replayed => self.deliver(&[event, &event.replayed()]).await,
            Fault::ReplayRetried => {
                self.deliver(&[event, &event.replayed(), &event.replayed()])
                    .await
            }
            Fault::Swapped => self.deliver(&[newer, &event.overtaken()]).await,
            Fault::Restarted => {
                self.deliver(&[event]).await?;
                // A gateway has answered before the application got the event.
                sleep(handler.plan.wait).await;
                self.restart().await?;
                self.deliver(&[event]).await
            }
            Fault::Raced => {
                let one = [event];
                tokio::try_join!(self.deliver(&one), self.deliver(&one)).map(drop)
            }
            Fault::Lost(cut) => {
                handler.sender.send_and_disconnect(first, cut).await?;
                // The first attempt gets the time to end, because another check covers concurrent attempts.
                let remaining = match cut {
                    DisconnectAt::After(half) => half * 4,
                    DisconnectAt::AtResponse => Duration::ZERO,
                };
                sleep(PAUSE + remaining).await;
                self.deliver(&[event]).await
            }
            Fault::Delayed => {
                self.deliver(&[newer]).await?;
                attempt(handler, first).await;
                Ok(())
            }
            Fault::Hanging { call } => {
                let held = self.hold(call);
                let overtaking = async {
                    let held = held.await?;
                    let newer = [newer];
                    let mut delivering = std::pin::pin!(self.deliver(&newer));
                    let early = timeout(OVERTAKE_TIMEOUT, &mut delivering).await;
                    drop(held);
                    if let Ok(ended) = early {
                        ended
                    } else {
                        delivering.await
                    }
                };
                tokio::join!(attempt(handler, first), overtaking).1
            }
            Fault::Killed { call } => {
                let held = self.hold(call);
                let killing = async {
                    let _held = held.await?;
                    self.restart().await
                };
                match tokio::join!(attempt(handler, first), killing) {
                    (false, Ok(())) => self.deliver(&[event]).await,
                    (_, ended) => ended,
                }
            }
        }
    }

    /// Sends each event until it gets a 2xx, as a gateway or a provider would.
    async fn deliver(&self, events: &[&Webhook]) -> Result<(), Trouble> {
        let sender = &self.handler.sender;
        for (n, event) in events.iter().enumerate() {
            // A gateway would let the next event replace one that has not run yet.
            sleep(if n == 0 { Duration::ZERO } else { sender.wait }).await;
            let until = Instant::now() + sender.timeout;
            loop {
                let begun = Instant::now();
                let answer = sender
                    .send(sender.open().await?, self.handler.request(event)?)
                    .await?;
                if UnhandledJobs::from_headers(&answer.headers).contains(0) {
                    return Err(Trouble::new(
                        "the application has no handler for the event: check its `type`",
                    ));
                }
                let stated = answer.headers.get("hookgate-outcome");
                if answer.status.is_success() && stated.is_none() {
                    *hookgate_base::locked(&self.usual_duration) = begun.elapsed();
                    break;
                }
                if stated.is_some_and(|it| it == "uncertain") {
                    self.needs_review.store(true, Ordering::Relaxed);
                    break;
                }
                let is_final = stated.is_some_and(|it| it != "later")
                    || matches!(answer.status.as_u16(), 401 | 404);
                if is_final || Instant::now() > until {
                    return Err(Trouble::new(format!(
                        "an event was rejected with {}",
                        sender.summary(&answer)
                    )));
                }
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    /// The result comes once this call has had its effect, and keeps its answer back until it is dropped.
    fn hold(
        &self,
        call: usize,
    ) -> impl Future<Output = Result<crate::mock::Held, Trouble>> + use<> {
        let waiting = self
            .mock
            .as_ref()
            .map(|mock| timeout(self.handler.plan.timeout, mock.hold(call)));
        async move {
            let missed = || {
                Trouble::new(format!(
                    "the handler did not make its call number {} again",
                    call + 1
                ))
            };
            waiting
                .ok_or_else(missed)?
                .await
                .ok()
                .and_then(Result::ok)
                .ok_or_else(missed)
        }
    }

    async fn restart(&mut self) -> Result<(), Trouble> {
        self.application = None;
        self.application = Application::start(
            self.handler,
            &self.mock.as_ref().map(Mock::url).unwrap_or_default(),
        )
        .await?;
        Ok(())
    }

    fn calls(&self) -> Vec<crate::Call> {
        self.mock.as_ref().map(Mock::calls).unwrap_or_default()
    }
}

/// Makes one attempt, unless the handler only puts it off. Returns whether it got a 2xx.
async fn attempt(Handler { sender, .. }: &Handler, request: Outgoing) -> bool {
    let until = Instant::now() + sender.timeout;
    while let Ok(connection) = sender.open().await
        && let Ok(answer) = sender.send(connection, request.clone()).await
    {
        if answer
            .headers
            .get("hookgate-outcome")
            .is_none_or(|it| it != "later")
            || Instant::now() > until
        {
            return answer.status.is_success();
        }
        sleep(PAUSE).await;
    }
    false
}
