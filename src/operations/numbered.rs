//! Reads and lists the things that an operator names by number: bulk replays, erasures and legal holds.

use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use crate::api::parameters::Parameters;
use crate::api::path::{Number, Path};
use crate::api::{ApiError, Json, JsonResult, OperatorState, Page, cursor};

/// A row of a table whose primary key is a growing number, `id`.
pub(super) trait Numbered: for<'r> FromRow<'r, PgRow> + Send + Unpin {
    const TABLE: &str;
    const COLUMNS: &str;
    const NOT_FOUND: ApiError;

    fn id(&self) -> i64;
}

pub(super) async fn read<T: Numbered>(conn: &mut PgConnection, id: i64) -> sqlx::Result<Option<T>> {
    let sql = format!("select {} from {} where id = $1", T::COLUMNS, T::TABLE);
    sqlx::query_as(AssertSqlSafe(sql)).bind(id).fetch_optional(conn).await
}

/// The route that lists the rows, newest first. It takes `limit` and `cursor`.
pub(super) async fn list<T: Numbered>(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<T>> {
    let below = parameters.get("cursor").map_or(Ok(i64::MAX), str::parse).map_err(|_| cursor::invalid())?;
    let limit = parameters.limit()?;
    let mut reading = operator.read().await?;
    let sql = format!("select {} from {} where id < $1 order by id desc limit $2", T::COLUMNS, T::TABLE);
    let items = sqlx::query_as(AssertSqlSafe(sql)).bind(below).bind(limit + 1).fetch_all(&mut *reading).await?;
    Ok(Json(Page::cut(items, limit, |last: &T| last.id().to_string())))
}

/// The route that shows one row.
pub(super) async fn show<T: Numbered>(operator: OperatorState, Path(Number(id)): Path<Number>) -> JsonResult<T> {
    read(&mut *operator.read().await?, id).await?.map(Json).ok_or(T::NOT_FOUND)
}
