//! Stripe's official package reads the fake, so the fake speaks Stripe's protocol and not only hookgate's idea of it.

use chrono::{TimeDelta, Utc};
use hookgate_providers::Unsigned;
use serde_json::json;

use super::{THIN, of, stripe};
use crate::support::providers::stripe::{Shape, Stripe};
use crate::support::providers::{Emit, Event, Fake, Fault, run_sdk};

#[tokio::test]
#[ignore = "system: needs npm packages"]
async fn stripes_official_sdk_works_against_the_fake_api() {
    let served = stripe(Shape::default(), &["acct_a"]).await;
    let since = Utc::now() - TimeDelta::hours(1);
    for event_type in ["invoice.paid", THIN] {
        served.miss(Emit::of(event_type).at(since - TimeDelta::seconds(1)));
    }
    served.miss(Emit::of("charge.refunded"));
    let snapshot = [(); 5].map(|()| served.miss(Emit::default()));
    let thin = [(); 3].map(|()| served.miss(Emit::of(THIN)));
    let connected = served.miss(of("acct_a", "invoice.paid"));
    served.fail(Fault::status(429).on("evt_limited"));
    let signed = |event: &Event| {
        let (headers, body) = served.with(|fake, world| fake.webhook(world, event));
        let now = Utc::now().timestamp();
        let unsigned = Unsigned {
            method: "POST",
            url: "",
            headers: &headers,
            body: &body,
            id: "",
            now,
        };
        let added = served.with(|fake, _| fake.sign(&unsigned, Stripe::SECRET));
        let (_, signature) = added.iter().next().unwrap();
        json!({ "body": String::from_utf8_lossy(&body), "signature": String::from_utf8_lossy(signature) })
    };
    let input = json!({
        "url": served.api_url(), "key": Stripe::TOKEN, "secret": Stripe::SECRET, "since": since.timestamp(),
        "webhooks": { "snapshot": signed(&snapshot[0]), "thin": signed(&thin[0]) },
    });

    let Some(seen) = run_sdk("stripe", "stripe.mjs", &input).await else {
        return;
    };
    let newest_first = |events: &[Event]| {
        events
            .iter()
            .rev()
            .map(|event| event.id.clone())
            .collect::<Vec<_>>()
    };
    let expected = json!({
        "snapshot": newest_first(&snapshot),
        "thin": newest_first(&thin),
        "connected": [connected.id],
        "retrieved": "invoice.paid",
        "verified": snapshot[0].id,
        "changes": [null, { "before": { "status": "open" }, "after": { "status": "paid" } }],
        "secrets": ["whsec_made_by_the_fake_1001", "whsec_made_by_the_fake_1002"],
        "changed": ["disabled", ["*"], null],
        "urls": ["https://other.example.test/in/b", "https://other.example.test/in/a", "https://hooks.example.test/in/shop"],
        "left": [Shape::default().id()],
        "refusals": ["StripeAuthenticationError", "StripePermissionError", "StripeInvalidRequestError", "StripeRateLimitError"],
    });
    assert_eq!(seen, expected);
}
