//! Passes a newly migrated cluster from one test program to the next, as a tar file in the build folder.
//!
//! Creating and migrating a cluster takes seconds, which is longer than most crates' unit tests take.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::build_folder;

/// A migrated database has timestamps, and partitions for the next days. Tests expect these to be recent.
const MAX_AGE: Duration = Duration::from_secs(20 * 60);

/// The name of the cluster in a data folder.
const CLUSTER: &str = "postgres";

/// Unpacks the snapshot into an empty data folder. Returns `false` if there is no current snapshot.
pub(super) fn restore(data_folder: &Path) -> bool {
    let Some(snapshot) = location().filter(|snapshot| is_current(snapshot)) else {
        return false;
    };

    let is_restored = tar("-xpf", &snapshot, data_folder);
    if !is_restored {
        let _ = std::fs::remove_dir_all(data_folder.join(CLUSTER));
    }
    is_restored
}

/// Saves a stopped cluster. Errors are ignored, because the next program can create its own.
pub(super) fn save(data_folder: &Path) {
    let Some(snapshot) = location() else {
        return;
    };

    // Another program may be reading the old snapshot, so it is replaced atomically.
    let unfinished = snapshot.with_extension(std::process::id().to_string());
    if !tar("-cf", &unfinished, data_folder) || std::fs::rename(&unfinished, snapshot).is_err() {
        let _ = std::fs::remove_file(unfinished);
    }
}

/// Returns `None` if the tests use a Postgres of their choice, whose version may differ from the snapshot's.
fn location() -> Option<PathBuf> {
    if std::env::var_os("HOOKGATE_PG_BIN").is_some() {
        return None;
    }

    let user = rustix::process::geteuid().as_raw();
    Some(build_folder().join(format!("test-cluster-{user}.tar")))
}

/// A change to the migrations rebuilds this program, which makes it newer than the snapshot.
fn is_current(snapshot: &Path) -> bool {
    let modified_at = |file: &Path| std::fs::metadata(file).ok()?.modified().ok();
    let built_at = std::env::current_exe()
        .ok()
        .and_then(|program| modified_at(&program));

    built_at
        .zip(modified_at(snapshot))
        .is_some_and(|(built_at, saved_at)| {
            saved_at > built_at && saved_at.elapsed().is_ok_and(|age| age < MAX_AGE)
        })
}

fn tar(operation: &str, archive: &Path, data_folder: &Path) -> bool {
    let mut tar = Command::new("tar");
    tar.arg(operation).arg(archive);
    tar.arg("-C").arg(data_folder).arg(CLUSTER);
    tar.output().is_ok_and(|output| output.status.success())
}
