//! Reports the gateway's own problems (incidents) as deliveries of the built-in source `hookgate`.
//!
//! Ordinary handlers and forwards can then notify people, with retries and history. All gateways record the problems
//! they find in a shared table. So each problem produces one delivery, even if it persists or several gateways detect
//! it. Nothing is written unless a handler subscribes to the source.

use std::time::Duration;

use chrono::{DateTime, SecondsFormat, Utc};
use hookgate_config::builtin_source;
use hookgate_receive::release::Receiving;
use hookgate_store::database::{begin, query, single, with_timeout};
use hookgate_store::lookout::{Lookout, Sign};
use hookgate_store::outage;
use hookgate_store::sql::incidents::{self as store, Incident, Problem};
use serde_json::{Value, json};
use sqlx::PgPool;

use crate::attention::{self, Finding};

/// The interval between checks for problems.
const POLL: Duration = Duration::from_secs(10);
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// Checks for problems until the future is dropped. If this process receives webhooks, it also records the problems as
/// deliveries. Also examines this process's database timeouts, which may be a problem too.
pub async fn watch(pool: PgPool, receiving: Receiving, lookout: Lookout) {
    let report = async {
        loop {
            let began = std::time::Instant::now();
            outage::noted("incidents", &with_timeout(TIME_LIMIT, detect_and_report(&pool, &receiving)).await);
            super::until_next(&lookout, &[Sign::Alerts], began, POLL).await;
        }
    };
    tokio::join!(report, outage::examine(pool.clone()));
}

/// Finds and reports problems. Transaction: all current problems are stored together. Each problem's event is then
/// recorded separately, like a webhook. After a crash, the next check records the events that are not marked as
/// reported. An event that was already recorded before the crash has the same id, so it is detected as a duplicate.
async fn detect_and_report(pool: &PgPool, receiving: &Receiving) -> sqlx::Result<()> {
    if !store::are_wanted(&mut *single(pool).await?, builtin_source::SOURCE).await? {
        return Ok(());
    }
    let mut tx = begin(pool).await?;
    store::hear(&mut tx, &receiving.heard()).await?;
    let events = attention::find(&mut tx, receiving).await?.into_iter().filter(|finding| finding.is_event);
    let found: Vec<Problem> = events.map(problem).collect();
    store::note(&mut tx, &found).await?;
    store::forget(&mut tx).await?;
    tx.commit().await?;
    if !receiving.is_on() {
        return Ok(());
    }
    let unreported = store::unreported(&mut *single(pool).await?).await?;
    for incident in unreported {
        let (id, body) = event(&incident);
        if receiving.report(&id, &body.to_string()).await.is_err() {
            tracing::warn!(id, kind = incident.found.kind, "incident.not_reported: retrying at the next check");
            continue;
        }
        query(pool, async |conn| store::reported(conn, incident.id).await).await?;
    }
    Ok(())
}

fn problem(finding: Finding) -> Problem {
    Problem { text: Some(finding.text()), kind: finding.kind, about: finding.about, detail: finding.detail }
}

/// Builds the event's id and body. Both depend only on the incident's row, so reports from two gateways are
/// deduplicated.
fn event(incident: &Incident) -> (String, Value) {
    // The id uses `_` as its separator, because the Standard Webhooks format allows no dot in an id.
    let id = format!("incident_{}", incident.id);
    let body = body(&id, &incident.found, incident.began_at);
    (id, body)
}

/// The body of an alert. It can be forwarded unchanged to Slack and Mattermost, which show `text`, and to PagerDuty,
/// which reads `event_action`, `dedup_key` and `payload`.
pub(super) fn body(id: &str, Problem { kind, about, detail, text }: &Problem, began_at: DateTime<Utc>) -> Value {
    let at = began_at.to_rfc3339_opts(SecondsFormat::Millis, true);
    let severity = builtin_source::severity(kind);
    let text = text.clone().unwrap_or_else(|| format!("{kind}: {about}. See `hookgate status`"));
    json!({
        "id": id,
        "type": kind,
        "at": at,
        "about": about,
        "detail": detail,
        "text": text,
        "event_action": "trigger",
        "dedup_key": id,
        "payload": {
            "summary": text, "source": builtin_source::SOURCE, "severity": severity, "timestamp": at,
            "component": about, "class": kind, "custom_details": detail,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_the_same_whoever_reports_it_and_suits_its_readers() {
        let found = Problem {
            kind: "refusals.burst".to_owned(),
            about: "stripe".to_owned(),
            detail: json!({"requests": 10, "reason": "signature_mismatch"}),
            text: Some("See `hookgate refusals list --source stripe`".to_owned()),
        };
        let incident = Incident { id: 7, found, began_at: chrono::DateTime::from_timestamp(1_764_540_800, 0).unwrap() };
        let (id, body) = event(&incident);
        assert_eq!((id.as_str(), event(&incident)), ("incident_7", (id.clone(), body.clone())));
        assert!(body["text"].as_str().unwrap().contains("hookgate refusals list --source stripe"), "{body}");
        assert_eq!((&body["dedup_key"], &body["payload"]["severity"]), (&json!(id), &json!("error")));
        assert_eq!(body["payload"]["timestamp"], "2025-11-30T22:13:20.000Z");
    }
}
