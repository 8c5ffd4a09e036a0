//! How an event comes in that repair has fetched. Paddle stands for all providers, and other tests run each of them.

use chrono::Utc;
use hookgate::{Context, Handler, HandlerError, Order, Raw, Running, on};
use hookgate_providers::{Headers, Request, Secret, Verdict, find, verify};
use serde_json::{Value, json};
use sqlx::PgPool;

use super::{all_done, forward, replay_first};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Answer, Signed, start};
use crate::support::operator::{erase, get};
use crate::support::postgres::{TestDatabase, database};
use crate::support::providers::paddle::Paddle;
use crate::support::providers::{Emit, Event, Fake, SOURCE, Served};
use crate::support::recording_handler::{failing_first, witness};
use crate::support::rows::{acts, count, deliveries};
use crate::support::work::{deaths, execute};

const REPAIR: &str = "method = 'fetch'\nevery = '100ms'\nrate = '1000/s'\n";

struct FetchFixture {
    paddle: Served<Paddle>,
    gateway: Running,
    pool: PgPool,
    database: TestDatabase,
}

impl FetchFixture {
    async fn start(more: &str, handlers: Vec<Handler>) -> Self {
        let (paddle, database) = (Served::<Paddle>::start().await, database().await);
        let gateway = paddle
            .gateway(&database, &format!("{REPAIR}{more}"), handlers)
            .await;
        Self {
            paddle,
            gateway,
            pool: database.pool().await,
            database,
        }
    }

    async fn send(&self, webhook: Signed) -> Answer {
        webhook
            .insist(self.gateway.ingest_addr().expect("an address"))
            .await
    }

    /// Waits until repair has fetched the event, and returns its delivery's id.
    async fn fetched(&self, event: &Event) -> String {
        let it = format!(
            "deliveries where provider_id = '{}' and sender ? 'fetched'",
            event.id
        );
        eventually("it is fetched", 1, async || count(&self.pool, &it).await).await;
        self.settled().await;
        let all = deliveries(&self.pool).await;
        all.iter()
            .find(|one| one.provider_id.as_ref() == Some(&event.id))
            .expect("it is there")
            .id
            .to_string()
    }

    async fn settled(&self) {
        eventually("nothing is missing", 0, async || {
            count(&self.pool, "missing_events").await
        })
        .await;
    }
}

fn without_repair() -> String {
    format!(
        "[source.{SOURCE}]\nprovider = 'paddle'\nsecrets = [{{ literal = '{}' }}]\n",
        Paddle::SECRET
    )
}

/// The event's webhook in another version of the API, which has no time.
fn webhook(event: &Event) -> Signed {
    signed(event, Paddle::SECRET)
}

fn signed(event: &Event, secret: &str) -> Signed {
    let body = json!({ "event_id": event.id, "event_type": event.event_type, "data": { "id": event.object } });
    let headers: Headers = [("content-type", "application/json")].into_iter().collect();
    Signed::new(
        SOURCE,
        "paddle",
        secret,
        headers,
        "",
        body.to_string().into(),
    )
}

async fn tell_mark(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    let is_fetched = cx.delivery().is_fetched();
    cx.publish("mark", is_fetched).await
}

#[tokio::test]
async fn a_fetched_event_is_signed_and_has_a_mark_that_no_sender_can_forge() {
    let [mut app, mut scripted, mut messages] = [
        Destination::answering(&[]).await,
        Destination::answering(&[]).await,
        Destination::answering(&[]).await,
    ];
    let more = forward(SOURCE, &app)
        + &forward(SOURCE, &scripted).replace("'app'", "'scripted'")
        + "transform = 'event => ({ body: [event.fetched === true] })'\n"
        + &forward("@outbox", &messages).replace("'app'", "'messages'");
    let scene =
        FetchFixture::start(&more, vec![on(SOURCE, &["*"]).name("rust").run(tell_mark)]).await;
    for is_fetched in [true, false] {
        let id = if is_fetched {
            scene.fetched(&scene.paddle.miss(Emit::default())).await
        } else {
            let event = scene.paddle.miss(Emit::default().unlisted());
            scene
                .send(webhook(&event).with("hookgate-fetched", "true"))
                .await
                .id()
                .to_owned()
        };
        let arrived = app.next().await;
        assert_eq!(
            arrived.header("hookgate-fetched").as_deref(),
            is_fetched.then_some("true")
        );
        let request = Request {
            method: "POST",
            url: "",
            headers: &arrived.headers,
            body: &arrived.body,
        };
        let secrets = [Secret::new(Paddle::SECRET).unwrap()];
        let verdict = verify(
            find("paddle").unwrap(),
            &request,
            &secrets,
            Utc::now().timestamp(),
        );
        assert!(matches!(verdict, Ok(Verdict::Delivery(_))), "{verdict:?}");

        let parsed = |body: &[u8]| serde_json::from_slice::<Value>(body).unwrap();
        assert_eq!(parsed(&scripted.next().await.body), json!([is_fetched]));
        assert_eq!(parsed(&messages.next().await.body), is_fetched);
        assert_eq!(
            get(&scene.gateway, &format!("deliveries/{id}")).await["fetched"],
            is_fetched
        );
        assert_eq!(
            get(&scene.gateway, &format!("deliveries?source={SOURCE}")).await["items"][0]["fetched"],
            is_fetched
        );
    }
    scene.gateway.shutdown().await;
}

#[tokio::test]
async fn the_webhook_after_a_fetched_event_is_a_duplicate_even_once_repair_is_removed() {
    let (handler, mut runs) = witness(on(SOURCE, &["*"]).name("all"));
    let conflicts_run = "[source_defaults]\non_conflict = 'process'\n";
    let scene = FetchFixture::start(conflicts_run, vec![handler]).await;
    let event = scene.paddle.miss(Emit::default());
    let id = scene.fetched(&event).await;
    let answer = scene.send(webhook(&event)).await;
    assert_eq!((answer.outcome(), answer.id()), ("duplicate", &*id));
    all_done(&scene.pool).await;
    assert_eq!((runs.another(), runs.another()), (Some(id), None));
    scene.gateway.shutdown().await;

    let gateway = start(&scene.database, &without_repair(), vec![]).await;
    assert_eq!(
        webhook(&event)
            .insist(gateway.ingest_addr().unwrap())
            .await
            .outcome(),
        "duplicate"
    );
    assert_eq!(
        count(&scene.pool, "sources where repaired_since is not null").await,
        1
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_fetched_event_that_loses_the_race_with_its_webhook_changes_nothing() {
    let (handler, _runs) = failing_first(on(SOURCE, &["*"]).name("all"), 1, || {
        HandlerError::because("no").permanent()
    });
    let scene = FetchFixture::start("", vec![handler]).await;
    let event = scene.paddle.miss(Emit::default().unlisted());
    let id = scene.send(webhook(&event)).await.id().to_owned();
    eventually("its job is dead", 1, async || {
        deaths(&scene.pool).await.len()
    })
    .await;

    // The receipt is out of sight until the fetched event is about to be recorded, as if it were not committed yet.
    execute(
        &scene.pool,
        "create table hidden as select * from hookgate.receipts; delete from hookgate.receipts",
    )
    .await;
    let mut racing = scene.pool.begin().await.unwrap();
    sqlx::query("insert into hookgate.receipts select * from hidden")
        .execute(&mut *racing)
        .await
        .unwrap();
    scene.paddle.list(&event);
    let waiting = "select exists (select from pg_stat_activity where datname = current_database()
                                     and wait_event = 'transactionid' and query like '%hookgate.receipts%')";
    let is_waiting = async || {
        sqlx::query_scalar::<_, bool>(waiting)
            .fetch_one(&scene.pool)
            .await
            .unwrap()
    };
    eventually("the fetched event waits for the receipt", true, is_waiting).await;
    racing.commit().await.unwrap();

    scene.settled().await;
    let stored: Vec<_> = deliveries(&scene.pool)
        .await
        .iter()
        .map(|one| one.id.to_string())
        .collect();
    assert_eq!((stored, acts(&scene.pool).await), (vec![id], vec![]));
    assert_eq!(
        count(&scene.pool, "dead where redriven_to is null").await,
        1
    );
    scene.gateway.shutdown().await;
}

#[tokio::test]
async fn a_fetched_event_takes_the_place_of_its_time() {
    let (all, mut runs) = witness(on(SOURCE, &["*"]).name("all").order(Order::Lane));
    let (newest, mut newest_runs) = witness(on(SOURCE, &["*"]).name("newest").order(Order::Latest));
    let scene = FetchFixture::start("", vec![all, newest]).await;
    let [old, new] = [(); 2].map(|()| scene.paddle.miss(Emit::default().about("txn_1").unlisted()));
    let new = scene.send(webhook(&new)).await.id().to_owned();
    all_done(&scene.pool).await;
    scene.paddle.list(&old);
    let old = scene.fetched(&old).await;
    all_done(&scene.pool).await;
    assert_eq!(
        [runs.another(), runs.another()],
        [Some(new.clone()), Some(old.clone())]
    );
    assert_eq!(
        [newest_runs.another(), newest_runs.another()],
        [Some(new), None]
    );
    let told = format!("attempts where delivery = '{old}' and (out_of_order or outcome = 'stale')");
    assert_eq!(count(&scene.pool, &told).await, 2);
    scene.gateway.shutdown().await;
}

#[tokio::test]
async fn a_fetched_event_has_the_key_that_its_webhook_had_in_a_lost_database_at_a_gateway_with_an_older_file()
 {
    let (mut app, lost, paddle) = (
        Destination::answering(&[]).await,
        database().await,
        Served::<Paddle>::start().await,
    );
    let more = forward(SOURCE, &app);
    let older = start(&lost, &(without_repair() + &more), vec![]).await;
    let [before, after] = [(); 2].map(|()| paddle.miss(Emit::default().unlisted()));
    webhook(&before).insist(older.ingest_addr().unwrap()).await;
    let key = app.next().await.header("idempotency-key");
    let newer = paddle
        .gateway(&lost, &format!("{REPAIR}{more}"), vec![])
        .await;
    replay_first(&newer, &lost.pool().await).await;
    assert_eq!(
        app.next().await.header("idempotency-key"),
        key,
        "adding repair changes no event's key"
    );
    webhook(&after).insist(older.ingest_addr().unwrap()).await;
    let key = app.next().await.header("idempotency-key");
    tokio::join!(older.shutdown(), newer.shutdown());

    let scene = FetchFixture::start(&more, vec![]).await;
    let [_, again] = [(); 2].map(|()| scene.paddle.miss(Emit::default().unlisted()));
    assert_eq!(again.id, after.id);
    scene.paddle.list(&again);
    let fetched = app.next().await;
    replay_first(&scene.gateway, &scene.pool).await;
    for arrived in [fetched, app.next().await] {
        assert_eq!(arrived.header("hookgate-fetched").as_deref(), Some("true"));
        assert_eq!(arrived.header("idempotency-key"), key);
    }
    scene.gateway.shutdown().await;
}

#[tokio::test]
async fn an_event_with_a_placeholder_id_is_never_missing() {
    let scene = FetchFixture::start("", vec![]).await;
    let [placeholder, real] = [(); 2].map(|()| scene.paddle.miss(Emit::default().unlisted()));
    scene
        .paddle
        .with(|_, world| world.events[placeholder.number].id = "evt_00000000000000".to_owned());
    [&placeholder, &real]
        .into_iter()
        .for_each(|event| scene.paddle.list(event));
    scene.fetched(&real).await;
    assert_eq!(
        (
            count(&scene.pool, "deliveries").await,
            count(&scene.pool, "repair_gaps").await
        ),
        (1, 0)
    );
    scene.gateway.shutdown().await;
}

#[tokio::test]
async fn what_was_erased_or_has_expired_is_not_brought_back_and_what_was_only_refused_is() {
    let sealing = format!(
        "[secrets]\nseal_payloads = true\nsealing_key = {{ literal = '{}=' }}\n",
        "A".repeat(43)
    );
    let scene = FetchFixture::start(&sealing, vec![]).await;
    let events =
        ["expired", "erased", "erased", "refused"].map(|key| Emit::default().about(key).unlisted());
    let [expired, recorded, quarantined, refused] = events.map(|emit| scene.paddle.miss(emit));
    scene.send(webhook(&expired)).await;
    let expire = "with gone as (delete from hookgate.receipts returning source, key, delivery)
                  insert into hookgate.expired_receipts select *, now() + interval '1 day' from gone";
    execute(&scene.pool, expire).await;
    scene.send(webhook(&recorded)).await;
    for event in [&quarantined, &refused] {
        assert_eq!(
            scene
                .send(signed(event, "pdl_ntfset_another_key"))
                .await
                .status,
            401
        );
    }
    eventually("they are kept", 2, async || {
        count(&scene.pool, "refusals").await
    })
    .await;
    let erasure = erase(
        &scene.gateway,
        json!({ "filter": { "ordering_key": "erased" } }),
    )
    .await;
    assert_eq!(erasure["refusals"], 1, "{erasure}");

    // The last to be listed shows that a comparison has seen them all.
    [&expired, &recorded, &quarantined, &refused]
        .into_iter()
        .for_each(|event| scene.paddle.list(event));
    scene.fetched(&refused).await;
    let stored: Vec<_> = deliveries(&scene.pool)
        .await
        .into_iter()
        .filter_map(|one| one.provider_id)
        .collect();
    assert_eq!(stored, [expired.id, recorded.id, refused.id]);
    scene.gateway.shutdown().await;
}
