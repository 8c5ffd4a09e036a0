//! Tests that a command which had or may have had an effect is never reported as failed.

use hookgate::{Context, HandlerError, Raw, compensation, on};
use serde_json::{Value, json};
use tokio::net::TcpSocket;

use super::retries::{forward, state};
use super::uncertain::{becomes, charge, operate};
use super::{ACME, CommandRequest, SOURCE, pays};
use crate::support::controlled_handler::controlled_handler;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::start;
use crate::support::postgres::{database, each_case};
use crate::support::work::{dead_reasons, execute, unfinished};

#[tokio::test]
async fn a_command_with_one_completed_and_one_failed_handler_is_uncertain() {
    let (database, bank, mail) = (
        database().await,
        Destination::answering(&[201, 402]).await,
        Destination::answering(&[422, 422]).await,
    );
    let receipt = "[[forward]]\nname = 'receipt'\nfrom = 'payments'\nsign = 'none'";
    let to = |api: &Destination| format!("to = '{}'\nidempotent = true\nattempts = 1", api.url());
    let gateway = start(
        &database,
        &format!("{}{receipt}\n{}", forward(&to(&bank)), to(&mail)),
        vec![],
    )
    .await;
    charge(&gateway, "charged").await;
    becomes(&gateway, "charged", "uncertain").await;
    let seen = CommandRequest::of(gateway.ingest_addr().unwrap(), ACME)
        .get("/in/payments/charge/charged")
        .await
        .json;
    assert_eq!(
        [0, 1].map(|n| state(&seen["results"][n])),
        ["completed", "failed"]
    );
    charge(&gateway, "declined").await;
    becomes(&gateway, "declined", "failed").await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_pulled_command_counts_as_failed_only_if_every_nack_was_permanent() {
    let database = database().await;
    let pull =
        format!("{SOURCE}[[pull]]\nname = 'pay'\nfrom = 'payments'\nattempts = 2\nretry = ['1ms']");
    let gateway = start(&database, &pull, vec![]).await;
    let cases = [
        ("crashed", &[false, false][..], "uncertain"),
        ("crashed-then-refused", &[false, true], "uncertain"),
        ("refused", &[true], "failed"),
    ];
    for (key, failures, expected) in cases {
        charge(&gateway, key).await;
        for (n, permanent) in failures.iter().enumerate() {
            let claim = format!("{key}-{n}");
            let job = async || {
                operate(&gateway, "pull/pay/claim", json!({"claim": claim})).await["jobs"][0]["job"]
                    .take()
            };
            eventually("a job is given", true, async || job().await != Value::Null).await;
            operate(
                &gateway,
                "pull/pay/nack",
                json!({"claim": claim, "job": job().await, "permanent": permanent}),
            )
            .await;
        }
        becomes(&gateway, key, expected).await;
    }
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_command_is_uncertain_if_its_handler_fails_after_reading_the_downstream_key() {
    let database = database().await;
    let (handler, mut calls) = controlled_handler(pays().attempts(1));
    let gateway = start(&database, SOURCE, vec![handler]).await;
    charge(&gateway, "k").await;
    calls
        .next()
        .await
        .end(HandlerError::because("the bank does not answer"));
    becomes(&gateway, "k", "uncertain").await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_shared_or_compensated_step_makes_a_failed_command_uncertain() {
    async fn shares(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
        let _: i64 = cx
            .step("charge", async |_| Ok(7))
            .for_key("order", "7")
            .await?;
        Err(HandlerError::because("sold out").permanent())
    }
    async fn undoes(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
        let _: i64 = cx
            .step("charge", async |_| Ok(7))
            .compensate("refund", "7")
            .await?;
        Err(HandlerError::because("sold out").permanent())
    }
    async fn refund(_: Raw, _: &mut Context) -> Result<(), HandlerError> {
        Err(HandlerError::because("the bank refuses the refund").permanent())
    }
    for (pay, dead) in each_case([
        (pays().run(shares), 2),
        (on("payments", &["*"]).name("pay").run(undoes), 4),
    ]) {
        let database = database().await;
        let pool = database.pool().await;
        let gateway = start(
            &database,
            SOURCE,
            vec![pay, compensation("refund").run(refund)],
        )
        .await;
        charge(&gateway, "first").await;
        charge(&gateway, "second").await;
        eventually("all are dead", dead, async || {
            dead_reasons(&pool).await.len()
        })
        .await;
        becomes(&gateway, "first", "uncertain").await;
        becomes(&gateway, "second", "uncertain").await;
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_command_with_a_missing_attempt_record_is_uncertain() {
    let (database, api) = (database().await, Destination::answering(&[400, 400]).await);
    let pool = database.pool().await;
    let options = format!(
        "to = '{}'\nidempotent = true\nattempts = 2\nretry = ['1ms']",
        api.url()
    );
    let gateway = start(&database, &forward(&options), vec![]).await;
    charge(&gateway, "k").await;
    becomes(&gateway, "k", "failed").await;
    execute(&pool, "delete from hookgate.attempts where attempt = 1").await;
    becomes(&gateway, "k", "uncertain").await;
    assert_eq!(unfinished(&pool).await, 0);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_command_that_never_reached_its_destination_is_failed_and_not_uncertain() {
    let database = database().await;
    // The socket is bound but does not listen. So connections are refused, and no other program can get the port.
    let refusing = TcpSocket::new_v4().unwrap();
    refusing.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let options = format!(
        "to = 'http://{}/'\nidempotent = true\nattempts = 1",
        refusing.local_addr().unwrap()
    );
    let gateway = start(&database, &forward(&options), vec![]).await;
    charge(&gateway, "k").await;
    becomes(&gateway, "k", "failed").await;
    gateway.shutdown().await;
}
