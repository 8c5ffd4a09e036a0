//! The health checks outside the operator listener, and `hookgate health`.

use futures_util::future::join_all;
use hookgate_config::IntakeLog;

use super::{free_address, load, run, status};
use crate::support::eventually::eventually;
use crate::support::gateway::{
    Signed, client, config, gateway_builder, start, start_receiving, start_with, toml,
};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::proxy::Proxy;

#[tokio::test(flavor = "multi_thread")]
async fn the_public_port_reports_readiness_without_the_reason() {
    let database = database().await;
    let (proxy, through) = Proxy::before(&database).await;
    let running = start(&through, "", Vec::new()).await;
    let (at, operator) = (
        running.ingest_addr().unwrap(),
        running.operator_addr().unwrap().to_string(),
    );
    eventually("it is ready", 200, async || status(at, "/readyz").await).await;
    for path in ["/healthz", "/readyz"] {
        assert!(
            client()
                .head(format!("http://{at}{path}"))
                .send()
                .await
                .unwrap()
                .status()
                .is_success(),
            "{path}"
        );
    }
    assert_eq!(
        (
            status(at, "/metrics").await,
            status(at, "/openapi.json").await
        ),
        (404, 404)
    );

    proxy.cut();
    eventually("it is not ready", 503, async || status(at, "/readyz").await).await;
    let answer = client()
        .get(format!("http://{at}/readyz"))
        .send()
        .await
        .unwrap();
    assert_eq!(answer.text().await.unwrap(), r#"{"ready":false}"#);
    let variables = [("HOOKGATE__SERVER__OPERATOR", &*operator)];
    let (code, said) = run("health", &variables).await;
    assert!(code == 1 && said.contains("database"), "{said}");
    assert_eq!(run("health --live", &variables).await.0, 0);
    proxy.open();
    eventually("it is ready again", 200, async || {
        status(at, "/readyz").await
    })
    .await;
    running.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_gateway_that_buffers_stays_ready_in_an_outage() {
    use_fresh_databases();
    let database = database().await;
    let (proxy, through) = Proxy::before(&database).await;
    let folder = tempfile::tempdir().unwrap();
    let mut config = config(&through, "");
    (config.intake.log, config.intake.folder) = (IntakeLog::Local, folder.path().join("log"));
    let running = start_with(config, Vec::new()).await;
    let at = running.ingest_addr().unwrap();
    proxy.silence();
    assert_eq!(
        Signed::github("one", "push", "{}")
            .send_with_retries(at)
            .await
            .outcome(),
        "spooled"
    );
    assert_eq!(
        join_all([(); 50].map(|()| status(at, "/readyz"))).await,
        [200; 50]
    );
    proxy.cut();
    proxy.open();
    running.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_finds_a_process_of_any_role_and_needs_no_secrets() {
    let database = database().await;
    let receiver = start_receiving(&database, "").await;
    let (ingest, unused) = (receiver.ingest_addr().unwrap(), free_address());
    let file = format!(
        "[server]\ningest = '{ingest}'\noperator = '{unused}'\n[source.a]\nprovider = 'github'\nsecrets = [{{ env = 'UNSET' }}]"
    );
    eventually("the receiver is ready", 0, async || {
        run("health", &[("HOOKGATE_TOML", &file)]).await.0
    })
    .await;
    receiver.shutdown().await;
    let (code, said) = run("health", &[("HOOKGATE_TOML", &file)]).await;
    assert!(code == 1 && said.contains("no gateway listens"), "{said}");

    let (health, file) = (free_address().to_string(), toml(&database, ""));
    let variables = [
        ("HOOKGATE__SERVER__ROLES", "['worker']"),
        ("HOOKGATE_TOML", &file),
        ("HOOKGATE__SERVER__HEALTH", &health),
    ];
    let worker = gateway_builder()
        .settings(load(&variables).unwrap())
        .start()
        .await
        .unwrap();
    eventually("the worker is ready", 0, async || {
        run("health", &variables).await.0
    })
    .await;
    let (code, said) = run("health", &variables[..2]).await;
    assert!(code == 1 && said.contains("`server.health`"), "{said}");
    worker.shutdown().await;
}
