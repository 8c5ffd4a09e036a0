//! Goes through the removed sources and deleted endpoints once a day, and deletes those that nothing refers to.
//!
//! Deliveries have no index by source, and some have no receipt. But a source gets none after its removal. So once the
//! removal is older than any retention, its deliveries can only be among the few that outlast theirs: held, restored,
//! unfinished, or waiting for the archive. A pass reads those, and may take many rounds.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use hookgate_store::database::{begin, query, single};
use hookgate_store::sql::config::{endpoints, registry};
use sqlx::PgPool;
use uuid::Uuid;

use crate::expired_rows::first_kept;
use hookgate_config_history::removed_sources as store;

/// The time from the end of one pass to the next.
const REST: Duration = Duration::from_secs(86_400);
/// For how long after a removal requests may still have been accepted, by a gateway that was cut off from the database.
const CUT_OFF: Duration = Duration::from_secs(30 * 86_400);
/// How long a round works on a pass.
const A_ROUND: Duration = Duration::from_secs(3);
/// The most sources for which the old deliveries are read once.
const CANDIDATES: usize = 10_000;
/// The most sources of one statement. Recording waits while this many are deleted.
const SOURCES_A_STEP: i64 = 100;
const DELIVERIES_A_STEP: i64 = 5000;

#[derive(Debug, Default)]
pub(super) struct RemovedSources {
    rested_at: Option<Instant>,
    stage: Stage,
    /// The last id that this pass has listed. `None` once it has listed all.
    listed: Option<i32>,
    /// The sources that nothing has been found to refer to.
    candidates: BTreeSet<i32>,
    /// The retention with which the candidates were found.
    horizon: Duration,
}

#[derive(Debug, Default, Clone, Copy)]
enum Stage {
    #[default]
    Marking,
    Listing,
    /// Reads the deliveries between these ids.
    Reading(Uuid, Uuid),
    Deleting,
}

impl RemovedSources {
    /// `horizon` is how long receipts are kept, which is at least as long as any delivery.
    pub(super) async fn run(&mut self, pool: &PgPool, horizon: Duration) -> sqlx::Result<()> {
        if horizon != self.horizon {
            *self = Self {
                horizon,
                ..Self::default()
            };
        }
        let began = Instant::now();
        if self.is_resting() || !store::is_known(&mut *single(pool).await?).await? {
            return Ok(());
        }
        while !self.is_resting() && began.elapsed() < A_ROUND {
            self.stage = self.step(pool).await?;
        }
        Ok(())
    }

    fn is_resting(&self) -> bool {
        self.rested_at.is_some_and(|at| at.elapsed() < REST)
    }

    /// Returns the next stage. A step that fails or is interrupted can be repeated.
    async fn step(&mut self, pool: &PgPool) -> sqlx::Result<Stage> {
        let age = self.horizon + CUT_OFF;
        Ok(match (self.stage, self.listed) {
            (Stage::Marking, _) => {
                let marked =
                    query(pool, async |conn| store::mark(conn, SOURCES_A_STEP).await).await?;
                self.listed = Some(0);
                if marked < SOURCES_A_STEP.unsigned_abs() {
                    Stage::Listing
                } else {
                    Stage::Marking
                }
            }
            (Stage::Listing, Some(after)) if self.candidates.len() < CANDIDATES => {
                let mut conn = single(pool).await?;
                let ids = store::older(&mut conn, age, after, SOURCES_A_STEP).await?;
                self.candidates
                    .extend(store::unneeded(&mut conn, &ids, age).await?);
                self.listed = ids.last().copied();
                Stage::Listing
            }
            (_, None) if self.candidates.is_empty() => {
                self.rested_at = Some(Instant::now());
                Stage::Marking
            }
            _ if self.candidates.is_empty() => Stage::Listing,
            (Stage::Listing, _) => Stage::Reading(
                Uuid::nil(),
                first_kept(pool, self.horizon).await?.unwrap_or_default(),
            ),
            (Stage::Reading(after, end), _) => {
                let (last, used) = store::of_deliveries(
                    &mut *single(pool).await?,
                    (after, end),
                    DELIVERIES_A_STEP,
                )
                .await?;
                for source in used {
                    self.candidates.remove(&source);
                }
                last.map_or(Stage::Deleting, |last| Stage::Reading(last, end))
            }
            (Stage::Deleting, _) => {
                let ids: Vec<i32> = self
                    .candidates
                    .iter()
                    .copied()
                    .take(SOURCES_A_STEP as usize)
                    .collect();
                delete(pool, &ids, age).await?;
                self.candidates.retain(|id| !ids.contains(id));
                Stage::Deleting
            }
        })
    }
}

/// Deletes those of the sources that are still not needed. Under both locks, none is declared, made anew or recorded for.
///
/// Transaction: a source's rows go together, and with the registry's new generation.
async fn delete(pool: &PgPool, ids: &[i32], age: Duration) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    endpoints::lock(&mut tx).await?;
    registry::lock(&mut tx).await?;
    let ids = store::unneeded(&mut tx, ids, age).await?;
    if store::delete(&mut tx, &ids).await? {
        registry::increment_generation(&mut tx).await?;
    }
    tx.commit().await?;
    tracing::info!(sources = ids.len(), "retention.sources_deleted");
    Ok(())
}
