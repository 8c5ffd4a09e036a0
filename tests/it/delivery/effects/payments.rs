//! Kills `examples/payments.rs` at critical points and checks that it recovers. The tests provide a mock bank.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::routing::post;
use axum::{Json, Router};
use hookgate_config::show_duration;
use serde_json::{Value, json};
use sqlx::PgPool;
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use crate::support::built::example;
use crate::support::eventually::{TIME_LIMIT, eventually};
use crate::support::gateway::{SHORT_LEASE, STANDARD_SECRET, Signed, client, toml};
use crate::support::ports::free_port;
use crate::support::postgres::{TestDatabase, database, fresh_folder, use_fresh_databases};
use crate::support::rows::count;
use crate::support::work::{execute, number};

/// A pending request to the mock bank: its idempotency key and a channel for the response.
type Charge = (String, oneshot::Sender<Value>);

async fn bank() -> (SocketAddr, UnboundedReceiver<Charge>) {
    async fn charge(
        State(charges): State<UnboundedSender<Charge>>,
        headers: HeaderMap,
    ) -> Json<Value> {
        let (answer, answered) = oneshot::channel();
        let key = headers["idempotency-key"]
            .to_str()
            .expect("a key of text")
            .to_owned();
        charges.send((key, answer)).expect("the test runs");
        Json(answered.await.unwrap_or_default())
    }
    let (sender, charges) = unbounded_channel();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let router = Router::new()
        .route("/charges", post(charge))
        .route("/charges/ch_1/refund", post(charge))
        .with_state(sender);
    tokio::spawn(async move { axum::serve(listener, router).await });
    (address, charges)
}

async fn next(charges: &mut UnboundedReceiver<Charge>) -> Charge {
    tokio::time::timeout(TIME_LIMIT, charges.recv())
        .await
        .expect("no charge came")
        .expect("the bank runs")
}

/// The running example. Killed when dropped.
struct Payments(Child);

impl Payments {
    fn start(database: &TestDatabase, bank: SocketAddr, port: u16) -> Self {
        Self::operated(database, bank, port, 0)
    }

    /// Starts the example with its admin API on this port.
    fn operated(database: &TestDatabase, bank: SocketAddr, port: u16, operator: u16) -> Self {
        let folder = fresh_folder();
        let file = folder.join("hookgate.toml");
        let shop = format!(
            "[source.shop]\nprovider = 'standard-webhooks'\nsecrets = [{{ literal = {STANDARD_SECRET:?} }}]\n"
        );
        std::fs::write(&file, toml(database, &shop)).expect("write the configuration");
        let mut program = Command::new(PROGRAM.as_path());
        program
            .args(["dev", "--config"])
            .arg(&file)
            .env("BANK_URL", format!("http://{bank}/charges"));
        program.env("HOOKGATE__WORKER__LEASE", show_duration(SHORT_LEASE));
        program.env("HOOKGATE__SERVER__INGEST", format!("127.0.0.1:{port}"));
        program.env(
            "HOOKGATE__SERVER__OPERATOR",
            format!("127.0.0.1:{operator}"),
        );
        Self(
            program
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .expect("start the example"),
        )
    }

    fn kill(mut self) {
        self.0.kill().expect("kill it");
        self.0.wait().expect("its end");
    }
}

impl Drop for Payments {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn tables() -> (TestDatabase, PgPool) {
    let database = database().await;
    let pool = database.pool().await;
    execute(
        &pool,
        "create table payment (order_id text, charge text); create table shipment (order_id text);
         create table stock as select 9 as pieces",
    )
    .await;
    (database, pool)
}

static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| example("payments"));

/// Sends an order as soon as the example program accepts requests.
async fn place(order: &str, port: u16) {
    let body =
        json!({ "type": "order.placed", "data": { "order": order, "cents": 1200 } }).to_string();
    let request = Signed::standard(&format!("msg_{order}"), body).to("shop");
    let to = SocketAddr::from(([127, 0, 0, 1], port));
    eventually("it is accepted", Some(202), async || {
        request.try_send(to).await.map(|answer| answer.status)
    })
    .await;
}

async fn paid_and_shipped(pool: &PgPool) -> (i64, i64) {
    (
        number(pool, "select count(*) from payment").await,
        number(pool, "select count(*) from shipment").await,
    )
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_crash_before_a_steps_result_is_stored_repeats_the_call_with_the_same_key() {
    let ((database, pool), (bank, mut charges)) = (tables().await, bank().await);
    let port = free_port();
    let payments = Payments::start(&database, bank, port);
    place("17", port).await;
    let (key, _answer) = next(&mut charges).await;
    // Crash after the bank has received the charge, but before the result is stored.
    payments.kill();
    let _payments = Payments::start(&database, bank, 0);
    let (again, answer) = next(&mut charges).await;
    assert_eq!(again, key, "so the bank answers with the first charge");
    answer
        .send(json!({ "id": "ch_1" }))
        .expect("the example waits");
    eventually("paid and shipped once", (1, 1), async || {
        paid_and_shipped(&pool).await
    })
    .await;
    assert!(charges.is_empty());
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_message_is_still_sent_after_a_crash_right_after_the_commit() {
    use_fresh_databases();
    let ((database, pool), (bank, mut charges)) = (tables().await, bank().await);
    let port = free_port();
    let payments = Payments::start(&database, bank, port);
    place("17", port).await;
    let (_, answer) = next(&mut charges).await;
    // Turning a published message into a delivery needs a lock on `registry`. Hold that lock, so that the
    // message stays in the outbox.
    let mut held = pool.begin().await.unwrap();
    sqlx::query("lock table hookgate.registry in exclusive mode")
        .execute(&mut *held)
        .await
        .unwrap();
    answer
        .send(json!({ "id": "ch_1" }))
        .expect("the example waits");
    eventually("it is committed", (1, 0), async || {
        paid_and_shipped(&pool).await
    })
    .await;
    payments.kill();
    assert_eq!(count(&pool, "outbox").await, 1);
    held.rollback().await.unwrap();
    let _payments = Payments::start(&database, bank, 0);
    eventually("paid and shipped once", (1, 1), async || {
        paid_and_shipped(&pool).await
    })
    .await;
    assert!(charges.is_empty());
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_compensation_runs_once_though_its_first_attempt_crashed() {
    let ((database, pool), (bank, mut charges)) = (tables().await, bank().await);
    execute(&pool, "update stock set pieces = 0").await;
    let (port, operator) = (free_port(), free_port());
    let payments = Payments::operated(&database, bank, port, operator);
    place("17", port).await;
    let (charge, answer) = next(&mut charges).await;
    answer
        .send(json!({ "id": "ch_1" }))
        .expect("the example waits");
    // The item is sold out. The refund waits for a person's approval.
    eventually("the refund is held", 1, async || {
        count(&pool, "jobs where state = 'held'").await
    })
    .await;
    assert!(charges.is_empty());
    let id = number(&pool, "select id from hookgate.holds").await;
    let approve = client().post(format!(
        "http://127.0.0.1:{operator}/api/v1/held/{id}/approve"
    ));
    assert_eq!(
        approve
            .json(&json!({ "reason": "sold out" }))
            .send()
            .await
            .unwrap()
            .status(),
        200
    );

    let (key, _answer) = next(&mut charges).await;
    assert_ne!(key, charge, "a refund is another request than its charge");
    // Crash after the bank has received the refund, but before the result is stored.
    payments.kill();
    let _payments = Payments::start(&database, bank, 0);
    let (again, answer) = next(&mut charges).await;
    assert_eq!(again, key, "so the bank answers with the first refund");
    answer.send(json!({})).expect("the example waits");
    eventually("all is done", 0, async || count(&pool, "jobs").await).await;
    assert_eq!(
        (paid_and_shipped(&pool).await, charges.is_empty()),
        ((0, 0), true)
    );
}
