//! Reconciliation of a source that has an `api` key and a public URL, but no `repair`.

use chrono::{TimeDelta, Utc};
use hookgate::Running;
use hookgate::config::{Mode, Settings};

use super::fixture::{RepairFixture, ago, count, handler};
use crate::support::eventually::eventually;
use crate::support::gateway::start_with;
use crate::support::operator::command;
use crate::support::providers::chargebee::Chargebee;
use crate::support::providers::paddle::Paddle;
use crate::support::providers::square::Square;
use crate::support::providers::stripe::Stripe;
use crate::support::providers::workos::Workos;
use crate::support::providers::{Emit, Event, Fake, PUBLIC_URL, SOURCE};
use crate::support::work::execute;

const FAILING: &str = "hookgate.repair_sources where failure is not null and holder is null";

/// Starts a gateway as `hookgate serve` does. `api_options` are further lines of the source's `api`.
async fn serve<F: Fake>(fixture: &RepairFixture<F>, api_options: &str) -> Running {
    let api_url = fixture.fake.api_url();
    let url = match F::PROVIDER {
        "stripe" => format!("url = '{api_url}'"),
        _ => format!("object_url = '{api_url}/objects/{{/id}}'"),
    };
    let text = format!(
        "server = {{ ingest = '127.0.0.1:0', operator = '127.0.0.1:0', public_url = '{PUBLIC_URL}' }}\n\
         database.url = {{ env = 'DATABASE_URL' }}\nintake.log = 'off'\nworker.poll = '200ms'\n\
         [source.{SOURCE}]\nprovider = '{}'\nsecrets = [{{ env = 'WEBHOOK_SECRET' }}]\n\
         [source.{SOURCE}.api]\ntoken = {{ env = 'API_TOKEN' }}\nrate = '10000/s'\n{url}\n{api_options}",
        F::PROVIDER
    );
    let mut variables = fixture.fake.variables();
    variables.insert("DATABASE_URL".to_owned(), fixture.database.url().to_owned());
    let settings = Settings::from_toml(&text, &variables, Mode::Serve).unwrap();

    let gateway = start_with(settings, vec![handler(&["*"])]).await;
    fixture.fake.deliver_to(gateway.ingest_addr());
    gateway
}

/// Delivers one event and loses the next. That happens a second later, so that rounding its time can't put it before
/// the start of reconciliation.
async fn deliver_one_and_miss_one<F: Fake>(fixture: &RepairFixture<F>) -> Vec<Event> {
    let delivered = fixture.fake.emit(Emit::default()).await;
    let at = Utc::now() + TimeDelta::seconds(1);
    let missed = fixture.fake.miss(Emit::default().at(at));
    eventually("the time of the missed event", true, async || {
        Utc::now() > at
    })
    .await;
    vec![delivered, missed]
}

async fn assert_only_a_notice(gateway: &Running, cause: &str) {
    let (code, status) = command(gateway, "status").await;
    assert_eq!(code, Some(0), "{status}");
    assert_eq!(status.matches("can't be recovered").count(), 1, "{status}");
    let words: Vec<&str> = status.split_whitespace().collect();
    assert!(words.join(" ").contains(cause), "{status}");
}

async fn recovers_only_events_since_its_start<F: Fake>() {
    let fixture = RepairFixture::<F>::new().await;
    fixture.fake.miss(Emit::default().at(ago(600)));
    let gateway = serve(&fixture, "").await;
    fixture.rested().await;

    let events = deliver_one_and_miss_one(&fixture).await;
    gateway.shutdown().await;
    let gateway = serve(&fixture, "").await;
    fixture.has_handled(&events).await;
    fixture.rested().await;
    assert_eq!(fixture.fetched().await, 1, "{}", F::PROVIDER);
    assert_eq!(count(&fixture.pool, "hookgate.repair_gaps").await, 0);
    gateway.shutdown().await;
}

#[tokio::test]
async fn events_are_recovered_from_the_upgrade_on() {
    tokio::join!(
        recovers_only_events_since_its_start::<Stripe>(),
        recovers_only_events_since_its_start::<Paddle>(),
        recovers_only_events_since_its_start::<Square>(),
        recovers_only_events_since_its_start::<Workos>(),
        recovers_only_events_since_its_start::<Chargebee>(),
    );
}

#[tokio::test]
async fn a_key_without_permission_gives_one_notice_and_later_brings_no_old_events() {
    for path in ["/v1/webhook_endpoints", "/v1/events"] {
        let fixture = RepairFixture::<Stripe>::new().await;
        fixture.fake.with(|fake, _| fake.forbidden = vec![path]);
        fixture.fake.miss(Emit::default().at(ago(86_400)));
        let gateway = serve(&fixture, "").await;
        fixture.until(FAILING, 1).await;

        let weeks_later = "update hookgate.repair_sources
             set failures = 100, failing_since = now() - interval '40 days', enrolled_at = now() - interval '40 days'";
        execute(&fixture.pool, weeks_later).await;
        assert_only_a_notice(&gateway, "403").await;

        fixture.fake.with(|fake, _| fake.forbidden.clear());
        fixture.compare().await;
        fixture.has_handled(&[]).await;
        let (code, status) = command(&gateway, "status").await;
        assert_eq!(code, Some(0), "{status}");
        assert!(!status.contains("can't be recovered"), "{status}");
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_webhook_that_is_not_found_is_an_incident_only_if_it_was_known() {
    let fixture = RepairFixture::<Stripe>::new().await;
    fixture.fake.with(|_, world| world.hook.exists = false);
    let gateway = serve(&fixture, "").await;
    fixture.until(FAILING, 1).await;
    assert_only_a_notice(&gateway, "no endpoint with the URL").await;

    fixture.fake.with(|_, world| world.hook.exists = true);
    fixture.compare().await;
    fixture.fake.with(|_, world| world.hook.exists = false);
    fixture.make_due().await;
    fixture.until(FAILING, 1).await;
    eventually("the exit code of `status`", Some(1), async || {
        command(&gateway, "status").await.0
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn events_of_another_api_version_are_left_to_the_providers_retries() {
    let fixture = RepairFixture::<Stripe>::new().await;
    fixture
        .fake
        .with(|fake, _| fake.shape.pinned = Some("2020-08-27".to_owned()));
    let gateway = serve(&fixture, "").await;
    fixture.rested().await;

    let events = deliver_one_and_miss_one(&fixture).await;
    gateway.shutdown().await;
    let gateway = serve(&fixture, "").await;
    fixture.until(FAILING, 1).await;
    assert_only_a_notice(&gateway, "pinned to the API version").await;

    fixture.fake.deliver(&events[1]).await;
    fixture.has_handled(&events).await;
    assert_eq!(fixture.fetched().await, 0);
    gateway.shutdown().await;
}

#[tokio::test]
async fn events_from_while_it_was_off_are_recovered_only_on_request() {
    let fixture = RepairFixture::<Stripe>::new().await;
    fixture.started("").await.shutdown().await;
    let requests = fixture.fake.requests().len();

    let gateway = serve(&fixture, "repair = false").await;
    fixture
        .until("hookgate.repair_sources where not is_on", 1)
        .await;
    gateway.shutdown().await;
    assert_eq!(fixture.fake.requests().len(), requests);

    let days_later = "\
         update hookgate.repair_cursors set compared_to = now() - interval '5 days';
         update hookgate.repair_sources
            set compared_to = now() - interval '5 days', enrolled_at = now() - interval '9 days'";
    execute(&fixture.pool, days_later).await;
    let missed = fixture.fake.miss(Emit::default().at(ago(7200)));
    let gateway = serve(&fixture, "").await;
    fixture.rested().await;
    fixture.has_handled(&[]).await;
    assert_eq!(count(&fixture.pool, "hookgate.repair_gaps").await, 0);

    assert_eq!(fixture.command(false).await, "done");
    fixture.has_handled(&[missed]).await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn downtime_is_reported_as_a_gap_unless_reconciliation_was_working() {
    for (forbidden, gaps) in [(vec![], 0), (vec!["/v1/events"], 1)] {
        let fixture = RepairFixture::<Stripe>::new().await;
        fixture.fake.with(|fake, _| fake.forbidden = forbidden);
        let gateway = serve(&fixture, "").await;
        let has_tried =
            "hookgate.repair_sources where compared_to is not null or failure is not null";
        fixture.until(has_tried, 1).await;
        gateway.shutdown().await;

        let a_week_later = "\
             delete from hookgate.processes;
             update hookgate.listened set until = now() - interval '7 days'";
        execute(&fixture.pool, a_week_later).await;
        let gateway = serve(&fixture, "").await;
        fixture
            .until(
                "hookgate.listened where until > now() - interval '1 day'",
                1,
            )
            .await;
        assert_eq!(count(&fixture.pool, "hookgate.source_gaps").await, gaps);
        gateway.shutdown().await;
    }
}
