//! Tests handlers that call an external system through `Effect`. The external system is simulated by a list of the
//! idempotency keys that were sent to it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use hookgate_idempotency::{Effect, Idempotency, Problem, purge};
use serde_json::{Value, json};
use sqlx::PgPool;
use uuid::Uuid;

use crate::support::postgres::{database, pool_on};
use crate::support::{Answer, post as request, send};

/// The lease duration in these tests. It is too long to expire during a test, so tests simulate expiry with
/// [`Service::let_the_lease_pass`].
const LEASE: Duration = Duration::from_secs(30);

type Calls = Arc<Mutex<Vec<Uuid>>>;

struct Service {
    pool: PgPool,
    router: Router,
    calls: Calls,
    idempotency: Idempotency,
}

/// Selects what the handler does in an attempt. This is not part of the request body, because a retry must send the
/// same body even if the handler is to behave differently.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Plan {
    Succeed,
    FailBefore,
    FailAfter,
    DeclineAfter,
    HangBefore,
    HangAfter,
    /// The handler makes the external call, then blocks until the test selects another `Plan`.
    WaitAfter,
}

impl Service {
    fn new(pool: &PgPool, calls: &Calls, plan: &Arc<Mutex<Plan>>, memory: Duration) -> Self {
        let idempotency = Idempotency::new(pool.clone())
            .lease(LEASE)
            .downstream_memory(memory);
        let (own, plan) = (calls.clone(), plan.clone());
        let handler = move |effect: Effect| handle(effect, own.clone(), plan.clone());
        let router = Router::new()
            .route("/charges", post(handler))
            .layer(idempotency.clone());
        Self {
            pool: pool.clone(),
            router,
            calls: calls.clone(),
            idempotency,
        }
    }

    async fn send(&self) -> Answer {
        send(&self.router, request("/charges", "k", "{}")).await
    }

    /// Simulates a process crash in the middle of a request, by running the request on a separate runtime and shutting
    /// that runtime down.
    async fn crash(&self, plan: Plan) {
        let (pool, calls) = (self.pool.clone(), self.calls.clone());
        let process = tokio::runtime::Runtime::new().expect("a runtime");
        process.spawn(async move {
            let pool = pool_on(&pool.connect_options(), 2).await;
            Self::new(&pool, &calls, &Arc::new(Mutex::new(plan)), Duration::ZERO)
                .send()
                .await
        });
        while self.keys().await == 0 || (plan == Plan::HangAfter && self.calls().is_empty()) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        process.shutdown_background();
        assert_eq!(
            self.send().await.problem(),
            ("running", true),
            "the lease blocks the key"
        );
    }

    /// Simulates lease expiry by moving the timestamps of all keys back by one lease duration.
    async fn let_the_lease_pass(&self) {
        let earlier = "update idempotency.keys
                          set lease_until = lease_until - make_interval(secs => $1),
                              began_at = began_at - make_interval(secs => $1),
                              due_at = due_at - make_interval(secs => $1)";
        sqlx::query(earlier)
            .bind(LEASE.as_secs_f64())
            .execute(&self.pool)
            .await
            .expect("move the times");
    }

    /// Waits until the other system has been called.
    async fn called(&self) {
        while self.calls().is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn keys(&self) -> i64 {
        sqlx::query_scalar("select count(*) from idempotency.keys")
            .fetch_one(&self.pool)
            .await
            .expect("count")
    }

    fn calls(&self) -> Vec<Uuid> {
        self.calls.lock().expect("the calls").clone()
    }
}

async fn handle(effect: Effect, calls: Calls, plan: Arc<Mutex<Plan>>) -> Result<Response, Problem> {
    let current = move || *plan.lock().expect("the plan");
    let plan = current();
    match plan {
        Plan::FailBefore => return Ok(StatusCode::BAD_GATEWAY.into_response()),
        Plan::HangBefore => tokio::time::sleep(Duration::from_secs(60)).await,
        _ => (),
    }
    let key = effect.begin().await?;
    calls.lock().expect("the calls").push(key);
    match plan {
        Plan::HangAfter => tokio::time::sleep(Duration::from_secs(60)).await,
        Plan::WaitAfter => {
            while current() == Plan::WaitAfter {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        Plan::FailAfter => return Ok(StatusCode::BAD_GATEWAY.into_response()),
        Plan::DeclineAfter => return Ok((StatusCode::PAYMENT_REQUIRED, "declined").into_response()),
        _ => (),
    }
    Ok((
        StatusCode::CREATED,
        Json(json!({ "again": effect.uncertain() })),
    )
        .into_response())
}

async fn service(memory: Duration) -> (Service, Arc<Mutex<Plan>>) {
    let pool = database(4).await;
    let plan = Arc::new(Mutex::new(Plan::Succeed));
    (Service::new(&pool, &Calls::default(), &plan, memory), plan)
}

#[tokio::test]
async fn retry_runs_after_a_crash_before_the_effect() {
    let (service, _) = service(Duration::ZERO).await;
    service.crash(Plan::HangBefore).await;
    service.let_the_lease_pass().await;
    let retry = service.send().await;
    assert_eq!(
        (retry.status, &retry.body["again"]),
        (StatusCode::CREATED, &Value::Bool(false))
    );
    assert!(service.send().await.replayed());
    assert_eq!(service.calls().len(), 1);
}

#[tokio::test]
async fn purge_removes_abandoned_claims_and_keeps_uncertain_ones() {
    for (plan, left) in [(Plan::HangBefore, 0), (Plan::HangAfter, 1)] {
        let (service, _) = service(Duration::ZERO).await;
        service.crash(plan).await;
        assert_eq!(
            purge(&service.pool).await.expect("purge"),
            0,
            "the lease is not over"
        );
        service.let_the_lease_pass().await;
        purge(&service.pool).await.expect("purge");
        assert_eq!(service.keys().await, left, "{plan:?}");
    }
}

#[tokio::test]
async fn retry_after_a_client_disconnect_gets_the_stored_response() {
    let (service, plan) = service(Duration::ZERO).await;
    *plan.lock().unwrap() = Plan::WaitAfter;
    let router = service.router.clone();
    let caller = tokio::spawn(async move { send(&router, request("/charges", "k", "{}")).await });
    service.called().await;
    caller.abort();
    assert!(caller.await.is_err());
    assert_eq!(service.send().await.problem(), ("running", true));
    *plan.lock().unwrap() = Plan::Succeed;
    let mut retry = service.send().await;
    while retry.status == StatusCode::CONFLICT {
        assert_eq!(retry.problem(), ("running", true));
        tokio::time::sleep(Duration::from_millis(50)).await;
        retry = service.send().await;
    }
    assert!(retry.replayed());
    assert_eq!(
        (retry.status, service.calls().len()),
        (StatusCode::CREATED, 1)
    );
}

#[tokio::test]
async fn crash_after_the_effect_leaves_the_key_uncertain_until_an_operator_settles_it() {
    let (service, _) = service(Duration::ZERO).await;
    service.crash(Plan::HangAfter).await;
    service.let_the_lease_pass().await;
    let retry = service.send().await;
    assert_eq!(
        (retry.status, retry.problem()),
        (StatusCode::CONFLICT, ("uncertain", false))
    );
    assert_eq!(service.calls().len(), 1);

    // Act as an operator who confirms that the external call took effect, and records that outcome.
    let uncertain = service.idempotency.uncertain(10).await.expect("list");
    assert_eq!(uncertain.len(), 1);
    assert_eq!(
        (
            uncertain[0].tenant.as_str(),
            uncertain[0].operation.as_str(),
            uncertain[0].key.as_str()
        ),
        ("acme", "/charges", "k")
    );
    assert_eq!(uncertain[0].downstream_key, service.calls()[0]);
    let answer = (StatusCode::CREATED, "it was charged").into_response();
    assert!(
        service
            .idempotency
            .settle(uncertain[0].downstream_key, answer)
            .await
            .expect("settle")
    );
    let retry = service.send().await;
    assert!(retry.replayed());
    assert_eq!(
        (retry.status, retry.body),
        (StatusCode::CREATED, "it was charged".into())
    );
    assert!(
        !service
            .idempotency
            .free(uncertain[0].downstream_key)
            .await
            .expect("free"),
        "it is finished"
    );
    assert_eq!(service.calls().len(), 1);
}

#[tokio::test]
async fn an_uncertain_key_runs_again_only_under_the_same_downstream_key() {
    let (service, plan) = service(Duration::from_secs(3600)).await;
    *plan.lock().unwrap() = Plan::FailAfter;
    assert_eq!(service.send().await.status, StatusCode::BAD_GATEWAY);
    // This retry fails before its external call, so the first attempt's outcome stays unknown.
    *plan.lock().unwrap() = Plan::FailBefore;
    assert_eq!(service.send().await.status, StatusCode::BAD_GATEWAY);
    *plan.lock().unwrap() = Plan::Succeed;
    let retry = service.send().await;
    assert_eq!(
        (retry.status, &retry.body["again"]),
        (StatusCode::CREATED, &Value::Bool(true))
    );
    assert!(service.send().await.replayed());
    let calls = service.calls();
    assert_eq!(calls.len(), 2);
    assert_eq!(calls[0], calls[1]);
}

#[tokio::test]
async fn a_failure_frees_the_key_before_the_effect_and_not_after_it() {
    let (service, plan) = service(Duration::ZERO).await;
    *plan.lock().unwrap() = Plan::FailBefore;
    for _ in 0..2 {
        assert_eq!(service.send().await.status, StatusCode::BAD_GATEWAY);
    }
    *plan.lock().unwrap() = Plan::FailAfter;
    assert_eq!(service.send().await.status, StatusCode::BAD_GATEWAY);
    assert_eq!(service.send().await.problem(), ("uncertain", false));
    // Act as an operator who finds that the external call had no effect, and releases the key.
    assert!(
        service
            .idempotency
            .free(service.calls()[0])
            .await
            .expect("free")
    );
    // A declined payment is a final result, so the 402 is stored and returned to retries.
    *plan.lock().unwrap() = Plan::DeclineAfter;
    assert_eq!(service.send().await.status, StatusCode::PAYMENT_REQUIRED);
    let retry = service.send().await;
    assert!(retry.replayed());
    assert_eq!(
        (retry.status, retry.body),
        (StatusCode::PAYMENT_REQUIRED, "declined".into())
    );
    assert_eq!(service.calls().len(), 2);
}

#[tokio::test]
async fn owner_with_an_expired_lease_cannot_store_its_response() {
    let pool = database(6).await;
    let (calls, plan) = (Calls::default(), Arc::new(Mutex::new(Plan::WaitAfter)));
    // Simulate two processes that share a database.
    let [one, other] = [plan.clone(), Arc::new(Mutex::new(Plan::Succeed))]
        .map(|plan| Service::new(&pool, &calls, &plan, Duration::from_secs(3600)));
    let slow = tokio::spawn(async move { one.send().await });
    other.called().await;
    other.let_the_lease_pass().await;
    let second = other.send().await;
    assert_eq!(
        (second.status, &second.body["again"]),
        (StatusCode::CREATED, &Value::Bool(true))
    );
    *plan.lock().unwrap() = Plan::Succeed;
    assert_eq!(
        slow.await.expect("the slow one").problem(),
        ("running", true)
    );
    assert_eq!(other.send().await.body, second.body);
    let calls = other.calls();
    assert_eq!((calls.len(), calls[0]), (2, calls[1]));
}

#[tokio::test]
async fn a_new_request_under_an_expired_key_gets_a_new_downstream_key() {
    for is_purged in [false, true] {
        let (service, _) = service(Duration::ZERO).await;
        assert_eq!(service.send().await.status, StatusCode::CREATED);
        let expire = "update idempotency.keys set due_at = now(), expires_at = now()";
        sqlx::query(expire)
            .execute(&service.pool)
            .await
            .expect("move the times");
        if is_purged {
            assert_eq!(purge(&service.pool).await.expect("purge"), 1);
        }
        assert!(!service.send().await.replayed());
        let calls = service.calls();
        assert_ne!(
            calls[0], calls[1],
            "the other system would answer with the old charge"
        );
    }
}

#[tokio::test]
async fn a_freed_request_keeps_its_downstream_key_and_another_request_does_not_get_it() {
    let (service, plan) = service(Duration::ZERO).await;
    *plan.lock().unwrap() = Plan::FailAfter;
    for body in ["{}", "{}", "[]"] {
        assert_eq!(
            send(&service.router, request("/charges", "k", body))
                .await
                .status,
            StatusCode::BAD_GATEWAY
        );
        assert!(
            service
                .idempotency
                .free(*service.calls().last().unwrap())
                .await
                .expect("free")
        );
        purge(&service.pool).await.expect("purge");
    }
    let calls = service.calls();
    assert_eq!(calls[0], calls[1]);
    assert_ne!(calls[1], calls[2]);
}

/// Earlier releases send a row's id as its downstream key, and claim with a function of eight arguments.
#[tokio::test]
async fn a_request_has_one_downstream_key_while_an_earlier_release_runs_too() {
    let (service, plan) = service(Duration::from_secs(3600)).await;
    *plan.lock().unwrap() = Plan::FailAfter;
    service.send().await;
    let (id, fingerprint): (Uuid, Vec<u8>) =
        sqlx::query_as("select id, fingerprint from idempotency.keys")
            .fetch_one(&service.pool)
            .await
            .unwrap();
    let claim_as_before = async || -> String {
        let sql = "select state from idempotency.claim($1, $2, gen_random_uuid(), 30, 3600, 'acme', '/charges', 'k')";
        sqlx::query_scalar(sql)
            .bind(id)
            .bind(&fingerprint)
            .fetch_one(&service.pool)
            .await
            .unwrap()
    };
    assert_eq!(claim_as_before().await, "running", "it would send the id");

    sqlx::query("delete from idempotency.keys")
        .execute(&service.pool)
        .await
        .unwrap();
    assert_eq!(claim_as_before().await, "claimed");
    sqlx::query("update idempotency.keys set began_at = now(), due_at = null")
        .execute(&service.pool)
        .await
        .unwrap();
    service.let_the_lease_pass().await;
    assert_eq!(
        service.idempotency.uncertain(1).await.expect("list")[0].downstream_key,
        id
    );
    service.send().await;
    assert!(service.idempotency.free(id).await.expect("free"));
    *plan.lock().unwrap() = Plan::Succeed;
    assert_eq!(service.send().await.status, StatusCode::CREATED);
    assert_eq!(service.calls()[1..], [id, id]);
}
