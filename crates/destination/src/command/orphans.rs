//! Waits for the programs that a killed gateway has left running, so that a retry does not overlap with one of them.
//!
//! Each program has a watchdog process (`process.rs`), which stops it when the gateway dies. This module looks in Linux's
//! `/proc` for watchdogs whose gateway is gone. On other systems it finds none.

use std::fs;
use std::path::Path;

use sha2::{Digest, Sha256};

use super::process::{POLL, WATCHDOG_NAME};

/// Tells a forward's watchdogs from others, in any gateway that has its configuration.
pub(super) fn watchdog_tag(forward: &str, folder: &Path) -> String {
    let folder = folder.as_os_str().as_encoded_bytes();
    hex::encode(
        &Sha256::new()
            .chain_update(forward)
            .chain_update([0])
            .chain_update(folder)
            .finalize()[..8],
    )
}

/// Returns when no watchdog with this tag has lost its gateway.
pub(super) async fn wait_until_gone(watchdog_tag: &str) {
    loop {
        let watchdog_tag = watchdog_tag.to_owned();
        if !tokio::task::spawn_blocking(move || any(&watchdog_tag))
            .await
            .unwrap_or(false)
        {
            return;
        }
        tokio::time::sleep(5 * POLL).await;
    }
}

fn any(watchdog_tag: &str) -> bool {
    let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes.any(|process| is_orphan(&process.path(), watchdog_tag) == Some(true))
}

/// A watchdog's last arguments are its name, the grace, the tag and its gateway's id.
/// <https://man7.org/linux/man-pages/man5/proc_pid_status.5.html>
fn is_orphan(process: &Path, watchdog_tag: &str) -> Option<bool> {
    let arguments = fs::read_to_string(process.join("cmdline")).ok()?;
    let arguments: Vec<&str> = arguments.split_terminator('\0').collect();
    let [.., name, _, its_tag, gateway] = arguments[..] else {
        return None;
    };
    if name != WATCHDOG_NAME || its_tag != watchdog_tag {
        return None;
    }

    let status = fs::read_to_string(process.join("status")).ok()?;
    Some(
        status
            .lines()
            .find_map(|line| line.strip_prefix("PPid:"))?
            .trim()
            != gateway,
    )
}
