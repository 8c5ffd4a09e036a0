//! Keeps a gateway's periods in `intake.folder` during a database outage, so that they survive a restart.
//!
//! If the file is lost, the outage is reported as a gap. That is safe, so errors are only logged and nothing is synced.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use super::periods::Period;

#[derive(Debug, Clone)]
pub(super) struct PeriodsFile {
    path: PathBuf,
    /// Gateways with a bucket log can share a folder, so each has its own temporary file.
    temporary: PathBuf,
}

impl PeriodsFile {
    pub(super) fn new(folder: &Path, process: Uuid) -> Self {
        Self {
            path: folder.join("listened.json"),
            temporary: folder.join(format!("listened.{process}.tmp")),
        }
    }

    pub(super) fn read(&self) -> Vec<Period> {
        let content = fs::read(&self.path).unwrap_or_default();
        serde_json::from_slice(&content).unwrap_or_default()
    }

    pub(super) async fn write(&self, periods: Vec<Period>) {
        self.on_disk(move |file| {
            fs::write(&file.temporary, serde_json::to_vec(&periods)?)
                .and_then(|()| fs::rename(&file.temporary, &file.path))
                .inspect_err(|_| drop(fs::remove_file(&file.temporary)))
        })
        .await;
    }

    pub(super) async fn remove(&self) {
        self.on_disk(|file| fs::remove_file(&file.path)).await;
    }

    async fn on_disk(&self, act: impl FnOnce(&Self) -> io::Result<()> + Send + 'static) {
        let file = self.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || act(&file)).await {
            tracing::debug!(%error, path = %self.path.display(), "intake.periods_not_saved");
        }
    }
}
