//! A handler without `order` gets the events of one record one at a time. The engine's model has random histories.

use std::time::Duration;

use hookgate::{Named, Order, on};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{OrderFixture, outcomes};
use crate::support::controlled_handler::controlled_handler;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::Signed;
use crate::support::postgres::each_case;
use crate::support::rows::count;
use crate::support::work::{execute, lanes, make_jobs_due, unfinished};

impl OrderFixture {
    pub(super) async fn post_webhook(&self, request: Signed) -> Uuid {
        let response = request.send(self.gateway.ingest_addr().unwrap()).await;
        response.id().parse().unwrap()
    }

    /// Fails the next call, which must be for `delivery`, and waits until the failure is stored.
    pub(super) async fn fails(&mut self, delivery: Uuid) {
        let call = self.calls.next().await;
        assert_eq!(call.delivery, delivery);
        call.fail();

        let waiting = format!("jobs where delivery = '{delivery}' and state = 'waiting'");
        eventually("the failure", 1, async || count(&self.pool, &waiting).await).await;
    }

    /// Lets an event of the type that `send` uses succeed, and waits until the handler is known to accept that type.
    pub(super) async fn accept_usual_type(&mut self) {
        let accepted = self.send("evt_accepted", "accepted", 1).await;
        self.runs(accepted).await;
        eventually("the accepted type", 1, async || {
            count(&self.pool, "streaks where 'a.b' = any(accepted_types)").await
        })
        .await;
    }

    pub(super) async fn flags(&self, deliveries: &[Uuid]) -> Vec<String> {
        eventually("no unfinished job", 0, async || {
            unfinished(&self.pool).await
        })
        .await;
        let mut all = Vec::new();
        for delivery in deliveries {
            all.push(outcomes(&self.pool, *delivery).await.join(" "));
        }
        all
    }
}

pub(super) fn retrying_hourly(handler: Named) -> Named {
    handler.retry(&[Duration::from_secs(3600)]).attempts(9)
}

fn label_event(label: u32) -> Signed {
    let body = json!({"action": "edited", "label": {"id": label}, "repository": {"id": 1}});
    Signed::github(&Uuid::new_v4().to_string(), "label", body.to_string())
}

fn subscription_event(action: &str, status: &str) -> Signed {
    let object = json!({"id": "sub_1", "object": "subscription", "status": status});
    let event_type = format!("customer.subscription.{action}");
    let event: Value =
        json!({"id": action, "type": event_type, "created": 1, "data": {"object": object}});
    Signed::stripe(event.to_string())
}

#[tokio::test]
async fn a_failing_event_holds_its_object_for_days_and_no_other() {
    for order in [None, Some(Order::Lane)] {
        let mut fixture = OrderFixture::new(|it| {
            order
                .into_iter()
                .fold(retrying_hourly(it), |it, order| it.order(order))
        })
        .await;
        fixture.accept_usual_type().await;
        let update = fixture.send("evt_1", "a", 1).await;
        fixture.fails(update).await;
        let cancellation = fixture.send("evt_2", "a", 2).await;

        let two_days = "update hookgate.jobs set failing_since = failing_since - interval '2 days'";
        execute(&fixture.pool, two_days).await;
        make_jobs_due(&fixture.pool).await;
        fixture.fails(update).await;
        let other = fixture.send("evt_3", "b", 3).await;
        fixture.runs(other).await;

        make_jobs_due(&fixture.pool).await;
        fixture.runs(update).await;
        fixture.runs(cancellation).await;
        assert_eq!(
            fixture.flags(&[update, cancellation]).await,
            ["failed failed ok", "ok"]
        );
        fixture.all_done().await;
    }
}

#[tokio::test]
async fn objects_of_one_repository_and_events_without_an_object_run_concurrently() {
    let (handler, calls) = controlled_handler(on("github", &["*"]).name("app"));
    let mut fixture = OrderFixture::with(handler, calls, "").await;
    let dispatch = |id| Signed::github(id, "repository_dispatch", r#"{"repository": {"id": 1}}"#);

    let mut running = Vec::new();
    for request in [label_event(1), label_event(2), dispatch("a"), dispatch("b")] {
        let delivery = fixture.post_webhook(request).await;
        running.push(fixture.calls.next().await);
        assert_eq!(running.last().unwrap().delivery, delivery);
    }
    let second = fixture.post_webhook(label_event(1)).await;
    assert_eq!(count(&fixture.pool, "jobs where state = 'ready'").await, 1);

    running.into_iter().for_each(|call| call.succeed());
    fixture.runs(second).await;
    fixture.all_done().await;
}

#[tokio::test]
async fn an_event_sent_after_a_newer_one_has_run_is_delivered_and_flagged() {
    let mut fixture = OrderFixture::new(|it| it).await;
    let mut sent = Vec::new();
    for version in [2, 1, 3] {
        sent.push(fixture.send(&format!("evt_{version}"), "a", version).await);
        fixture.runs(*sent.last().unwrap()).await;
        fixture.lane_is("idle", 0).await;
    }
    assert_eq!(fixture.flags(&sent).await, ["ok", "ok!", "ok"]);
}

#[tokio::test]
async fn a_replay_of_the_newest_event_is_not_flagged_although_an_older_one_came_after_it() {
    let mut fixture = OrderFixture::new(|it| it).await;
    let newest = fixture.send("evt_2", "a", 2).await;
    fixture.runs(newest).await;
    fixture.lane_is("idle", 0).await;
    let late = fixture.send("evt_1", "a", 1).await;
    fixture.runs(late).await;
    fixture.lane_is("idle", 0).await;

    let path = format!("deliveries/{newest}/replay");
    fixture.post(&path, json!({"force": true})).await;
    fixture.runs(newest).await;
    assert_eq!(fixture.flags(&[newest, late]).await, ["ok ok", "ok!"]);
}

#[tokio::test]
async fn a_creation_that_arrives_second_runs_before_the_failed_update_of_the_same_second() {
    let mut fixture = OrderFixture::new(retrying_hourly).await;
    fixture.accept_usual_type().await;
    let accept = "update hookgate.streaks set accepted_types = '{customer.subscription.updated}'";
    execute(&fixture.pool, accept).await;

    let updated = fixture
        .post_webhook(subscription_event("updated", "active"))
        .await;
    fixture.fails(updated).await;
    let created = fixture
        .post_webhook(subscription_event("created", "incomplete"))
        .await;

    fixture.runs(created).await;
    make_jobs_due(&fixture.pool).await;
    fixture.runs(updated).await;
    assert_eq!(
        fixture.flags(&[created, updated]).await,
        ["ok", "failed ok"]
    );
}

#[tokio::test]
async fn an_event_that_arrives_after_a_newer_one_failed_is_flagged_only_if_that_may_have_had_an_effect()
 {
    for (status, outcome) in each_case([(400, "ok"), (503, "ok"), (500, "ok!")]) {
        let destination = Destination::answering(&[status]).await;
        let to = destination.url();
        let forward = format!(
            "[[forward]]\nname = 'app'\nfrom = 'stripe'\nto = '{to}'\nsign = 'none'\nretry = ['2m']"
        );
        let (idle, calls) = controlled_handler(on("github", &["*"]).name("idle"));
        let fixture = OrderFixture::with(idle, calls, &forward).await;

        let newer = fixture.send("evt_2", "a", 2).await;
        eventually("the failure", 1, async || {
            count(&fixture.pool, "jobs where state = 'waiting'").await
        })
        .await;
        let older = fixture.send("evt_1", "a", 1).await;
        make_jobs_due(&fixture.pool).await;
        assert_eq!(
            fixture.flags(&[older, newer]).await,
            [outcome, "failed ok"],
            "{status}"
        );
    }
}

#[tokio::test]
async fn a_replay_joins_its_objects_lane() {
    let (handler, calls) = controlled_handler(on("github", &["*"]).name("app"));
    let mut fixture = OrderFixture::with(handler, calls, "").await;
    let first = fixture.post_webhook(label_event(1)).await;
    fixture.runs(first).await;
    fixture.post_webhook(label_event(1)).await;
    let running = fixture.calls.next().await;

    let path = format!("deliveries/{first}/replay");
    let (status, body) = fixture.post(&path, json!({"force": true})).await;
    assert!(status < 300, "{body}");
    fixture.lane_is("claimed", 2).await;

    running.succeed();
    fixture.runs(first).await;
    assert_eq!(fixture.flags(&[first]).await, ["ok ok!"]);
}

#[tokio::test]
async fn an_idle_lane_keeps_its_objects_version_but_not_its_key() {
    let mut fixture = OrderFixture::new(|it| it).await;
    let delivery = fixture.send("evt_1", "cus_1", 7).await;
    assert_eq!(lanes(&fixture.pool).await[0].0, "cus_1");

    fixture.runs(delivery).await;
    fixture.lane_is("idle", 0).await;
    let idle = "lanes where label = '' and version = 7";
    assert_eq!(count(&fixture.pool, idle).await, 1);
    assert_eq!(count(&fixture.pool, "object_marks").await, 0);
}

#[tokio::test]
async fn erasing_a_cancelled_event_clears_its_lanes_key() {
    let mut fixture = OrderFixture::new(retrying_hourly).await;
    fixture.accept_usual_type().await;
    let delivery = fixture.send("evt_1", "cus_1", 1).await;
    fixture.fails(delivery).await;
    fixture
        .post("jobs/cancel", json!({"delivery": delivery}))
        .await;
    assert_eq!(count(&fixture.pool, "lanes where label = 'cus_1'").await, 1);

    let mut conn = fixture.pool.acquire().await.unwrap();
    hookgate_store::sql::retention::erase::erase(&mut conn, &[delivery], &[])
        .await
        .unwrap();
    assert_eq!(count(&fixture.pool, "lanes where label = 'cus_1'").await, 0);
}

#[tokio::test]
async fn jobs_queued_without_an_order_run_once_beside_the_new_ones() {
    let mut fixture = OrderFixture::new(|it| it).await;
    fixture.post("pause", json!({"all": true})).await;
    let queued = fixture.send("evt_1", "a", 1).await;
    let as_before_the_default = "update hookgate.jobs set lane = null, seq = null, object = null;
                                 delete from hookgate.lanes";
    execute(&fixture.pool, as_before_the_default).await;
    let new = fixture.send("evt_2", "a", 2).await;

    fixture.post("resume", json!({"all": true})).await;
    fixture.calls.next().await.succeed();
    fixture.calls.next().await.succeed();
    assert_eq!(fixture.flags(&[queued, new]).await, ["ok", "ok"]);
}

#[tokio::test]
async fn a_forward_gets_a_lane_id_for_each_object_and_the_usual_ordering_key() {
    let mut destination = Destination::answering(&[]).await;
    let to = destination.url();
    let forward = format!("[[forward]]\nname = 'app'\nfrom = 'github'\nto = '{to}'\nsign = 'none'");
    let (idle, calls) = controlled_handler(on("stripe", &["*"]).name("idle"));
    let fixture = OrderFixture::with(idle, calls, &forward).await;

    let mut seen = Vec::new();
    for label in [1, 2, 1] {
        fixture.post_webhook(label_event(label)).await;
        let request = destination.next().await;
        assert_eq!(request.header("hookgate-order").unwrap(), "lane");
        seen.push(["hookgate-lane", "hookgate-lane-id"].map(|name| request.header(name).unwrap()));
    }
    assert_eq!(seen[0], seen[2]);
    assert_eq!(seen[0][0], seen[1][0]);
    assert_ne!(seen[0][1], seen[1][1]);
}
