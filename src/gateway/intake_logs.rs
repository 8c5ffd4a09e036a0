//! Starts two tasks for intake logs: one reads the state of the shared log in a bucket for status and metrics, and one
//! drains a local log that an earlier configuration left behind. `ingest.rs` starts the log that receives requests.

use std::sync::Arc;

use hookgate_config::IntakeLog;
use hookgate_receive::intake::bucket::Inspector;
use hookgate_receive::intake::{Folder, Leftover, Occupancy};
use hookgate_receive::record::write::Writer;

use super::parts::ProcessState;
use super::running::Running;
use crate::Error;

/// Starts watching the bucket log, if there is one.
pub(super) fn inspect(
    process: &ProcessState,
    running: &mut Running,
    own: Option<Arc<Occupancy>>,
) -> Result<Option<Arc<Inspector>>, Error> {
    let ProcessState {
        config,
        data_keys,
        sources,
        stores,
        ..
    } = process;
    let Some(bucket) = super::stores::bucket_log(config, stores)? else {
        return Ok(None);
    };
    let limit = config.intake.size as u64;
    let inspector = Arc::new(Inspector::new(
        bucket,
        Arc::clone(data_keys),
        Arc::clone(sources),
        limit,
    ));
    running
        .tasks
        .spawn("intake_status", &inspector, move |inspector| {
            inspector.watch(own.clone())
        });
    Ok(Some(inspector))
}

/// `intake.folder`, if the process has the ingest role.
pub(super) fn folder(ProcessState { config, stores, .. }: &ProcessState) -> Option<Folder> {
    Some(Folder {
        path: config.intake.folder.clone(),
        ownership: stores.folder.clone()?,
    })
}

/// Starts recording what `intake.folder` still holds, unless that is the log in use.
pub(super) async fn empty_leftover(
    process @ ProcessState {
        config,
        sources,
        open_logs,
        ..
    }: &ProcessState,
    running: &mut Running,
    writer: &Arc<Writer>,
) -> Option<Arc<Leftover>> {
    if config.intake.log == IntakeLog::Local {
        return None;
    }
    let batch = (config.recorder.batch, config.recorder.batch_bytes);
    // A gateway without any log may merely share its working directory with one that has a local log.
    let successor = config.intake.bucket().is_some();
    Leftover::find(
        folder(process)?,
        open_logs.clone(),
        (writer, sources),
        batch,
        successor,
        &mut running.tasks,
    )
    .await
}
