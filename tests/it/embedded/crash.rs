//! Tests recovery after the gateway or its embedded Postgres is killed with SIGKILL.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use hookgate_embedded::{Embedded, Options};
use sqlx::postgres::PgConnectOptions;
use sqlx::{Executor, Row};

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, config, start_with};
use crate::support::postgres::TestDatabase;

use super::{Place, connect, is_root, is_running, postmaster_pid, rows_kept, signal, write_a_row};

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_server_outlives_its_killed_gateway_and_is_reused_and_then_stopped() {
    let place = Place::new();
    let mut gateway = spawn_gateway(&place);
    let server = Embedded::start(&place.options()).await.expect("attach");
    assert!(server.attached());
    write_a_row(&server).await;
    let pid = postmaster_pid(&server);
    drop(server);

    // Kills the whole process group, as ctrl-C in a terminal or a supervisor does.
    let group = i32::try_from(gateway.id()).expect("a pid");
    assert!(signal("-KILL", -group));
    gateway.wait().expect("the gateway's end");
    assert!(is_running(pid));

    let server = Embedded::start(&place.options())
        .await
        .expect("start again");
    assert!(server.attached());
    assert_eq!(postmaster_pid(&server), pid);
    assert_eq!(rows_kept(&server).await, 1);
    server.stop().await.expect("stop");
    eventually("the killed gateway no longer counts", false, async || {
        is_running(pid)
    })
    .await;
}

const GATEWAY_FOLDER: &str = "HOOKGATE_TEST_GATEWAY_FOLDER";

/// Runs this test binary as another process, which starts the server and keeps running.
fn spawn_gateway(place: &Place) -> Child {
    let mut gateway = Command::new(std::env::current_exe().expect("this program"));
    gateway.args([
        "--exact",
        "embedded::crash::a_gateway_that_stays",
        "--ignored",
        "--nocapture",
    ]);
    gateway
        .env(GATEWAY_FOLDER, place.options().data)
        .process_group(0);
    gateway.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut gateway = gateway.spawn().expect("start the gateway");
    let output = BufReader::new(gateway.stdout.take().expect("its output"));
    let ready = output
        .lines()
        .map_while(Result::ok)
        .any(|line| line.ends_with("gateway is ready"));
    assert!(ready, "the gateway ended before it was ready");
    gateway
}

#[tokio::test]
#[ignore = "helper: the other process of a_server_outlives_its_killed_gateway"]
async fn a_gateway_that_stays() {
    let Some(folder) = std::env::var_os(GATEWAY_FOLDER) else {
        return;
    };
    let _server = Embedded::start(&Options::new(folder)).await.expect("start");
    println!("gateway is ready");
    // Block until this process is killed, or until its parent exits and so closes standard input.
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_killed_postmaster_is_recovered_with_its_data_while_its_backends_still_live() {
    let place = Place::new();
    let server = Embedded::start(&place.options()).await.expect("start");
    write_a_row(&server).await;
    // Start a long statement. The backend that runs it outlives the killed postmaster, and keeps the old server's
    // shared memory in use. The next start must succeed all the same.
    let mut busy = connect(&server).await;
    // It ends by the clock, so that it takes no longer on a busy machine.
    let spin = "do $$ begin while clock_timestamp() < statement_timestamp() + interval '4 seconds' loop end loop; end $$";
    let work = tokio::spawn(async move { busy.execute(spin).await });
    wait_until_busy(&server).await;
    let pid = postmaster_pid(&server);
    assert!(signal("-KILL", pid));
    drop(server);

    let server = Embedded::start(&place.options())
        .await
        .expect("start again");
    assert!(!server.attached());
    assert_ne!(postmaster_pid(&server), pid);
    assert_eq!(rows_kept(&server).await, 1);
    let _ = work.await;
    server.stop().await.expect("stop");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn a_running_gateway_restarts_its_killed_postgres_and_keeps_its_data() {
    let place = Place::new();
    let elsewhere = PgConnectOptions::new_without_pgpass().socket("/nowhere");
    let mut config = config(&TestDatabase::at("unused", elsewhere), "");
    (config.database.url, config.database.data) = (None, place.options().data);
    let gateway = start_with(config, Vec::new()).await;
    let send = async |id: &str| {
        Signed::stripe_event(id, "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await
    };
    assert_eq!(send("evt_1").await.status, 202);
    let server = Embedded::start(&place.options()).await.expect("attach");
    assert!(signal("-KILL", postmaster_pid(&server)));
    drop(server);
    eventually("it is taken", 202, async || send("evt_2").await.status).await;
    // Retry the request, because Postgres may be too slow right after crash recovery.
    let again = async || send("evt_1").await.outcome().to_owned();
    eventually(
        "what was acknowledged is still there",
        "duplicate".to_owned(),
        again,
    )
    .await;
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_stale_pid_file_naming_another_process_does_not_prevent_startup() {
    let place = Place::new();
    let server = Embedded::start(&place.options()).await.expect("start");
    write_a_row(&server).await;
    let cluster = server.data_folder().join("postgres");
    let pid_file = fs::read_to_string(cluster.join("postmaster.pid")).expect("a pid file");
    server.stop().await.expect("stop");

    // PIDs are reused in a new container, so a stale `postmaster.pid` may name an unrelated process of the same user.
    // Postgres does not detect this by itself.
    let mut stranger = Command::new("cat");
    stranger.stdin(Stdio::piped());
    if is_root() {
        stranger.uid(fs::metadata(&cluster).expect("the cluster").uid());
    }
    let mut stranger = stranger.spawn().expect("start a stranger");
    let (_, rest) = pid_file.split_once('\n').expect("lines");
    fs::write(
        cluster.join("postmaster.pid"),
        format!("{}\n{rest}", stranger.id()),
    )
    .expect("write");
    let server = Embedded::start(&place.options())
        .await
        .expect("start again");
    assert_eq!(rows_kept(&server).await, 1);
    server.stop().await.expect("stop");
    stranger.kill().expect("end the stranger");
    stranger.wait().expect("its end");
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn leftovers_of_an_interrupted_initdb_are_removed_at_startup() {
    let place = Place::new();
    let unfinished = place.folder.join("data/postgres.new-1");
    fs::create_dir_all(&unfinished).expect("make");
    fs::write(unfinished.join("PG_VERSION"), "15\n").expect("write");
    let server = Embedded::start(&place.options()).await.expect("start");
    assert!(!unfinished.exists());
    server.stop().await.expect("stop");
}

async fn wait_until_busy(server: &Embedded) {
    let mut connection = connect(server).await;
    let busy = "select count(*) from pg_stat_activity where state = 'active' and query like '%end loop%' \
                and pid <> pg_backend_pid()";
    while connection
        .fetch_one(busy)
        .await
        .expect("look")
        .get::<i64, _>(0)
        == 0
    {
        tokio::task::yield_now().await;
    }
}
