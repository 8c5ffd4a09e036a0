//! Reads and lists the things that an operator names by number: bulk replays, erasures, restores and legal holds.

mod sql;

use hookgate_api::{
    ApiError, Json, JsonResult, Number, OperatorState, Page, Parameters, Path, cursor,
};
use hookgate_store::sql::DecodeRow;

pub use self::sql::read;

/// A row of a table whose primary key is a growing number, `id`.
pub trait Numbered: DecodeRow + Send {
    const TABLE: &str;
    const COLUMNS: &str;
    const NOT_FOUND: ApiError;

    fn id(&self) -> i64;
}

/// The route that lists the rows, newest first. It takes `limit` and `cursor`.
pub(super) async fn list<T: Numbered>(
    operator: OperatorState,
    parameters: Parameters,
) -> JsonResult<Page<T>> {
    let below = parameters
        .get("cursor")
        .map_or(Ok(i64::MAX), str::parse)
        .map_err(|_| cursor::invalid())?;
    let limit = parameters.limit()?;
    let items = sql::list(&mut *operator.read().await?, below, limit + 1).await?;
    Ok(Json(Page::cut(items, limit, |last: &T| {
        last.id().to_string()
    })))
}

/// The route that shows one row.
pub(super) async fn show<T: Numbered>(
    operator: OperatorState,
    Path(Number(id)): Path<Number>,
) -> JsonResult<T> {
    read(&mut *operator.read().await?, id)
        .await?
        .map(Json)
        .ok_or(T::NOT_FOUND)
}
