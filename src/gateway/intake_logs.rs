//! Starts what looks after intake logs, apart from the log that the ingest role appends to.

use std::sync::Arc;

use super::parts::ProcessState;
use super::running::Running;
use crate::Error;
use crate::bucket::Bucket;
use crate::config::IntakeLog;
use crate::receive::intake::bucket::Inspector;
use crate::receive::intake::{Leftover, Occupancy};
use crate::receive::write::Writer;

/// Starts watching the bucket log, if there is one.
pub(super) fn inspect(
    process: &ProcessState,
    running: &mut Running,
    own: Option<Arc<Occupancy>>,
) -> Result<Option<Arc<Inspector>>, Error> {
    let ProcessState { config, data_keys, sources, .. } = process;
    let Some(url) = config.intake.bucket() else { return Ok(None) };
    let bucket = Bucket::open(url, &config.s3).map_err(|why| Error::contradiction(format!("`intake.url`: {why}")))?;
    let limit = config.intake.size as u64;
    let inspector = Arc::new(Inspector::new(bucket, Arc::clone(data_keys), Arc::clone(sources), limit));
    running.at_once(Arc::clone(&inspector).watch(own));
    Ok(Some(inspector))
}

/// Starts recording what `intake.folder` still holds, unless that is the log in use.
pub(super) async fn empty_leftover(
    ProcessState { config, sources, open_logs, .. }: &ProcessState,
    running: &mut Running,
    writer: &Arc<Writer>,
) -> Option<Arc<Leftover>> {
    if config.intake.log == IntakeLog::Local {
        return None;
    }
    let batch = (config.recorder.batch, config.recorder.batch_bytes);
    // A gateway without any log may merely share its working directory with one that has a local log.
    let successor = config.intake.bucket().is_some();
    let finding = Leftover::find(&config.intake.folder, open_logs.clone(), (writer, sources), batch, successor);
    let (leftover, emptying) = finding.await?;
    running.background(emptying);
    Some(leftover)
}
