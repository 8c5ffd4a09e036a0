//! Tests that jobs that are unfinished at shutdown are not lost.

use std::future::pending;
use std::sync::Mutex;
use std::time::Duration;

use hookgate::{Context, Handler, HandlerError, Raw, on};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::support::eventually::eventually;
use crate::support::gateway::{
    Signed, client, config, enable_housekeeping, gateway_builder, start, start_with,
};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::proxy::Proxy;

/// Returns a handler that sends its attempt number to `told`. It then succeeds if `ends` is true, and otherwise hangs
/// forever.
fn credit(told: UnboundedSender<u32>, ends: bool) -> Handler {
    on("stripe", &["invoice.*"])
        .name("credit")
        .run(move |_: Raw, cx: &mut Context| {
            let _ = told.send(cx.attempt());
            async move {
                if ends {
                    Ok::<_, HandlerError>(())
                } else {
                    pending().await
                }
            }
        })
}

#[tokio::test]
async fn a_job_that_outlasts_shutdown_grace_runs_again_on_another_gateway() {
    let database = database().await;
    let (told, mut attempts) = unbounded_channel();
    let mut impatient = config(&database, "");
    impatient.server.shutdown_grace = Duration::from_millis(50);
    let first = start_with(impatient, vec![credit(told.clone(), false)]).await;
    let answer = Signed::stripe_event("evt_1", "invoice.paid", "in_1")
        .send(first.ingest_addr().unwrap())
        .await;
    assert_eq!(answer.outcome(), "accepted");
    assert_eq!(attempts.recv().await, Some(1));
    first.shutdown().await;

    let second = start(&database, "", vec![credit(told, true)]).await;
    let again = tokio::time::timeout(Duration::from_secs(30), attempts.recv()).await;
    assert_eq!(
        again,
        Ok(Some(2)),
        "the job is stuck with a worker that is gone"
    );
    second.shutdown().await;
}

#[tokio::test]
async fn a_gateway_that_is_dropped_takes_no_more_requests() {
    let gateway = start(&database().await, "", vec![]).await;
    let ports = [
        gateway.ingest_addr().unwrap(),
        gateway.operator_addr().unwrap(),
    ];
    drop(gateway);
    for port in ports {
        eventually("nobody listens", true, async || {
            TcpStream::connect(port).await.is_err()
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_shutdown_does_not_wait_for_an_unavailable_database() {
    use_fresh_databases();
    enable_housekeeping();
    let database = database().await;
    let (proxy, through) = Proxy::before(&database).await;
    let mut patient = config(&through, "");
    // The worker's queries then wait for half a minute or more.
    patient.worker.lease = Duration::from_secs(600);
    let gateway = start_with(patient, vec![credit(unbounded_channel().0, true)]).await;
    proxy.silence();
    let ready = format!("http://{}/readyz", gateway.operator_addr().unwrap());
    let is_ready = async || {
        client()
            .get(&ready)
            .send()
            .await
            .unwrap()
            .status()
            .is_success()
    };
    eventually("it misses its database", false, is_ready).await;
    assert_eq!(
        tokio::time::timeout(Duration::from_secs(24), gateway.shutdown()).await,
        Ok(())
    );
}

/// Channels for the `block` handler. It signals its start on the first, and then blocks until the test releases it
/// through the second.
struct Block(UnboundedSender<()>, Mutex<std::sync::mpsc::Receiver<()>>);

/// Holds its transaction's connection and blocks its thread, so the runtime can't cancel it.
async fn block(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    cx.tx().await?;
    let Block(told, released) = &*cx.state::<Block>()?;
    let _ = told.send(());
    tokio::task::block_in_place(|| {
        let _ = released.lock().expect("not poisoned").recv();
    });
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_blocks_its_thread_does_not_block_the_shutdown() {
    let database = database().await;
    let (told, mut begun) = unbounded_channel();
    let (release, released) = std::sync::mpsc::channel();
    let mut impatient = config(&database, "");
    impatient.server.shutdown_grace = Duration::from_millis(50);
    let builder = gateway_builder()
        .settings(impatient)
        .state(Block(told, Mutex::new(released)));
    let blocking = on("stripe", &["invoice.*"]).name("credit").run(block);
    let gateway = builder
        .handler(blocking)
        .start()
        .await
        .expect("start the gateway");
    let answer = Signed::stripe_event("evt_1", "invoice.paid", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(answer.outcome(), "accepted");
    assert_eq!(begun.recv().await, Some(()));
    let ended = tokio::time::timeout(Duration::from_secs(30), gateway.shutdown()).await;
    drop(release);
    assert_eq!(ended, Ok(()), "it waits for a handler that does not end");
}
