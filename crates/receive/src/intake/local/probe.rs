//! Checks that the local intake log's file still exists, and that its disk is writable and has free space.

use std::fs::{self, File};
use std::io::{self, Write};

use super::{FILE, Store};

const PROBE: &str = "intake.probe";
/// With fewer free bytes, the disk counts as full.
const MIN_FREE_BYTES: u64 = 1 << 20;

impl Store {
    /// The error names the folder and the cause.
    pub(super) fn probe(&mut self) -> Result<(), String> {
        let folder = self.folder.display().to_string();
        // An open file takes writes even after it was deleted, but the next start would not find them.
        if self.database.is_some()
            && self
                .folder
                .join(FILE)
                .try_exists()
                .is_ok_and(|exists| !exists)
        {
            return Err(format!(
                "{folder}: its file {FILE} was deleted; restart the gateway"
            ));
        }
        self.try_folder()
            .map_err(|why| format!("{folder}: {why}"))?;
        self.append(&[]).map_err(|why| {
            self.database = None;
            format!("{folder}: {why}")
        })
    }

    /// The log's file may have free pages, so a commit does not show that it can grow.
    fn try_folder(&self) -> io::Result<()> {
        let path = self.folder.join(PROBE);
        let written = File::create(&path)
            .and_then(|mut file| file.write_all(&[1; 4096]).and_then(|()| file.sync_data()));
        written.and(fs::remove_file(path))?;
        // Some file systems report no size at all.
        match rustix::fs::statvfs(&self.folder) {
            Ok(disk)
                if disk.f_blocks > 0
                    && disk.f_bavail.saturating_mul(disk.f_frsize) < MIN_FREE_BYTES =>
            {
                Err(io::Error::other("less than 1 MB is free on its disk"))
            }
            _ => Ok(()),
        }
    }
}
