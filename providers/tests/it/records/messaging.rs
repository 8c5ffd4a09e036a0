//! Tests the records of email, chat, text messages and calls.

use hookgate_providers::{Event, Record, Stage};
use serde_json::Value;

use crate::objects::events;

pub(super) const WITHOUT_RECORD: &[(&str, &str, &str)] = &[
    ("discord", "2", "an interaction is answered on its own"),
    ("linkedin", "COMMENT", "the sample names no post"),
    ("novu-bridge", "", "a request asks for one step's result"),
    ("novu-webhook", "push", "a notification is sent once"),
    (
        "salesforce-mc-ens",
        "TransactionalSendEvents.EmailSent",
        "the sample names no message",
    ),
    ("slack", "/deploy", "a command is answered on its own"),
    (
        "slack",
        "block_actions",
        "an interaction is answered on its own",
    ),
    ("twitch", "channel.follow", "the sample names no viewer"),
];

/// Each entry has the events of one record. `@` stands for the record's id.
#[rustfmt::skip]
const RELATED: &[(&str, &[&str])] = &[
    ("aircall", &[
        r#"{"event":"call.created","data":{"id":@}}"#,
        r#"{"event":"call.tagged","data":{"id":@}}"#,
    ]),
    ("brevo", &[
        r#"{"event":"request","message-id":"a/b","email":"@"}"#,
        r#"{"event":"click","message-id":"a/b","email":"@"}"#,
    ]),
    ("daily", &[
        r#"{"type":"meeting.started","payload":{"room":"@"}}"#,
        r#"{"type":"recording.started","payload":{"room_name":"@"}}"#,
    ]),
    ("discord", &[
        r#"{"type":1,"event":{"type":"GAME_DIRECT_MESSAGE_CREATE","data":{"id":"8","channel_id":"@"}}}"#,
        r#"{"type":1,"event":{"type":"GAME_DIRECT_MESSAGE_CREATE","data":{"id":"9","channel_id":"@"}}}"#,
    ]),
    ("emailoctopus", &[
        r#"[{"type":"contact.created","list_id":"@","contact_id":"c"}]"#,
        r#"[{"type":"contact.opened","list_id":"@","contact_id":"c"}]"#,
    ]),
    ("linkedin", &[
        r#"{"action":"COMMENT","sourcePost":"@"}"#,
        r#"{"action":"LIKE","sourcePost":"@"}"#,
    ]),
    ("mailchimp", &["type=subscribe&data[list_id]=l&data[id]=m&data[email]=@", "type=cleaned&data[list_id]=l&data[email]=@", "type=upemail&data[list_id]=l&data[new_email]=@"]),
    ("mailersend", &[
        r#"{"type":"activity.sent","data":{"message_id":"m","email_id":"@"}}"#,
        r#"{"type":"activity.opened","data":{"email":{"id":"@"}}}"#,
    ]),
    ("mailgun", &[
        r#"{"event-data":{"event":"accepted","recipient":"@","message":{"headers":{"message-id":"m"}}}}"#,
        r#"{"event-data":{"event":"opened","recipient":"@","message":{"headers":{"message-id":"m"}}}}"#,
    ]),
    ("meta", &[
        r#"{"entry":[{"id":"p","changes":[{"field":"feed","value":{"post_id":"@"}}]}]}"#,
        r#"{"entry":[{"id":"p","changes":[{"field":"feed","value":{"post_id":"@","comment_id":"c"}}]}]}"#,
    ]),
    ("meta", &[
        r#"{"entry":[{"changes":[{"field":"messages","value":{"metadata":{"phone_number_id":"n"},"messages":[{"group_id":"@"}]}}]}]}"#,
        r#"{"entry":[{"changes":[{"field":"messages","value":{"metadata":{"phone_number_id":"n"},"contacts":[{"wa_id":"u"}],"statuses":[{"recipient_id":"@","recipient_participant_id":"u"}]}}]}]}"#,
    ]),
    ("meta-sha1", &[
        r#"{"entry":[{"id":"p","messaging":[{"sender":{"id":"@"}}]}]}"#,
        r#"{"entry":[{"id":"p","messaging":[{"sender":{"id":"p"},"recipient":{"id":"@"}}]}]}"#,
    ]),
    ("nylas", &[
        r#"{"type":"event.created","data":{"object":{"id":"e","grant_id":"@"}}}"#,
        r#"{"type":"event.deleted","data":{"object":{"id":"e","grant_id":"@"}}}"#,
    ]),
    ("plivo-v2", &["MessageUUID=a&To=9&From=@", "MessageUUID=b&To=9&From=@"]),
    ("postmark", &[
        r#"{"RecordType":"SubscriptionChange","MessageID":"m","ServerID":1,"MessageStream":"s","Recipient":"@"}"#,
        r#"{"RecordType":"SubscriptionChange","ServerID":1,"MessageStream":"s","Recipient":"@"}"#,
    ]),
    ("resend", &[
        r#"{"type":"email.sent","data":{"email_id":"@"}}"#,
        r#"{"type":"email.bounced","data":{"email_id":"@"}}"#,
        r#"{"type":"email.opened","data":{"email_id":"@"}}"#,
    ]),
    ("resend", &[
        r#"{"type":"inbox.email.sent","data":{"inbox_id":"i","thread_id":"@","email_id":"e"}}"#,
        r#"{"type":"inbox.thread.assigned","data":{"inbox_id":"i","thread_id":"@"}}"#,
    ]),
    ("retell", &[
        r#"{"event":"chat_started","chat":{"chat_id":"@"}}"#,
        r#"{"event":"chat_ended","chat":{"chat_id":"@"}}"#,
    ]),
    ("ringcentral", &[
        r#"{"subscriptionId":"a","body":{"telephonySessionId":"@"}}"#,
        r#"{"subscriptionId":"b","body":{"telephonySessionId":"@"}}"#,
    ]),
    ("salesforce-mc-ens", &[
        r#"[{"eventCategoryType":"TransactionalSendEvents.SmsSent","definitionKey":"d","info":{"messageKey":"@"}}]"#,
        r#"[{"eventCategoryType":"TransactionalSendEvents.SmsBounced","info":{"messageKey":"@"}}]"#,
    ]),
    ("sinch", &[
        r#"{"message":{"conversation_id":"@"}}"#,
        r#"{"project_id":"p","message_delivery_report":{"conversation_id":"@","message_id":"m"}}"#,
    ]),
    ("slack", &[
        r#"{"team_id":"T","event":{"type":"message","channel":"C","ts":"@"}}"#,
        r#"{"team_id":"T","event":{"type":"app_mention","channel":"C","ts":"8","thread_ts":"@"}}"#,
        r#"{"team_id":"T","event":{"type":"message","subtype":"message_changed","channel":"C","ts":"9","message":{"ts":"@"}}}"#,
        r#"{"team_id":"T","event":{"type":"message","subtype":"message_changed","channel":"C","ts":"9","message":{"ts":"8","thread_ts":"@"}}}"#,
        r#"{"team_id":"T","event":{"type":"message","subtype":"message_deleted","channel":"C","ts":"9","deleted_ts":"@"}}"#,
        r#"{"team_id":"T","event":{"type":"message","subtype":"message_deleted","channel":"C","ts":"9","deleted_ts":"8","previous_message":{"thread_ts":"@"}}}"#,
        r#"{"team_id":"T","event":{"type":"message_metadata_deleted","channel_id":"C","deleted_ts":"9","message_ts":"@"}}"#,
        r#"{"team_id":"T","event":{"type":"reaction_added","user":"U","reaction":"eyes","item":{"channel":"C","ts":"@"}}}"#,
    ]),
    ("slack", &[
        r#"{"team_id":"T","event":{"type":"member_joined_channel","channel":"C","user":"@"}}"#,
        r#"{"team_id":"T","event":{"type":"member_left_channel","channel":"C","user":"@"}}"#,
    ]),
    ("slack", &[
        r#"{"team_id":"T","event":{"type":"channel_created","channel":{"id":"@"}}}"#,
        r#"{"team_id":"T","event":{"type":"channel_archive","channel":"@"}}"#,
    ]),
    ("slack", &[
        r#"{"team_id":"T","event":{"type":"subteam_updated","subteam":{"id":"@"}}}"#,
        r#"{"team_id":"T","event":{"type":"subteam_members_changed","subteam_id":"@"}}"#,
    ]),
    ("telegram", &[
        r#"{"message":{"message_id":8,"chat":{"id":@}}}"#,
        r#"{"message":{"message_id":9,"chat":{"id":@}}}"#,
        r#"{"message_reaction":{"chat":{"id":@}}}"#,
    ]),
    ("twilio", &["SmsStatus=received&MessageSid=a&To=9&From=@", "SmsStatus=received&MessageSid=b&To=9&From=@"]),
    ("twilio", &["MessageStatus=sent&MessageSid=@", r#"[{"type":"com.twilio.messaging.message.delivered","data":{"messageSid":"@"}}]"#]),
    ("twilio", &["EventType=onConversationAdded&ConversationSid=@", "EventType=onMessageAdded&MessageSid=m&ConversationSid=@"]),
    ("twilio", &[
        "CallStatus=ringing&CallSid=@",
        r#"[{"type":"com.twilio.voice.status-callback.call.completed","data":{"sid":"@"}}]"#,
    ]),
    ("twitch", &[
        r#"{"subscription":{"type":"channel.ban"},"event":{"broadcaster_user_id":"b","user_id":"@"}}"#,
        r#"{"subscription":{"type":"channel.unban"},"event":{"broadcaster_user_id":"b","user_id":"@"}}"#,
    ]),
    ("vonage", &[
        r#"{"message_uuid":"a","message_type":"image","to":"9","from":"@"}"#,
        r#"{"message_uuid":"b","message_type":"text","to":"9","from":"@"}"#,
    ]),
    ("vonage-sms", &["type=text&messageId=a&to=9&msisdn=@", "type=unicode&messageId=b&to=9&msisdn=@"]),
    ("webex", &[
        r#"{"resource":"rooms","event":"created","data":{"id":"@"}}"#,
        r#"{"resource":"messages","event":"created","data":{"id":"m","roomId":"@"}}"#,
    ]),
    ("x-twitter", &[
        r#"{"for_user_id":"a","direct_message_events":[{"message_create":{"sender_id":"@"}}]}"#,
        r#"{"for_user_id":"a","direct_message_events":[{"message_create":{"sender_id":"a","target":{"recipient_id":"@"}}}]}"#,
    ]),
    ("zoom", &[
        r#"{"event":"meeting.updated","payload":{"object":{"id":@}}}"#,
        r#"{"event":"recording.completed","payload":{"object":{"id":"@","uuid":"u"}}}"#,
    ]),
];

fn event(provider: &str, body: &str) -> Event {
    let content_type = if body.starts_with(['{', '[']) {
        "application/json"
    } else {
        "application/x-www-form-urlencoded"
    };
    events(
        provider,
        &[("content-type", content_type)],
        &Value::from(body),
    )
    .remove(0)
}

fn record(provider: &str, body: &str) -> Record {
    let record = event(provider, body).record;
    assert!(record.is_some(), "{provider}: {body}");
    record.unwrap()
}

#[test]
fn related_events_share_a_record_and_others_do_not() {
    for (provider, bodies) in RELATED {
        let name = |body: &str, id| record(provider, &body.replace('@', id)).name;
        for body in *bodies {
            assert_eq!(name(body, "1"), name(bodies[0], "1"), "{provider}: {body}");
            assert_ne!(name(body, "1"), name(body, "2"), "{provider}: {body}");
        }
    }
}

#[test]
#[rustfmt::skip]
fn records_of_different_types_may_have_the_same_id() {
    for (provider, one, other) in [
        ("aircall", r#"{"event":"call.ended","data":{"id":1}}"#, r#"{"event":"user.opened","data":{"id":1}}"#),
        ("kit", r#"{"events":[{"data":{"subscriber":{"id":1}}}]}"#, r#"{"events":[{"data":{"broadcast":{"id":1}}}]}"#),
    ] {
        assert_ne!(record(provider, one).name, record(provider, other).name);
    }
}

#[test]
#[rustfmt::skip]
fn independent_events_do_not_share_their_accounts_lane() {
    for (provider, body) in [
        ("meta", r#"{"entry":[{"id":"p","changes":[{"field":"leadgen"}]}]}"#),
        ("ringcentral", r#"{"subscriptionId":"s","body":{}}"#),
        ("sinch", r#"{"project_id":"p","capability_notification":{}}"#),
        ("slack", r#"{"team_id":"T","event":{"type":"function_executed"}}"#),
        ("zoom", r#"{"event":"bot_notification","payload":{"account_id":"a"}}"#),
    ] {
        assert_eq!(event(provider, body).record, None, "{provider}");
    }
}

#[test]
#[rustfmt::skip]
fn only_a_records_own_creation_and_deletion_have_a_stage() {
    let (created, deleted) = (Some(Stage::Created), Some(Stage::Deleted));
    for (provider, stage, body) in [
        ("aircall", created, r#"{"event":"call.created","data":{"id":1}}"#),
        ("resend", created, r#"{"type":"contact.created","data":{"id":"c"}}"#),
        ("resend", deleted, r#"{"type":"contact.deleted","data":{"id":"c"}}"#),
        // A scheduled email has earlier events.
        ("resend", None, r#"{"type":"email.sent","data":{"email_id":"e"}}"#),
        ("retell", created, r#"{"event":"call_started","call":{"call_id":"c"}}"#),
        ("sinch", created, r#"{"contact_create_notification":{"contact":{"id":"c"}}}"#),
        ("slack", created, r#"{"team_id":"T","event":{"type":"team_join","user":{"id":"U"}}}"#),
        ("slack", created, r#"{"team_id":"T","event":{"type":"message","channel":"C","ts":"1"}}"#),
        ("slack", None, r#"{"team_id":"T","event":{"type":"message","channel":"C","ts":"2","thread_ts":"1"}}"#),
        ("webex", None, r#"{"resource":"messages","event":"created","data":{"id":"m","roomId":"r"}}"#),
    ] {
        assert_eq!(record(provider, body).stage, stage, "{provider}: {body}");
    }
}

#[test]
fn a_telegram_message_is_compared_only_with_its_edits() {
    let [message, edit, next] = [
        r#"{"message":{"message_id":8,"date":5,"chat":{"id":1}}}"#,
        r#"{"edited_message":{"message_id":8,"date":5,"edit_date":6,"chat":{"id":1}}}"#,
        r#"{"message":{"message_id":9,"date":5,"chat":{"id":1}}}"#,
    ]
    .map(|body| record("telegram", body));

    assert_eq!(message.part, edit.part);
    assert_eq!((message.version, edit.version), (Some(5), Some(6)));
    assert_ne!(message.part, next.part);
}

#[test]
fn an_emails_statuses_have_versions_but_its_clicks_do_not() {
    let resend = |event_type| {
        let body = r#"{"type":"@","created_at":"2026-01-01T00:00:00Z","data":{"email_id":"e"}}"#;
        record("resend", &body.replace('@', event_type))
    };

    assert_eq!(resend("email.sent").part, resend("email.bounced").part);
    assert!(resend("email.sent").version.is_some());
    assert_eq!(resend("email.clicked").version, None);
}

#[test]
#[rustfmt::skip]
fn an_event_awaits_a_response_only_if_its_sender_uses_it() {
    for (provider, awaits, body) in [
        ("discord", true, r#"{"type":3}"#),
        ("discord", false, r#"{"type":1,"event":{"type":"ENTITLEMENT_CREATE"}}"#),
        ("plivo-v2", false, "Status=sent&To=1&From=2"),
        ("plivo-v3", true, "Event=StartApp"),
        ("plivo-v3", false, "Event=Hangup"),
        ("retell", true, r#"{"name":"book","args":{},"call":{"call_id":"c"}}"#),
        ("slack", true, "command=/deploy"),
        ("slack", true, r#"payload={"type":"view_submission"}"#),
        ("slack", false, r#"{"type":"event_callback","event":{"type":"member_joined_channel"}}"#),
        ("telegram", false, r#"{"message":{"chat":{"id":1}}}"#),
        ("twilio", true, "SmsStatus=received"),
        ("twilio", true, "CallStatus=ringing"),
        ("twilio", true, "EventType=onMessageAdd"),
        ("twilio", false, "CallStatus=ringing&CallbackSource=call-progress-events"),
        ("twilio", false, "SmsStatus=delivered"),
        ("vapi", true, r#"{"message":{"type":"tool-calls"}}"#),
        ("vapi", false, r#"{"message":{"type":"status-update"}}"#),
        ("vonage", true, r#"{"conversation_uuid":"c"}"#),
        ("vonage", false, r#"{"conversation_uuid":"c","status":"completed"}"#),
    ] {
        assert_eq!(event(provider, body).awaits_response, awaits, "{provider}: {body}");
    }
}
