//! What the repair of every provider must do, shown through a running gateway against the provider's fake.

mod faulty_provider;
mod fixture;

use serde_json::Value;
use tracing::Level;

use crate::support::log::Log;
use crate::support::providers::{self, Fake, FakeServer};
use crate::support::rows::tables_with;
use faulty_provider::credential;
use fixture::{Case, ConformanceFixture};

/// Makes a test for each fake. The pointers name fields of its answers that may be left out or null.
macro_rules! conformance {
    ($($name:ident::$fake:ident $optional:expr,)+) => {
        $(#[tokio::test]
        #[ignore = "system: waits through an outage"]
        async fn $name() {
            conforms::<providers::$name::$fake>(&$optional).await;
        })+
    };
}

conformance! {
    chargebee::Chargebee [
        "/list/*/event/webhooks", "/list/*/event/webhook_status", "/list/*/webhook_endpoint/api_version",
        "/list/*/webhook_endpoint/disabled", "/list/*/webhook_endpoint/send_card_resource",
    ],
    github::GitHub ["/*/throttled_at", "/*/installation_id", "/*/repository_id", "/*/config/insecure_ssl"],
    gitlab::Gitlab ["/*/created_at", "/*/alert_status", "/*/request_data", "/*/response_headers", "/response_status"],
    paddle::Paddle ["/data/*/traffic_source", "/data/*/origin", "/data/*/subscribed_events", "/meta/pagination/next"],
    paypal::Paypal ["/count", "/expires_in", "/events/*/resource_type", "/webhooks/*/event_types/*/status"],
    square::Square ["/metadata", "/subscriptions/*/enabled", "/subscriptions/*/created_at"],
    stripe::Stripe ["/data/*/api_version", "/data/*/application", "/data/*/status_details", "/data/*/events_from"],
    workos::Workos ["/data/*/status", "/data/*/context", "/data/*/updated_at"],
}

/// With two on a page, they take three pages.
const MISSED: usize = 5;

/// It runs on one thread, whose log it can read.
async fn conforms<F: Fake>(optional: &'static [&'static str]) {
    let ways = [("resend", F::RESENDS), ("fetch", F::FETCHES)]
        .into_iter()
        .filter(|(_, can)| *can);
    let others = [
        "types",
        "limited",
        "interrupted",
        "paused",
        "refused",
        "led-away",
        "omitted",
        "nulled",
    ];
    let sources: Vec<_> = ways
        .map(|(way, _)| (way, way))
        .chain(others.map(|name| (name, "auto")))
        .collect();
    let fixture = ConformanceFixture::<F>::start(&sources).await;
    let cases = &fixture.cases;
    tokio::join!(
        Box::pin(events_come_back_whole_and_their_webhooks_are_duplicates(
            cases.get("resend")
        )),
        Box::pin(events_come_back_whole_and_their_webhooks_are_duplicates(
            cases.get("fetch")
        )),
        Box::pin(other_types_are_not_invented(&cases["types"])),
        Box::pin(a_limit_and_an_outage_between_pages_lose_nothing(
            &cases["limited"]
        )),
        Box::pin(a_comparison_that_failed_goes_on(&cases["interrupted"])),
        Box::pin(a_long_wait_is_heeded(&cases["paused"])),
        Box::pin(nothing_leads_to_another_host(&cases["led-away"])),
        Box::pin(fields_may_come_and_go(&cases["omitted"], optional, &[])),
        Box::pin(fields_may_come_and_go(&cases["nulled"], &[], optional)),
    );

    // This case runs alone, because logging every query of the others would be slow.
    let log = Log::default();
    let listening = log.listen(Level::DEBUG);
    refused_credentials_are_reported_until_they_work(&cases["refused"]).await;
    drop(listening);
    let (log, requests) = (log.text(), cases["refused"].fake.requests());
    assert!(
        log.contains("repair.failed") && log.contains("Refused: "),
        "the refusal is logged"
    );
    let secrets: std::collections::BTreeSet<_> =
        requests.iter().map(credential).chain([F::TOKEN]).collect();
    for secret in secrets {
        assert!(!log.contains(secret), "the log has {secret}");
    }
    assert_eq!(tables_with(&fixture.pool, F::TOKEN).await, [""; 0]);
    fixture.gateway.shutdown().await;
}

async fn events_come_back_whole_and_their_webhooks_are_duplicates<F: Fake>(case: Option<&Case<F>>) {
    let Some(case) = case else { return };
    let missed = case.miss(&[F::TYPES[0]; MISSED]);
    case.has_recovered(&missed).await;
    let handled = case.handled().await;
    for event in &missed {
        let (_, body, is_fetched) = handled
            .iter()
            .find(|(id, ..)| *id == event.id)
            .expect("the event's own id");
        let webhook = lasting::<F>(&case.fake.with(|fake, world| fake.webhook(world, event).1));
        assert!(
            has_long_number(&webhook),
            "the fake's payload needs a number that a double would round"
        );
        assert_eq!(
            (lasting::<F>(body), *is_fetched),
            (webhook, case.name == "fetch")
        );
        let (status, answer) = case.fake.deliver(event).await.expect("an answer");
        assert!(
            status < 300 && answer.contains("duplicate"),
            "{}: {status} {answer}",
            case.name
        );
    }
    case.has_recovered(&missed).await;
}

async fn other_types_are_not_invented<F: Fake>(case: &Case<F>) {
    let [taken, other] = F::TYPES;
    case.fake.subscribe(&[taken]);
    // One page has nothing for the endpoint.
    let mut missed = case.miss(&[taken, other, other, other, taken, other]);
    missed.retain(|event| event.event_type == taken);
    case.has_recovered(&missed).await;
}

async fn a_limit_and_an_outage_between_pages_lose_nothing<F: Fake>(case: &Case<F>) {
    let pages = [
        None,
        Some((429, Some(("retry-after", "1".to_owned())))),
        Some((503, None)),
    ];
    case.fake.with(|fake, _| fake.pages = pages.into());
    case.has_recovered(&case.miss(&[F::TYPES[0]; MISSED])).await;
    assert!(
        case.fake.with(|fake, _| fake.pages.is_empty()),
        "every fault has struck"
    );
}

/// The second turn lacks the payloads of the first page, so a provider that fetches must ask for them again.
async fn a_comparison_that_failed_goes_on<F: Fake>(case: &Case<F>) {
    case.fake.with(|fake, _| {
        (fake.pages, fake.fails_resend) = ([None, Some((403, None))].into(), F::RESENDS)
    });
    case.has_recovered(&case.miss(&[F::TYPES[0]; MISSED])).await;
    assert!(
        case.fake
            .with(|fake, _| fake.pages.is_empty() && !fake.fails_resend),
        "every fault has struck"
    );
}

async fn a_long_wait_is_heeded<F: Fake>(case: &Case<F>) {
    case.fake.with(|fake, _| {
        fake.pages = [
            None,
            Some((429, Some(("retry-after", "600".to_owned())))),
            None,
        ]
        .into()
    });
    case.miss(&[F::TYPES[0]; MISSED]);
    case.until("quiet_until > now() + interval '5 minutes' and compared_to is null")
        .await;
    assert_eq!(
        case.fake.with(|fake, _| fake.pages.len()),
        1,
        "no page is asked for after it"
    );
}

async fn refused_credentials_are_reported_until_they_work<F: Fake>(case: &Case<F>) {
    case.fake.expire_token();
    let missed = case.miss(&[F::TYPES[0]]);
    case.until("failure ~ 'answered with 40[13].*`repair' and compared_to is null")
        .await;
    case.fake.clear_faults();
    case.has_recovered(&missed).await;
}

/// Links, tokens and a redirect all name a second fake.
async fn nothing_leads_to_another_host<F: Fake>(case: &Case<F>) {
    let other = FakeServer::<F>::start().await;
    let origin = other.with(|_, world| world.origin.clone());
    case.fake.with(|fake, world| {
        fake.pages = [
            None,
            Some((307, Some(("location", format!("{origin}/events"))))),
        ]
        .into();
        (fake.token_prefix, world.origin) = (format!("{origin}/events?next="), origin);
    });
    case.has_recovered(&case.miss(&[F::TYPES[0]; MISSED])).await;
    assert_eq!(
        (
            other.requests().len(),
            case.fake.with(|fake, _| fake.pages.len())
        ),
        (0, 0)
    );
}

async fn fields_may_come_and_go<F: Fake>(
    case: &Case<F>,
    omitted: &'static [&'static str],
    nulled: &'static [&'static str],
) {
    case.fake
        .with(|fake, _| (fake.omitted, fake.nulled, fake.adds_fields) = (omitted, nulled, true));
    case.has_recovered(&case.miss(&[F::TYPES[0]; 3])).await;
}

/// A payload without the fields that differ between two attempts to send it.
fn lasting<F: Fake>(body: &[u8]) -> Value {
    let mut payload: Value = serde_json::from_slice(body).unwrap();
    for pointer in hookgate_providers::find(F::PROVIDER).unwrap().volatile {
        payload.as_object_mut().unwrap().remove(&pointer[1..]);
    }
    payload
}

fn has_long_number(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.values().any(has_long_number),
        _ => value
            .as_u64()
            .is_some_and(|number| number as f64 as u64 != number),
    }
}
