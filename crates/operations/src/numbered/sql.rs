//! Reads the rows of a numbered table.

use hookgate_store::sql::sql;
use sqlx::{AssertSqlSafe, PgConnection};

use super::Numbered;

pub async fn read<T: Numbered>(conn: &mut PgConnection, id: i64) -> sqlx::Result<Option<T>> {
    let query = format!("select {} from {} where id = $1", T::COLUMNS, T::TABLE);
    sql!(AssertSqlSafe(query), id).optional(conn).await
}

/// Returns up to `limit` rows whose id is less than `below`, newest first.
pub(super) async fn list<T: Numbered>(
    conn: &mut PgConnection,
    below: i64,
    limit: i64,
) -> sqlx::Result<Vec<T>> {
    let query = format!(
        "select {} from {} where id < $1 order by id desc limit $2",
        T::COLUMNS,
        T::TABLE
    );
    sql!(AssertSqlSafe(query), below, limit).all(conn).await
}
