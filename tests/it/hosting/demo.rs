//! The demo at configured addresses, and in a database of the user's.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::{empty_database, free_address, run};
use crate::support::gateway::start;
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::work::number;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: builds and runs an example"]
async fn the_demo_runs_at_the_configured_ports_in_the_given_database_and_again_on_one_port() {
    use_fresh_databases();
    let url = empty_database().await.url();
    let (ingest, operator) = (free_address(), free_address());
    let file = format!(
        "[server]\ningest = '{ingest}'\noperator = '{operator}'\n[database]\nurl = {{ env = 'UNSET' }}"
    );
    let (code, said) = run(
        &format!("dev --demo --exit --json --database {url}"),
        &[("HOOKGATE_TOML", &file)],
    )
    .await;
    assert!(
        code == 0 && said.contains(&ingest.to_string()) && said.contains(&operator.to_string()),
        "{said}"
    );

    let port = ingest.port().to_string();
    let (code, said) = run(
        "dev --demo --exit",
        &[
            ("HOOKGATE_PLATFORM", "1"),
            ("PORT", &port),
            ("DATABASE_URL", &url),
        ],
    )
    .await;
    assert!(
        code == 0
            && said.contains(&format!("API: http://{ingest}"))
            && said.contains("need a token"),
        "{said}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn the_demo_leaves_the_database_of_a_gateway_alone() {
    use_fresh_databases();
    let database = database().await;
    start(&database, "", Vec::new()).await.shutdown().await;
    let (url, any) = (database.url(), "127.0.0.1:0");
    let (code, said) = run(&format!("dev --demo --exit --database {url}"), &[]).await;
    assert!(code == 1 && said.contains("belongs to a gateway"), "{said}");
    let named = [
        ("HOOKGATE__DATABASE__URL", &*url),
        ("HOOKGATE__SERVER__INGEST", any),
        ("HOOKGATE__SERVER__OPERATOR", any),
    ];
    let (code, said) = run(
        "dev --demo --exit",
        &[&named[..], &[("HOOKGATE_OWN_POSTGRES", "0")]].concat(),
    )
    .await;
    assert!(code == 1 && said.contains("belongs to a gateway"), "{said}");

    let folder = tempfile::tempdir().unwrap();
    // Under root, Postgres runs as another user.
    std::fs::set_permissions(
        folder.path(),
        std::os::unix::fs::PermissionsExt::from_mode(0o755),
    )
    .unwrap();
    let mut demo = tokio::process::Command::new(env!("CARGO_BIN_EXE_hookgate"));
    demo.current_dir(folder.path())
        .envs(named)
        .env("HOOKGATE__DATABASE__POOLER", "true");
    let done = demo
        .args(["dev", "--demo", "--exit"])
        .output()
        .await
        .unwrap();
    let said = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
    assert!(
        done.status.success()
            && said.contains("leaves it alone")
            && said.contains("its own Postgres"),
        "{said}"
    );
    assert_eq!(
        number(
            &database.pool().await,
            "select count(*) from hookgate.handlers"
        )
        .await,
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn ctrl_c_during_the_start_stops_the_demos_postgres() {
    let folder = tempfile::tempdir().unwrap();
    // Under root, Postgres runs as another user.
    let readable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(folder.path(), readable).unwrap();
    let mut demo = tokio::process::Command::new(env!("CARGO_BIN_EXE_hookgate"))
        .args(["dev", "--demo", "--exit"])
        .current_dir(folder.path())
        .env("HOOKGATE__SERVER__INGEST", "127.0.0.1:0")
        .env("HOOKGATE__SERVER__OPERATOR", "127.0.0.1:0")
        .spawn()
        .unwrap();

    let pid_file = folder
        .path()
        .join("hookgate-data/demo/postgres/postmaster.pid");
    while !std::fs::read_to_string(&pid_file).is_ok_and(|text| text.contains("ready")) {
        assert!(demo.try_wait().unwrap().is_none(), "Postgres never started");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let pid = Pid::from_raw(demo.id().unwrap().cast_signed()).unwrap();
    kill_process(pid, Signal::INT).unwrap();

    assert_eq!(demo.wait().await.unwrap().code(), Some(1));
    assert!(!pid_file.exists());
}
