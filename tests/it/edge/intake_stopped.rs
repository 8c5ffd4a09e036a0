//! Tests that a gateway leaves its local intake log to the next one, however slow the disk is.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::Duration;

use super::intake::Site;

/// How long the disk hangs before and after the gateway is told to stop. On a slow machine the gateway may not have
/// touched the disk by then. That makes the test weaker, but can't make it fail.
const HANG: Duration = Duration::from_secs(1);

/// Stops a gateway while it writes the file that replaces its emptied log, and starts the next one at once.
async fn restart_during_a_scrub(variables: &[(&str, &str)]) {
    let site = Site::new().await;
    site.start("", Vec::new()).await.shutdown().await;
    // Opening a pipe for writing blocks until somebody opens it for reading.
    let elsewhere = tempfile::tempdir().expect("a folder");
    let (pipe, new_file) = (
        elsewhere.path().join("pipe"),
        site.folder.join("intake.redb.new"),
    );
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .expect("mkfifo runs")
            .success()
    );
    symlink(&pipe, &new_file).expect("a link");
    let gateway = site
        .start_on(&site.database, "", variables, Vec::new())
        .await;
    tokio::time::sleep(HANG).await;
    // A thread owns the pipe, because even a test that has failed waits for whatever hangs there.
    let disk = std::thread::spawn(move || {
        std::thread::sleep(HANG);
        let _ = fs::remove_file(new_file);
        (
            File::options()
                .read(true)
                .write(true)
                .open(pipe)
                .expect("the pipe"),
            elsewhere,
        )
    });
    gateway.shutdown().await;
    site.start("", Vec::new()).await.shutdown().await;
    disk.join().expect("the disk answered");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_waits_for_a_scrub_of_its_intake_log() {
    restart_during_a_scrub(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_waits_for_a_scrub_of_a_leftover_intake_log() {
    restart_during_a_scrub(&[("HOOKGATE__INTAKE__LOG", "off")]).await;
}
