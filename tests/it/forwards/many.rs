//! Tests that a forward costs no thread and no open file of its own.

use std::fs::{self, File};
use std::process::Stdio;

use tokio::process::Command;

use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start_receiving, toml};
use crate::support::postgres::database;
use crate::support::work::number;

#[tokio::test]
async fn a_thousand_forwards_run_within_the_usual_limit_of_open_files() {
    let database = database().await;
    let pool = database.pool().await;
    let mut destination = Destination::answering(&[]).await;
    let to = destination.url();
    let forward =
        |n| format!("[[forward]]\nname = 'app-{n}'\nfrom = 'stripe'\nevents = ['a.{n}']\nto = '{to}'\nsign = 'none'\n");
    let forwards: String = (0..1000).map(forward).collect();
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    fs::write(folder.path().join("hookgate.toml"), toml(&database, &forwards)).unwrap();
    // `ulimit` lowers the hard limit too, so the gateway can't raise the soft one.
    let worker = Command::new("sh")
        .args(["-c", r#"ulimit -n 1024 && exec "$0" dev --config hookgate.toml"#, env!("CARGO_BIN_EXE_hookgate")])
        .current_dir(&folder)
        .stdout(Stdio::null())
        .stderr(File::create(&log).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    eventually("it starts", Ok(()), async || match number(&pool, "select count(*) from hookgate.workers").await {
        0 => Err(fs::read_to_string(&log).unwrap()),
        _ => Ok(()),
    })
    .await;

    let receiving = start_receiving(&database, "").await;
    Signed::stripe_event("evt_1", "a.999", "in_1").send(receiving.ingest_addr().unwrap()).await;
    assert_eq!(destination.next().await.header("hookgate-event").as_deref(), Some("a.999"));
    if cfg!(target_os = "linux") {
        let threads = fs::read_dir(format!("/proc/{}/task", worker.id().unwrap())).unwrap().count();
        let cores = std::thread::available_parallelism().unwrap().get();
        assert!(threads < cores + 50, "{threads} threads");
    }
    receiving.shutdown().await;
}
