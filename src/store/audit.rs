//! Writes to the table `audit`, the log of operators' actions.

use sqlx::PgConnection;

use super::statement::sql;

/// Adds a line to the audit trail.
pub(crate) async fn audit(
    conn: &mut PgConnection,
    actor: &str,
    action: &str,
    object: &str,
    detail: &serde_json::Value,
) -> sqlx::Result<()> {
    let query = "insert into hookgate.audit (actor, action, object, detail) values ($1, $2, $3, $4)";
    sql!(query, actor, action, object, detail).run(conn).await
}

/// Adds a line for each action, object and detail.
pub(crate) async fn audit_each(
    conn: &mut PgConnection,
    actor: &str,
    lines: &[(&str, &str, serde_json::Value)],
) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.audit (actor, action, object, detail)
         select $1, * from unnest($2::text[], $3::text[], $4::jsonb[])";
    sql!(query, actor)
        .bind_column(lines, |line| line.0)
        .bind_column(lines, |line| line.1)
        .bind_column(lines, |line| &line.2)
        .run(conn)
        .await
}
