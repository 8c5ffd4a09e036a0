//! Findings about proxied requests.

use hookgate_base::counted;
use hookgate_proxy::sql::proxy_holds;
use serde_json::json;
use sqlx::PgConnection;

use super::Finding;

/// The requests that wait for a person. They are in the list of held jobs, so the finding is of the same kind.
pub(super) async fn held(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |(proxy, held, uncertain): (String, i64, i64)| {
        let parts = [
            (held > 0).then(|| counted(held, "request that waits for approval", "requests that wait for approval")),
            (uncertain > 0)
                .then(|| format!("{} that may have taken effect", counted(uncertain, "request", "requests"))),
        ];
        let summary = format!("Proxy {proxy} has {}", parts.into_iter().flatten().collect::<Vec<_>>().join(", and "));
        Finding::new("job.held", &format!("proxy.{proxy}"), summary, "See `hookgate held list`")
            .count(held + uncertain)
            .detail(json!({ "jobs": held + uncertain, "proxy": proxy, "uncertain": uncertain }))
    };
    Ok(proxy_holds::waiting(conn).await?.into_iter().map(finding).collect())
}
