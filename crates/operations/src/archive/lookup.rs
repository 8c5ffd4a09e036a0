//! Finds the archive objects that contain a delivery, so that a request for an archived delivery gets instructions for
//! restoring it instead of a plain 404.

use std::time::Duration;

use sqlx::PgConnection;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::{covering, read};
use crate::deliveries::NO_DELIVERY;
use hookgate_api::{ApiError, Operator};
use hookgate_archive::Object;
use hookgate_archive::archived;

/// The time limit for reading objects to see which of them has a delivery.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The most sources that a message names.
const MAX_NAMED_SOURCES: usize = 5;

/// Returns the objects that may have the delivery with this id, or with this provider's id if its receipt is left. The
/// caller must hold no connection.
pub(super) async fn objects_with(operator: &Operator, id: &str) -> sqlx::Result<Vec<Object>> {
    let own = Uuid::parse_str(id).ok();
    let (by_receipt, mut by_id_range) = listed(
        &mut *operator.read().await?,
        own,
        &hookgate_store::hashes::receipt_key(id),
    )
    .await?;

    // The catalog has only the range of an object's ids, and those of other sources overlap with it.
    let settings = operator.settings();
    let deadline = Instant::now() + READ_TIMEOUT;
    if let Some(archive) = &settings.configured.archive {
        for object in by_id_range.clone() {
            let Ok(found) = timeout_at(deadline, read(&operator.pool, archive, &object)).await
            else {
                break;
            };
            let Ok(found) = found else { continue };
            if found.is_some_and(|(_, records)| records.iter().any(|record| Some(record.id) == own))
            {
                by_id_range = vec![object];
                break;
            }
            by_id_range.retain(|other| other.id != object.id);
        }
    }
    Ok([by_receipt, by_id_range].concat())
}

async fn listed(
    conn: &mut PgConnection,
    own: Option<Uuid>,
    key: &[u8; 16],
) -> sqlx::Result<(Vec<Object>, Vec<Object>)> {
    let mut by_receipt = Vec::new();
    for (source, delivery) in archived::find_by_receipt(conn, key).await? {
        by_receipt.extend(covering(conn, Some(&source), &[delivery]).await?);
    }
    Ok((by_receipt, covering(conn, None, own.as_slice()).await?))
}

/// If the outcome is that Postgres lacks the delivery, says how to restore it from the archive. The caller must hold no
/// connection.
pub async fn or_archived<T>(
    operator: &Operator,
    id: Uuid,
    outcome: Result<T, ApiError>,
) -> Result<T, ApiError> {
    let is_missing = |error: &ApiError| matches!((error, &NO_DELIVERY), (ApiError::NotFound(a), ApiError::NotFound(b)) if a == b);
    let error = match outcome {
        Err(error) if is_missing(&error) => error,
        outcome => return outcome,
    };

    let objects = objects_with(operator, &id.to_string()).await?;
    let Some(day) = objects.first().map(|object| object.place.day) else {
        return Err(error);
    };

    let sources: Vec<&str> = objects
        .iter()
        .take(MAX_NAMED_SOURCES)
        .map(|object| object.place.source.as_str())
        .collect();
    Err(ApiError::Archived(match sources[..] {
        [source] => format!(
            "this delivery's day has left Postgres for the archive: `hookgate archive restore --source {source} --day \
             {day}` brings it back"
        ),
        _ => format!(
            "this delivery's day has left Postgres for the archive: `hookgate archive restore --source SOURCE --day {day}` \
             brings it back, where SOURCE may be {}",
            sources.join(" or ")
        ),
    }))
}
