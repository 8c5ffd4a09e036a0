//! Tests which record each event is about. The tests in this file cover the whole catalogue.

mod business;
mod development;
mod generic;
mod messaging;
mod payments;

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hookgate_providers::{ALL, Event, Headers, OneOrMore, Overrides, Provider, Sample, Stage};

use crate::samples::claimed_events;
use crate::signed::{ID, NOW};
use crate::{object_versions, schemas};

/// The providers for which no event has a record, unless the source sets an ordering key.
#[rustfmt::skip]
const PROVIDERS_WITHOUT_RECORDS: &[&str] = &[
    "alchemy", "api", "aws-sns", "braintree", "deepgram", "framer", "novu-bridge", "novu-webhook", "quicknode", "salesforce",
    "token", "websub", "wix",
];

/// The samples whose record is not `{{object}}`: the provider, the event type and the text that is the record's id.
#[rustfmt::skip]
const RECORD_IDS: &[(&str, &str, &str)] = &[
    ("aircall", "call.ended", "{{id}}"),
    ("assemblyai", "completed", "{{id}}"),
    ("assemblyai", "error", "{{id}}"),
    ("docusign", "envelope-completed", "{{id}}"),
    ("docusign", "envelope-sent", "{{id}}"),
    ("docusign", "recipient-completed", "{{id}}"),
    ("gitlab", "note", "7"),
    ("gong", "", "{{id}}"),
    ("google-push", "exists", "{{id}}"),
    ("jotform", "submission", "{{id}}"),
    ("linear", "Comment.create", "2174add1"),
    ("mailchimp", "subscribe", "ada%40example.com"),
    ("mailchimp", "unsubscribe", "ada%40example.com"),
    ("mandrill", "send", "{{id}}"),
    ("moralis", "transfers", "{{id}}"),
    ("notion", "comment.created", "0ef104cd-118"),
    ("oura", "sleep.update", "{{id}}"),
    ("plivo-v2", "delivered", "{{id}}"),
    ("plivo-v3", "Hangup", "{{id}}"),
    ("postmark", "Inbound", "{{id}}"),
    ("razorpay", "refund.processed", "pay_118"),
    ("shopify", "customers/data_request", "7301155226866"),
    ("shopify", "customers/redact", "7301155226866"),
    ("shopify", "refunds/create", "5823019417842"),
    ("shopify", "shop/redact", "690933842"),
    ("sinch-application", "dice", "{{id}}"),
    ("slack", "app_mention", "{{now}}.000300"),
    ("slack", "message", "{{now}}.000200"),
    ("square", "refund.created", "KkAkhdMsgzn59SM8A89WgKwekxLZY"),
    ("strava", "activity.create", "{{id}}"),
    ("stripe", "charge.dispute.closed", "ch_3QhGate7Yk2Nn5"),
    ("stripe", "charge.dispute.created", "ch_3QhGate7Yk2Nn5"),
    ("twilio", "received", "15550100199"),
    ("vonage", "delivered", "{{id}}"),
    ("vonage-sms", "delivered", "{{id}}"),
    ("webflow", "form_submission", "{{id}}"),
    ("x-twitter", "tweet_create_events", "{{id}}"),
    ("zoom", "meeting.ended", "1234567890"),
    ("zoom", "meeting.started", "1234567890"),
    ("zoom", "recording.completed", "1234567890"),
];

/// The event types that look like the creation of their record, but are not: the provider, the type and the reason.
#[rustfmt::skip]
const NOT_CREATIONS: &[(&str, &str, &str)] = &[
    ("azure-event-grid", "Microsoft.Storage.BlobCreated", "it is also sent when a blob is overwritten"),
    ("calcom", "BOOKING_CREATED", "it can follow `BOOKING_REQUESTED`"),
    ("chargebee", "hierarchy_created", "the record is a customer who already exists"),
    ("chargebee", "subscription_entitlements_created", "the record is the subscription"),
    ("chargebee", "voucher_create_failed", "it reports a failure"),
    ("clerk", "session.created", "it may follow `session.pending`"),
    ("freshchat", "message_create", "the record is the conversation"),
    ("github", "check_run.created", "a run can be created with any status, and its status gives the rank"),
    ("github", "create", "a branch can be created many times, and its first push is sent at the same time"),
    ("github", "custom_property.created", "the id is a name that can be used again"),
    ("github", "release.created", "it can be sent together with `release.published`, with the same state"),
    ("github", "secret_scanning_alert_location.created", "the record is the alert"),
    ("github", "star.created", "a user can star a repository many times"),
    ("mailgun", "opened", "the recipient has opened the email"),
    ("netlify", "deploy_created", "it is sent when the deploy has succeeded"),
    ("resend", "email.opened", "the recipient has opened the email"),
    ("savvycal", "event.created", "it is not known whether it comes before `event.requested`"),
    ("shopify", "subscription_billing_cycle_edits/create", "the record is the billing cycle"),
    ("slack", "app_home_opened", "a user has opened a tab"),
    ("stripe", "v1.charge.balance_transaction_created", "the record is the charge"),
    ("supabase", "before-user-created", "it asks for permission, and the user may never exist"),
];

/// Test events that share an id, although they are about different objects: the provider, the object and the reason.
#[rustfmt::skip]
const REUSED_IDS: &[(&str, &str, &str)] = &[
    ("gitlab", "emoji/1", "the outlines give the id 1 to reactions on different parents"),
    ("gitlab", "note/1", "the outlines give the id 1 to comments on different parents"),
    ("twilio", "message/SM00000000000000000000000007yk2nn5", "the samples give one id to an incoming and an outgoing message"),
];

/// Dialpad's sample is only a placeholder for a signed token. These are the claims of such a token.
const DIALPAD_CLAIMS: &str =
    r#"{"call_id":"{{object}}","state":"hangup","event_timestamp":{{now}}000}"#;

fn samples() -> impl Iterator<Item = (&'static Provider, &'static Sample)> {
    ALL.iter()
        .flat_map(|provider| provider.samples.iter().map(|sample| (*provider, sample)))
}

fn render(
    provider: &Provider,
    sample: &Sample,
    object: &str,
    id: &str,
    now: i64,
) -> (Headers, Vec<u8>) {
    if provider.name != "dialpad" {
        return sample.render_for(object, id, now);
    }

    let (headers, claims) = Sample {
        body: DIALPAD_CLAIMS,
        ..*sample
    }
    .render_for(object, id, now);
    let parts: [&[u8]; 3] = [br#"{"alg":"HS256"}"#, &claims, b"signature"];
    let token = parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    (headers, token.into_bytes())
}

/// The record's name for each event of a sample.
fn record_names(
    provider: &Provider,
    sample: &Sample,
    object: &str,
    id: &str,
    now: i64,
) -> Vec<Option<String>> {
    let (headers, body) = render(provider, sample, object, id, now);
    let events = claimed_events(provider, &headers, &body).into_iter();
    events
        .map(|event| event.record.map(|record| record.name))
        .collect()
}

/// Returns the sample with `{{object}}` in the place of `record_id`.
fn with_record_as_object(sample: &Sample, record_id: &'static str) -> Sample {
    let rewrite = |template: &str| -> &'static str {
        template
            .replace("{{object}}", sample.object)
            .replace(record_id, "{{object}}")
            .leak()
    };
    let headers = sample
        .headers
        .iter()
        .map(|(name, value)| (*name, rewrite(value)));
    Sample {
        headers: headers.collect::<Vec<_>>().leak(),
        body: rewrite(sample.body),
        object: "118",
        ..*sample
    }
}

/// The provider, the headers and the body of every sample, and of every event type in the providers' schemas.
fn all_requests() -> Vec<(&'static Provider, Headers, Vec<u8>)> {
    let of_samples = samples().map(|(provider, sample)| {
        let (headers, body) = render(provider, sample, sample.object, ID, NOW);
        (provider, headers, body)
    });
    of_samples.chain(schemas::requests_of_outlines()).collect()
}

fn events_of(requests: Vec<(&'static Provider, Headers, Vec<u8>)>) -> Vec<(String, Event)> {
    let mut all = Vec::new();
    for (provider, headers, body) in requests {
        let events = claimed_events(provider, &headers, &body).into_iter();
        all.extend(events.map(|event| (provider.name.to_owned(), event)));
    }
    all
}

/// Fails unless `list` has exactly the entries in `found`, apart from its last column.
#[track_caller]
fn assert_listed(found: &BTreeSet<(&str, &str)>, list: &[(&str, &str, &str)], list_name: &str) {
    let listed: BTreeSet<_> = list
        .iter()
        .map(|(provider, event_type, _)| (*provider, *event_type))
        .collect();
    let missing: Vec<_> = found.difference(&listed).collect();
    let stale: Vec<_> = listed.difference(found).collect();
    assert!(
        missing.is_empty() && stale.is_empty(),
        "fix the rules or update {list_name}\nnot listed: {missing:?}\nstale: {stale:?}"
    );
}

#[test]
fn every_sample_has_a_record_or_a_reason() {
    let without_record: BTreeSet<_> = samples()
        .filter(|(provider, sample)| {
            let names = record_names(provider, sample, sample.object, ID, NOW);
            names.is_empty() || names.contains(&None)
        })
        .map(|(provider, sample)| (provider.name, sample.event))
        .collect();

    let lists = [
        business::WITHOUT_RECORD,
        development::WITHOUT_RECORD,
        generic::WITHOUT_RECORD,
        messaging::WITHOUT_RECORD,
        payments::WITHOUT_RECORD,
    ];
    assert_listed(&without_record, &lists.concat(), "WITHOUT_RECORD");
}

#[test]
fn two_events_about_one_record_share_a_name_and_two_records_do_not() {
    let names_its_record = |provider: &Provider, sample: &Sample| {
        let first = record_names(provider, sample, sample.object, "1001", NOW);
        let later = record_names(provider, sample, sample.object, "1002", NOW + 60);
        let other = record_names(
            provider,
            sample,
            &format!("{}9", sample.object),
            "1001",
            NOW,
        );
        let mut names = first.iter().flatten();
        first == later && names.all(|name| !other.iter().flatten().any(|other| other == name))
    };

    let failed: BTreeSet<_> = samples()
        .filter(|(provider, sample)| !names_its_record(provider, sample))
        .map(|(provider, sample)| (provider.name, sample.event))
        .collect();
    assert_listed(&failed, RECORD_IDS, "RECORD_IDS");

    let mut still_failed = Vec::new();
    for (provider, sample) in samples() {
        let listed = RECORD_IDS
            .iter()
            .find(|(name, event_type, _)| (*name, *event_type) == (provider.name, sample.event));
        if let Some(entry @ (_, _, record_id)) = listed
            && !names_its_record(provider, &with_record_as_object(sample, record_id))
        {
            still_failed.push(entry);
        }
    }
    assert!(
        still_failed.is_empty(),
        "these ids name no record: {still_failed:?}"
    );
}

#[test]
fn has_records_is_false_only_for_the_listed_providers() {
    let without_records = ALL.iter().filter(|provider| !provider.has_records());
    let names: Vec<_> = without_records.map(|provider| provider.name).collect();
    assert_eq!(names, PROVIDERS_WITHOUT_RECORDS);

    for (provider, event) in events_of(all_requests()) {
        assert!(
            event.record.is_none() || !names.contains(&provider.as_str()),
            "{provider}"
        );
    }
}

#[test]
fn one_object_never_has_two_record_names() {
    let mut names_of_objects = BTreeMap::<_, BTreeSet<_>>::new();
    for (provider, event) in [
        events_of(all_requests()),
        object_versions::events_of_cases(),
    ]
    .concat()
    {
        if let Some(object) = event.object {
            let names = names_of_objects
                .entry((provider, object.key()))
                .or_default();
            names.insert(event.record.map(|record| record.name));
        }
    }
    assert!(
        names_of_objects.len() > 300,
        "only {} objects",
        names_of_objects.len()
    );

    names_of_objects.retain(|_, names| names.len() > 1);
    let with_several_names = names_of_objects
        .keys()
        .map(|(provider, object)| (provider.as_str(), object.as_str()));
    assert_listed(&with_several_names.collect(), REUSED_IDS, "REUSED_IDS");
}

#[test]
fn the_ordering_key_of_a_source_names_the_record() {
    let overrides = Overrides {
        ordering_key: Some(OneOrMore::One("header:x-tenant".into())),
        ..Overrides::default()
    };

    for (provider, mut headers, body) in all_requests() {
        let configured = provider.with(&overrides).unwrap();
        assert!(configured.has_records(), "{}", provider.name);

        headers.extend([("x-tenant", "acme")]);
        for event in claimed_events(&configured, &headers, &body) {
            let found = event
                .record
                .map(|record| (record.name, record.part, record.stage));
            assert_eq!(
                found,
                Some(("acme".to_owned(), None, None)),
                "{} {:?}",
                provider.name,
                event.event_type
            );
        }
    }
}

/// Whether the event's type sounds like a creation, and its object is not merely a part of the record.
fn looks_like_creation(event: &Event) -> bool {
    let Some(record) = &event.record else {
        return false;
    };
    let is_part = event
        .object
        .as_ref()
        .is_some_and(|object| object.key() != record.name && object.short_id() != record.name);
    let event_type = event
        .event_type
        .as_deref()
        .unwrap_or_default()
        .to_lowercase();
    let sounds_like_creation = ["create", "creation", "insert"]
        .iter()
        .any(|word| event_type.contains(word))
        || event_type.ends_with("opened") && !event_type.ends_with("reopened");
    sounds_like_creation && !is_part
}

#[test]
fn an_event_that_looks_like_a_creation_is_one_or_has_a_reason() {
    let events = events_of(all_requests());
    let not_creations: BTreeSet<_> = events
        .iter()
        .filter(|(_, event)| looks_like_creation(event))
        .filter(|(_, event)| event.record.as_ref().unwrap().stage != Some(Stage::Created))
        .map(|(provider, event)| (provider.as_str(), event.event_type.as_deref().unwrap()))
        .collect();

    assert_listed(&not_creations, NOT_CREATIONS, "NOT_CREATIONS");
}
