//! Tests that a forward costs no thread and no open file of its own.

use std::fs::{self, File};
use std::net::SocketAddr;

use tokio::process::Command;

use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, toml};
use crate::support::postgres::{database, use_fresh_databases};

#[tokio::test]
#[ignore = "slow: .ci/long slow"]
async fn a_thousand_forwards_run_within_the_usual_limit_of_open_files() {
    use_fresh_databases();
    let database = database().await;
    let mut destination = Destination::answering(&[]).await;
    let to = destination.url();
    let forward = |n| {
        format!(
            "[[forward]]\nname = 'app-{n}'\nfrom = 'standard'\nevents = ['a.{n}']\nto = '{to}'\nsign = 'none'\n"
        )
    };
    let forwards: String = (0..1000).map(forward).collect();
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    fs::write(
        folder.path().join("hookgate.toml"),
        toml(&database, &forwards),
    )
    .unwrap();
    let output = File::create(&log).unwrap();
    // `ulimit` lowers the hard limit too, so the gateway can't raise the soft one.
    let gateway = Command::new("sh")
        .args([
            "-c",
            r#"ulimit -n 1024 && exec "$0" dev --config hookgate.toml"#,
        ])
        .arg(crate::support::built::hookgate())
        .current_dir(&folder)
        .stdout(output.try_clone().unwrap())
        .stderr(output)
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let ingest = || {
        let log = fs::read_to_string(&log).unwrap();
        let line = log
            .lines()
            .find_map(|line| line.strip_prefix("ingest")?.trim().strip_prefix("http://"));
        let addr = line.and_then(|line| line.split_once('/')?.0.parse::<SocketAddr>().ok());
        addr.ok_or(log)
    };
    eventually("it starts", Ok(()), async || ingest().map(|_| ())).await;

    Signed::standard("msg_1", r#"{"type":"a.999"}"#)
        .send_with_retries(ingest().unwrap())
        .await;
    assert_eq!(
        destination.next().await.header("hookgate-event").as_deref(),
        Some("a.999")
    );
    if cfg!(target_os = "linux") {
        let threads = fs::read_dir(format!("/proc/{}/task", gateway.id().unwrap()))
            .unwrap()
            .count();
        let cores = std::thread::available_parallelism().unwrap().get();
        assert!(threads < cores + 50, "{threads} threads");
    }
}
