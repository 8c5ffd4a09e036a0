//! Tests calls whose result was never stored: they may still be at work, and their job may die before anyone knows.

use std::time::Duration;

use hookgate::{Compensation, Context, Fail, HandlerError, Raw, Running, compensation, on};
use serde_json::{Value, json};
use sqlx::PgPool;

use super::bank::{Bank, Charges, bank};
use super::deliver;
use crate::support::eventually::eventually;
use crate::support::gateway::{client, config, gateway_builder, shorten_intervals};
use crate::support::postgres::{TestDatabase, each_case};
use crate::support::rows::count;
use crate::support::work::{
    database_with_effects, dead_reasons, execute, last_error, make_jobs_due, number,
};

/// Reserves, charges and ships. The event's object id lists the options of the step `charge`.
async fn order(event: Value, cx: &mut Context) -> Result<(), HandlerError> {
    let (plan, bank) = (
        event["data"]["object"]["id"].as_str().unwrap(),
        cx.state::<Bank>()?,
    );
    if plan.contains("reserves") {
        let _: i64 = cx
            .step("reserve", async |_| Ok(1))
            .compensate("undo", ())
            .await?;
    }
    let mut step = cx
        .step("charge", async |key| bank.charge(key).await)
        .compensate("undo", ());
    if plan.contains("forgets") {
        step = step.key_ttl(Duration::ZERO);
    }
    if plan.contains("verifies") {
        // The bank answers zero if it does not know the charge.
        step = step.verify(async |key| {
            Ok(Some(bank.charge(format!("looks up {key}")).await?).filter(|n| *n != 0))
        });
    }
    let _: i64 = step.await?;
    bank.charge("ships".to_owned()).await.map(|_| ())
}

async fn undo(undo: Compensation<(), i64>, cx: &mut Context) -> Result<(), HandlerError> {
    cx.state::<Bank>()?
        .charge(format!("undoes {} {}", undo.step, undo.result))
        .await
        .map(|_| ())
}

async fn read(_: Raw, _: &mut Context) -> Result<(), HandlerError> {
    Ok(())
}

struct Shop {
    _database: TestDatabase,
    pool: PgPool,
    gateway: Running,
    calls: Charges,
    delivery: String,
    /// The idempotency key of the charge.
    key: String,
}

impl Shop {
    /// Places an order whose charge gets no answer. The retry, if `attempts` allows one, is an hour away.
    async fn unanswered(plan: &str, attempts: u32) -> Self {
        Self::failing(
            plan,
            attempts,
            HandlerError::because("the bank did not answer"),
        )
        .await
    }

    async fn failing(plan: &str, attempts: u32, error: HandlerError) -> Self {
        let ((database, pool), (bank, mut calls)) = (database_with_effects().await, bank());
        let gateway = gateway_builder()
            .settings(config(&database, ""))
            .state(bank)
            .handler(
                on("stripe", &["*"])
                    .name("order")
                    .attempts(attempts)
                    .run(order),
            )
            .handler(compensation("undo").run(undo))
            .handler(on("hookgate", &["*"]).name("pager").run(read));
        let gateway = gateway.start().await.expect("start");
        let delivery = deliver(&gateway, "evt_1", plan).await;
        let charge = calls.next().await;
        let key = charge.key.clone();
        charge.end(Err(if attempts > 1 {
            error.retry_after(Duration::from_secs(3600))
        } else {
            error
        }));
        eventually("the attempt has ended", true, async || {
            count(&pool, "attempts").await > 0
        })
        .await;
        Self {
            _database: database,
            pool,
            gateway,
            calls,
            delivery,
            key,
        }
    }

    /// Expects the next call, and answers it.
    async fn answer(&mut self, expected: &str, number: i64) {
        let call = self.calls.next().await;
        assert_eq!(call.key, expected.replace("KEY", &self.key));
        call.succeed(number);
    }

    async fn post(&self, path: &str, body: Value) {
        let url = format!(
            "http://{}/api/v1/{path}",
            self.gateway.operator_addr().unwrap()
        );
        let response = client().post(url).json(&body).send().await.unwrap();
        assert!(
            response.status().is_success(),
            "{}",
            response.text().await.unwrap()
        );
    }

    /// Moves the end of the call back by more than the default of `verify_wait`.
    async fn let_the_call_end(&self) {
        execute(
            &self.pool,
            "update hookgate.durable_steps set busy_until = now() - interval '61 seconds'",
        )
        .await;
    }

    /// Waits until the dead job's error, as the API shows it, has these words and the key, and `status` names the call.
    async fn is_told(&self, words: &str) {
        let url = format!(
            "http://{}/api/v1/deliveries/{}",
            self.gateway.operator_addr().unwrap(),
            self.delivery
        );
        let shown = async || {
            let text = client()
                .get(&url)
                .send()
                .await
                .unwrap()
                .text()
                .await
                .unwrap();
            if text.contains(words) && text.contains(&self.key) {
                Ok(())
            } else {
                Err(text)
            }
        };
        eventually(words, Ok(()), shown).await;
        assert_eq!(
            self.unsettled().await.expect("a finding")["detail"]["key"],
            self.key
        );
    }

    async fn unsettled(&self) -> Option<Value> {
        let url = format!(
            "http://{}/api/v1/attention",
            self.gateway.operator_addr().unwrap()
        );
        let answer: Value = client()
            .get(url)
            .send()
            .await
            .unwrap()
            .json()
            .await
            .unwrap();
        answer["findings"]
            .as_array()
            .expect("findings")
            .iter()
            .find(|found| found["kind"] == "step.unsettled")
            .cloned()
    }

    async fn end(self) {
        eventually("all jobs have ended", 0, async || {
            count(&self.pool, "jobs").await
        })
        .await;
        assert!(!self.calls.has_more());
        self.gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_call_that_may_still_be_in_progress_is_not_repeated() {
    let mut shop = Shop::unanswered("verifies, forgets", 9).await;
    make_jobs_due(&shop.pool).await;
    shop.answer("looks up KEY", 0).await;
    // The charge arrives late.
    shop.answer("looks up KEY", 7).await;
    shop.answer("ships", 0).await;
    assert_eq!(
        count(
            &shop.pool,
            "attempts where outcome = 'snoozed' and error like '%verify_wait%'"
        )
        .await,
        1
    );
    shop.end().await;
}

#[tokio::test]
async fn a_new_call_restarts_verify_wait_but_a_lookup_does_not() {
    let mut shop = Shop::unanswered("verifies, forgets", 9).await;
    let ended =
        "select (extract(epoch from busy_until) * 1000)::bigint from hookgate.durable_steps";
    execute(
        &shop.pool,
        "update hookgate.durable_steps set busy_until = now() - interval '20 seconds'",
    )
    .await;
    let before = number(&shop.pool, ended).await;
    make_jobs_due(&shop.pool).await;
    shop.answer("looks up KEY", 0).await;
    eventually("it waits", 1, async || {
        count(&shop.pool, "attempts where outcome = 'snoozed'").await
    })
    .await;
    assert_eq!(number(&shop.pool, ended).await, before);

    shop.let_the_call_end().await;
    make_jobs_due(&shop.pool).await;
    shop.answer("looks up KEY", 0).await;
    let again = shop.calls.next().await;
    assert_eq!(again.key, shop.key);
    again.end(Err(
        HandlerError::because("no answer again").retry_after(Duration::from_secs(3600))
    ));
    eventually("it failed", 2, async || {
        count(&shop.pool, "attempts where outcome = 'failed'").await
    })
    .await;
    make_jobs_due(&shop.pool).await;
    shop.answer("looks up KEY", 0).await;
    shop.answer("looks up KEY", 7).await;
    shop.answer("ships", 0).await;
    shop.end().await;
}

#[tokio::test]
async fn a_dead_jobs_uncertain_charge_is_verified_and_compensated() {
    let mut shop = Shop::unanswered("reserves, verifies", 1).await;
    // The finished step is undone at once, and the check has to get past it.
    let mut first = Vec::new();
    for _ in 0..2 {
        let call = shop.calls.next().await;
        first.push(call.key.replace(&shop.key, "KEY"));
        call.succeed(0);
    }
    first.sort();
    assert_eq!(first, ["looks up KEY", "undoes reserve 1"]);
    shop.answer("looks up KEY", 7).await;
    shop.answer("undoes charge 7", 0).await;
    assert_eq!(dead_reasons(&shop.pool).await, ["exhausted"]);
    assert_eq!(shop.unsettled().await, None, "nothing is left to do");
    shop.end().await;
}

#[tokio::test]
async fn a_dead_job_whose_call_had_no_effect_undoes_nothing() {
    let mut shop = Shop::unanswered("verifies", 1).await;
    shop.let_the_call_end().await;
    let is_forgotten = async || count(&shop.pool, "durable_steps").await == 0;
    // A check that began before the time was moved is followed by another.
    while !is_forgotten().await {
        let call = shop.calls.next().await;
        assert_eq!(call.key, format!("looks up {}", shop.key));
        call.succeed(0);
        eventually("it is checked", 0, async || {
            count(&shop.pool, "open_calls where tries > 0").await
        })
        .await;
    }
    assert_eq!(shop.unsettled().await, None);
    shop.post(&format!("deliveries/{}/replay", shop.delivery), json!({}))
        .await;
    shop.answer("KEY", 7).await;
    shop.answer("ships", 0).await;
    shop.end().await;
}

#[tokio::test]
async fn a_cancelled_job_keeps_its_charge_and_raises_an_alert() {
    shorten_intervals();
    let mut shop = Shop::unanswered("verifies", 9).await;
    shop.post("jobs/cancel", json!({ "delivery": shop.delivery }))
        .await;
    shop.answer("looks up KEY", 7).await;
    shop.is_told("took effect, and is not undone").await;
    let alerts = async || count(&shop.pool, "deliveries where event_type = 'step.unsettled'").await;
    eventually("an alert is sent", 1, alerts).await;
    shop.post(&format!("deliveries/{}/replay", shop.delivery), json!({}))
        .await;
    assert_eq!(shop.unsettled().await, None);
    shop.answer("ships", 0).await;
    shop.end().await;
}

#[tokio::test]
async fn an_uncertain_call_without_verify_is_reported_to_the_operator() {
    let dead = Shop::unanswered("plain", 1).await;
    let rejected = Shop::unanswered("forgets", 9).await;
    make_jobs_due(&rejected.pool).await;
    eventually("it is held", 1, async || {
        count(&rejected.pool, "jobs where state = 'held'").await
    })
    .await;
    let hold = number(&rejected.pool, "select id from hookgate.holds").await;
    rejected
        .post(
            &format!("held/{hold}/reject"),
            json!({ "reason": "too late" }),
        )
        .await;
    for shop in [dead, rejected] {
        shop.is_told("may have taken effect, and is not undone")
            .await;
        shop.end().await;
    }
}

#[tokio::test]
async fn a_permanent_error_in_verify_is_reported_to_the_operator() {
    let mut shop = Shop::unanswered("verifies", 1).await;
    shop.calls
        .next()
        .await
        .end(Err("the bank has closed".permanent()));
    shop.is_told("the bank has closed").await;
    shop.end().await;
}

#[tokio::test]
async fn a_call_that_fails_permanently_is_not_uncertain() {
    let shop = Shop::failing("plain", 1, "declined".permanent()).await;
    assert_eq!(
        (
            last_error(&shop.pool).await.as_str(),
            count(&shop.pool, "open_calls").await
        ),
        ("declined", 0)
    );
    shop.end().await;
}

#[tokio::test]
async fn the_charge_of_a_job_that_timed_out_or_was_rejected_is_undone() {
    /// Goes on after an unanswered charge, to a step that makes the job wait for approval.
    async fn goes_on(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
        let charge = cx
            .step("charge", async |_| Err("no answer".into()))
            .verify(async |_| Ok(Some(7_i64)));
        let _ = charge.compensate("undo", ()).await;
        cx.step("notify", async |_| Err("no answer".into()))
            .key_ttl(Duration::ZERO)
            .await
    }
    async fn hangs(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
        let charge = cx
            .step("charge", async |_| std::future::pending().await)
            .verify(async |_| Ok(Some(7_i64)));
        charge.compensate("undo", ()).await.map(drop)
    }
    for is_rejected in each_case([false, true]) {
        let ((database, pool), (bank, calls)) = (database_with_effects().await, bank());
        let named = on("stripe", &["*"]).name("order");
        let handler = if is_rejected {
            named
                .backoff(Duration::from_millis(10), 1, Duration::from_millis(10))
                .run(goes_on)
        } else {
            named.attempts(1).timeout(Duration::from_secs(4)).run(hangs)
        };
        let builder = gateway_builder()
            .settings(config(&database, ""))
            .state(bank);
        let gateway = builder
            .handler(handler)
            .handler(compensation("undo").run(undo))
            .start()
            .await
            .expect("start");
        let delivery = deliver(&gateway, "evt_1", "in_1").await;
        let mut shop = Shop {
            _database: database,
            pool,
            gateway,
            calls,
            delivery,
            key: String::new(),
        };
        if is_rejected {
            eventually("it is held", 1, async || {
                count(&shop.pool, "jobs where state = 'held'").await
            })
            .await;
            let hold = number(&shop.pool, "select id from hookgate.holds").await;
            shop.post(
                &format!("held/{hold}/reject"),
                json!({ "reason": "too late" }),
            )
            .await;
        }
        shop.answer("undoes charge 7", 0).await;
        shop.end().await;
    }
}
