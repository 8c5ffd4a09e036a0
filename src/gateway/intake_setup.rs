//! Sets up how verified requests are written to the database. If configured, a local log buffers them during outages.

use std::sync::Arc;

use tokio::task::JoinSet;

use crate::Error;
use crate::config::{self, IntakeLog};
use crate::receive::endpoints::Endpoints;
use crate::receive::intake::{Intake, Local, Settings};
use crate::receive::recorder::Recorder;
use crate::receive::write::Writer;

/// Builds the component that stores verified requests. Its background tasks are added to `tasks`, and exit when the
/// component is dropped.
pub(super) async fn intake(
    config: &config::Settings,
    recorder: Recorder,
    writer: Arc<Writer>,
    endpoints: &Arc<Endpoints>,
    tasks: &mut JoinSet<()>,
) -> Result<Intake, Error> {
    let folder = match config.intake.log {
        IntakeLog::Off => return Ok(Intake::without_log(recorder)),
        IntakeLog::Local => config.intake.folder.clone(),
    };
    let unusable = |why: &dyn std::fmt::Display| {
        Error::contradiction(format!("the intake log in {} can't be used: {why}", config.intake.folder.display()))
    };
    // Use a blocking thread, because opening the log after a crash reads the whole file.
    let opened = tokio::task::spawn_blocking(move || Local::open(&folder)).await.map_err(|error| unusable(&error))?;
    let log = opened.map_err(|error| unusable(&error))?;
    let settings = Settings {
        size: config.intake.size as u64,
        overload: config.intake.overload,
        timeout: config.recorder.timeout,
        batch: (config.recorder.batch, config.recorder.batch_bytes),
    };
    let with_log = Intake::with_log(recorder, writer, Arc::new(log), Arc::clone(endpoints), settings, tasks);
    with_log.await.map_err(|error| unusable(&error))
}
