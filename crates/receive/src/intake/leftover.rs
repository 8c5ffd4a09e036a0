//! Drains a local intake log that is left over after `intake.log` was changed. Its requests were acknowledged, and may
//! exist nowhere else.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hookgate_base::supervisor::Supervisor;
use tokio::sync::Mutex;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::LogStatus;
use super::counts::Counts;
use super::drain::{Drain, Folder};
use super::local::{Local, OpenError};
use super::transfer::Transfer;
use crate::record::write::Writer;
use crate::sources::Sources;

/// How often to look whether the log is empty.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A log that this process has opened, or why it can't.
type Opened = Result<(Local, Arc<Counts>), String>;

/// A local log that takes no new requests.
#[derive(Debug)]
pub struct Leftover {
    pub folder: PathBuf,
    /// Not set while another process uses the log.
    counts: OnceLock<Result<Arc<Counts>, String>>,
    open_logs: TaskTracker,
}

impl Leftover {
    /// Looks into `folder`. Returns `None` unless it has a log. A task records the log's requests, and then closes
    /// it. A log that another process uses is left alone, unless this one is its `successor` and so waits for it.
    pub async fn find(
        folder: Folder,
        open_logs: TaskTracker,
        (writer, sources): (&Arc<Writer>, &Arc<Sources>),
        batch: (usize, usize),
        successor: bool,
        tasks: &mut Supervisor,
    ) -> Option<Arc<Self>> {
        let path = Some(folder.path.clone()).filter(|path| Local::is_in(path))?;
        let leftover = Arc::new(Self {
            folder: path,
            counts: OnceLock::new(),
            open_logs,
        });
        let opened = leftover.try_open().await;
        if opened.is_none() && !successor {
            return None;
        }

        let transfer = Transfer {
            writer: Arc::clone(writer),
            sources: Arc::clone(sources),
        };

        // The log stays open across a restart of the task, because status reads the counts of its first opening.
        let state = (
            Arc::clone(&leftover),
            Arc::new(Mutex::new(opened)),
            transfer,
            folder,
        );
        tasks.spawn_after_startup(
            "intake_leftover",
            &state,
            move |(leftover, opened, transfer, folder)| async move {
                let mut opened = opened.lock().await;
                leftover.drain(&mut opened, transfer, folder, batch).await;
            },
        );
        Some(leftover)
    }

    /// Waits until the log is free, records its requests and scrubs its file.
    async fn drain(
        &self,
        opened: &mut Option<Opened>,
        transfer: Transfer,
        folder: Folder,
        batch: (usize, usize),
    ) {
        while opened.is_none() && Local::is_in(&self.folder) {
            // During an outage the folder stays free, in case its gateway is only restarting.
            transfer.wait_for_database(|| ()).await;
            *opened = self.try_open().await;
        }

        let Some(Ok((log, counts))) = opened.clone() else {
            return;
        };
        let appended = Arc::default();
        let drain = Drain {
            log: log.clone(),
            counts: Arc::clone(&counts),
            transfer,
            appended,
            batch,
            folder,
        };
        tokio::select! {
            () = drain.keep_ownership() => {}
            () = drain.drain() => {}
            () = emptied(&counts) => {}
        }

        if let Err(error) = log.scrub().await {
            tracing::warn!(%error, "intake.scrub_failed: recorded requests stay readable in the intake log's file for now");
        }
    }

    /// Opens the log, and notes the result. Returns `None` if the log is another running gateway's.
    async fn try_open(&self) -> Option<Opened> {
        let opened = open(self.folder.clone(), self.open_logs.token())
            .await
            .transpose()?;
        if let Err(why) = &opened {
            tracing::error!(folder = %self.folder.display(), why, "intake.stranded: an earlier intake log can't be read");
        }
        let _ = self.counts.set(
            opened
                .as_ref()
                .map(|(_, counts)| Arc::clone(counts))
                .map_err(String::clone),
        );
        Some(opened)
    }

    /// What the log still holds, or why it can't be read. Returns `None` while another process uses it.
    pub fn status(&self) -> Option<Result<LogStatus, &str>> {
        Some(
            self.counts
                .get()?
                .as_ref()
                .map(|counts| counts.status())
                .map_err(String::as_str),
        )
    }
}

/// Returns `None` if the log is another running gateway's.
async fn open(
    folder: PathBuf,
    token: TaskTrackerToken,
) -> Result<Option<(Local, Arc<Counts>)>, String> {
    let opening = tokio::task::spawn_blocking(move || Local::open(&folder, token));
    let log = match opening.await.map_err(|error| error.to_string())? {
        Ok(log) => log,
        Err(OpenError::InUse) => return Ok(None),
        Err(why) => return Err(why.to_string()),
    };
    let contents = log.contents().await.map_err(|error| error.to_string())?;
    Ok(Some((log, Arc::new(Counts::new(u64::MAX, contents)))))
}

async fn emptied(counts: &Counts) {
    while counts.status().deliveries > 0 {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
