//! Counts what an idle gateway asks of Postgres. A slow machine makes these tests longer, and changes no count.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hookgate::config::{Mode, Settings};
use hookgate::on;
use hookgate_config::ProcessRole;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, config, enable_housekeeping, start_with};
use crate::support::postgres::{TestDatabase, database, use_fresh_databases};
use crate::support::process::{Ledger, database_with_ledger};
use crate::support::work::execute;

/// This many looks span the period of the heartbeats and of crash recovery.
const LOOKS: usize = 7;
/// Only a failing test reaches this.
const TIME_LIMIT: Duration = Duration::from_secs(180);

/// A transaction that Postgres has ended.
#[derive(Debug, Clone)]
struct Transaction {
    is_poll: bool,
    /// The session's name outside transactions.
    pool: String,
    statements: usize,
    at: Instant,
}

#[derive(Debug, Default)]
struct Record {
    transactions: Mutex<Vec<Transaction>>,
    grown: Notify,
}

/// A proxy that notes every transaction. Ends with the test.
struct Counter {
    record: Arc<Record>,
}

impl Counter {
    fn before(database: &TestDatabase) -> (Self, TestDatabase) {
        let record = Arc::<Record>::default();
        let noted = Arc::clone(&record);
        (
            Self { record },
            database.proxied(move |client, server| carry(client, server, Arc::clone(&noted))),
        )
    }

    /// Waits for [`LOOKS`] transactions of the poller with no other in between, and returns them.
    async fn until_only_looks(&self) -> Vec<Transaction> {
        let deadline = tokio::time::Instant::now() + TIME_LIMIT;
        loop {
            let last: Vec<_> = self
                .record
                .transactions
                .lock()
                .unwrap()
                .iter()
                .rev()
                .take(LOOKS)
                .rev()
                .cloned()
                .collect();
            if last.len() == LOOKS && last.iter().all(|it| it.is_poll) {
                return last;
            }
            let grown = tokio::time::timeout_at(deadline, self.record.grown.notified()).await;
            assert!(grown.is_ok(), "something else polls: {last:#?}");
        }
    }
}

/// Whether a row begins like the result of a poll: with a timestamp, a boolean, a bigint and an integer.
fn is_poll_result(row: &[u8]) -> bool {
    let mut offset = 2;
    for length in [8_u32, 1, 8, 4] {
        if row.get(offset..offset + 4) != Some(&length.to_be_bytes()[..]) {
            return false;
        }
        offset += 4 + length as usize;
    }
    true
}

/// Reads the server's messages: <https://www.postgresql.org/docs/current/protocol-message-formats.html>
async fn carry(
    client: TcpStream,
    server: TestDatabase,
    record: Arc<Record>,
) -> std::io::Result<()> {
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = tokio::io::split(server.dial().await?);
    tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_server).await });
    let (mut name, mut is_poll, mut statements) = (String::new(), false, 0);
    loop {
        let (kind, length) = (from_server.read_u8().await?, from_server.read_u32().await?);
        let mut body = vec![0_u8; length as usize - 4];
        from_server.read_exact(&mut body).await?;
        match kind {
            b'S' if body.starts_with(b"application_name\0") => {
                name = String::from_utf8_lossy(&body[b"application_name\0".len()..]).into_owned();
            }
            b'D' => is_poll |= is_poll_result(&body),
            // A statement is complete, has given the one row that was asked for, or has failed.
            b'C' | b's' | b'E' => statements += 1,
            b'Z' if body == b"I" && statements > 0 => {
                record.transactions.lock().unwrap().push(Transaction {
                    is_poll: std::mem::take(&mut is_poll),
                    pool: name.clone(),
                    statements: std::mem::take(&mut statements),
                    at: Instant::now(),
                });
                record.grown.notify_one();
            }
            _ => {}
        }
        to_client
            .write_all(&[&[kind][..], &length.to_be_bytes()[..], &body[..]].concat())
            .await?;
    }
}

async fn rests_and_finds_work_that_nobody_announces(pooler: bool) {
    let database = database().await;
    let (counter, through) = Counter::before(&database);
    let mut resting = config(&through, "");
    resting.worker = Settings::from_toml("", &Default::default(), Mode::Dev)
        .unwrap()
        .worker;
    (resting.database.pooler, resting.database.listen) = (pooler, !pooler);
    let (handler, mut calls) = controlled_handler(on("stripe", &["*"]).name("rested"));
    let gateway = start_with(resting, vec![handler]).await;

    let looks = counter.until_only_looks().await;
    // Two looks fewer, because the worker's first one falls between the others, and the proxy may note one late.
    let span = looks[LOOKS - 1].at - looks[0].at;
    assert!(
        span >= Duration::from_secs(LOOKS as u64 - 3),
        "more than one look a second: {looks:#?}"
    );
    assert!(
        looks
            .iter()
            .all(|look| look.pool.starts_with("hookgate operator")),
        "a connection more: {looks:#?}"
    );
    // A poll is one statement, even with heartbeats. Behind a pooler, it needs a transaction that sets its limits.
    let most = if pooler { 9 } else { 1 };
    assert!(
        looks.iter().all(|look| look.statements <= most),
        "{looks:#?}"
    );

    let mut silent = config(&database, "");
    (silent.server.roles, silent.database.listen) = ([ProcessRole::Ingest].into(), false);
    let receiving = start_with(silent, Vec::new()).await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(receiving.ingest_addr().unwrap())
        .await;
    calls.next().await.succeed();
    receiving.shutdown().await;
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: measures an idle process"]
async fn an_idle_gateway_makes_one_transaction_a_second_and_finds_work_by_polling() {
    use_fresh_databases();
    enable_housekeeping();
    tokio::join!(
        rests_and_finds_work_that_nobody_announces(false),
        rests_and_finds_work_that_nobody_announces(true)
    );
}

#[tokio::test]
#[ignore = "system: measures an idle process"]
async fn a_poller_that_keeps_failing_logs_the_cause() {
    use_fresh_databases();
    let (database, pool) = database_with_ledger().await;
    let gateway = Ledger::start(&database);
    // Without an archive, no background task of its own reads this table each second.
    execute(&pool, "alter table hookgate.restores rename to gone").await;
    let is_it = |line: &str| {
        ["step.failing", "lookout", "restores"]
            .iter()
            .all(|word| line.contains(word))
    };
    eventually("the log names the cause", true, async || {
        gateway.log().lines().any(is_it)
    })
    .await;
}
