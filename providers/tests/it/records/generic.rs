//! Tests the records of standards, message brokers and senders that users write themselves.

use hookgate_providers::{Event, Record, Stage};
use serde_json::{Value, json};

use crate::objects::events;

#[rustfmt::skip]
pub(super) const WITHOUT_RECORD: &[(&str, &str, &str)] = &[
    ("api", "charge", "commands are independent unless the source sets an ordering key"),
    ("aws-sns", "Notification", "the message is a string, and its topic is wider than a record"),
    ("token", "deploy", "the user decides what the body contains"),
    ("websub", "", "the body is XML, which is not parsed"),
];

const TIME: &str = "2026-01-01T00:00:01Z";

fn event(provider: &str, body: &Value) -> Event {
    events(provider, &[], body).remove(0)
}

fn record(provider: &str, body: &Value) -> Record {
    event(provider, body).record.unwrap()
}

fn row(action: &str, schema: &str, field: &str) -> Value {
    json!({"type": action, "schema": schema, "table": "users", field: {"id": 1}})
}

#[test]
#[rustfmt::skip]
fn the_first_two_events_share_a_record_and_the_third_has_another() {
    let alert = |action, incident| json!({"type": "job.dead", "event_action": action, "dedup_key": incident, "at": TIME});
    let cloud_event = |kind, source| json!({"type": kind, "source": source, "subject": "7"});
    let s3 = |kind, key| json!({"detail-type": kind, "resources": ["arn:aws:s3:::photos"], "detail": {"object": {"key": key}}});
    let pipeline = |kind, execution| json!({"detail-type": kind, "resources": ["pipeline"], "detail": {"execution-id": execution}});
    let storage = |kind, name| json!({"message": {"attributes": {"eventType": kind, "bucketId": "photos", "objectId": name}}});
    let build = |status, id| json!({"message": {"attributes": {"status": status, "buildId": id}}});

    for (provider, bodies) in [
        ("cloudevents", [cloud_event("paid", "/shop"), cloud_event("shipped", "/shop"), cloud_event("paid", "/other")]),
        ("eventbridge", [s3("Object Created", "a"), s3("Object Tags Added", "a"), s3("Object Created", "b")]),
        ("eventbridge", [pipeline("Stage", "a"), pipeline("Action", "a"), pipeline("Stage", "b")]),
        ("google-pubsub", [storage("OBJECT_FINALIZE", "a"), storage("OBJECT_DELETE", "a"), storage("OBJECT_FINALIZE", "b")]),
        ("google-pubsub", [build("QUEUED", "a"), build("SUCCESS", "a"), build("QUEUED", "b")]),
        ("standard-webhooks", [alert("trigger", "a"), alert("resolve", "a"), alert("trigger", "b")]),
        ("supabase", [row("UPDATE", "public", "record"), row("DELETE", "public", "old_record"), row("UPDATE", "auth", "record")]),
    ] {
        let [first, related, other] = bodies.map(|body| record(provider, &body).name);
        assert_eq!(first, related, "{provider}");
        assert_ne!(first, other, "{provider}");
    }
}

#[test]
fn standard_webhooks_compare_versions_only_within_one_type_of_record() {
    for provider in ["standard-webhooks", "svix"] {
        let of_type = |event_type| {
            record(
                provider,
                &json!({"type": event_type, "timestamp": TIME, "data": {"id": 1}}),
            )
        };

        assert!(of_type("user.updated").version.is_some());
        assert_eq!(of_type("user.updated"), of_type("user.verified"));
        assert_ne!(
            of_type("user.updated").part,
            of_type("order.completed").part
        );
        assert_ne!(
            of_type("user_updated").part,
            of_type("order_completed").part
        );
    }
}

#[test]
fn all_states_of_a_google_channel_share_a_record() {
    let [sync, change, trash] = ["sync", "change", "trash"].map(|state| {
        let headers = [
            ("x-goog-channel-id", "c"),
            ("x-goog-resource-id", "r"),
            ("x-goog-resource-state", state),
        ];
        events("google-push", &headers, &json!(""))
            .remove(0)
            .record
            .unwrap()
            .name
    });

    assert_eq!([&sync, &trash], [&change, &change]);
}

#[test]
#[rustfmt::skip]
fn only_the_creation_and_deletion_of_the_record_have_a_stage() {
    let standard = |event_type| json!({"type": event_type, "data": {"id": 1}});
    let graph = |change| json!({"value": [{"changeType": change, "resourceData": {"id": "1"}}]});

    for (provider, body, stage) in [
        ("graph", graph("created"), Some(Stage::Created)),
        ("graph", graph("deleted"), Some(Stage::Deleted)),
        ("standard-webhooks", standard("user.created"), Some(Stage::Created)),
        ("standard-webhooks", standard("user.address.created"), None),
        ("standard-webhooks", standard("user.deleted"), Some(Stage::Deleted)),
        ("standard-webhooks", json!({"data": {"id": 1}}), None),
        ("supabase", row("INSERT", "public", "record"), Some(Stage::Created)),
        ("supabase", row("UPDATE", "public", "record"), None),
        ("supabase", row("DELETE", "public", "old_record"), Some(Stage::Deleted)),
    ] {
        assert_eq!(record(provider, &body).stage, stage, "{provider} {body}");
    }
}

#[test]
#[rustfmt::skip]
fn an_event_that_no_later_one_replaces_has_no_version() {
    for (provider, body) in [
        ("google-pubsub", json!({"message": {"orderingKey": "a", "publishTime": TIME}})),
        ("segment", json!([{"type": "track", "userId": "a", "timestamp": TIME}])),
        ("standard-webhooks", json!({"event_action": "trigger", "dedup_key": "a", "at": TIME})),
        ("supabase", json!({"metadata": {"name": "send-email", "time": TIME}, "user": {"id": "a"}})),
    ] {
        assert_eq!(record(provider, &body).version, None, "{provider}");
    }
}

#[test]
fn the_runs_of_an_eventbridge_schedule_are_independent() {
    let body = json!({"detail-type": "Scheduled Event", "resources": ["rule"]});

    assert_eq!(event("eventbridge", &body).record, None);
}

#[test]
fn own_senders_and_auth_hooks_await_the_response() {
    for provider in ["api", "cloudevents", "make", "token", "zapier"] {
        assert!(event(provider, &json!({})).awaits_response, "{provider}");
    }
    assert!(event("supabase", &json!({"user_id": "a"})).awaits_response);

    assert!(!event("supabase", &row("UPDATE", "public", "record")).awaits_response);
    assert!(!event("standard-webhooks", &json!({"data": {"id": 1}})).awaits_response);
}
