//! Deletes the rows of removed sources and deleted endpoints, once nothing refers to them. It runs once a day.
//!
//! Deliveries have no index by source, so checking for references needs a scan. But a source gets no deliveries after its
//! removal. Once the removal is older than any retention period, only the few deliveries that have outlived their
//! retention can refer to it: those that are held, restored, unfinished or waiting for the archive. A *pass* scans only
//! these, for a few seconds in each maintenance round.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use hookgate_store::database::{begin, query, single};
use hookgate_store::sql::config::{endpoints, registry};
use sqlx::PgPool;
use uuid::Uuid;

use crate::expired_rows::first_retained_id;
use hookgate_config_history::removed_sources as store;

/// The time from the end of one pass to the next.
const PASS_INTERVAL: Duration = Duration::from_secs(86_400);
/// For how long after a removal requests may still have been accepted, by a gateway that was cut off from the database.
const GRACE_PERIOD: Duration = Duration::from_secs(30 * 86_400);
/// How long a round works on a pass.
const TIME_PER_ROUND: Duration = Duration::from_secs(3);
/// The most sources for which the old deliveries are read once.
const MAX_CANDIDATES: usize = 10_000;
/// The most sources of one statement. Recording waits while this many are deleted.
const SOURCES_PER_STEP: i64 = 100;
const DELIVERIES_PER_STEP: i64 = 5000;

#[derive(Debug, Default)]
pub(super) struct RemovedSources {
    finished_at: Option<Instant>,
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
    Scanning(Uuid, Uuid),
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
        if self.is_between_passes() || !store::is_known(&mut *single(pool).await?).await? {
            return Ok(());
        }
        while !self.is_between_passes() && began.elapsed() < TIME_PER_ROUND {
            self.stage = self.step(pool).await?;
        }
        Ok(())
    }

    fn is_between_passes(&self) -> bool {
        self.finished_at
            .is_some_and(|at| at.elapsed() < PASS_INTERVAL)
    }

    /// Returns the next stage. A step that fails or is interrupted can be repeated.
    async fn step(&mut self, pool: &PgPool) -> sqlx::Result<Stage> {
        let age = self.horizon + GRACE_PERIOD;
        Ok(match (self.stage, self.listed) {
            (Stage::Marking, _) => {
                let marked =
                    query(pool, async |conn| store::mark(conn, SOURCES_PER_STEP).await).await?;
                self.listed = Some(0);
                if marked < SOURCES_PER_STEP.unsigned_abs() {
                    Stage::Listing
                } else {
                    Stage::Marking
                }
            }
            (Stage::Listing, Some(after)) if self.candidates.len() < MAX_CANDIDATES => {
                let mut conn = single(pool).await?;
                let ids = store::older(&mut conn, age, after, SOURCES_PER_STEP).await?;
                self.candidates
                    .extend(store::unneeded(&mut conn, &ids, age).await?);
                self.listed = ids.last().copied();
                Stage::Listing
            }
            (_, None) if self.candidates.is_empty() => {
                self.finished_at = Some(Instant::now());
                Stage::Marking
            }
            _ if self.candidates.is_empty() => Stage::Listing,
            (Stage::Listing, _) => Stage::Scanning(
                Uuid::nil(),
                first_retained_id(pool, self.horizon)
                    .await?
                    .unwrap_or_default(),
            ),
            (Stage::Scanning(after, end), _) => {
                let (last, used) = store::of_deliveries(
                    &mut *single(pool).await?,
                    (after, end),
                    DELIVERIES_PER_STEP,
                )
                .await?;
                for source in used {
                    self.candidates.remove(&source);
                }
                last.map_or(Stage::Deleting, |last| Stage::Scanning(last, end))
            }
            (Stage::Deleting, _) => {
                let ids: Vec<i32> = self
                    .candidates
                    .iter()
                    .copied()
                    .take(SOURCES_PER_STEP as usize)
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
