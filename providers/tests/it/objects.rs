//! Tests which events are about one object, and which of them is the newer.

use hookgate_providers::{
    ALL, Event, Headers, Locate, Object, Objects, OneOrMore, Overrides, Places, Provider, Request,
    find, place,
};
use serde_json::{Value, json};

use crate::signed::{ID, NOW};

const FORM: &[(&str, &str)] = &[("content-type", "application/x-www-form-urlencoded")];
const EARLIER: &str = "2026-01-01T00:00:01Z";
const LATER: &str = "2026-01-01T00:00:09Z";

/// A string is sent as it is, and any other value as JSON.
fn with_request<T>(
    headers: &[(&str, &str)],
    body: &Value,
    read: impl FnOnce(&Request<'_>) -> T,
) -> T {
    let headers: Headers = headers.iter().copied().collect();
    let body = body
        .as_str()
        .map_or_else(|| body.to_string(), str::to_owned);
    read(&Request {
        method: "POST",
        url: "/",
        headers: &headers,
        body: body.as_bytes(),
    })
}

pub(crate) fn events(provider: &str, headers: &[(&str, &str)], body: &Value) -> Vec<Event> {
    with_request(headers, body, |request| {
        find(provider).unwrap().claimed_events(request)
    })
}

fn object(provider: &str, headers: &[(&str, &str)], body: &Value) -> Option<Object> {
    Object::of_request(&events(provider, headers, body))
}

#[track_caller]
fn assert_ascending(states: &[Option<Object>]) {
    for pair in states.windows(2) {
        let (older, newer) = (pair[0].as_ref().unwrap(), pair[1].as_ref().unwrap());
        assert_eq!(older.key(), newer.key());
        assert!(
            older.version.is_some() && (older.version, older.rank) < (newer.version, newer.rank),
            "{pair:?}"
        );
    }
}

fn invoice(action: &str, status: &str, created: i64) -> Value {
    let state = json!({"id": "in_1", "object": "invoice", "status": status});
    json!({"type": format!("invoice.{action}"), "created": created, "data": {"object": state}})
}

fn whatsapp(list: &str, items: Value) -> Value {
    let value = json!({"metadata": {"phone_number_id": "55"}, list: items});
    json!({"entry": [{"id": "9", "changes": [{"field": "messages", "value": value}]}]})
}

#[test]
fn the_invoice_events_of_one_second_end_on_paid_and_the_last_two_have_one_state() {
    let steps = [
        ("created", "draft"),
        ("finalized", "open"),
        ("paid", "paid"),
        ("payment_succeeded", "paid"),
    ];
    let bodies = steps.map(|(action, status)| invoice(action, status, NOW));
    let states = bodies.each_ref().map(|body| object("stripe", &[], body));
    assert_ascending(&states[..3]);
    assert_eq!(states[2], states[3]);

    let state = |index: usize| {
        bodies[index]
            .pointer(states[index].as_ref().unwrap().state_pointer)
            .unwrap()
    };
    assert_eq!(state(2), state(3));
    assert_ne!(state(2), state(1));
}

#[test]
fn stripes_thin_and_snapshot_events_and_their_stored_versions_are_comparable() {
    let related = json!({"id": "in_1", "type": "invoice"});
    let thin = json!({"type": "v1.invoice.updated", "created": "2026-01-01T00:00:00.900Z", "related_object": related});
    let bodies = [
        invoice("updated", "open", 1_767_225_599),
        thin,
        invoice("updated", "open", 1_767_225_601),
    ];
    assert_ascending(&bodies.each_ref().map(|body| object("stripe", &[], body)));

    for stored in [1_767_225_600, 1_767_225_600_900_000] {
        assert_eq!(
            find("stripe").unwrap().comparable_version(stored),
            1_767_225_600
        );
    }
}

#[test]
fn timestamps_and_statuses_order_jobs_pushes_and_messages() {
    let job = |(status, end): (&str, Option<&str>)| {
        let job = json!({"id": 5, "status": status, "started_at": EARLIER, "completed_at": end});
        object(
            "github",
            &[("x-github-event", "workflow_job")],
            &json!({"action": status, "workflow_job": job}),
        )
    };
    assert_ascending(
        &[
            ("queued", None),
            ("in_progress", None),
            ("completed", Some(LATER)),
        ]
        .map(job),
    );

    let push = |at: Value| {
        object(
            "github",
            &[("x-github-event", "push")],
            &json!({"ref": "main", "repository": {"pushed_at": at}}),
        )
    };
    assert_ascending(&[json!(EARLIER), json!(1_767_225_605), json!(LATER)].map(push));

    let sms = |status: &str| {
        object(
            "twilio",
            FORM,
            &format!("MessageSid=SM1&MessageStatus={status}").into(),
        )
    };
    assert_ascending(&["queued", "sent", "delivered", "read"].map(sms));
    assert_eq!(sms("a_new_status").unwrap().version, None);

    let message = |status: &str| {
        let status =
            json!({"id": "m", "recipient_id": "1", "status": status, "timestamp": "1767225600"});
        object("meta", &[], &whatsapp("statuses", json!([status])))
    };
    assert_ascending(&["sent", "delivered", "read"].map(message));
}

#[test]
fn githubs_status_records_are_states_of_a_commits_context_or_of_a_deployment() {
    let status = |(id, at): (u32, &str)| {
        let body = json!({"id": id, "sha": "abc", "context": "ci", "updated_at": at});
        object("github", &[("x-github-event", "status")], &body)
    };
    assert_ascending(&[(1, EARLIER), (2, LATER)].map(status));

    let deployment = |(id, at): (u32, &str)| {
        let body =
            json!({"deployment": {"id": 7}, "deployment_status": {"id": id, "updated_at": at}});
        object("github", &[("x-github-event", "deployment_status")], &body)
    };
    assert_ascending(&[(1, EARLIER), (2, LATER)].map(deployment));
}

#[test]
fn a_paypal_dispute_is_an_object_with_its_own_ordering_key() {
    let dispute = |at: &str| json!({"resource_type": "dispute", "resource": {"dispute_id": "D", "update_time": at}});
    assert_ascending(&[EARLIER, LATER].map(|at| object("paypal", &[], &dispute(at))));
    assert_eq!(
        events("paypal", &[], &dispute(LATER))[0]
            .ordering_key
            .as_deref(),
        Some("dispute/D")
    );
}

#[test]
fn a_shopify_event_with_changed_fields_has_no_object() {
    let headers = [
        ("shopify-hmac-sha256", "x"),
        ("shopify-topic", "Product"),
        ("shopify-resource-id", "1"),
    ];
    assert_eq!(
        object(
            "shopify",
            &headers,
            &json!({"action": "update", "fields_changed": []})
        ),
        None
    );
}

#[test]
fn a_deletion_with_only_an_id_has_the_object_of_the_updates() {
    let product = |topic: &str, body: Value| {
        object("woocommerce", &[("x-wc-webhook-topic", topic)], &body).unwrap()
    };
    let updated = product(
        "product.updated",
        json!({"id": 5, "date_modified_gmt": "2026-01-01T00:00:01"}),
    );
    let deleted = product("product.deleted", json!({"id": 5}));
    assert_eq!((deleted.key(), deleted.version), (updated.key(), None));
}

#[test]
fn a_shopify_object_belongs_to_its_shop_and_privacy_requests_have_none() {
    let read = |topic: &str, body: Value| {
        events(
            "shopify",
            &[
                ("x-shopify-topic", topic),
                ("x-shopify-shop-domain", "shop"),
            ],
            &body,
        )
        .remove(0)
    };
    let checkout = read("checkouts/update", json!({"token": "a/b"}));
    assert_eq!(
        checkout.ordering_key.as_deref(),
        Some("shop/checkouts/a%2Fb")
    );
    assert_eq!(
        checkout.object.map(|object| object.key()),
        checkout.ordering_key
    );

    for topic in ["customers/redact", "customers/data_request", "shop/redact"] {
        assert_eq!(
            read(topic, json!({"shop_id": 1, "customer": {"id": 1}})).object,
            None
        );
    }
}

#[test]
fn a_request_with_several_objects_has_none() {
    let xero = |ids: &[&str]| {
        let events: Vec<Value> = ids
            .iter()
            .map(|id| json!({"eventCategory": "INVOICE", "resourceId": id}))
            .collect();
        object("xero", &[], &json!({"events": events})).map(|object| object.id)
    };
    assert_eq!(
        [xero(&["A", "A"]), xero(&["A", "B"]), xero(&["A", ""])],
        [Some("A".into()), None, None]
    );

    let statuses = json!([{"id": "a", "recipient_id": "1"}, {"id": "b", "recipient_id": "1"}]);
    assert_eq!(object("meta", &[], &whatsapp("statuses", statuses)), None);

    let entities = json!([{"name": "Invoice", "id": "1"}, {"name": "Invoice", "id": "2"}]);
    let body = json!({"eventNotifications": [{"dataChangeEvent": {"entities": entities}}]});
    assert_eq!(object("quickbooks", &[], &body), None);
}

#[test]
fn each_conversation_has_its_own_ordering_key() {
    let messenger = |from: &str, to: &str| {
        let message = json!({"sender": {"id": from}, "recipient": {"id": to}, "message": {"is_echo": from == "page"}});
        json!({"entry": [{"id": "page", "messaging": [message]}]})
    };
    for (provider, body, key) in [
        ("meta", whatsapp("messages", json!([{"from": "1"}])), "55/1"),
        (
            "meta",
            whatsapp("statuses", json!([{"recipient_id": "1"}])),
            "55/1",
        ),
        (
            "meta",
            whatsapp("messages", json!([{"from": "1", "group_id": "g"}])),
            "55/g",
        ),
        ("meta", messenger("1", "page"), "page/1"),
        ("meta", messenger("page", "1"), "page/1"),
        (
            "linear",
            json!({"type": "AgentSessionEvent", "agentSession": {"id": "s"}}),
            "s",
        ),
    ] {
        assert_eq!(
            events(provider, &[], &body)[0].ordering_key.as_deref(),
            Some(key),
            "{body}"
        );
    }
}

#[test]
fn a_slack_organization_is_found_only_if_it_installed_the_app() {
    let places = [Places {
        ordering_key: &[Locate::parse("slack:organization").unwrap()],
        version: &[],
    }];
    for is_install in [true, false] {
        for (headers, body) in [
            (
                FORM,
                format!("team_id=T&enterprise_id=E&is_enterprise_install={is_install}").into(),
            ),
            (
                &[],
                json!({"team": {"id": "T"}, "enterprise": {"id": "E"}, "is_enterprise_install": is_install}),
            ),
            (
                &[],
                json!({"authorizations": [{"enterprise_id": "E", "is_enterprise_install": is_install}]}),
            ),
        ] {
            let found = with_request(headers, &body, |request| {
                place(find("slack").unwrap(), request, &[None], &places)
            });
            assert_eq!(
                found[0][0].ordering_key.as_deref(),
                is_install.then_some("E"),
                "{body}"
            );
        }
    }
}

#[test]
fn a_sources_key_gets_the_version_only_of_the_object_that_it_names() {
    let body = whatsapp(
        "statuses",
        json!([{"id": "m", "recipient_id": "1", "timestamp": "1800000000"}]),
    );
    for (field, version) in [
        ("id", object("meta", &[], &body).unwrap().version),
        ("recipient_id", None),
    ] {
        let key = OneOrMore::One(format!("json:/changes/0/value/statuses/0/{field}"));
        let provider = find("meta")
            .unwrap()
            .with(&Overrides {
                ordering_key: Some(key),
                ..Overrides::default()
            })
            .unwrap();

        let found = with_request(&[], &body, |request| provider.claimed_events(request))
            .remove(0)
            .object
            .unwrap();
        assert_eq!(
            (found.version, found.version.is_some()),
            (version, field == "id")
        );
    }
}

#[test]
fn a_key_that_the_user_chose_is_the_object_even_if_it_repeats_the_default() {
    let one = |location: &str| Some(OneOrMore::One(location.into()));
    let overrides = Overrides {
        ordering_key: one("json:/shop_id"),
        version: one("json:/n"),
        ..Overrides::default()
    };
    let configured = find("etsy").unwrap().with(&overrides).unwrap();
    let own = Provider {
        ordering_key: &[Locate::Json("/shop_id")],
        version: &[Locate::Json("/n")],
        ..Provider::DEFAULT
    };
    let body = json!({"shop_id": "a/b", "n": 7});

    assert_eq!(object("etsy", &[], &body), None);
    for provider in [
        configured,
        own,
        Provider {
            name: "stripe",
            ..own
        },
    ] {
        let found = with_request(&[], &body, |request| provider.claimed_events(request))
            .remove(0)
            .object
            .unwrap();
        assert_eq!(
            (provider.objects(), found.key(), found.version),
            (Objects::OrderingKey, "a/b".into(), Some(7))
        );
    }
}

/// These providers' samples are all of event types that have no object.
const WITHOUT_SAMPLE: &[&str] = &[
    "checkout-com",
    "daily",
    "discord",
    "favro",
    "front-app",
    "front-rule",
    "graph",
    "lithic",
    "loops",
    "meta",
    "paystack",
    "resend",
    "surveymonkey",
    "twitch",
    "webflow",
];

#[test]
fn a_provider_with_rules_has_a_sample_with_an_object_which_can_be_read_again() {
    let mut without_sample = Vec::new();
    for provider in ALL {
        let mut has_object = false;
        for sample in provider.samples {
            let (headers, body) = sample.render(ID, NOW);
            let request = Request {
                method: "POST",
                url: "/",
                headers: &headers,
                body: &body,
            };
            let events = provider.claimed_events(&request);
            let pointers: Vec<Option<&str>> = events
                .iter()
                .map(|event| event.pointer.as_deref())
                .collect();
            let objects: Vec<Option<Object>> = events
                .iter()
                .map(|event| event.object.as_deref().cloned())
                .collect();

            assert_eq!(
                provider.objects_at(&request, &pointers),
                objects,
                "{}",
                provider.name
            );
            has_object |= objects.iter().any(Option::is_some);
        }
        if has_object != (provider.objects() == Objects::Defined) {
            without_sample.push(provider.name);
        }
    }
    assert_eq!(without_sample, WITHOUT_SAMPLE);
}

#[test]
fn the_same_onfido_task_in_two_workflow_runs_is_two_objects() {
    let key = |action: &str, run: &str| {
        let task = json!({"id": "start", "workflow_run_id": run});
        let body = json!({"payload": {"resource_type": "workflow_task", "action": action, "object": task}});
        object("onfido", &[], &body).unwrap().key()
    };

    assert_eq!(
        key("workflow_task.started", "a"),
        key("workflow_task.completed", "a")
    );
    assert_ne!(
        key("workflow_task.completed", "a"),
        key("workflow_task.completed", "b")
    );
}
