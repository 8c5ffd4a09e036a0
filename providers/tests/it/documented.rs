//! Tests requests in the formats shown in the providers' documentation.

use hookgate_providers::{Event, IdNames, find};

use crate::facts::event;

fn json(name: &str, body: &str) -> Event {
    event(name, "a-secret-of-some-length", &[], body)
}

/// Whether two events have the same ordering key, so that they are processed one after the other.
fn in_one_lane(name: &str, first: &str, second: &str) -> bool {
    let (first, second) = (json(name, first), json(name, second));
    assert!(
        first.ordering_key.is_some() && first.dedup_key != second.dedup_key,
        "{name}"
    );
    first.ordering_key == second.ordering_key
}

/// <https://docs.slack.dev/apis/events-api/>
#[test]
fn slack_app_rate_limited_events_are_deduplicated_per_minute() {
    let limited = |minute: u32| {
        let body = format!(
            r#"{{"token":"t","type":"app_rate_limited","team_id":"T1","minute_rate_limited":{minute},"api_app_id":"A1"}}"#
        );
        json("slack", &body)
    };
    let (first, again, next) = (
        limited(1_518_467_820),
        limited(1_518_467_820),
        limited(1_518_467_880),
    );
    assert_eq!(first.event_type.as_deref(), Some("app_rate_limited"));
    assert!(
        first.dedup_key.is_some()
            && first.dedup_key == again.dedup_key
            && first.dedup_key != next.dedup_key
    );
}

/// <https://github.com/square/square-php-sdk/blob/master/src/Types/OrderUpdatedEventData.php>
#[test]
fn the_events_of_a_square_order_have_types_of_their_own_and_one_lane() {
    let order = |event: &str, kind: &str, id: &str| {
        format!(
            r#"{{"merchant_id":"M","type":"{event}","event_id":"{event}","created_at":"2020-04-16T23:14:26.359Z",
            "data":{{"type":"{kind}","id":"{id}","object":{{"{kind}":{{"order_id":"{id}","state":"OPEN","version":1}}}}}}}}"#
        )
    };
    let created = order("order.created", "order_created", "o1");
    assert!(in_one_lane(
        "square",
        &created,
        &order("order.updated", "order_updated", "o1")
    ));
    assert!(in_one_lane(
        "square",
        &created,
        &order(
            "order.fulfillment.updated",
            "order_fulfillment_updated",
            "o1"
        )
    ));
    assert!(!in_one_lane(
        "square",
        &created,
        &order("order.updated", "order_updated", "o2")
    ));
}

/// <https://zoom.github.io/rivet-javascript/types/Users.UserUpdatedEvent.html>
#[test]
fn zoom_user_call_and_meeting_events_have_dedup_and_ordering_keys() {
    let sent = |event: &str, object: &str, time: u64| {
        format!(
            r#"{{"event":"{event}","event_ts":{time},"payload":{{"account_id":"a","object":{{{object}}}}}}}"#
        )
    };
    for object in [
        r#""id":"u1""#,
        r#""call_id":"c1""#,
        r#""uuid":"m1==","id":"7""#,
    ] {
        let (first, again) = (
            json("zoom", &sent("x", object, 1)),
            json("zoom", &sent("x", object, 1)),
        );
        assert!(
            first.dedup_key.is_some() && first.dedup_key == again.dedup_key,
            "{object}"
        );
        assert!(
            in_one_lane("zoom", &sent("x", object, 1), &sent("y", object, 2)),
            "{object}"
        );
    }
    assert!(!in_one_lane(
        "zoom",
        &sent("x", r#""id":"u1""#, 1),
        &sent("x", r#""id":"u2""#, 1)
    ));
}

/// <https://developers.hubspot.com/changelog/public-beta-generic-webhook-subscriptions>
#[test]
fn a_contact_and_a_company_with_one_id_in_hubspot_have_lanes_of_their_own() {
    let sent = |kind: &str, event: u32| {
        format!(
            r#"[{{"eventId":{event},"subscriptionId":7,"portalId":44,"occurredAt":1764500000123,
            "subscriptionType":"object.propertyChange","attemptNumber":0,"objectId":9,"objectTypeId":"{kind}"}}]"#
        )
    };
    assert!(in_one_lane("hubspot", &sent("0-1", 1), &sent("0-1", 2)));
    assert!(!in_one_lane("hubspot", &sent("0-1", 1), &sent("0-2", 2)));
}

/// <https://developers.hubspot.com/changelog/new-subscription-types-for-webhooks>
#[test]
fn a_changed_association_in_hubspot_is_recognised_and_is_about_its_first_object() {
    let changed = |event: u32, attempt: u32| {
        format!(
            r#"[{{"eventId":{event},"portalId":44,"occurredAt":1764500000123,"subscriptionType":"deal.associationChange",
            "attemptNumber":{attempt},"associationType":"DEAL_TO_LINE_ITEM","fromObjectId":9,"toObjectId":5,
            "associationRemoved":false}}]"#
        )
    };
    let (first, again) = (
        json("hubspot", &changed(1, 0)),
        json("hubspot", &changed(1, 1)),
    );
    assert!(first.dedup_key.is_some() && first.dedup_key == again.dedup_key);
    assert_eq!(first.fingerprint, again.fingerprint);
    assert_eq!(first.ordering_key.as_deref(), Some("44/9"));
    assert!(in_one_lane("hubspot", &changed(1, 0), &changed(2, 0)));
}

/// <https://docs.discord.com/developers/events/webhook-events>
#[test]
fn the_events_of_a_discord_entitlement_have_one_lane() {
    let secret = crate::signed::secret_for(find("discord").unwrap(), "right").unwrap();
    let entitlement = |kind: &str, time: &str| {
        let body = format!(
            r#"{{"version":1,"application_id":"1","type":1,"event":{{"type":"{kind}","timestamp":"{time}",
            "data":{{"id":"12","sku_id":"34","user_id":"56","type":4,"deleted":false}}}}}}"#
        );
        event("discord", &secret, &[], &body)
    };
    let created = entitlement("ENTITLEMENT_CREATE", "2024-10-18T18:41:21.109604");
    let updated = entitlement("ENTITLEMENT_UPDATE", "2024-10-18T18:41:22.109604");
    assert_eq!(
        (
            created.ordering_key.as_deref(),
            updated.ordering_key.as_deref()
        ),
        (Some("12"), Some("12"))
    );
    assert!(created.version < updated.version);
}

/// <https://developers.intercom.com/docs/references/webhooks/webhook-models>
#[test]
fn intercom_tag_event_is_ordered_by_its_contact() {
    let tagged = |topic: &str, id: &str| {
        format!(
            r#"{{"type":"notification_event","id":"{id}","topic":"{topic}","created_at":1392731331,"delivery_attempts":1,
            "data":{{"item":{{"type":"contact_tag","tag":{{"type":"tag","id":"1287"}},"contact":{{"type":"contact","id":"c1"}}}}}}}}"#
        )
    };
    let (created, deleted) = (
        tagged("contact.user.tag.created", "notif_1"),
        tagged("contact.user.tag.deleted", "notif_2"),
    );
    assert!(in_one_lane("intercom", &created, &deleted));
    assert_eq!(find("intercom").unwrap().reply.status, 200);
}

/// <https://github.com/MicrosoftDocs/azure-devops-docs/blob/main/docs/service-hooks/events.md>
#[test]
fn azure_devops_events_are_ordered_by_work_item_pull_request_or_ref() {
    let sent = |id: u32, resource: &str| {
        let body = format!(
            r#"{{"subscriptionId":"s","notificationId":{id},"eventType":"x","resource":{{{resource}}}}}"#
        );
        event("azure-devops", "user:password", &[], &body).ordering_key
    };
    let updated = |update: u32, item: u32| {
        sent(
            update,
            &format!(
                r#""id":{update},"workItemId":0,"rev":{update},"revision":{{"id":{item},"rev":{update}}}"#
            ),
        )
    };
    assert_eq!(sent(1, r#""id":5,"rev":1"#), updated(2, 5), "its creation");
    assert_eq!(updated(2, 5), updated(3, 5));
    assert_ne!(updated(2, 5), updated(2, 6));
    assert_eq!(
        sent(1, r#""repository":{"id":"r"},"pullRequestId":7"#).as_deref(),
        Some("r/7")
    );
    let push = r#""refUpdates":[{"name":"refs/heads/main"}],"repository":{"id":"r"},"pushId":14"#;
    assert_eq!(sent(1, push).as_deref(), Some("r/refs/heads/main"));
}

/// <https://developers.webflow.com/data/reference/all-events>
#[test]
fn webflow_events_are_ordered_by_order_id_or_item_id() {
    let order = |kind: &str, status: &str| {
        format!(
            r#"{{"triggerType":"{kind}","payload":{{"orderId":"dfa-3f1","status":"{status}","comment":""}}}}"#
        )
    };
    let created = order("ecomm_new_order", "unfulfilled");
    assert!(in_one_lane(
        "webflow",
        &created,
        &order("ecomm_order_changed", "fulfilled")
    ));
    assert_eq!(
        json("webflow", &created).dedup_key,
        json("webflow", &created).dedup_key
    );
    let item = |id: &str| {
        format!(
            r#"{{"triggerType":"collection_item_changed","payload":{{"id":"{id}","siteId":"s","collectionId":"c",
            "lastUpdated":"2023-03-27T22:26:40.926Z"}}}}"#
        )
    };
    assert!(!in_one_lane("webflow", &item("1"), &item("2")));
}

/// <https://github.com/PaystackOSS/doc-code-snippets/tree/main/src/doc/payments/webhooks/events>
#[test]
fn a_paystack_transfer_is_recognised_and_a_refund_follows_its_payment() {
    let transfer = |event: &str| {
        format!(
            r#"{{"event":"{event}","data":{{"amount":100000,"id":860703114,"reference":"ACV_9","transfer_code":"TRF_v5",
            "transferred_at":null,"updatedAt":"2025-08-04T10:32:40.000Z"}}}}"#
        )
    };
    assert!(in_one_lane(
        "paystack",
        &transfer("transfer.success"),
        &transfer("transfer.reversed")
    ));
    let (first, again) = (
        json("paystack", &transfer("transfer.success")),
        json("paystack", &transfer("transfer.success")),
    );
    assert!(first.dedup_key.is_some() && first.dedup_key == again.dedup_key);
    let charge = r#"{"event":"charge.success","data":{"reference":"tvun","paid_at":"2025-08-04T10:32:40.000Z"}}"#;
    let refund = r#"{"event":"refund.processing","data":{"transaction_reference":"tvun","refund_reference":null}}"#;
    assert!(in_one_lane("paystack", charge, refund));
    assert_eq!(
        json("paystack", refund).dedup_key,
        None,
        "two refunds can look the same"
    );
}

/// <https://github.com/PagerDuty/developer-docs/blob/main/docs/webhooks/02-Behavior.md>
#[test]
fn pagerduty_note_is_ordered_by_its_incident() {
    let sent = |data: &str| {
        json(
            "pagerduty",
            &format!(r#"{{"event":{{"id":"1","event_type":"x","data":{{{data}}}}}}}"#),
        )
        .ordering_key
    };
    let note = r#""id":"P2LA89X","type":"incident_note","incident":{"id":"PGR0VU2","type":"incident_reference"}"#;
    assert_eq!(sent(note).as_deref(), Some("PGR0VU2"));
    assert_eq!(sent(note), sent(r#""id":"PGR0VU2","type":"incident""#));
}

/// Checks `retry_horizon` against each provider's documented retry period, in hours. Slack's period applies if its
/// Delayed Events setting is on. Twilio's applies to its Event Streams product, and Intercom's after a 429 response.
/// For the other providers, the period is the sum of the documented retry delays.
#[test]
fn retry_horizon_covers_each_providers_documented_retry_period() {
    let last_retries = [
        ("slack", 24),
        ("twilio", 4),
        ("intercom", 2),
        ("hubspot", 24),
        ("mailgun", 8),
        ("bigcommerce", 49),
        ("paystack", 73),
        ("recurly", 73),
        ("dialpad", 5),
    ];
    for (name, hours) in last_retries {
        assert!(
            find(name).unwrap().retry_horizon.as_secs() >= hours * 3_600,
            "{name}"
        );
    }
}

/// Grafana events must have no version. A notification lists a group of alerts. The first alert's start time might seem
/// usable as the version, but it can decrease between notifications. With that time as the version, `order = "latest"`
/// would drop newer events as stale.
#[test]
fn a_grafana_group_does_not_get_older_when_its_first_alert_leaves() {
    let (old, new) = (
        r#"{"startsAt":"2026-03-01T08:00:00Z"}"#,
        r#"{"startsAt":"2026-03-01T09:00:00Z"}"#,
    );
    let firing = json(
        "grafana",
        &format!(r#"{{"status":"firing","groupKey":"g","alerts":[{new},{old}]}}"#),
    );
    let resolved = json(
        "grafana",
        &format!(r#"{{"status":"resolved","groupKey":"g","alerts":[{old}]}}"#),
    );
    assert_eq!((firing.version, resolved.version), (None, None));
}

/// <https://clerk.com/docs/guides/development/webhooks/overview>
#[test]
fn a_deletion_in_clerk_is_newer_than_the_last_update() {
    let secret = "whsec_YS1zZWNyZXQtb2YtMjQtYnl0ZXMtLS0t";
    let version = |body| event("clerk", secret, &[], body).version.unwrap();
    let updated = r#"{"type":"user.updated","timestamp":1764500000200,"data":{"id":"u","updated_at":1764500000100}}"#;
    let deleted =
        r#"{"type":"user.deleted","timestamp":1764500000300,"data":{"id":"u","deleted":true}}"#;
    assert!(version(updated) < version(deleted));
}

/// <https://docs.strapi.io/cms/backend-customization/webhooks>
#[test]
fn a_deletion_in_strapi_is_newer_than_the_last_update_and_in_its_lane() {
    for (kind, model) in [("entry", r#""model":"post","#), ("media", "")] {
        let sent = |action: &str, time: &str| {
            let object = r#"{"id":7,"updatedAt":"2026-03-01T08:00:00.000Z"}"#;
            let body = format!(
                r#"{{"event":"{kind}.{action}","createdAt":"{time}",{model}"{kind}":{object}}}"#
            );
            json("strapi", &body)
        };
        let updated = sent("update", "2026-03-01T08:00:00.300Z");
        let deleted = sent("delete", "2026-03-01T08:00:01.000Z");
        assert!(
            updated.ordering_key.is_some() && updated.ordering_key == deleted.ordering_key,
            "{kind}"
        );
        assert!(updated.version < deleted.version, "{kind}");
    }
}

/// <https://mailchimp.com/developer/transactional/docs/webhooks/>
#[test]
fn mandrill_inbound_mail_retry_is_a_duplicate_unless_it_is_the_test_mail() {
    let key = |id: &str| {
        let mail = format!(
            r#"{{"event":"inbound","ts":1764500000,"msg":{{"headers":{{"Message-Id":"<{id}>"}}}}}}"#
        );
        let form = [("content-type", "application/x-www-form-urlencoded")];
        event(
            "mandrill",
            "secret",
            &form,
            &format!("mandrill_events=[{mail}]"),
        )
        .dedup_key
    };
    let (first, again, other) = (
        key("1@example.com"),
        key("1@example.com"),
        key("2@example.com"),
    );
    assert!(first.is_some() && first == again && first != other);
    assert_eq!(
        key("999.20130510192820.aaaaaaaaaaaaaa.aaaaaaaa@mail115.us4.mandrillapp.com"),
        None
    );
}

/// These providers document no retries, so an event that they send while hookgate is down may be lost. `hookgate check`
/// warns about that if `resends_automatically` is false.
#[test]
fn providers_without_documented_retries_are_not_expected_to_retry() {
    for name in [
        "bitbucket-server",
        "buildkite",
        "docker-hub",
        "huggingface",
        "netlify",
    ] {
        assert!(!find(name).unwrap().resends_automatically, "{name}");
    }
}

/// <https://github.com/hookdeck/webhook-skills/blob/main/skills/ashby-webhooks/references/overview.md>
#[test]
fn related_ashby_events_share_an_id_and_are_not_conflicts() {
    let sent = |action: &str| {
        json(
            "ashby",
            &format!(r#"{{"webhookActionId":"a-1","action":"{action}","data":{{}}}}"#),
        )
    };
    let (hire, again, update) = (
        sent("candidateHire"),
        sent("candidateHire"),
        sent("applicationUpdate"),
    );
    assert_eq!(find("ashby").unwrap().id_names, IdNames::Object);
    assert_ne!(hire.fingerprint, update.fingerprint);
    assert_eq!(hire, again);
    assert_eq!(
        hire.dedup_key.as_deref(),
        Some("a-1"),
        "stored receipts are found by this key"
    );
}

/// If `created_at` were the version, `order = "latest"` would skip all events of the older subscription as stale.
/// <https://dev.twitch.tv/docs/eventsub/handling-webhook-events/>
#[test]
fn the_age_of_a_twitch_subscription_does_not_order_its_events() {
    let sent = |kind: &str, created: &str| {
        let condition = r#""condition":{"broadcaster_user_id":"7"}"#;
        json(
            "twitch",
            &format!(
                r#"{{"subscription":{{"type":"{kind}",{condition},"created_at":"{created}"}}}}"#
            ),
        )
    };
    let offline = sent("stream.offline", "2026-03-01T08:00:01.634234626Z");
    let online = sent("stream.online", "2026-03-01T08:00:00.634234626Z");
    assert!(online.ordering_key.is_some() && online.ordering_key == offline.ordering_key);
    assert_eq!((offline.version, online.version), (None, None));
}

/// If `created` were the version, `order = "latest"` would skip a change to a room's older membership as stale.
/// <https://developer.webex.com/docs/api/v1/memberships/list-memberships>
#[test]
fn the_age_of_a_webex_membership_does_not_order_its_events() {
    let sent = |action: &str, id: &str, created: &str| {
        let data = format!(r#"{{"id":"{id}","roomId":"r","created":"{created}"}}"#);
        json(
            "webex",
            &format!(r#"{{"id":"wh1","resource":"memberships","event":"{action}","data":{data}}}"#),
        )
    };
    let joined = sent("created", "new", "2026-03-01T08:00:00.000Z");
    let left = sent("deleted", "old", "2025-03-01T08:00:00.000Z");
    assert!(joined.ordering_key.is_some() && joined.ordering_key == left.ordering_key);
    assert_eq!((joined.version, left.version), (None, None));
}

/// <https://www.twilio.com/docs/segment/connections/destinations/catalog/webhooks>
#[test]
fn segment_waits_five_seconds_for_a_response() {
    assert_eq!(find("segment").unwrap().ack_deadline.as_secs(), 5);
}

/// With these dates as versions, `order = "latest"` would skip a change to an older object as stale.
#[test]
fn chatwoot_and_fitbit_dates_describe_the_object_and_are_not_versions() {
    let resolved = json(
        "chatwoot",
        r#"{"event":"conversation_status_changed","id":7,"created_at":1772352000}"#,
    );
    let synced = json(
        "fitbit",
        r#"[{"collectionType":"sleep","ownerId":"u","date":"2026-03-01T00:00:00Z"}]"#,
    );
    assert!(resolved.ordering_key.is_some() && synced.ordering_key.is_some());
    assert_eq!((resolved.version, synced.version), (None, None));
}
