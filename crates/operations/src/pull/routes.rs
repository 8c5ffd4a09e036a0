//! `/pull/{name}/…`: external workers claim the jobs of a pull handler and report the results. `hookgate_deliver`
//! implements these operations.

mod reported_text;

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::FromRequestParts;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use hookgate_api::openapi::DescribeRequest;
use hookgate_api::{
    ApiError, Body, Json, JsonResult, Operator, OperatorState, Path, RequestBody, Role, Routes,
    masking,
};
use hookgate_base::handler_protocol::{self, FailedPart, FailureReport, Stated};
use hookgate_config::parse_duration;
use hookgate_deliver::handler::{Draft, Pulled, pull};
use hookgate_deliver::internal::*;
use hookgate_deliver::{AttemptResult, Ticket, Worker, remote};
use hookgate_idempotency::contract::preferred_wait;
use hookgate_receive::serve::ClientConnection;
use hookgate_store::envelope::Envelope;
use hookgate_store::job::Outcome;
use hookgate_store::sql::JobKey;
use hookgate_store::sql::search::Stamp;
use http::request::Parts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use uuid::Uuid;

use reported_text::ReportedText;

#[rustfmt::skip]
pub fn table(routes: Routes) -> Routes {
    routes
        .post(Role::Work, "/pull/{name}/claim", "Claims jobs of a pull handler for a worker", claim)
        .post(Role::Work, "/pull/{name}/ack", "Reports that a claimed job is done", ack)
        .post(Role::Work, "/pull/{name}/nack", "Reports that a claimed job failed", nack)
        .post(Role::Work, "/pull/{name}/extend", "Extends the lease of a claim", extend)
}

/// The most jobs that a worker can claim in one request.
const MAX_JOBS_PER_CLAIM: usize = 100;
/// The longest time that a claim waits for a job.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// The longest lease extension, and the longest retry delay, that a worker can request.
const MAX_LEASE: Duration = Duration::from_secs(86_400);
/// The longest id of a claim, in bytes.
const MAX_CLAIM_ID_BYTES: usize = 200;
/// The most messages that one `ack` publishes.
const MAX_MESSAGES_PER_ACK: usize = 1000;
/// The largest body of `ack` and `nack`, in bytes. It far exceeds what is stored, because a refused report leaves its
/// job claimed, and the job then runs again.
const MAX_REPORT_BYTES: usize = 8 << 20;

/// How long a claim may wait for a job, and the connection on which it waits.
pub(crate) struct Wait(Duration, ClientConnection);

impl<S: Sync> FromRequestParts<S> for Wait {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        Ok(Self(
            preferred_wait(&parts.headers).min(MAX_WAIT),
            parts.extensions.remove().unwrap_or_default(),
        ))
    }
}

impl DescribeRequest for Wait {}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClaimRequest {
    /// An id that you choose for this claim. Repeating the request with the same id returns the same jobs.
    claim: String,
    /// The maximum number of jobs to claim, from 1 to 100.
    #[serde(default = "one")]
    max: usize,
}

impl RequestBody for ClaimRequest {
    const EXAMPLE: &'static str = r#"{"claim": "an id of your own", "max": 10}"#;
}

fn one() -> usize {
    1
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct ClaimedJobs {
    /// When the lease on the claimed jobs expires. Null if no jobs were claimed.
    until: Option<Stamp>,
    /// The handler's `timeout` in milliseconds, which is the length of the lease. Omitted if no jobs were claimed.
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout_ms: Option<u64>,
    jobs: Vec<ClaimedJob>,
}

/// A job that an external worker has claimed.
#[derive(Serialize, JsonSchema)]
struct ClaimedJob {
    /// The id to send back when you report on this job.
    job: String,
    /// The number of this attempt, from 1.
    attempt: i32,
    idempotency_key: Uuid,
    delivery: Uuid,
    source: String,
    /// The name of the source's provider, if it has one.
    provider: Option<&'static str>,
    event_id: Option<String>,
    event_type: Option<String>,
    ordering_key: Option<String>,
    /// The object that the event describes, if its provider defines one.
    object: Option<JobObject>,
    received_at: Stamp,
    replay: bool,
    #[serde(flatten)]
    envelope: Envelope,
    /// The sender's headers, without credentials and signatures. The values of a repeated header are joined by `, `.
    headers: BTreeMap<String, String>,
    /// The `hookgate-*` headers about the job that a forward would send.
    hookgate_headers: BTreeMap<&'static str, String>,
    content_type: Option<String>,
    /// The event's bytes as text, or in base64.
    body: String,
    /// The encoding of `body`: `utf-8` or `base64`.
    encoding: &'static str,
}

/// The object that an event describes.
#[derive(Serialize, JsonSchema)]
struct JobObject {
    /// The type of the object, such as `invoice`.
    #[serde(rename = "type")]
    kind: String,
    /// The id of the object, which is unique for its type and account.
    id: String,
    /// The account or shop that owns the object, if the provider names one.
    account: Option<String>,
}

impl ClaimedJob {
    fn new(
        operator: &Operator,
        ticket: Ticket,
        Pulled {
            delivery,
            idempotency_key,
            body,
        }: Pulled,
    ) -> Self {
        let about_job = remote::job_headers(&delivery).chain(remote::guard_headers(&delivery));
        let about_job =
            about_job.chain([("hookgate-protocol", handler_protocol::VERSION.to_owned())]);
        let hookgate_headers = about_job
            .chain(remote::around_header(&delivery))
            .chain(delivery.facts().envelope.headers())
            .collect();
        let object = delivery.object().cloned().map(|it| JobObject {
            kind: it.kind,
            id: it.id,
            account: it.account,
        });
        let delivery = delivery.into_facts();
        let provider = operator
            .settings()
            .configured
            .provider(&delivery.source, delivery.provider.name);
        let (encoding, body) = match std::str::from_utf8(&body) {
            Ok(text) => ("utf-8", text.to_owned()),
            Err(_) => ("base64", STANDARD.encode(&body)),
        };
        Self {
            job: encode_ticket(ticket),
            attempt: ticket.attempt,
            idempotency_key,
            delivery: delivery.id,
            source: delivery.source,
            provider: provider.as_ref().map(|provider| provider.name),
            event_id: delivery.event_id,
            event_type: delivery.event_type,
            ordering_key: delivery.ordering_key,
            object,
            received_at: Stamp(delivery.received_at),
            replay: delivery.replay,
            envelope: delivery.envelope,
            headers: masking::for_workers(&delivery.headers, provider.as_ref()),
            hookgate_headers,
            content_type: delivery.content_type,
            body,
            encoding,
        }
    }
}

async fn claim(
    operator: OperatorState,
    Path(name): Path<String>,
    Wait(wait, line): Wait,
    Body(ClaimRequest { claim, max }): Body<ClaimRequest>,
) -> JsonResult<ClaimedJobs> {
    if claim.is_empty() || claim.len() > MAX_CLAIM_ID_BYTES || claim.chars().any(char::is_control) {
        return Err(ApiError::Invalid(format!(
            "claim must be an id that this worker chose for this one claim, of at most {MAX_CLAIM_ID_BYTES} bytes, such as a UUID"
        )));
    }
    if !(1..=MAX_JOBS_PER_CLAIM).contains(&max) {
        return Err(ApiError::Invalid(format!(
            "max must be a whole number from 1 to {MAX_JOBS_PER_CLAIM}"
        )));
    }
    let given = worker(&operator)?
        .lease_jobs(&name, &claim, max, wait, || line.is_disconnected())
        .await?;
    let jobs = given
        .jobs
        .into_iter()
        .map(|(ticket, event)| ClaimedJob::new(&operator, ticket, event))
        .collect();
    Ok(Json(ClaimedJobs {
        until: given.until.map(Stamp),
        timeout_ms: given.timeout.map(|timeout| timeout.as_millis() as u64),
        jobs,
    }))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobDone {
    claim: String,
    job: String,
    /// The job's result, as any JSON value. If the job belongs to a command, the command's caller receives this result.
    #[schemars(with = "Option<serde_json::Value>")]
    result: Option<Box<RawValue>>,
    /// Up to 1,000 messages for the source `@outbox`. They are published if, and only if, this report ends the job.
    publish: Option<Vec<NewMessage>>,
    /// Whether the worker has no handler for this event. The job then ends as `unhandled`, or fails if its type has been
    /// handled before.
    #[serde(default)]
    unhandled: bool,
}

/// A message that a worker publishes.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewMessage {
    /// The event type, such as `order.paid`: 1 to 200 bytes without spaces.
    topic: String,
    /// Any JSON value.
    #[schemars(with = "serde_json::Value")]
    payload: Box<RawValue>,
    /// The ordering key. The default is that of the job.
    key: Option<String>,
    /// Identifies the message within its job and topic, so that a replay does not send it again with a different
    /// payload.
    id: Option<String>,
}

fn drafts(messages: Vec<NewMessage>) -> Result<Vec<Draft>, ApiError> {
    if messages.len() > MAX_MESSAGES_PER_ACK {
        return Err(ApiError::Invalid(format!(
            "publish may have {MAX_MESSAGES_PER_ACK} messages: put more into each"
        )));
    }
    let draft = |(
        n,
        NewMessage {
            topic,
            payload,
            key,
            id,
        },
    ): (usize, NewMessage)| {
        Draft::from_pull_worker(topic, payload.get().to_owned(), key, id)
            .map_err(|why| ApiError::Invalid(format!("publish[{n}]: {why}")))
    };
    messages.into_iter().enumerate().map(draft).collect()
}

impl RequestBody for JobDone {
    const EXAMPLE: &'static str = r#"{"claim": "id", "job": "id"}"#;
    const MAX_BYTES: usize = MAX_REPORT_BYTES;
}

async fn ack(
    operator: OperatorState,
    Path(name): Path<String>,
    Body(JobDone {
        claim,
        job,
        result,
        publish,
        unhandled,
    }): Body<JobDone>,
) -> JsonResult<JobReported> {
    let drafts = drafts(publish.unwrap_or_default())?;
    if unhandled && (result.is_some() || !drafts.is_empty()) {
        return Err(ApiError::invalid(
            "an unhandled job can't have a result or publish messages",
        ));
    }
    let outcome = if unhandled {
        Outcome::Unhandled
    } else {
        Outcome::Ok
    };

    // The job is done even if its result can't be stored. The attempt then says why there is no result.
    let (answer, reason) = match result.map(|result| pull::result(&result)).transpose() {
        Ok(answer) => (answer, None),
        Err(error) => (
            None,
            Some(format!(
                "its result was dropped: {}",
                error.describe().trim_start_matches("cx.")
            )),
        ),
    };
    let result = AttemptResult {
        answer,
        ..AttemptResult::new(outcome, reason)
    };
    worker(&operator)?
        .report(&name, &claim, decode_ticket(&job)?, result, drafts)
        .await?;
    Ok(Json(JobReported {}))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobFailed {
    claim: String,
    job: String,
    delay: Option<String>,
    /// Why the job failed. A long text is truncated in the middle.
    #[schemars(with = "Option<String>")]
    reason: Option<ReportedText>,
    /// Whether the failure is permanent, so that the job must not be retried.
    #[serde(default)]
    permanent: bool,
    /// Runs the job again after this delay. Postponing a job does not count as a failure, up to a total of ten minutes.
    later: Option<String>,
    /// Runs the job again after this delay, because the worker could not start it. No failure is counted. Unlike with
    /// `later`, the job keeps its place in its lane.
    defer: Option<String>,
    /// Holds the job until an operator answers the question in `reason`. Choose an id for the question: the job
    /// includes the decision under that id when it is claimed again.
    question: Option<Uuid>,
    /// Holds the job until an operator confirms that it took effect, or approves another attempt.
    #[serde(default)]
    uncertain: bool,
    /// Whether part of the work may have taken effect. If false, a permanent failure is taken to mean that nothing did.
    #[serde(default)]
    may_have_acted: bool,
    /// What has failed: `handler` if other events may succeed, which does not count against the circuit breaker, or
    /// `application`. If set, the first line of `reason` is stored as the error, and up to 8 kB of the rest as the output.
    #[schemars(with = "Option<String>")]
    failure: Option<FailedPart>,
}

impl RequestBody for JobFailed {
    const EXAMPLE: &'static str =
        r#"{"claim": "id", "job": "id", "delay": "5m", "reason": "text"}"#;
    const MAX_BYTES: usize = MAX_REPORT_BYTES;
}

/// Confirms that the job's result is stored, by this request or by an earlier one.
#[derive(Serialize, JsonSchema)]
pub(crate) struct JobReported {}

async fn nack(
    operator: OperatorState,
    Path(name): Path<String>,
    Body(JobFailed {
        claim,
        job,
        delay,
        reason: why,
        permanent,
        later,
        defer,
        question,
        uncertain,
        may_have_acted,
        failure,
    }): Body<JobFailed>,
) -> JsonResult<JobReported> {
    let retry_after = delay
        .as_deref()
        .map(|text| length("delay", text))
        .transpose()?;
    if permanent && retry_after.is_some() {
        return Err(ApiError::invalid(
            "a permanent failure is not retried: set either delay or permanent, not both",
        ));
    }
    let is_held = uncertain || question.is_some();
    let stated = match (permanent, retry_after, later, is_held) {
        (_, _, None, false) => permanent.then_some(Stated::Permanent),
        (false, None, Some(wait), false) => Some(Stated::Later(length("later", &wait)?)),
        (false, None, None, true) => Some(Stated::Uncertain(question)),
        _ => {
            return Err(ApiError::invalid(
                "set only one of delay, permanent, later and question or uncertain",
            ));
        }
    };

    let defer = defer.map(|text| length("defer", &text)).transpose()?;
    if defer.is_some() && (stated.is_some() || retry_after.is_some()) {
        return Err(ApiError::invalid(
            "a deferred job has no other outcome: set only defer and reason",
        ));
    }

    let report = failure
        .and(why.as_ref())
        .and_then(|text| FailureReport::parse(text.as_str()));
    let (reason, output) = match report {
        Some(report) => (Some(report.summary), report.details),
        None => (why.and_then(ReportedText::into_text), None),
    };
    let reason = reason.unwrap_or_else(|| "its worker gave no reason".to_owned());
    let result = match (stated, defer) {
        (Some(stated), _) => AttemptResult {
            called: may_have_acted.then_some(true),
            ..remote::ending(stated, reason).into()
        },
        (None, Some(wait)) => AttemptResult::new(Outcome::Deferred { wait }, Some(reason)),
        (None, None) => AttemptResult::new(Outcome::Failed { retry_after }, Some(reason)),
    };
    let result = AttemptResult {
        output,
        is_handler_failure: failure == Some(FailedPart::Handler),
        ..result
    };
    worker(&operator)?
        .report(&name, &claim, decode_ticket(&job)?, result, Vec::new())
        .await?;
    Ok(Json(JobReported {}))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LeaseRequest {
    claim: String,
    #[serde(rename = "for")]
    length: Option<String>,
}

impl RequestBody for LeaseRequest {
    const EXAMPLE: &'static str = r#"{"claim": "id", "for": "10m"}"#;
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct LeaseExtended {
    until: Stamp,
}

async fn extend(
    operator: OperatorState,
    Path(name): Path<String>,
    Body(LeaseRequest {
        claim,
        length: text,
    }): Body<LeaseRequest>,
) -> JsonResult<LeaseExtended> {
    let length = text
        .as_deref()
        .map(|text| length("for", text))
        .transpose()?;
    let until = worker(&operator)?.extend(&name, &claim, length).await?;
    Ok(Json(LeaseExtended {
        until: Stamp(until),
    }))
}

fn worker(operator: &Operator) -> Result<&Worker, ApiError> {
    let none = || {
        ApiError::Conflict(
            "this process has no worker: ask a gateway with the role worker".to_owned(),
        )
    };
    operator.pulls.0.as_deref().ok_or_else(none)
}

fn length(name: &str, text: &str) -> Result<Duration, ApiError> {
    let length = parse_duration(text)
        .ok()
        .filter(|length| !length.is_zero() && *length <= MAX_LEASE);
    length.ok_or_else(|| {
        ApiError::Invalid(format!(
            "{name} must be a duration of at most a day, such as \"10m\""
        ))
    })
}

/// Builds the job id that external workers receive: the ticket's 40 bytes in base64. A ticket identifies one attempt of
/// a job.
fn encode_ticket(Ticket { key, attempt, n }: Ticket) -> String {
    let numbers = [key.event, key.subscription, key.run, attempt]
        .map(i32::to_be_bytes)
        .concat();
    URL_SAFE_NO_PAD.encode(
        [
            key.delivery.as_bytes().as_slice(),
            &numbers,
            &n.to_be_bytes(),
        ]
        .concat(),
    )
}

fn decode_ticket(job: &str) -> Result<Ticket, ApiError> {
    let read = || {
        let bytes = URL_SAFE_NO_PAD.decode(job).ok()?;
        let (delivery, rest) = bytes.split_first_chunk::<16>()?;
        let (numbers, n) = rest.split_first_chunk::<16>()?;
        let [event, subscription, run, attempt] = [0, 4, 8, 12].map(|at| {
            i32::from_be_bytes([
                numbers[at],
                numbers[at + 1],
                numbers[at + 2],
                numbers[at + 3],
            ])
        });
        let key = JobKey {
            delivery: Uuid::from_bytes(*delivery),
            event,
            subscription,
            run,
        };
        Some(Ticket {
            key,
            attempt,
            n: i64::from_be_bytes(n.try_into().ok()?),
        })
    };
    read().ok_or_else(|| ApiError::invalid("job must be the \"job\" of a claim's answer"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pull_ticket_round_trips_and_invalid_tickets_are_rejected() {
        let key = JobKey {
            delivery: Uuid::from_u128(7),
            event: 1,
            subscription: 2,
            run: -3,
        };
        let ticket = Ticket {
            key,
            attempt: 4,
            n: i64::MIN,
        };
        assert_eq!(
            decode_ticket(&encode_ticket(ticket)).expect("a ticket"),
            ticket
        );
        for wrong in ["", "AAAA", "not base64!", &encode_ticket(ticket)[1..]] {
            assert!(decode_ticket(wrong).is_err(), "{wrong}");
        }
    }
}
