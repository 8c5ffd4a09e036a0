//! Raises the event `approval.needed` for each job or proxied request that begins to wait for a person.
//!
//! Promise: one hold causes one event, however many gateways see it. The event has nothing that the sender wrote: the
//! approver sees that behind the dashboard's sign-in.

mod sql;

use std::time::Duration;

use chrono::SecondsFormat;
use hookgate_config::builtin_source::{APPROVAL_NEEDED, SOURCE};
use hookgate_receive::rejected::release::Receiving;
use hookgate_store::database::{begin, single, with_poll_timeout, with_timeout};
use hookgate_store::outage;
use hookgate_store::poller::{Poller, WorkFlag};
use hookgate_store::sql::admin::incidents::{Problem, are_wanted};
use serde_json::json;
use sqlx::PgPool;

use hookgate_health::alerts::event;
use sql::{self as store, Unalerted};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TIME_LIMIT: Duration = Duration::from_secs(30);
/// The most jobs, and the most proxied requests, that one look reports.
const MAX_BATCH_SIZE: i64 = 50;

/// Looks for new holds until the future is dropped. `dashboard` gives the dashboard's URL as it is configured now.
pub async fn watch(
    pool: PgPool,
    receiving: Receiving,
    poller: Poller,
    dashboard: impl AsyncFn() -> Option<String>,
) {
    loop {
        poller
            .wait(&[WorkFlag::UnalertedHolds], POLL_INTERVAL)
            .await;
        if !receiving.is_on() {
            continue;
        }

        let look = async {
            if !with_poll_timeout(is_due(&pool)).await? {
                return Ok(());
            }
            report(&pool, &receiving, dashboard().await.as_deref()).await
        };
        outage::record_result("approval_alerts", &with_timeout(TIME_LIMIT, look).await);
    }
}

async fn is_due(pool: &PgPool) -> sqlx::Result<bool> {
    let mut conn = single(pool).await?;
    Ok(are_wanted(&mut conn, SOURCE).await? && !store::due(&mut conn, 1).await?.is_empty())
}

/// Transaction: the turn lasts until the holds are marked. Each event is recorded separately, like a webhook. After a
/// crash in between, it is recorded again under the same id, and so is a duplicate.
async fn report(pool: &PgPool, receiving: &Receiving, dashboard: Option<&str>) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    if !store::try_lock(&mut tx).await? {
        return tx.rollback().await;
    }

    let mut done = Vec::new();
    for hold in store::due(&mut tx, MAX_BATCH_SIZE).await? {
        // An alert about a held alert would cause the next one.
        if hold.is_waiting && hold.source.as_deref() != Some(SOURCE) {
            // A restored backup uses numbers again, so the id has the time too.
            let id = format!("approval_{}_{}", hold.id, hold.held_at.timestamp_millis());
            let body = event::body(&id, &problem(&hold, dashboard), "warning", hold.held_at);
            if receiving.report(&id, &body.to_string()).await.is_err() {
                tracing::warn!(
                    id,
                    kind = APPROVAL_NEEDED,
                    "incident.not_reported: retrying at the next check"
                );
                break;
            }
        }
        done.push(hold.id);
    }
    store::mark_alerted(&mut tx, &done).await?;
    tx.commit().await
}

fn problem(hold: &Unalerted, dashboard: Option<&str>) -> Problem {
    let Unalerted {
        id,
        about,
        source,
        delivery,
        route,
        is_uncertain,
        is_replay,
        expires_at,
        ..
    } = hold;
    let (what, kind) = match (source, route) {
        (Some(source), _) => (
            format!("A job of handler {about} from source {source}"),
            "job",
        ),
        (None, Some(route)) => (
            format!("A request to route {route} of proxy {about}"),
            "request",
        ),
        (None, None) => (format!("A request to proxy {about}"), "request"),
    };

    let waits = match (is_uncertain, is_replay) {
        (true, _) => "may have taken effect, and waits for a decision",
        (false, true) => "is a replay of a finished job, and waits for approval",
        (false, false) => "waits for approval",
    };

    let url = dashboard.map(|base| format!("{}/#/held?id={id}", base.trim_end_matches('/')));
    let advice = url
        .clone()
        .unwrap_or_else(|| format!("`hookgate held show {id}`"));
    let expires_at = expires_at.map(|at| at.to_rfc3339_opts(SecondsFormat::Millis, true));
    Problem {
        kind: APPROVAL_NEEDED.to_owned(),
        about: about.clone(),
        detail: json!({
            "hold": id, "kind": kind, "url": url, "uncertain": is_uncertain, "expires_at": expires_at,
            "source": source, "delivery": delivery, "route": route,
        }),
        text: Some(format!("{what} {waits}. See {advice}")),
    }
}
