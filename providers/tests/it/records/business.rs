//! Tests the records of business applications.

use hookgate_providers::{Record, Stage};
use serde_json::{Value, json};

use crate::objects::events;

pub(super) const WITHOUT_RECORD: &[(&str, &str, &str)] = &[
    (
        "framer",
        "",
        "A submission has only one event, and its body has no id.",
    ),
    (
        "salesforce",
        "",
        "One XML message has the changes of up to 100 records.",
    ),
    (
        "tally",
        "FORM_RESPONSE",
        "The sample names only its form, whose submissions are independent.",
    ),
];

const TIME: &str = "2026-01-01T00:00:01Z";

fn record(provider: &str, headers: &[(&str, &str)], body: &Value) -> Record {
    let record = events(provider, headers, body).remove(0).record;
    record.unwrap_or_else(|| panic!("{provider} has no record in {body}"))
}

/// Each row has a provider, the stage of the first event, events of one record, and an event of another record. Only the
/// first event may be a creation.
#[rustfmt::skip]
fn histories() -> Vec<(&'static str, Option<Stage>, Value, Value)> {
    let created = Some(Stage::Created);
    let attio = |event: Value| json!({"events": [event]});
    let auth0 = |event_type: &str, object: Value| json!({"type": event_type, "data": {"object": object}});
    let greenhouse = |action: &str, payload: Value| json!({"action": action, "payload": payload});
    let intercom = |topic: &str, item: Value| json!({"topic": topic, "app_id": "a", "data": {"item": item}});
    let okta = |event_type: &str, actor: &str, target: Value| json!({"data": {"events": [{"eventType": event_type, "actor": {"id": actor}, "target": target}]}});
    let quickbooks = |event_type: &str| json!([{"type": event_type, "intuitaccountid": "9", "intuitentityid": "1"}]);
    let strava = |aspect: &str, id: u8| json!({"object_type": "activity", "aspect_type": aspect, "object_id": id, "owner_id": 9});
    let webflow = |trigger: &str, payload: Value| json!({"triggerType": trigger, "payload": payload});
    let xero = |event_type: &str, id: &str| json!({"events": [{"eventCategory": "INVOICE", "eventType": event_type, "tenantId": "t", "resourceId": id}]});
    let zendesk = |kind: &str, action: &str| json!({"type": format!("zen:event-type:{kind}.{action}"), "account_id": 9, "subject": format!("zen:{kind}:1"), "detail": {"id": 1}});

    vec![
        ("attio", created, json!([
            attio(json!({"event_type": "record.created", "id": {"workspace_id": "w", "object_id": "o", "record_id": "r"}})),
            attio(json!({"event_type": "note.created", "id": {"workspace_id": "w", "note_id": "n"}, "parent_object_id": "o", "parent_record_id": "r"})),
        ]), attio(json!({"event_type": "task.updated", "id": {"workspace_id": "w", "task_id": "t"}}))),
        ("auth0", created, json!([
            auth0("user.created", json!({"user_id": "u"})),
            auth0("organization.member.added", json!({"organization": {"id": "o"}, "user": {"user_id": "u"}})),
        ]), auth0("organization.member.added", json!({"organization": {"id": "o"}, "user": {"user_id": "v"}}))),
        ("calcom", None, json!([
            {"triggerEvent": "BOOKING_REQUESTED", "payload": {"uid": "b"}},
            {"triggerEvent": "BOOKING_CREATED", "payload": {"uid": "b"}},
            {"triggerEvent": "MEETING_ENDED", "uid": "b"},
        ]), json!({"triggerEvent": "MEETING_ENDED", "uid": "c"})),
        ("chatwoot", created, json!([
            {"event": "conversation_created", "id": 1},
            {"event": "message_created", "id": 7, "conversation": {"id": 1}},
        ]), json!({"event": "contact_updated", "id": 1})),
        ("clerk", created, json!([
            {"type": "subscription.created", "data": {"id": "s"}},
            {"type": "subscriptionItem.active", "data": {"id": "i", "subscription_id": "s"}},
        ]), json!({"type": "subscription.updated", "data": {"id": "t"}})),
        ("favro", created, json!([
            {"action": "created", "card": {"cardCommonId": "c", "cardId": "1"}},
            {"action": "created", "comment": {"cardCommonId": "c"}},
        ]), json!({"action": "updated", "card": {"cardCommonId": "d", "cardId": "2"}})),
        ("freshchat", None, json!([
            {"action": "message_create", "data": {"message": {"conversation_id": "c"}}},
            {"action": "conversation_resolution", "actor": {"actor_id": "a"}, "data": {"resolve": {"conversation": {"conversation_id": "c"}}}},
        ]), json!({"action": "conversation_resolution", "actor": {"actor_id": "a"}, "data": {"resolve": {"conversation": {"conversation_id": "d"}}}})),
        ("ghost", created, json!([
            {"event": "tag.added", "tag": {"current": {"id": "1"}}},
            {"event": "tag.deleted", "tag": {"current": {}, "previous": {"id": "1"}}},
        ]), json!({"post": {"current": {"id": "1"}}})),
        ("gohighlevel", None, json!([
            {"type": "INSTALL", "appId": "a", "companyId": "c", "locationId": "1"},
            {"type": "UNINSTALL", "appId": "a", "locationId": "1"},
        ]), json!({"type": "UNINSTALL", "appId": "a", "locationId": "2"})),
        ("greenhouse", created, json!([
            greenhouse("new_candidate_application", json!({"application": {"id": 1}})),
            greenhouse("offer_created", json!({"offer": {"id": 7, "application_id": 1}})),
            greenhouse("offer_updated", json!({"id": 7, "application_id": 1})),
        ]), greenhouse("job_post_updated", json!({"id": 7, "job_id": 1}))),
        ("intercom", created, json!([
            intercom("conversation.user.created", json!({"id": "1"})),
            intercom("conversation.admin.closed", json!({"id": "1"})),
            intercom("conversation_part.tag.created", json!({"conversation": {"id": "1"}})),
            intercom("conversation.contact.attached", json!({"conversation": {"model": {"id": 1}}, "contact": {"id": "c"}})),
            intercom("conversation.deleted", json!({"conversation_id": "1"})),
        ]), intercom("contact.user.tag.created", json!({"contact": {"id": "c"}}))),
        ("intercom", created, json!([
            intercom("ticket.created", json!({"id": "1"})),
            intercom("ticket.note.created", json!({"ticket": {"id": "1"}})),
            intercom("ticket.state.updated", json!({"id": "1"})),
        ]), intercom("conversation.user.replied", json!({"id": "1"}))),
        ("notion", created, json!([
            {"type": "page.created", "entity": {"id": "p"}},
            {"type": "comment.created", "entity": {"id": "c"}, "data": {"page_id": "p"}},
        ]), json!({"type": "page.moved", "entity": {"id": "q"}})),
        ("okta", created, json!([
            okta("user.lifecycle.create", "admin", json!([{"type": "User", "id": "u"}])),
            okta("user.authentication.sso", "u", json!([{"type": "AppInstance", "id": "app"}])),
        ]), okta("user.authentication.sso", "v", json!([{"type": "AppInstance", "id": "app"}]))),
        ("onfido", None, json!([
            {"payload": {"resource_type": "workflow_task", "action": "workflow_task.started", "object": {"id": "photo", "workflow_run_id": "r"}}},
            {"payload": {"resource_type": "workflow_run", "action": "workflow_run.completed", "object": {"id": "r"}}},
        ]), json!({"payload": {"resource_type": "workflow_task", "action": "workflow_task.started", "object": {"id": "photo", "workflow_run_id": "s"}}})),
        ("pipedrive", created, json!([
            {"meta": {"action": "create", "entity": "deal", "entity_id": "1", "company_id": "9"}},
            {"meta": {"action": "create", "entity": "deal_product", "entity_id": "7", "company_id": "9"}, "data": {"deal_id": 1}},
        ]), json!({"meta": {"action": "change", "entity": "deal", "entity_id": "1", "company_id": "8"}})),
        ("quickbooks", created, json!([quickbooks("qbo.invoice.created.v1"), quickbooks("qbo.invoice.emailed.v1")]), quickbooks("qbo.customer.updated.v1")),
        ("strava", created, json!([strava("create", 1), strava("update", 1), strava("delete", 1)]), strava("update", 2)),
        ("surveymonkey", created, json!([
            {"event_type": "response_created", "object_id": "1"},
            {"event_type": "response_completed", "object_id": "1"},
        ]), json!({"event_type": "collector_updated", "object_id": "1"})),
        ("survicate", None, json!([
            {"event": {"questionAnswered": {"responseUuid": "r"}}},
            {"event": {"surveyCompleted": {"responseUuid": "r"}}},
        ]), json!({"event": {"surveyCompleted": {"responseUuid": "s"}}})),
        ("tally", None, json!([{"data": {"formId": "f", "submissionId": "1"}}]), json!({"data": {"formId": "f", "submissionId": "2"}})),
        ("webflow", created, json!([
            webflow("page_created", json!({"siteId": "s", "pageId": "p"})),
            webflow("page_deleted", json!({"siteId": "s", "pageId": "p"})),
        ]), webflow("page_created", json!({"siteId": "s", "pageId": "q"}))),
        ("webflow", None, json!([webflow("form_submission", json!({"formElementId": "f", "id": "1"}))]), webflow("form_submission", json!({"formElementId": "f", "id": "2"}))),
        ("workos", created, json!([
            {"event": "dsync.user.created", "data": {"object": "directory_user", "id": "u"}},
            {"event": "dsync.group.user_added", "data": {"group": {"id": "g"}, "user": {"id": "u"}}},
        ]), json!({"event": "dsync.group.user_added", "data": {"group": {"id": "g"}, "user": {"id": "v"}}})),
        ("xero", created, json!([xero("CREATE", "1"), xero("UPDATE", "1")]), xero("UPDATE", "2")),
        ("zendesk", created, json!([zendesk("ticket", "created"), zendesk("ticket", "comment_added"), zendesk("ticket", "status_changed")]), zendesk("user", "created")),
        ("zendesk", created, json!([zendesk("user", "created"), zendesk("user", "identity_created")]), zendesk("organization", "created")),
    ]
}

#[test]
fn the_events_of_a_record_share_a_name_and_only_the_first_creates_it() {
    for (provider, stage, history, other) in histories() {
        let (first, later) = history.as_array().unwrap().split_first().unwrap();
        let first = record(provider, &[], first);
        assert_eq!(first.stage, stage, "{provider}: {history}");

        for body in later {
            let later = record(provider, &[], body);
            assert_eq!(later.name, first.name, "{provider}: {body}");
            assert_ne!(later.stage, Some(Stage::Created), "{provider}: {body}");
        }
        assert_ne!(
            record(provider, &[], &other).name,
            first.name,
            "{provider}: {other}"
        );
    }
}

#[test]
fn a_hubspot_contact_is_one_record_whose_properties_and_associations_are_parts() {
    let events_of = |kind: &str, type_id: Value| {
        let common = json!({"portalId": 9, "occurredAt": 1, "objectTypeId": type_id});
        let association = |is_primary: bool| json!({"fromObjectId": 1, "toObjectId": 2, "associationType": "CONTACT_TO_COMPANY", "isPrimaryAssociation": is_primary});
        [
            ("creation", json!({"objectId": 1})),
            (
                "propertyChange",
                json!({"objectId": 1, "propertyName": "email"}),
            ),
            (
                "propertyChange",
                json!({"objectId": 1, "propertyName": "phone"}),
            ),
            ("associationChange", association(false)),
            ("associationChange", association(true)),
        ]
        .map(|(action, mut event)| {
            event["subscriptionType"] = json!(format!("{kind}.{action}"));
            event
                .as_object_mut()
                .unwrap()
                .extend(common.as_object().unwrap().clone());
            record("hubspot", &[], &json!([event]))
        })
    };

    for (contact, deal) in [
        (
            events_of("contact", Value::Null),
            events_of("deal", Value::Null),
        ),
        (
            events_of("object", json!("0-1")),
            events_of("object", json!("0-3")),
        ),
    ] {
        assert_eq!(contact[0].stage, Some(Stage::Created));
        assert_ne!(contact[0].name, deal[0].name);

        for (index, event) in contact.iter().enumerate().skip(1) {
            assert_eq!((&event.name, event.stage), (&contact[0].name, None));
            assert!(
                contact[..index]
                    .iter()
                    .all(|earlier| earlier.part != event.part),
                "{event:?}"
            );
        }
    }
}

#[test]
fn a_help_scout_conversation_and_a_customer_with_its_id_are_different_records() {
    let [created, closed, customer] =
        ["convo.created", "convo.status", "customer.updated"].map(|event_type| {
            record(
                "helpscout",
                &[("x-helpscout-event", event_type)],
                &json!({"id": 1}),
            )
        });

    assert_eq!(created.stage, Some(Stage::Created));
    assert_eq!(created.name, closed.name);
    assert_ne!(created.name, customer.name);
}

#[test]
fn a_sanity_header_says_whether_a_document_is_created_or_deleted() {
    let stages = ["create", "update", "delete"].map(|operation| {
        record(
            "sanity",
            &[("sanity-operation", operation)],
            &json!({"_id": "d"}),
        )
        .stage
    });

    assert_eq!(stages, [Some(Stage::Created), None, Some(Stage::Deleted)]);
}

#[test]
#[rustfmt::skip]
fn an_event_that_no_later_one_repeats_has_no_version() {
    for (provider, body) in [
        ("cronofy", json!({"notification": {"type": "change", "changes_since": TIME}, "channel": {"channel_id": "c"}})),
        ("figma", json!({"event_type": "FILE_COMMENT", "file_key": "f", "timestamp": TIME})),
        ("front-rule", json!({"type": "inbound", "conversation": {"id": "c"}, "emitted_at": 1})),
        ("intercom", json!({"topic": "conversation.user.replied", "data": {"item": {"id": "1", "updated_at": 1}}})),
        ("trello", json!({"action": {"type": "commentCard", "date": TIME, "data": {"card": {"id": "c"}}}})),
    ] {
        assert_eq!(record(provider, &[], &body).version, None, "{provider}");
    }
}
