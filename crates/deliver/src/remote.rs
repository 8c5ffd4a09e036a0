//! The protocol with handlers in other processes, shared by forwards and pull workers.
//!
//! It builds the `hookgate-…` headers, with which an application recognises repeated and outdated events. It also turns
//! the outcome that an application reports, such as "retry later", into the error that ends the attempt.

use hookgate_base::condition::Pattern;
use hookgate_base::handler_protocol::Stated;
use hookgate_base::percent::{IN_HEADER, percent_encoded};
use hookgate_config::Order;
use hookgate_config::events::widened;
use hookgate_providers::Provider;
use hookgate_store::database::{single, with_timeout};
use hookgate_store::envelope::in_ascii;
use hookgate_store::job::{Outcome, Policy};
use hookgate_store::object::WHOLE_LANE;
use hookgate_store::sql::admin::replays;
use hookgate_store::sql::effects::derived_keys::derived;
use hookgate_store::sql::effects::{decisions, discarded_steps};
use hookgate_store::sql::queue::jobs::Job;
use http::HeaderMap;
use uuid::Uuid;

use crate::Worker;
use crate::handler::{CHOICES, Delivery, Handler, HandlerError, HandlerKind, from_delivery};

/// An object with a longer name gets no headers, because servers limit their size.
const MAX_OBJECT_BYTES: usize = 512;

/// How to answer an application's question. Only the application knows what the question is about, such as a call or a
/// renamed step, and what each decision leads to.
const CHOICES_FOR_QUESTION: &str = "Decide with `hookgate held confirm ID --reason TEXT` or `hookgate held approve ID \
     --reason TEXT`. The handler then runs again and receives your decision. When you confirm a step that has no stored \
     result, pass one with `--result JSON`. `hookgate held list` shows the ID";

/// What an application needs to skip an event that it has already handled, or that is older than one it has handled.
#[derive(Clone, Default)]
pub struct GuardInfo {
    /// Zero, unless the job is a forced replay. [`add_history`] then sets it to the replay's time, because a restored
    /// database would hand out a replay's number again.
    run: i64,
    /// An id under which versions and sequences are comparable, and the handler's order.
    lane: Option<(Uuid, &'static str)>,
    /// Operators' decisions on the application's questions, as JSON.
    decisions: Option<String>,
    /// The durable steps whose results an operator has discarded, as JSON.
    discarded_steps: Option<String>,
}

impl GuardInfo {
    pub(crate) fn new(delivery: &Delivery, job: &Job, handler: &Handler) -> Self {
        // An application skips what is older than the last event with the same id, so a job that must run gets none.
        let is_compared = match handler.order {
            Order::Latest => job.is_replaceable(),
            Order::Object => job.lane.is_some(),
            Order::None | Order::Lane => true,
        };
        let has_lane_id = job.seq.is_some() && is_remote(handler) && is_compared;
        let lane = has_lane_id.then(|| lane_id(delivery, job, handler));

        Self {
            run: job.run.into(),
            lane,
            decisions: None,
            discarded_steps: None,
        }
    }
}

/// Returns the id under which an application compares versions and sequences, and the name of the handler's order.
fn lane_id(delivery: &Delivery, job: &Job, handler: &Handler) -> (Uuid, &'static str) {
    // With `order = "object"`, each record has its own lane. The application handles every event, as with `"lane"`, and
    // compares only those of the same part.
    match job.lane {
        Some(lane) if handler.order == Order::Object => {
            let part = job
                .object
                .filter(|part| *part < WHOLE_LANE)
                .map(i64::to_be_bytes);
            let mut names = vec![delivery.source().as_bytes(), handler.name.as_bytes(), &lane];
            names.extend(part.as_ref().map(|part| part.as_slice()));
            (derived("hookgate object lane 1", &names), "lane")
        }
        _ => lane_id_by_ordering_key(delivery, job, handler),
    }
}

/// The lane id for `order = "lane"` and `"latest"`. Applications store it together with a version. So the id must stay
/// the same across releases, unless the meaning of that version has changed.
fn lane_id_by_ordering_key(
    delivery: &Delivery,
    job: &Job,
    handler: &Handler,
) -> (Uuid, &'static str) {
    let is_latest = handler.order == Order::Latest;
    let order = if is_latest { "latest" } else { "lane" };
    let (tenant, key) = (
        delivery.tenant().unwrap_or_default(),
        delivery.ordering_key().unwrap_or_default(),
    );
    let versions = handler
        .options
        .version
        .as_deref()
        .unwrap_or_default()
        .join("\n");
    let mut parts = [
        delivery.source(),
        &handler.name,
        tenant,
        key,
        order,
        &versions,
    ]
    .map(str::as_bytes)
    .to_vec();

    // The object is part of the id, unless the lane has only one object and its version is the event's own.
    let needs_own_id = job.object != Some(WHOLE_LANE) || job.version != delivery.version();
    let object = job
        .object
        .filter(|_| is_latest && needs_own_id)
        .map(i64::to_be_bytes);
    parts.extend(object.as_ref().map(|object| object.as_slice()));

    // For these providers, earlier releases sent the event's time as the version. That is later than the object's own
    // time, so with the old id an application would skip new events.
    let has_provider_version = job.object < Some(WHOLE_LANE) && handler.options.version.is_none();
    if is_latest && has_provider_version && delivery.facts.provider.had_event_times_as_versions() {
        parts.push(b"object's time");
    }
    (derived("hookgate lane 1", &parts), order)
}

fn is_remote(handler: &Handler) -> bool {
    matches!(handler.kind, HandlerKind::Forward | HandlerKind::Pull)
}

/// Whether [`add_history`] may find anything.
pub(crate) fn has_history(job: &Job, handler: &Handler) -> bool {
    is_remote(handler) && (job.run > 0 || job.attempt > 1)
}

/// Adds the number of a forced replay, operators' decisions on the handler's questions, and the discarded steps.
pub(crate) async fn add_history(
    worker: &Worker,
    job: &Job,
    delivery: &mut Delivery,
) -> sqlx::Result<()> {
    let guarding = &mut delivery.facts.guarding;
    let reading = async {
        let mut conn = single(&worker.pool).await?;
        if job.run > 0
            && let Some(asked_at) = replays::asked_at(&mut conn, job.run).await?
        {
            guarding.run = asked_at.timestamp_micros();
        }

        // An attempt that asks for a review counts no failure.
        if job.attempt > job.failures + 1 {
            let decisions = decisions::header_json(&mut conn, &worker.data_keys, job.key()).await?;
            guarding.decisions = decisions.map(|json| in_ascii(&json));
        }
        guarding.discarded_steps = discarded_steps::header_json(&mut conn, job.key())
            .await?
            .map(|json| in_ascii(&json));
        drop(conn);

        if guarding.decisions.is_some() {
            // The handler may use an approval, which a failover must not revive unnoticed.
            worker.continuity.increment(&worker.pool).await?;
        }
        Ok(())
    };
    with_timeout(worker.timeout(), reading).await
}

/// The headers that say which job this is, for every kind of destination.
pub fn job_headers(delivery: &Delivery) -> impl Iterator<Item = (&'static str, String)> {
    let encoded = |text: &str| percent_encoded(text, IN_HEADER);
    let run = delivery.facts.guarding.run;
    omit_missing([
        ("hookgate-source", Some(encoded(delivery.source()))),
        ("hookgate-event", delivery.event_type().map(encoded)),
        ("hookgate-delivery-id", Some(delivery.id().to_string())),
        ("hookgate-run", (run > 0).then(|| run.to_string())),
        (
            "hookgate-sequence",
            delivery.sequence().map(|it| it.to_string()),
        ),
        (
            "hookgate-lane",
            delivery
                .sequence()
                .and(delivery.ordering_key())
                .map(encoded),
        ),
    ])
    .chain(object_headers(delivery))
}

/// The headers that name the event's object.
fn object_headers(delivery: &Delivery) -> impl Iterator<Item = (&'static str, String)> {
    let encoded = |text: &str| percent_encoded(text, IN_HEADER);
    let object = delivery
        .object()
        .filter(|object| object.key().len() <= MAX_OBJECT_BYTES);
    omit_missing([
        (
            "hookgate-object-type",
            object.map(|object| encoded(&object.kind)),
        ),
        (
            "hookgate-object-id",
            object.map(|object| encoded(&object.id)),
        ),
        (
            "hookgate-object-account",
            object
                .and_then(|object| object.account.as_deref())
                .map(encoded),
        ),
    ])
}

/// The headers with the [`GuardInfo`]. Only applications get them, because a queue has room for few headers.
pub fn guard_headers(delivery: &Delivery) -> impl Iterator<Item = (&'static str, String)> {
    let GuardInfo {
        lane,
        decisions,
        discarded_steps,
        ..
    } = &delivery.facts.guarding;
    omit_missing([
        (
            "hookgate-received-at",
            Some(delivery.received_at().timestamp().to_string()),
        ),
        ("hookgate-lane-id", lane.map(|(id, _)| id.to_string())),
        ("hookgate-order", lane.map(|(_, order)| order.to_owned())),
        (
            "hookgate-version",
            lane.and(delivery.version()).map(|it| it.to_string()),
        ),
        ("hookgate-decisions", decisions.clone()),
        ("hookgate-discarded-steps", discarded_steps.clone()),
        ("hookgate-event-aliases", aliases_header(delivery)),
    ])
}

fn aliases_header(delivery: &Delivery) -> Option<String> {
    let event_type = delivery.event_type()?;
    let aliases = event_aliases(delivery.facts.provider, event_type, delivery.headers());
    (!aliases.is_empty()).then(|| percent_encoded(&aliases.join(","), IN_HEADER))
}

/// The other names that select this event in a handler's `events`, such as `pull_request` for `pull_request.opened`.
/// They depend on the provider, which an application that routes events by type does not know.
pub fn event_aliases<'a>(
    provider: &Provider,
    event_type: &'a str,
    headers: &'a HeaderMap,
) -> Vec<&'a str> {
    let first_part = event_type.split_once('.').map(|(first, _)| first);
    let gitlab_name = headers
        .get("x-gitlab-event")
        .and_then(|value| value.to_str().ok());

    let selects_event = |name: &str| {
        // The first pattern is the name itself.
        widened(&[name.to_owned()], &[provider])
            .iter()
            .skip(1)
            .filter_map(|pattern| pattern.parse::<Pattern>().ok())
            .any(|pattern| pattern.matches(event_type))
    };
    [first_part, gitlab_name]
        .into_iter()
        .flatten()
        .filter(|name| !name.contains([',', '*']) && selects_event(name))
        .collect()
}

/// What a provider wrote around its list of events. It can be long, so it is only for headers that travel as JSON.
pub fn around_header(delivery: &Delivery) -> Option<(&'static str, String)> {
    from_delivery::around(delivery).map(|json| ("hookgate-around", in_ascii(&json)))
}

fn omit_missing<const N: usize>(
    all: [(&'static str, Option<String>); N],
) -> impl Iterator<Item = (&'static str, String)> {
    all.into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
}

/// Returns the error that ends an attempt in the way that the application has asked for.
pub fn ending(stated: Stated, why: String) -> HandlerError {
    match stated {
        Stated::Permanent => HandlerError::new(Outcome::Permanent, why),
        // Such a snooze would be a failure too, but without its wait.
        Stated::Later(wait) if wait > Policy::default().snooze_limit => {
            HandlerError::because(why).retry_after(wait)
        }
        Stated::Later(wait) => HandlerError::new(Outcome::Snoozed { wait }, why),
        Stated::Uncertain(step) => {
            let why = why.trim_end_matches('.');
            let text = match step {
                Some(_) => format!("{why}. {CHOICES_FOR_QUESTION}"),
                None => format!("it may have had its effect: {why}. {CHOICES}"),
            };
            HandlerError::new(
                Outcome::Held {
                    tried: true,
                    unanswered: false,
                    step,
                },
                text,
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::AttemptResult;

    #[test]
    fn a_review_promises_another_call_only_if_the_gateway_makes_it() {
        let text = |question| {
            AttemptResult::from(ending(Stated::Uncertain(question), "why".to_owned()))
                .error
                .unwrap()
        };
        assert!(text(None).ends_with(CHOICES));

        let about_question = text(Some(Uuid::nil()));
        assert!(
            about_question.contains("receives your decision"),
            "{about_question}"
        );
        assert!(
            !about_question.contains("makes the call"),
            "{about_question}"
        );
        assert!(
            !about_question.contains("effect"),
            "the question may be about a step that never ran"
        );
    }
}
