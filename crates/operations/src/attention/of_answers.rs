//! Finds what forwards, proxies and repair have done without proof.

use hookgate_base::counted;
use hookgate_store::sql::notices::{self, Notice};
use hookgate_store::sql::streaks::{self, Doubted};
use serde_json::json;
use sqlx::PgConnection;

use super::Finding;

pub(super) async fn doubted(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |Doubted { handler, answers, since, delivery, is_recent }| {
        let summary = format!(
            "Forward {handler} got {} with 2xx and an error or a web page in the body since {}. These jobs count as done",
            counted(answers, "answer", "answers"),
            since.format("%Y-%m-%d %H:%M UTC")
        );
        let advice = format!(
            "Read the last one with `hookgate deliveries show {delivery}`, and say in `answers` what it means: \
             {{ status = \"2xx\", means = \"done\" }} accepts them all. If the events were lost, replay them with --force"
        );
        let finding = Finding::new("answer.doubted", &handler, summary, advice)
            .count(answers)
            .detail(json!({ "answers": answers, "since": since, "delivery": delivery }));
        if is_recent { finding } else { finding.info().event_if(false) }
    };
    Ok(streaks::doubted(conn).await?.into_iter().map(finding).collect())
}

pub(super) async fn noticed(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |Notice { kind, about, detail, seen_at }| {
        let at = seen_at.format("%Y-%m-%d %H:%M UTC");
        Some(match kind.as_str() {
            notices::RESENT => {
                let summary =
                    format!("{about} sent a request again because `lookup` found nothing, last at {at}: {detail}");
                let advice = "It has taken effect twice if the API took longer than `lookup_wait`, or if a router gave the \
                              404. Then raise that, or say in `answers` what the API's 404 looks like. The log has each key";
                Finding::new(notices::RESENT, &about, summary, advice).info()
            }
            notices::LATE_ANSWER => {
                let summary = format!("The API of {about} answered {detail} at {at}, after a person had confirmed it");
                let advice =
                    "Its caller is told that it is done. Check at the API, and if it is not, use `hookgate held free`";
                Finding::new(notices::LATE_ANSWER, &about, summary, advice)
            }
            notices::OTHER_CALLER => {
                let summary = format!(
                    "{about} refused a used key from what may be another caller, last at {at} (route: {detail})"
                );
                let advice = "After a token's renewal that is right. If two callers have one key, the second is never served: \
                              add their account to the route's `key`, or set `credentials` and `credentials_rotate = false`";
                Finding::new(notices::OTHER_CALLER, &about, summary, advice).info()
            }
            notices::OTHER_HEADERS => {
                let summary = format!("{about} got a used key with other headers, last at {at}: {detail}");
                let advice = "If one of these chooses a shop, the second shop was refused or got the first one's response. \
                              List in `credentials` what tells callers apart, and no other header is compared";
                Finding::new(notices::OTHER_HEADERS, &about, summary, advice).info()
            }
            notices::UNWATCHED => {
                let summary = format!("Postgres started while no gateway ran, between {detail} and {at}");
                let advice = "After a restart, all is well. If its disk came from a snapshot, commands and proxied requests \
                              of that time can take effect again: run `select hookgate.note_restore()`, and check for doubles";
                Finding::new(notices::UNWATCHED, &about, summary, advice).info().event_if(false)
            }
            notices::EDITED => {
                let advice = "The provider shows only the result. If the webhook had yet another URL, state or types in \
                              between, check your data of that time against the provider's. Don't roll back to a release \
                              before schema 0076 within `repair.overlap`: it would run what the former URL got";
                Finding::new(notices::EDITED, &about, detail, advice).info().event_if(false)
            }
            notices::ASSUMED => {
                let advice = "The provider can't confirm that. If it is wrong, another receiver may have handled these \
                              events too. The log has their times";
                Finding::new(notices::ASSUMED, &about, format!("{detail}, last at {at}"), advice).info().event_if(false)
            }
            notices::UNTOLD_TIE => {
                let summary = format!(
                    "Handler {about} skipped an event that was recorded late and has the version of one that has run, last at {at}"
                );
                let advice = format!(
                    "It was received or listed first, but its content does not show that it is the older. Check the object \
                     of `hookgate deliveries show {detail}` at the provider"
                );
                Finding::new(notices::UNTOLD_TIE, &about, summary, advice).info().event_if(false)
            }
            notices::UNDECIDED => {
                let summary = format!(
                    "A newer event has replaced a job of {about} whose call may have had its effect, last at {at}"
                );
                let advice =
                    format!("Check that call at the other system: `hookgate deliveries show {detail}` has its key");
                Finding::new(notices::UNDECIDED, &about, summary, advice).notice()
            }
            notices::UNFINISHED => {
                let summary = format!("A newer event has replaced a job of {about} between two attempts, last at {at}");
                let advice = format!(
                    "If an attempt reached the handler, it may have done a part of its work: see `hookgate deliveries show \
                     {detail}`. If each event must finish, use the order \"lane\""
                );
                Finding::new(notices::UNFINISHED, &about, summary, advice).info().event_if(false)
            }
            notices::UPGRADED => {
                let summary = format!("Proxies have keys of an earlier release, from before {at}");
                let advice = "These don't tell hosts apart, and miss a repeat whose token and content have both changed. If the \
                              database came from a backup, repeats of later requests are sent again, and may get other keys at the API";
                Finding::new(notices::UPGRADED, &about, summary, advice).info()
            }
            _ => return None,
        })
    };
    Ok(notices::recent(conn).await?.into_iter().filter_map(finding).collect())
}
