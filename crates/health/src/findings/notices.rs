//! Reports 2xx responses whose body looks like an error, and the notices that other components have stored, for example
//! when a proxy resent a request or a newer event superseded a job.

use hookgate_base::counted;
use hookgate_config::findings::kinds;
use hookgate_store::sql::admin::notices::{self, Notice};
use hookgate_store::sql::queue::streaks::{self, SuspiciousSuccesses};
use serde_json::json;
use sqlx::PgConnection;

use super::Finding;

pub(super) async fn doubted(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |SuspiciousSuccesses {
                       handler,
                       answers,
                       since,
                       delivery,
                       is_recent,
                   }| {
        let summary = format!(
            "Forward {handler} got {} with status 2xx but an error or a web page in the body since {}. These jobs count as successful",
            counted(answers, "response", "responses"),
            since.format("%Y-%m-%d %H:%M UTC")
        );
        let finding = Finding::new(&kinds::ANSWER_DOUBTED, &handler, summary)
            .count(answers)
            .detail(json!({ "answers": answers, "since": since, "delivery": delivery }));
        if is_recent {
            finding
        } else {
            finding.info().event_if(false)
        }
    };
    Ok(streaks::suspicious_successes(conn)
        .await?
        .into_iter()
        .map(finding)
        .collect())
}

pub(super) async fn recent(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    Ok(notices::recent(conn)
        .await?
        .into_iter()
        .filter_map(to_finding)
        .collect())
}

fn to_finding(
    Notice {
        kind,
        about,
        detail,
        seen_at,
    }: Notice,
) -> Option<Finding> {
    let declaration = *kinds::ALL.iter().find(|declared| declared.name == kind)?;
    let at = seen_at.format("%Y-%m-%d %H:%M UTC");
    let summary = match kind.as_str() {
        notices::RESENT => {
            format!(
                "{about} resent a request because `lookup` found nothing, most recently at {at}: {detail}"
            )
        }
        notices::LATE_RESPONSE => {
            format!(
                "The API of {about} returned {detail} at {at}, after an operator had confirmed it"
            )
        }
        notices::OTHER_CALLER => {
            format!(
                "{about} rejected a reused key, possibly from another caller, at {at} (route: {detail})"
            )
        }
        notices::UNWATCHED => {
            format!("Postgres started while no gateway was running, between {detail} and {at}")
        }
        notices::EDITED
        | notices::OUTAGE
        | notices::UNBUFFERED
        | notices::API_VERSION
        | notices::EXPOSED => detail.clone(),
        notices::ASSUMED => format!("{detail}, most recently at {at}"),
        notices::UNRESOLVED_TIE => {
            format!(
                "Handler {about} skipped a late event at {at}, because one with the same version had already run"
            )
        }
        notices::UNDECIDED => {
            format!(
                "A newer event superseded a job of {about} whose call may have taken effect, at {at}"
            )
        }
        notices::UNFINISHED => {
            format!("A newer event superseded a job of {about} between two attempts, at {at}")
        }
        notices::UPGRADED => {
            format!("Proxies have keys that an earlier release stored before {at}")
        }
        _ => return None,
    };

    let finding = Finding::new(declaration, &about, summary);
    let names_delivery = [
        notices::UNRESOLVED_TIE,
        notices::UNDECIDED,
        notices::UNFINISHED,
    ]
    .contains(&kind.as_str());
    Some(if names_delivery {
        finding.detail(json!({ "delivery": detail }))
    } else {
        finding
    })
}
