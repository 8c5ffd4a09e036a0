//! Findings about sources and their requests.

use std::time::Duration;

use hookgate_base::counted;
use hookgate_base::late_work::Reason;
use hookgate_config::findings::kinds;
use hookgate_config::{is_endpoint, show_duration};
use hookgate_receive::rejected::release::Receiving;
use hookgate_store::sql::requests::refusals::{self, AuthenticRequests};
use serde_json::json;
use sqlx::PgConnection;

use super::Finding;
use super::sql::{self as facts, RefusedRequests};
use crate::silence::{self, SilentSource};

/// This many refusals within ten minutes cause an alert.
const BURST_THRESHOLD: i64 = 10;
/// So do this many within an hour, because a source with little traffic never has a burst.
const HOURLY_THRESHOLD: i64 = 3;

/// The sources whose rejected or misdirected webhooks need attention.
pub async fn sources_rejecting_webhooks(
    conn: &mut PgConnection,
    receiving: &Receiving,
) -> sqlx::Result<Vec<String>> {
    let mut findings = refusals(conn, receiving).await?;
    findings.extend(authentic_refusals(conn).await?);
    findings.retain(Finding::needs_attention);
    Ok(findings.into_iter().map(|finding| finding.about).collect())
}

pub(super) async fn refusals(
    conn: &mut PgConnection,
    receiving: &Receiving,
) -> sqlx::Result<Vec<Finding>> {
    let refused = facts::refused(conn, receiving).await?;
    Ok(refused.into_iter().map(refusal_finding).collect())
}

fn refusal_finding(refused: RefusedRequests) -> Finding {
    let RefusedRequests {
        source,
        requests,
        in_last_hour,
        recent,
        reason,
        with_reason,
        keeps_rejecting,
        has_kept,
    } = refused;
    let subject = counted(requests, "request was", "requests were");
    let why = if with_reason == requests {
        reason.clone()
    } else {
        format!("{with_reason} with {reason}")
    };
    let older = requests - in_last_hour;
    let summary = if older == 0 {
        format!("{subject} rejected in the last hour at source {source} ({why})")
    } else {
        format!(
            "{subject} rejected at source {source} ({why}), and it has accepted no webhook since"
        )
    };
    let kind = if recent >= BURST_THRESHOLD {
        &kinds::REFUSALS_BURST
    } else {
        &kinds::REQUEST_REFUSED
    };

    let mut finding = Finding::new(kind, &source, summary)
        .event_if(keeps_rejecting || in_last_hour >= HOURLY_THRESHOLD)
        .count(requests)
        .detail(json!({ "requests": recent, "reason": reason, "older": older }));
    if !has_kept {
        finding = finding.advice(format!(
            "See `hookgate refusals`. They were not quarantined, so the provider must resend them. If they are \
             not webhooks, run `hookgate refusals dismiss --source {source}`"
        ));
    }
    // Whether a problem of endpoints is widespread is judged by the last hour's traffic. Otherwise one customer's old
    // mistake would open an incident in every quiet night.
    if is_endpoint(&source) && in_last_hour == 0 {
        finding = finding.info().event_if(false);
    }
    finding
}

/// Completes the finding that stands for the refusals of several endpoints. Those that need attention may add up to a burst.
pub(super) fn combine_rejections(mut finding: Finding, group: &[Finding]) -> Finding {
    let alarming = group.iter().filter(|one| one.needs_attention());
    let recent: i64 = alarming
        .filter_map(|one| one.detail["requests"].as_i64())
        .sum();
    finding.detail["requests"] = json!(recent);
    if recent < BURST_THRESHOLD {
        return finding;
    }

    let Finding {
        about,
        summary,
        advice,
        count,
        detail,
        ..
    } = finding;
    Finding::new(&kinds::REFUSALS_BURST, &about, summary)
        .advice(advice)
        .count(count)
        .detail(detail)
}

/// Finds the quarantined requests that are certainly webhooks. They need attention until they are released.
pub(super) async fn authentic_refusals(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |AuthenticRequests {
                       source,
                       reason,
                       requests,
                       wrong_path,
                   }| {
        if reason != refusals::WRONG_PATH {
            return awaiting_operator(&source, &reason, requests);
        }

        let path = wrong_path.unwrap_or_default();
        let webhooks = counted(requests, "webhook for source", "webhooks for source");
        let summary = format!(
            "{webhooks} {source} went to a wrong path and got rejected (most recently {path})"
        );
        let mut finding = Finding::new(&kinds::SOURCE_MISDIRECTED, &source, summary);
        if is_endpoint(&source) {
            finding.advice = format!(
                "Give the provider the URL from `hookgate endpoints show {source}`, then run `hookgate refusals \
                 release --source {source}`"
            );
        }
        finding
            .count(requests)
            .detail(json!({ "requests": requests, "path": path }))
    };
    let found = refusals::authentic(conn).await?;
    Ok(found.into_iter().map(finding).collect())
}

/// Describes the verified requests that did not run by themselves, and names the command that usually suits them.
fn awaiting_operator(source: &str, reason: &str, requests: i64) -> Finding {
    let why = match reason {
        refusals::COMMAND => Reason::Command.explanation(),
        refusals::INTERACTION => Reason::Interaction.explanation(),
        refusals::DUPLICATE => "it has no id, and an identical request was accepted",
        _ => Reason::TooOld.explanation(),
    };
    let dismiss = format!("hookgate refusals dismiss --source {source}");
    let advice = match reason {
        refusals::SECRET_CORRECTED => format!(
            "Review them, then run `hookgate refusals release --source {source} --reason {reason}`"
        ),
        refusals::DUPLICATE => format!(
            "If they are the sender's retries, run `{dismiss}`. If they are separate events, release them with \
             `--reason {reason}` instead"
        ),
        _ => format!("Run `{dismiss}`. If one should still run, release it by its id first"),
    };

    let counted = counted(requests, "request for source", "requests for source");
    let summary = format!("{counted} {source} stayed in quarantine (reason: {why})");
    Finding::new(&kinds::REFUSALS_VERIFIED, source, summary)
        .advice(advice)
        .count(requests)
}

/// A conflict alone needs no attention, because it may have run. If it has not, [`parked`] finds it.
pub(super) async fn conflicts(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |(source, conflicts, delivery): (String, i64, String)| {
        let summary = format!("Source {source} reused an event id with a different body");
        let finding = Finding::new(&kinds::DELIVERY_CONFLICT, &source, summary);
        finding
            .count(conflicts)
            .detail(json!({ "conflicts": conflicts, "delivery": delivery }))
    };
    Ok(facts::conflicts(conn)
        .await?
        .into_iter()
        .map(finding)
        .collect())
}

/// A parked delivery needs attention for a day. After that it is only listed, because leaving it parked may be right.
pub(super) async fn parked(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |(source, deliveries, is_recent): (String, i64, bool)| {
        let parked = counted(deliveries, "delivery is", "deliveries are");
        let summary = format!("{parked} parked at source {source} without reaching a handler");
        let finding = Finding::new(&kinds::DELIVERY_PARKED, &source, summary).count(deliveries);
        if is_recent { finding } else { finding.info() }
    };
    Ok(facts::parked(conn)
        .await?
        .into_iter()
        .map(finding)
        .collect())
}

/// Finds events that no handler could choose, as after a release with a wrong `event_type`.
pub(super) async fn untyped(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |(source, deliveries): (String, i64)| {
        let summary = format!(
            "{} at source {source} had no event type, and so went to no handler",
            counted(deliveries, "delivery", "deliveries")
        );
        Finding::new(&kinds::SOURCE_UNTYPED, &source, summary).count(deliveries)
    };
    Ok(facts::untyped(conn)
        .await?
        .into_iter()
        .map(finding)
        .collect())
}

/// Finds the sources that have exceeded their `max_silence`.
pub(super) async fn silent_too_long(
    conn: &mut PgConnection,
    receiving: &Receiving,
) -> sqlx::Result<Vec<Finding>> {
    let finding = |silent: SilentSource| {
        let max_silence = Duration::from_secs(silent.max_seconds.unsigned_abs());
        let summary = format!(
            "Source {} has received nothing for {}; its max_silence is {}",
            silent.source,
            counted(silent.seconds / 60, "minute", "minutes"),
            show_duration(max_silence)
        );
        Finding::new(&kinds::SOURCE_SILENT, &silent.source, summary)
            .detail(json!({ "seconds": silent.seconds, "max_seconds": silent.max_seconds }))
    };

    let silent = silence::confirm(conn, &silence::suspects(receiving)).await?;
    Ok(silent.into_iter().map(finding).collect())
}

/// Finds the sources without `max_silence` that have been silent for much longer than usual.
pub(super) async fn silent(
    conn: &mut PgConnection,
    receiving: &Receiving,
) -> sqlx::Result<Vec<Finding>> {
    let finding = |(source, seconds, usual): (String, i64, i64)| {
        let summary = format!(
            "Source {source} has received nothing for {} minutes; its usual gap is at most {} minutes",
            seconds / 60,
            usual / 60
        );
        Finding::new(&kinds::SOURCE_SILENT, &source, summary)
            .detail(json!({ "seconds": seconds, "usual_seconds": usual }))
    };

    let mut heard = receiving.heard();
    heard.retain(|source| source.max_silence.is_none());
    Ok(facts::silent(conn, &heard)
        .await?
        .into_iter()
        .map(finding)
        .collect())
}

pub(super) async fn unused_secrets(
    conn: &mut PgConnection,
    receiving: &Receiving,
) -> sqlx::Result<Vec<Finding>> {
    let finding = |(source, days): (String, i32)| {
        let summary = format!(
            "A secret of source {source} has not been used for {days} days, while another is in use"
        );
        Finding::new(&kinds::SECRET_UNUSED, &source, summary).detail(json!({ "days": days }))
    };
    Ok(facts::unused_secrets(conn, &receiving.heard())
        .await?
        .into_iter()
        .map(finding)
        .collect())
}
