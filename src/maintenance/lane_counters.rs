//! Corrects the job counters of lanes. The counter decides whether a lane is claimed, so a wrong counter could leave
//! the lane's jobs stuck.

use sqlx::PgPool;

use crate::database::begin;
use crate::store::lanes;
use crate::telemetry;

const LANES_A_BATCH: i64 = 500;

/// Corrects and logs wrong counters. A counter can only be wrong because of a bug or a manual change to the tables.
/// Transaction: all corrections commit together.
pub(super) async fn correct(pool: &PgPool) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    let suspects = lanes::miscounted(&mut tx, LANES_A_BATCH).await?;
    if suspects.is_empty() {
        return Ok(());
    }
    let repaired = lanes::recount(&mut tx, &suspects).await?;
    tx.commit().await?;
    for lane in &repaired {
        metrics::counter!(telemetry::LANES_REPAIRED).increment(1);
        tracing::error!(
            subscription = lane.subscription,
            pending = lane.pending,
            counted = lane.counted,
            "lane.repaired"
        );
    }
    Ok(())
}
