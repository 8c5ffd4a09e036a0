//! Helpers that the checks use to send requests, retry them and read the service's state.

use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use http_body_util::Full;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::Trouble;
use crate::connection::{Connection, DisconnectAt, Response};
use crate::headers::Headers;
use crate::placeholders::Placeholders;
use crate::plan::Plan;
use crate::state::{Change, State, StateSource, StateValue};
use crate::template::Template;

const USER_AGENT: HeaderValue =
    HeaderValue::from_static(concat!("hookgate-probe/", env!("CARGO_PKG_VERSION")));
/// The delay before a retry if the first attempt is still running.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

/// An HTTP request that is ready to send.
pub(crate) type Outgoing = Request<Full<Bytes>>;

impl Plan {
    /// Builds the scenario's request, with placeholder values from `intent`. If `other` is true, the request has the
    /// same idempotency key but a different body.
    pub(crate) fn request(&self, intent: &Placeholders, other: bool) -> Result<Outgoing, Trouble> {
        let body = match &self.other_body {
            Some(template) if other => intent.fill(template),
            None if other => intent.other().fill(&self.body),
            _ => intent.fill(&self.body),
        };
        self.outgoing(&self.method, &self.path, &self.headers, intent, body)
    }

    fn outgoing(
        &self,
        method: &Method,
        path: &Template,
        headers: &Headers,
        intent: &Placeholders,
        body: String,
    ) -> Result<Outgoing, Trouble> {
        let mut lines = HeaderMap::new();
        if let Ok(host) = HeaderValue::from_str(&self.target.authority) {
            lines.insert(header::HOST, host);
        }
        lines.insert(header::USER_AGENT, USER_AGENT);
        // Use `insert`, so that a scenario's own `Host` or `User-Agent` replaces the default.
        for (name, value) in headers.fill(intent) {
            lines.insert(name, value);
        }
        let request = Request::builder().method(method).uri(format!(
            "{}{}",
            self.target.prefix,
            intent.fill(path)
        ));
        let mut request = request
            .body(Full::from(body))
            .map_err(|error| Trouble::new(format!("the request can't be made: {error}")))?;
        *request.headers_mut() = lines;
        Ok(request)
    }

    pub(crate) async fn open(&self) -> Result<Connection, Trouble> {
        let opened = timeout(self.timeout, Connection::open(&self.target)).await;
        opened
            .map_err(|late| late.into())
            .and_then(|opened| opened)
            .map_err(|error| {
                Trouble::new(format!(
                    "{} can't be reached: {}",
                    self.target.url(),
                    self.secrets.excerpt(with_causes(&*error).as_bytes())
                ))
            })
    }

    /// Sends a request once.
    pub(crate) async fn send(
        &self,
        connection: Connection,
        request: Outgoing,
    ) -> Result<Response, Trouble> {
        let name = format!("{} {}", request.method(), request.uri());
        match timeout(self.timeout, connection.send(request)).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => Err(Trouble::new(format!(
                "{name} got no answer: {}",
                with_causes(&*error)
            ))),
            Err(_) => Err(Trouble::new(format!(
                "{name} got no answer within {:?}",
                self.timeout
            ))),
        }
    }

    /// Sends a request. If the service reports that another attempt is still running, retries until the timeout.
    pub(crate) async fn deliver(&self, request: &Outgoing) -> Result<Response, Trouble> {
        let until = Instant::now() + self.timeout;
        loop {
            let answer = self.send(self.open().await?, request.clone()).await?;
            if !self.is_running(&answer) || Instant::now() + PAUSE > until {
                return Ok(answer);
            }
            sleep(PAUSE).await;
        }
    }

    /// Sends a request and closes the connection without reading the answer.
    pub(crate) async fn send_and_disconnect(
        &self,
        request: Outgoing,
        cut: DisconnectAt,
    ) -> Result<(), Trouble> {
        let connection = self.open().await?;
        let name = format!("{} {}", request.method(), request.uri());
        match timeout(self.timeout, connection.send_and_disconnect(request, cut)).await {
            // The connection broke, so the service may never have seen the request. Report an error, because the retry
            // would then be the service's first request, and the check would pass without testing a duplicate.
            Ok(Err(error)) => Err(Trouble::new(format!(
                "{name} got no answer: {}",
                with_causes(&*error)
            ))),
            // A timeout is not an error here. It also closes the connection before the answer is read, which is the
            // purpose of this function.
            Ok(Ok(())) | Err(_) => Ok(()),
        }
    }

    /// Returns whether the response status means that another request with the same key is still in progress.
    pub(crate) fn is_running(&self, answer: &Response) -> bool {
        let status = answer.status.as_u16();
        status == self.expect.running && self.expect.repeat != Some(status)
    }

    /// Formats a response's status and the beginning of its body for an error message.
    pub(crate) fn summary(&self, answer: &Response) -> String {
        let body = self.secrets.excerpt(&answer.body);
        let place = answer
            .location()
            .map(|place| format!(" (Location: {})", self.secrets.excerpt(place.as_bytes())));
        let place = place
            .filter(|_| answer.status.is_redirection())
            .unwrap_or_default();
        let body = if body.is_empty() {
            body
        } else {
            format!(": {body}")
        };
        format!("{}{place}{body}", answer.status.as_u16())
    }

    /// Reads the service's current value for each `[[state]]` entry of the scenario.
    pub(crate) async fn read(
        &self,
        intent: &Placeholders,
    ) -> Result<Vec<(String, StateValue)>, Trouble> {
        sleep(self.wait).await;
        let mut readings = Vec::with_capacity(self.states.len());
        for state in &self.states {
            readings.push(match &state.place {
                StateSource::Get(path) => self.get(state, path, intent).await?,
                StateSource::Command(words) => {
                    let words: Vec<String> = words.iter().map(|word| intent.fill(word)).collect();
                    self.run_command(state, &words).await?
                }
            });
        }
        Ok(readings)
    }

    /// Reads the state again, and pairs each value with its earlier reading.
    pub(crate) async fn changes(
        &self,
        intent: &Placeholders,
        before: Vec<(String, StateValue)>,
    ) -> Result<Vec<Change>, Trouble> {
        let after = self.read(intent).await?;
        let changes = before.into_iter().zip(after);
        Ok(changes
            .map(|((label, before), (_, after))| Change {
                label,
                before,
                after,
            })
            .collect())
    }

    async fn get(
        &self,
        state: &State,
        path: &Template,
        intent: &Placeholders,
    ) -> Result<(String, StateValue), Trouble> {
        let place = intent.fill(path);
        let request = self.outgoing(
            &Method::GET,
            path,
            &self.reading_headers,
            intent,
            String::new(),
        )?;
        let answer = self.send(self.open().await?, request).await?;
        let reading = match answer.status {
            StatusCode::NOT_FOUND => StateValue::Missing,
            status if status.is_success() => state.find(&answer.body).map_err(|trouble| {
                Trouble::new(format!("the response to GET {place} {trouble}"))
            })?,
            _ => {
                let told = self.summary(&answer);
                return Err(Trouble::new(format!(
                    "the state can't be read: GET {place} was answered {told}"
                )));
            }
        };
        Ok((state.label(&place), self.mask_secrets(reading)))
    }

    async fn run_command(
        &self,
        state: &State,
        words: &[String],
    ) -> Result<(String, StateValue), Trouble> {
        // Show only the program's name in errors, because its arguments may contain a password.
        let program = format!("`{}`", words[0]);
        let mut command = Command::new(&words[0]);
        command
            .args(&words[1..])
            .stdin(Stdio::null())
            .stderr(Stdio::inherit())
            .kill_on_drop(true);
        let output = timeout(self.timeout, command.output())
            .await
            .map_err(|_| {
                Trouble::new(format!(
                    "the state can't be read: {program} did not end within {:?}",
                    self.timeout
                ))
            })?
            .map_err(|error| {
                Trouble::new(format!(
                    "the state can't be read: {program} can't be run: {error}"
                ))
            })?;
        if !output.status.success() {
            return Err(Trouble::new(format!(
                "the state can't be read: {program} ended with {}",
                output.status
            )));
        }
        let reading = state
            .find(&output.stdout)
            .map_err(|trouble| Trouble::new(format!("the output of {program} {trouble}")))?;
        Ok((state.label(&program), self.mask_secrets(reading)))
    }

    /// Masks secrets in a value that was read from the service, in case an id contains a secret.
    fn mask_secrets(&self, reading: StateValue) -> StateValue {
        match reading {
            StateValue::Id(id) => StateValue::Id(self.secrets.hide(&id)),
            other => other,
        }
    }
}

/// Formats an error and its causes as one line.
fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let mut told = String::new();
    for text in causes.map(ToString::to_string) {
        if !told.contains(&text) {
            told = if told.is_empty() {
                text
            } else {
                format!("{told}: {text}")
            };
        }
    }
    told
}
