//! With the default order, a record and all its parts have one lane, in which no older event runs last. The providers'
//! crate tests which record each event is about.

use std::time::Duration;

use hookgate::{HandlerError, Named, Order, on};
use hookgate_providers::Headers;
use serde_json::json;
use uuid::Uuid;

use super::OrderFixture;
use super::by_default::retrying_hourly;
use super::overlaps::HUBSPOT;
use crate::support::controlled_handler::controlled_handler;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::Signed;
use crate::support::postgres::each_case;
use crate::support::rows::count;
use crate::support::work::{dead_reasons, execute, make_jobs_due};

const SECRET: &str = "the secret of the source";
const YEAR: Duration = Duration::from_secs(365 * 86_400);

impl OrderFixture {
    /// A gateway whose handler gets the events of a source that is named after its provider.
    async fn of_provider(provider: &str, options: impl FnOnce(Named) -> Named) -> Self {
        let (handler, calls) = controlled_handler(options(on(provider, &["*"]).name("app")));
        let source = format!(
            "[source.{provider}]\nprovider = '{provider}'\nsecrets = [{{ literal = '{SECRET}' }}]"
        );
        let is_in_every_test = ["github", "stripe"].contains(&provider);
        Self::with(handler, calls, if is_in_every_test { "" } else { &source }).await
    }

    /// Sends a change of one property of a HubSpot contact, at this many seconds.
    async fn change_property(&self, property: &str, at: i64) -> Uuid {
        let event = json!({
            "eventId": at, "portalId": 1, "objectId": 7, "occurredAt": 1_800_000_000_000 + 1000 * at,
            "subscriptionType": "contact.propertyChange", "propertyName": property, "propertyValue": at,
        });
        let response = HUBSPOT.send(&self.gateway, &[event.to_string()]).await;
        assert!(response.status < 300, "{}", response.text);

        let newest = "select id from hookgate.deliveries order by id desc limit 1";
        sqlx::query_scalar(newest)
            .fetch_one(&self.pool)
            .await
            .unwrap()
    }

    async fn send_pull_request(&self, event: &str, action: &str, second: u8) -> Uuid {
        let updated_at = format!("2027-01-01T00:00:{second:02}Z");
        let body = json!({
            "action": action, "repository": {"id": 1}, "review": {"id": 9},
            "pull_request": {"id": 7, "number": 3, "updated_at": updated_at},
        });
        let request = Signed::github(&Uuid::new_v4().to_string(), event, body.to_string());
        self.post_webhook(request).await
    }

    async fn runs_alone(&mut self, delivery: Uuid) {
        self.runs(delivery).await;
        self.lane_is("idle", 0).await;
    }
}

/// Retries are never due before the test says so, but may be made early.
fn with_long_backoff(handler: Named) -> Named {
    handler.backoff(YEAR, 2, YEAR).give_up_after(10 * YEAR)
}

#[tokio::test]
async fn the_events_of_a_record_without_an_object_wait_for_each_other_and_are_flagged_if_late() {
    let (handler, calls) = controlled_handler(on("standard", &["*"]).name("app"));
    let mut fixture = OrderFixture::with(handler, calls, "").await;
    let event = |record: &str, second: u8| {
        let timestamp = format!("2027-01-01T00:00:{second:02}Z");
        let body = json!({"type": "order.updated", "timestamp": timestamp, "data": {"id": record}});
        Signed::standard(&format!("msg_{record}_{second}"), body.to_string())
    };

    let first = fixture.post_webhook(event("a", 1)).await;
    let running = fixture.calls.next().await;
    let newest = fixture.post_webhook(event("a", 4)).await;
    let second = fixture.post_webhook(event("a", 2)).await;
    let other = fixture.post_webhook(event("b", 0)).await;
    fixture.runs(other).await;
    running.succeed();
    fixture.runs(second).await;
    fixture.runs(newest).await;
    fixture.flags(&[]).await;

    let late = fixture.post_webhook(event("a", 3)).await;
    fixture.runs(late).await;
    assert_eq!(
        fixture.flags(&[first, second, newest, other, late]).await,
        ["ok", "ok", "ok", "ok", "ok!"]
    );
}

#[tokio::test]
async fn the_parts_of_a_record_share_its_lane_and_flag_only_their_own_older_events() {
    let (handler, calls) = controlled_handler(on("batch", &["*"]).name("app"));
    let mut fixture = OrderFixture::with(handler, calls, &HUBSPOT.source("")).await;
    let email = fixture.change_property("email", 5).await;
    let running = fixture.calls.next().await;
    let phone = fixture.change_property("phone", 4).await;
    let name = fixture.change_property("name", 3).await;
    fixture.lane_is("claimed", 3).await;
    running.succeed();
    fixture.runs(name).await;
    fixture.runs_alone(phone).await;

    let city = fixture.change_property("city", 1).await;
    fixture.runs_alone(city).await;
    let old_email = fixture.change_property("email", 2).await;
    fixture.runs_alone(old_email).await;
    let path = format!("deliveries/{name}/replay");
    fixture.post(&path, json!({"force": true})).await;
    fixture.runs_alone(name).await;

    assert_eq!(
        fixture.flags(&[email, phone, name, city, old_email]).await,
        ["ok", "ok", "ok ok", "ok", "ok!"]
    );
}

#[tokio::test]
async fn a_review_waits_for_its_failing_pull_request() {
    let mut fixture = OrderFixture::of_provider("github", |it| {
        it.retry(&[Duration::from_secs(100)]).attempts(9)
    })
    .await;
    let opened = fixture.send_pull_request("pull_request", "opened", 1).await;
    fixture.fails(opened).await;
    let review = fixture
        .send_pull_request("pull_request_review", "submitted", 2)
        .await;
    fixture.lane_is("ready", 2).await;

    make_jobs_due(&fixture.pool).await;
    fixture.runs(opened).await;
    fixture.runs(review).await;
    assert_eq!(fixture.flags(&[opened, review]).await, ["failed ok", "ok"]);
}

#[tokio::test]
async fn a_creation_passes_the_failing_event_that_needs_it_even_if_it_is_newer_or_arrives_during_the_attempt()
 {
    for (second, arrives_during_attempt) in each_case([(1, false), (2, false), (2, true)]) {
        let mut fixture = OrderFixture::of_provider("github", with_long_backoff).await;
        let accept = "insert into hookgate.streaks (handler, accepted_types) values ('app', '{pull_request.review_requested}')";
        execute(&fixture.pool, accept).await;

        let requested = fixture
            .send_pull_request("pull_request", "review_requested", 1)
            .await;
        let opened;
        if arrives_during_attempt {
            let call = fixture.calls.next().await;
            opened = fixture
                .send_pull_request("pull_request", "opened", second)
                .await;
            call.fail();
        } else {
            fixture.fails(requested).await;
            opened = fixture
                .send_pull_request("pull_request", "opened", second)
                .await;
        }

        fixture.runs(opened).await;
        fixture.runs(requested).await;
        assert_eq!(
            fixture.flags(&[opened, requested]).await,
            ["ok", "failed ok"]
        );
    }
}

#[tokio::test]
async fn a_record_that_is_created_again_waits_for_its_deletion() {
    let mut fixture = OrderFixture::of_provider("stripe", |it| it).await;
    let coupon = |action: &str, created: i64| {
        let object = json!({"id": "SPRING", "object": "coupon"});
        let event = json!({"id": action, "type": format!("coupon.{action}"), "created": created, "data": {"object": object}});
        Signed::stripe(event.to_string())
    };

    fixture.post_webhook(coupon("updated", 1)).await;
    let running = fixture.calls.next().await;
    let created = fixture.post_webhook(coupon("created", 3)).await;
    let deleted = fixture.post_webhook(coupon("deleted", 2)).await;
    running.succeed();
    fixture.runs(deleted).await;
    fixture.runs(created).await;
    assert_eq!(fixture.flags(&[deleted, created]).await, ["ok", "ok"]);
}

#[tokio::test]
async fn a_snoozed_event_keeps_its_place_until_its_record_is_created() {
    let mut fixture = OrderFixture::of_provider("github", |it| it).await;
    let edited = fixture.send_pull_request("pull_request", "edited", 2).await;
    let call = fixture.calls.next().await;
    let closed = fixture.send_pull_request("pull_request", "closed", 3).await;
    call.end(HandlerError::snooze(Duration::from_secs(500)));
    fixture.lane_is("ready", 2).await;

    let opened = fixture.send_pull_request("pull_request", "opened", 1).await;
    for delivery in [opened, edited, closed] {
        fixture.runs(delivery).await;
    }
    assert_eq!(
        fixture.flags(&[opened, edited, closed]).await,
        ["ok", "snoozed ok", "ok"]
    );
}

#[tokio::test]
async fn with_order_lane_a_snoozed_event_lets_any_later_one_pass() {
    let mut fixture = OrderFixture::new(|it| it.order(Order::Lane)).await;
    let snoozed = fixture.send("evt_1", "a", 1).await;
    let call = fixture.calls.next().await;
    call.end(HandlerError::snooze(Duration::from_secs(500)));
    let later = fixture.send("evt_2", "a", 2).await;

    fixture.runs(later).await;
    fixture.runs(snoozed).await;
    fixture.all_done().await;
}

#[tokio::test]
async fn a_rejected_type_is_dead_once_another_part_of_its_record_has_passed_it() {
    let mut fixture = OrderFixture::of_provider("github", with_long_backoff).await;
    let edited = fixture.send_pull_request("pull_request", "edited", 1).await;
    fixture.fails(edited).await;
    let review = fixture
        .send_pull_request("pull_request_review", "submitted", 2)
        .await;

    fixture.calls.next().await.fail();
    fixture.runs_alone(review).await;
    assert_eq!(dead_reasons(&fixture.pool).await, ["overtaken"]);
}

#[tokio::test]
async fn after_a_proxys_timeout_the_lane_waits_for_the_request_to_end() {
    let cases = [
        (504, "", 1),
        (504, "attempts = 1", 1),
        (502, "backoff_base = '50s'", 0),
    ];
    for (status, options, waiting_lanes) in each_case(cases) {
        let destination = Destination::answering(&[status; 9]).await;
        let to = destination.url();
        let forward = format!(
            "[[forward]]\nname = 'app'\nfrom = 'stripe'\nto = '{to}'\nsign = 'none'\ntimeout = '10m'\n{options}"
        );
        let (idle, calls) = controlled_handler(on("github", &["*"]).name("idle"));
        let fixture = OrderFixture::with(idle, calls, &forward).await;

        fixture.post("pause", json!({"all": true})).await;
        fixture.send("evt_1", "a", 1).await;
        fixture.send("evt_2", "a", 2).await;
        fixture.post("resume", json!({"all": true})).await;
        eventually("the failure", true, async || {
            count(&fixture.pool, "attempts").await > 0
        })
        .await;

        let waiting = "lanes where state = 'ready' and due > now() + interval '10 minutes'";
        assert_eq!(
            count(&fixture.pool, waiting).await,
            waiting_lanes,
            "{status} {options}"
        );
        let early = "jobs where earliest_retry < now() + interval '10 minutes'";
        assert!(waiting_lanes == 0 || count(&fixture.pool, early).await == 0);
    }
}

#[tokio::test]
async fn a_responding_handler_orders_only_the_events_whose_sender_needs_no_response() {
    let mut fixture = OrderFixture::of_provider("slack", |it| retrying_hourly(it).respond()).await;
    let addr = fixture.gateway.ingest_addr().unwrap();
    let send = |content_type: &str, body: String| {
        let headers = Headers::from_iter([("content-type", content_type)]);
        let request = Signed::new("slack", "slack", SECRET, headers, "1", body.into_bytes());
        tokio::spawn(async move { request.send(addr).await })
    };
    let membership = |event_type: &str, at: u8| {
        let event = json!({"type": event_type, "user": "U1", "channel": "C1", "event_ts": format!("180000000{at}.000100")});
        json!({"type": "event_callback", "team_id": "T1", "event_id": format!("Ev{at}"), "event": event}).to_string()
    };

    send("application/json", membership("member_joined_channel", 1));
    let joining = fixture.calls.next().await;
    send("application/json", membership("member_left_channel", 2));
    fixture.lane_is("claimed", 2).await;

    let mut commands = Vec::new();
    for trigger in 1..=2 {
        let command =
            format!("command=%2Fdeploy&team_id=T1&channel_id=C1&user_id=U1&trigger_id={trigger}");
        send("application/x-www-form-urlencoded", command);
        commands.push(fixture.calls.next().await);
    }
    assert_eq!(count(&fixture.pool, "jobs where lane is null").await, 2);

    commands.into_iter().for_each(|call| call.succeed());
    joining.succeed();
    fixture.calls.next().await.succeed();
    fixture.all_done().await;
}
