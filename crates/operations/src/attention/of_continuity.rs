//! Findings about a database that was restored or copied.

use hookgate_receive::release::Receiving;
use hookgate_store::sql::marks::{self, WentBack};
use hookgate_store::sql::search::Stamp;
use serde_json::json;
use sqlx::PgConnection;

use super::Finding;

/// Needs attention for an hour if deliveries are known to be lost. Nothing can bring back what the database had, so no
/// command could end the finding.
pub(super) async fn went_back(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |WentBack { at, to, lost_deliveries, is_in_last_hour }| {
        let time = |time: chrono::DateTime<chrono::Utc>| time.format("%Y-%m-%d %H:%M:%S UTC");
        let state = to.map_or("from before the gateway's start".to_owned(), |to| format!("of about {}", time(to)));
        let lacks = if lost_deliveries { "lacks" } else { "may lack" };
        let summary = format!(
            "At {} the database was found in a state {state}, so it {lacks} deliveries that were acknowledged since",
            time(at)
        );
        let advice = "Keys and the file were put back. Have providers without repair resend that time's events, and \
                      repeat the endpoints, pauses, legal holds and erasures of that time";
        let detail = json!({ "noticed_at": Stamp(at), "state_of": to.map(Stamp), "lost_deliveries": lost_deliveries });
        let finding = Finding::new("database.went_back", "database", summary, advice).detail(detail);
        if lost_deliveries && is_in_last_hour { finding } else { finding.info() }
    };
    Ok(marks::went_back(conn).await?.into_iter().map(finding).collect())
}

/// What waits in the log of another database is not recorded, however well this one is.
pub(super) fn correct_waiting(found: &mut [Finding]) {
    if found.iter().any(|finding| finding.kind == "store.foreign" && finding.about.starts_with("intake.")) {
        for finding in found.iter_mut().filter(|finding| finding.kind == "intake.waiting") {
            finding.advice = "They wait for the database that the log belongs to".to_owned();
        }
    }
}

pub(super) fn foreign_stores(receiving: &Receiving) -> Vec<Finding> {
    let findings = receiving.stores.foreign().map(|(store, sentence)| {
        let summary = format!("This gateway takes nothing from `{}`, because {sentence}", store.option);
        let advice = format!(
            "If this database is a copy, give its gateways another `{}`. If it has replaced the other for good, run \
             `hookgate config take-over`",
            store.option
        );
        Finding::new("store.foreign", store.option, summary, advice)
    });
    findings.collect()
}
