//! Extends an erasure to the data outside Postgres: the archive, and the intake log in a bucket. An erasure is complete
//! only when both are clean.

use std::sync::Arc;

use hookgate_base::sealing::DataKeys;
use hookgate_receive::intake::bucket::Inspector;
use hookgate_store::database::single;
use hookgate_store::sql::config::processes;
use sqlx::PgPool;
use uuid::Uuid;

use super::archive;
use super::bucket_log::BucketLog;
use super::sql::RunningErasure;
use hookgate_archive::Archive;

/// The buckets that this process can reach.
#[derive(Debug)]
pub struct Buckets {
    archive: Option<Archive>,
    log: Option<BucketLog>,
    /// Names this process in leases.
    worker: Uuid,
}

/// How far a bucket is cleaned. The text completes "The erasure waits for".
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CleanupStatus {
    Done,
    /// The next step can follow at once.
    InProgress(String),
    /// Something else must happen first.
    Waiting(String),
    /// The archive has failed with this error, which `status` reports.
    ArchiveFailed(String),
    /// Another process has to continue, because it holds the lease or because this one has no access to the bucket.
    LeftToOthers,
}

impl Buckets {
    pub fn new(archive: Option<Archive>, log: Option<Arc<Inspector>>) -> Self {
        Self {
            archive,
            log: log.map(BucketLog::new),
            worker: Uuid::now_v7(),
        }
    }

    /// Takes one bounded step. The caller has found nothing left in the database, and searches it again afterwards.
    pub(super) async fn clean(
        &self,
        pool: &PgPool,
        keys: &DataKeys,
        running: &RunningErasure,
    ) -> sqlx::Result<CleanupStatus> {
        let status =
            archive::clean(pool, keys, (self.archive.as_ref(), self.worker), running).await?;
        if status != CleanupStatus::Done {
            return Ok(status);
        }
        if let Some(log) = &self.log {
            return log.clean(pool, running).await;
        }
        if processes::any_has_bucket_log(&mut *single(pool).await?).await? {
            return Ok(CleanupStatus::LeftToOthers);
        }
        Ok(CleanupStatus::Done)
    }
}
