//! What a handler in another process is told about its job, and what it can say back. Forwards and pull workers share this.

use hookgate_base::handler_protocol::Stated;
use hookgate_base::percent::{IN_HEADER, percent_encoded};
use hookgate_config::Order;
use hookgate_store::database::{single, with_timeout};
use hookgate_store::envelope::in_ascii;
use hookgate_store::job::{Outcome, Policy};
use hookgate_store::object::WHOLE_LANE;
use hookgate_store::sql::derived_keys::derived;
use hookgate_store::sql::jobs::Job;
use hookgate_store::sql::{decisions, replays};
use uuid::Uuid;

use crate::Worker;
use crate::handler::{CHOICES, Delivery, Handler, HandlerError, HandlerKind, from_delivery};

/// An object with a longer name gets no headers, because servers limit their size.
const MAX_OBJECT_BYTES: usize = 512;

/// What an application needs to keep a job's writes from happening twice, or behind newer ones.
#[derive(Clone, Default)]
pub struct Guarding {
    /// A forced replay goes by its time, because a restored database hands out the numbers of runs again.
    run: i64,
    /// An id under which versions and sequences are comparable, and the handler's order.
    lane: Option<(Uuid, &'static str)>,
    decisions: Option<String>,
}

impl Guarding {
    pub(crate) fn of(delivery: &Delivery, job: &Job, handler: &Handler) -> Self {
        let is_latest = handler.order == Order::Latest;
        // An application skips what is older than the last event with the same id, so a job that must run gets none.
        let is_compared = !is_latest || job.is_replaceable();
        let lane = job.seq.filter(|_| is_remote(handler) && is_compared).map(|_| {
            let order = if is_latest { "latest" } else { "lane" };
            let (tenant, key) = (delivery.tenant().unwrap_or_default(), delivery.ordering_key().unwrap_or_default());
            let versions = handler.options.version.as_deref().unwrap_or_default().join("\n");
            let mut parts =
                [delivery.source(), &handler.name, tenant, key, order, &versions].map(str::as_bytes).to_vec();

            // A whole lane keeps the id that earlier releases sent, unless they sent this version in another unit.
            let needs_own_id = job.object != Some(WHOLE_LANE) || job.version != delivery.version();
            let object = job.object.filter(|_| is_latest && needs_own_id).map(i64::to_be_bytes);
            parts.extend(object.as_ref().map(|object| object.as_slice()));
            (derived("hookgate lane 1", &parts), order)
        });
        Self { run: job.run.into(), lane, decisions: None }
    }
}

fn is_remote(handler: &Handler) -> bool {
    matches!(handler.kind, HandlerKind::Forward | HandlerKind::Pull)
}

/// Whether [`add_history`] may find anything. An attempt that asks a person counts no failure.
pub(crate) fn has_history(job: &Job, handler: &Handler) -> bool {
    is_remote(handler) && (job.run > 0 || job.attempt > job.failures + 1)
}

/// Adds the number of a forced replay, and what people have answered to the handler's questions.
pub(crate) async fn add_history(worker: &Worker, job: &Job, delivery: &mut Delivery) -> sqlx::Result<()> {
    let guarding = &mut delivery.facts.guarding;
    let reading = async {
        let mut conn = single(&worker.pool).await?;
        if job.run > 0
            && let Some(asked_at) = replays::asked_at(&mut conn, job.run).await?
        {
            guarding.run = asked_at.timestamp_micros();
        }
        if job.attempt > 1 {
            let decisions = decisions::about_questions(&mut conn, &worker.data_keys, job.key()).await?;
            guarding.decisions = decisions.map(|json| in_ascii(&json));
        }
        Ok(())
    };
    with_timeout(worker.timeout(), reading).await
}

/// The headers that say which job this is, for every kind of destination.
pub fn job_headers(delivery: &Delivery) -> impl Iterator<Item = (&'static str, String)> {
    let encoded = |text: &str| percent_encoded(text, IN_HEADER);
    let run = delivery.facts.guarding.run;
    present([
        ("hookgate-source", Some(encoded(delivery.source()))),
        ("hookgate-event", delivery.event_type().map(encoded)),
        ("hookgate-delivery-id", Some(delivery.id().to_string())),
        ("hookgate-run", (run > 0).then(|| run.to_string())),
        ("hookgate-sequence", delivery.sequence().map(|it| it.to_string())),
        ("hookgate-lane", delivery.sequence().and(delivery.ordering_key()).map(encoded)),
    ])
}

/// The further headers for an application, which a queue has no room for.
pub fn guard_headers(delivery: &Delivery) -> impl Iterator<Item = (&'static str, String)> {
    let Guarding { lane, decisions, .. } = &delivery.facts.guarding;
    let encoded = |text: &str| percent_encoded(text, IN_HEADER);
    let object = delivery.object().filter(|object| object.key().len() <= MAX_OBJECT_BYTES);
    present([
        ("hookgate-object-type", object.map(|object| encoded(&object.kind))),
        ("hookgate-object-id", object.map(|object| encoded(&object.id))),
        ("hookgate-object-account", object.and_then(|object| object.account.as_deref()).map(encoded)),
        ("hookgate-received-at", Some(delivery.received_at().timestamp().to_string())),
        ("hookgate-lane-id", lane.map(|(id, _)| id.to_string())),
        ("hookgate-order", lane.map(|(_, order)| order.to_owned())),
        ("hookgate-version", lane.and(delivery.version()).map(|it| it.to_string())),
        ("hookgate-decisions", decisions.clone()),
    ])
}

/// What a provider wrote around its list of events. It can be long, so it is only for headers that travel as JSON.
pub fn around_header(delivery: &Delivery) -> Option<(&'static str, String)> {
    from_delivery::around(delivery).map(|json| ("hookgate-around", in_ascii(&json)))
}

fn present<const N: usize>(all: [(&'static str, Option<String>); N]) -> impl Iterator<Item = (&'static str, String)> {
    all.into_iter().filter_map(|(name, value)| Some((name, value?)))
}

/// Ends an attempt as the application says.
pub fn ending(stated: Stated, why: String) -> HandlerError {
    match stated {
        Stated::Permanent => HandlerError::new(Outcome::Permanent, why),
        // Such a snooze would be a failure too, but without its wait.
        Stated::Later(wait) if wait > Policy::default().snooze_limit => HandlerError::because(why).retry_after(wait),
        Stated::Later(wait) => HandlerError::new(Outcome::Snoozed { wait }, why),
        Stated::Uncertain(step) => HandlerError::new(
            Outcome::Held { tried: true, unanswered: false, step },
            format!("it may have had its effect: {why}. {CHOICES}"),
        ),
    }
}
