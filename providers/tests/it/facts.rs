//! Regression tests for facts from the providers' documentation.

use hookgate_providers::{
    ALL, Event, Headers, IdNames, Provider, Request, Secret, Unsigned, Verdict, find, sign, verify,
};

use crate::signed::NOW;

fn provider(name: &str) -> &'static Provider {
    find(name).unwrap_or_else(|| panic!("{name} is built in"))
}

/// The first event of an authentic request.
pub(crate) fn event(name: &str, secret: &str, headers: &[(&str, &str)], body: &str) -> Event {
    event_of(provider(name), secret, headers, body)
}

/// Like [`event`], for a provider that a source's settings have changed.
pub(crate) fn event_of(
    provider: &Provider,
    secret: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Event {
    let (name, secret) = (provider.name, Secret::new(secret).unwrap());
    let mut headers: Headers = headers.iter().copied().collect();
    let url = "https://hooks.example.com/in/source";
    let unsigned = Unsigned {
        method: "POST",
        url,
        headers: &headers,
        body: body.as_bytes(),
        id: "made-here",
        now: NOW,
    };
    let added = sign(provider, &unsigned, &secret).unwrap();
    headers.extend(added.iter());
    let request = Request {
        method: "POST",
        url,
        headers: &headers,
        body: body.as_bytes(),
    };
    match verify(provider, &request, &[secret], NOW).unwrap() {
        Verdict::Delivery(verified) => verified.into_events().remove(0),
        other => panic!("{name}: {other:?}"),
    }
}

/// <https://developers.klaviyo.com/en/docs/working_with_system_webhooks>
#[test]
fn klaviyo_request_with_an_http_date_timestamp_verifies_and_has_an_event_id() {
    let klaviyo = provider("klaviyo");
    let body = br#"{"data":[{"external_id":"evt-7","topic":"event:klaviyo.sent_sms"}]}"#;
    let date = "Thu, 04 Jan 2024 18:05:25 GMT";
    // Another implementation computed this HMAC-SHA256 of the body and the date.
    let signature = "31608988dbc4bd59d0a01e1349eed160512a80a1f57d32de5c1ec9d94cdb03d6";
    let headers: Headers = [
        ("klaviyo-timestamp", date),
        ("klaviyo-signature", signature),
    ]
    .into_iter()
    .collect();
    let request = Request {
        method: "POST",
        url: "https://example.com/",
        headers: &headers,
        body,
    };
    let secrets = [Secret::new("klaviyo-secret-key").unwrap()];
    let Ok(Verdict::Delivery(verified)) = verify(klaviyo, &request, &secrets, 1_704_391_530) else {
        panic!("refused")
    };
    assert_eq!(verified.events()[0].delivery_id.as_deref(), Some("evt-7"));
    assert!(
        verify(klaviyo, &request, &secrets, 1_704_391_530 + 600).is_err(),
        "an old one is refused"
    );
}

/// The payload follows `BalancePlatformTransferNotification` in <https://github.com/Adyen/adyen-openapi>.
#[test]
fn adyen_transfer_updates_are_distinct_events_ordered_by_sequence_number() {
    let update = |number: u32| {
        let body = format!(
            r#"{{"type":"balancePlatform.transfer.updated","data":{{"id":"TR1","sequenceNumber":{number}}},"timestamp":"2026-01-02T03:04:05Z"}}"#
        );
        event(
            "adyen",
            "44782DEF547AAA06C910C43932B1EB0C71FC68D9D0C057550C48EC2ACF6BA056",
            &[],
            &body,
        )
    };
    let (first, second) = (update(1), update(2));
    assert_ne!(first.dedup_key, second.dedup_key);
    assert_eq!((first.version, second.version), (Some(1), Some(2)));
    assert_eq!(first.ordering_key.as_deref(), Some("TR1"));
}

/// <https://shopify.dev/docs/apps/build/webhooks/delivery-structure>
#[test]
fn shopify_duplicates_are_detected_by_webhook_id_and_not_event_id() {
    let sent = |webhook: &str| {
        let headers = [
            ("x-shopify-topic", "orders/updated"),
            ("x-shopify-shop-domain", "a.myshopify.com"),
            ("x-shopify-event-id", "one-action"),
            ("x-shopify-webhook-id", webhook),
        ];
        event("shopify", "shpss_secret", &headers, r#"{"id":1}"#)
    };
    assert_eq!(sent("w-1").dedup_key, sent("w-1").dedup_key);
    assert_ne!(sent("w-1").dedup_key, sent("w-2").dedup_key);
}

/// These providers' ids identify an object, so several events can share an id. For example, Postmark reports each
/// opening of an email under the same id. An id is also reused when a user withdraws an Instagram message, or when a
/// ticket changes.
#[test]
fn providers_whose_ids_identify_objects_are_declared_as_such() {
    let objects = [
        "postmark",
        "meta",
        "webflow",
        "vonage",
        "viber",
        "telegram",
        "pandadoc",
        "datadog",
        "vonage-sms",
        "twilio",
        "plivo-v2",
        "persona",
    ];
    for name in objects {
        assert_eq!(provider(name).id_names, IdNames::Object, "{name}");
    }
    for provider in ALL {
        if let IdNames::Event(page) = provider.id_names {
            assert!(
                page.starts_with("https://") && !provider.delivery_id.is_empty(),
                "{}: {page:?}",
                provider.name
            );
        }
    }
}

/// If the body is not fully signed, a request with a known id but a different body must count as a conflict, not as a
/// new event. Otherwise, an attacker could reuse a captured signature to get any body handled.
#[test]
fn providers_with_a_partly_unsigned_body_treat_ids_as_event_ids() {
    for name in [
        "adyen",
        "dropbox-sign",
        "favro",
        "google-pubsub",
        "mailgun",
        "monday",
    ] {
        assert!(
            matches!(provider(name).id_names, IdNames::Event(_)),
            "{name}"
        );
    }
}

/// <https://woocommerce.com/document/webhooks/>, <https://docs.gitlab.com/user/project/integrations/webhook_events/>
#[test]
fn times_without_a_zone_and_with_a_named_one_are_versions() {
    let woo = r#"{"id":1,"date_modified_gmt":"2017-03-22T19:28:08"}"#;
    let order = [
        ("x-wc-webhook-topic", "order.updated"),
        ("x-wc-webhook-resource", "order"),
    ];
    assert_eq!(
        event("woocommerce", "secret", &order, woo).version,
        Some(1_490_210_888_000_000)
    );
    let note = r#"{"object_kind":"note","object_attributes":{"id":1,"updated_at":"2015-05-17 18:21:36 UTC"}}"#;
    assert_eq!(
        event("gitlab", "secret", &[], note).version,
        Some(1_431_886_896_000_000)
    );
}

/// <https://core.telegram.org/bots/api#update>
#[test]
fn telegram_version_comes_from_the_date_and_not_update_id() {
    let update = |id: u32, date: u32| {
        event(
            "telegram",
            "secret",
            &[],
            &format!(r#"{{"update_id":{id},"message":{{"date":{date},"chat":{{"id":1}}}}}}"#),
        )
    };
    assert!(update(900, 10).version < update(7, 20).version);
}

#[test]
fn monday_and_chargebee_get_200_and_line_has_a_two_second_deadline() {
    for name in ["monday", "chargebee"] {
        assert_eq!(provider(name).reply.status, 200, "{name}");
    }
    assert_eq!(provider("line").ack_deadline.as_secs(), 2);
}

/// <https://developers.pandadoc.com/docs/webhook-deduplication>
#[test]
fn pandadoc_event_id_comes_from_a_header() {
    let pandadoc = provider("pandadoc");
    let sample = pandadoc.samples[0];
    let (headers, _) = sample.render("550e8400", NOW);
    assert_eq!(
        headers.single("x-pandadoc-webhook-event-id"),
        Ok(Some(&b"550e8400"[..]))
    );
    assert_eq!(
        pandadoc.delivery_id,
        [hookgate_providers::Locate::Header(
            "x-pandadoc-webhook-event-id"
        )]
    );
}

/// Contentful has separate counters for published content (`revision`) and drafts (`version`), and the two counters
/// can't be compared. hookgate uses `updatedAt` as the version, because both kinds of event have it.
#[test]
fn a_contentful_entry_that_is_published_is_newer_than_its_draft() {
    let headers = [(
        "x-contentful-signed-headers",
        "x-contentful-signed-headers,x-contentful-timestamp",
    )];
    let sent = |body: &str| event("contentful", &"a1".repeat(32), &headers, body).version;
    let draft = sent(r#"{"sys":{"id":"e","version":9,"updatedAt":"2026-01-02T03:04:05.100Z"}}"#);
    let published =
        sent(r#"{"sys":{"id":"e","revision":2,"updatedAt":"2026-01-02T03:04:06.100Z"}}"#);
    assert!(draft.is_some() && draft < published);
}

#[test]
fn fields_that_change_between_retries_do_not_affect_the_fingerprint() {
    let tries = [
        (
            "stripe",
            r#"{"id":"evt_1","pending_webhooks":2}"#,
            r#"{"id":"evt_1","pending_webhooks":1}"#,
        ),
        (
            "linear",
            r#"{"type":"Issue","webhookTimestamp":1764500000000}"#,
            r#"{"type":"Issue","webhookTimestamp":1764500000001}"#,
        ),
        (
            "intercom",
            r#"{"id":"notif_1","delivery_status":"pending","delivery_attempts":1,"delivered_at":0}"#,
            r#"{"id":"notif_1","delivery_status":"retry","delivery_attempts":2,"delivered_at":1764500000}"#,
        ),
        (
            "mux",
            r#"{"id":"1","attempts":[]}"#,
            r#"{"id":"1","attempts":[{"id":"a"}]}"#,
        ),
    ];
    for (name, first, again) in tries {
        let of = |body: &str| event(name, "a-secret-of-some-length", &[], body).fingerprint;
        assert_eq!(of(first), of(again), "{name}");
        assert_ne!(
            of(first),
            of(&first.replace('}', r#","more":1}"#)),
            "{name}"
        );
    }
}

#[test]
fn provider_test_events_are_never_deduplicated() {
    let stripe = |id: &str| {
        event(
            "stripe",
            "whsec_secret",
            &[],
            &format!(r#"{{"id":"{id}","type":"invoice.paid"}}"#),
        )
    };
    let test = stripe("evt_00000000000000");
    assert_eq!(
        (test.delivery_id.as_deref(), test.dedup_key),
        (Some("evt_00000000000000"), None)
    );
    for id in ["evt_00000000000001", "evt_1", "0", "evt_0000000"] {
        assert!(stripe(id).dedup_key.is_some(), "{id}");
    }
    assert!(provider("adyen").is_test_id("test_AUTHORISATION_1/AUTHORISATION/true"));
    assert!(provider("postmark").is_test_id("Delivery/883953f4-6105-42a2-a16a-77a8eac79483"));
    assert!(provider("github").is_test_id("00000000-0000-0000-0000-000000000000"));
    assert!(!provider("github").is_test_id("5b6f0d6e-77aa-4d6e-9d1f-0c7e6f6a2b11"));
}

#[test]
fn unsigned_event_type_that_contradicts_the_signed_body_is_flagged() {
    let is_wrong = |name: &str, headers: &[(&str, &str)], body: &str| {
        event(name, "secret", headers, body).type_contradicted
    };
    let review = r#"{"action":"submitted","pull_request":{"id":1}}"#;
    assert!(is_wrong("github", &[("x-github-event", "push")], review));
    assert!(!is_wrong(
        "github",
        &[("x-github-event", "pull_request_review")],
        review
    ));
    assert!(
        !is_wrong("github", &[("x-github-event", "push")], "{}"),
        "nothing speaks against it"
    );
    let product = r#"{"id":1,"admin_graphql_api_id":"gid://shopify/Product/1"}"#;
    assert!(is_wrong(
        "shopify",
        &[("x-shopify-topic", "orders/paid")],
        product
    ));
    assert!(!is_wrong(
        "shopify",
        &[("x-shopify-topic", "products/update")],
        product
    ));
    for provider in ALL {
        assert!(
            provider.type_signs.is_empty() || !provider.covers.event_type,
            "{}",
            provider.name
        );
    }
}

/// <https://confluence.atlassian.com/bitbucketserver0816/event-payload-1333334207.html>
#[test]
fn bitbucket_data_center_names_event_and_repository_in_the_signed_body() {
    let bitbucket =
        |headers: &[(&str, &str)], body: &str| event("bitbucket-server", "secret", headers, body);
    let opened = r#"{"eventKey":"pr:opened","date":"2017-09-19T09:58:11+1000","pullRequest":{"id":1,"updatedDate":1505783860548,"toRef":{"repository":{"id":84}}}}"#;
    let found = bitbucket(&[("x-event-key", "repo:refs_changed")], opened);
    assert_eq!(
        found.event_type.as_deref(),
        Some("pr:opened"),
        "the header is not signed"
    );
    assert_eq!(found.ordering_key.as_deref(), Some("84/1"));
    assert_eq!(found.version, Some(1_505_779_091_000_000));
}

/// <https://github.com/supabase/auth>
#[test]
fn supabase_retry_with_a_new_webhook_id_is_a_duplicate() {
    let body = r#"{"metadata":{"uuid":"8b34dcdd","time":"2025-04-29T13:13:24.755552-07:00","name":"send-sms"},"user":{"id":"u"}}"#;
    let secret = "v1,whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    let (first, again) = (
        event("supabase", secret, &[("webhook-id", "first")], body),
        event("supabase", secret, &[("webhook-id", "second")], body),
    );
    assert_eq!(
        (first.dedup_key, first.event_type),
        (again.dedup_key, Some("send-sms".to_owned()))
    );
}

#[test]
fn mandrill_test_event_ids_are_recognised() {
    let mandrill = provider("mandrill");
    assert!(mandrill.is_test_id("exampleaaaaaaaaaaaaaaaaaaaaaaaaa/send/1580762074"));
    assert!(!mandrill.is_test_id("7761629d118b4e0c9c1f/send/1580762074"));
}

/// These providers require status 200 in the response. Each provider's module links to the documentation that says so.
#[test]
fn providers_that_ask_for_200_get_200() {
    for name in [
        "plaid",
        "viber",
        "telnyx",
        "webflow",
        "figma",
        "tiktok",
        "vonage",
        "vonage-sms",
        "meta-sha1",
        "nylas",
        "paddle-classic",
    ] {
        assert_eq!(provider(name).reply.status, 200, "{name}");
    }
}

/// <https://postmarkapp.com/developer/webhooks/inbound-webhook>
#[test]
fn postmark_s_inbound_mail_has_an_id_and_a_type() {
    let mail = event(
        "postmark",
        "user:password",
        &[],
        r#"{"FromFull":{"Email":"a@example.com"},"MessageID":"m-1"}"#,
    );
    assert_eq!(
        (mail.delivery_id.as_deref(), mail.event_type.as_deref()),
        (Some("Inbound/m-1"), Some("Inbound"))
    );
    assert!(mail.dedup_key.is_some());
}

#[test]
fn telegram_event_type_is_the_name_of_the_update_field() {
    for name in [
        "edited_channel_post",
        "business_message",
        "message_reaction",
        "poll_answer",
        "chat_join_request",
    ] {
        let update = event(
            "telegram",
            "token",
            &[],
            &format!(r#"{{"update_id":1,"{name}":{{"date":1}}}}"#),
        );
        assert_eq!(update.event_type.as_deref(), Some(name));
    }
}

#[test]
fn mailchimp_is_verified_by_its_url_token_or_its_signature() {
    // This value was computed with Python's `hmac` module.
    let signature =
        "t=1700000000,v1=a64f29c51b61dc1b5d90877a85097efa74aee86f46b9b9b9a15ebb4b309b8cda";
    let headers: Headers = [("x-mailchimp-signature", signature)].into_iter().collect();
    let accepts = |query: &str, secret: &str, body: &str, age: i64| {
        let url = format!("https://example.com/in/x{query}");
        let request = Request {
            method: "POST",
            url: &url,
            headers: &headers,
            body: body.as_bytes(),
        };
        verify(
            provider("mailchimp"),
            &request,
            &[Secret::new(secret).unwrap()],
            1_700_000_000 + age,
        )
        .is_ok()
    };
    assert!(accepts("", "signing", "type=subscribe", 0));
    assert!(!accepts("", "signing", "type=cleaned", 0));
    assert!(!accepts("", "signing", "type=subscribe", 301));
    assert!(accepts("?token=mine", "mine", "type=subscribe", 0));
    assert!(!accepts("?token=wrong", "mine", "type=subscribe", 0));
    assert!(!accepts("", "mine", "type=subscribe", 0));
}

#[test]
fn samples_have_ids_and_times_in_the_form_of_real_events() {
    for name in [
        "webflow",
        "pagerduty",
        "mollie",
        "quickbooks",
        "viber",
        "shopify",
    ] {
        let (headers, body) = provider(name).samples[0].render("118027", NOW);
        let headers: Vec<_> = headers
            .iter()
            .map(|(name, value)| (name, str::from_utf8(value).unwrap()))
            .collect();
        let found = event(name, "secret", &headers, str::from_utf8(&body).unwrap());
        assert!(
            found.delivery_id.is_some() && found.version.is_some(),
            "{name}"
        );
        assert!(name != "shopify" || found.delivery_id.as_deref() == Some("118027"));
    }
    assert!(
        !provider("braintree").samples[0].body.contains("%25"),
        "base64 has no percent sign to escape"
    );
}

#[test]
fn ids_that_are_documented_apart_from_the_signature_cite_their_own_page() {
    for name in ["line", "sendgrid", "square", "typeform", "aws-sns"] {
        assert!(
            matches!(provider(name).id_names, IdNames::Event(page) if page != provider(name).docs),
            "{name}"
        );
    }
}
