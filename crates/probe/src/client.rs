//! Checks that a client retries with the same key after a lost response. The client calls a mock instead of the real
//! service, so the check has no real effects.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use crate::Trouble;
use crate::mock::{Call, Mock, Routes};
use crate::refused::Refused;
use crate::report::{Check, Finding, Outcome, Report};
use crate::scenario::Surroundings;
use crate::template::Template;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientSettings {
    command: Vec<String>,
    mock: PathBuf,
}

/// A scenario that tests a client: the command to run, and the mock routes that the client calls.
#[derive(Debug)]
pub(crate) struct Client {
    command: Vec<Template>,
    routes: Routes,
    timeout: Duration,
}

impl Client {
    pub(crate) fn new(
        settings: ClientSettings,
        timeout: Duration,
        surroundings: &Surroundings,
    ) -> Result<Self, Refused> {
        let refused = |sentence: String| Refused::Settings(vec![sentence]);
        let command: Vec<Template> = settings
            .command
            .iter()
            .map(|word| Template::new(word, |name| name == "url"))
            .collect();
        if !command.iter().any(|word| word.has("url")) {
            return Err(refused(
                "`client.command` needs {url} where the client expects the service's URL"
                    .to_owned(),
            ));
        }
        let routes = Routes::from_file("client.mock", &surroundings.folder.join(&settings.mock))?;
        Ok(Self {
            command,
            routes: routes.losing_first_answers(),
            timeout,
        })
    }

    pub(crate) async fn run(&self) -> Result<Report, Trouble> {
        let begun = Instant::now();
        let here = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let mock = Mock::start(self.routes.clone(), here, |_| {})
            .await
            .map_err(|error| Trouble::new(format!("the mock can't be started: {error}")))?;
        let words: Vec<String> = self
            .command
            .iter()
            .map(|word| word.fill(|_| mock.url()))
            .collect();
        let program = &words[0];
        let mut command = Command::new(program);
        // The client's output goes to standard error: standard output holds the report.
        command
            .args(&words[1..])
            .stdin(Stdio::null())
            .stdout(std::io::stderr())
            .kill_on_drop(true);
        let mut client = command.spawn().map_err(|error| {
            Trouble::new(format!("the client `{program}` can't be run: {error}"))
        })?;
        let ended = timeout(self.timeout, client.wait()).await;
        let status = ended
            .map_err(|_| {
                Trouble::new(format!(
                    "the client `{program}` did not end within {:?}: set `timeout`",
                    self.timeout
                ))
            })?
            .map_err(|error| {
                Trouble::new(format!(
                    "waiting for the client `{program}` failed: {error}"
                ))
            })?;
        let held = check_retries(&mock.calls())?;
        let (outcome, detail) = match held {
            Ok(_) if !status.success() => (
                Outcome::Failed,
                format!("the client retried with the same key, but exited with {status}"),
            ),
            Ok(detail) => (Outcome::Passed, detail),
            Err(detail) => (Outcome::Failed, detail),
        };
        let finding = Finding {
            check: Check::LostAnswer,
            outcome,
            detail,
            took: begun.elapsed(),
        };
        Ok(Report {
            subject: program.clone(),
            findings: vec![finding],
        })
    }
}

/// Checks that each request whose response was lost was retried with the same key. The inner `Result` is the verdict.
/// An outer `Err` means that the check could not be made.
fn check_retries(calls: &[Call]) -> Result<Result<String, String>, Trouble> {
    let same_route =
        |one: &Call, other: &Call| (&one.method, &one.path) == (&other.method, &other.path);
    if let Some(call) = calls
        .iter()
        .find(|call| call.key.is_none() && call.status == 400)
    {
        return Ok(Err(format!(
            "the client sent {} {} without a valid Idempotency-Key",
            call.method, call.path
        )));
    }
    let lost: Vec<usize> = (0..calls.len()).filter(|at| calls[*at].lost).collect();
    if lost.is_empty() {
        return Err(Trouble::new(match calls.first() {
            None => "the client sent no request to {url}: correct its command".to_owned(),
            Some(call) => format!(
                "no response was dropped, so nothing was checked: the first request, {} {}, was answered {}",
                call.method, call.path, call.status
            ),
        }));
    }
    for at in &lost {
        let call = &calls[*at];
        let mut later = calls[at + 1..]
            .iter()
            .filter(|other| same_route(call, other));
        let Some(next) = later.clone().next() else {
            return Ok(Err(format!(
                "the client did not send {} {} again after its response was lost",
                call.method, call.path
            )));
        };
        if !later.any(|other| other.key == call.key) {
            let made = calls
                .iter()
                .filter(|other| same_route(call, other) && other.effect)
                .count();
            let key = |call: &Call| call.key.clone().unwrap_or_else(|| "no key".to_owned());
            return Ok(Err(format!(
                "the client generated a new key for its retry: {} {} came under {}, then under {}, and had {made} effects",
                call.method,
                call.path,
                key(call),
                key(next),
            )));
        }
    }
    Ok(Ok(match lost.len() {
        1 => "the client lost a response and retried with the same key".to_owned(),
        number => format!("the client lost {number} responses and retried with the same keys"),
    }))
}
