//! What is particular to the repair of GitLab's hooks.

use chrono::{DateTime, SubsecRound, TimeDelta, Utc};
use hookgate::config::{Mode, Settings};
use serde_json::json;

use super::fixture::{FAST, RepairFixture, ago, count, handler};
use crate::support::gateway::gateway_builder;
use crate::support::providers::gitlab::Gitlab;
use crate::support::providers::{Emit, Fake, FakeServer};

const FAILURE: &str = "select failure from hookgate.repair_sources";

async fn start_fixture(gitlab: Gitlab) -> RepairFixture<Gitlab> {
    let fixture = RepairFixture::new().await;
    fixture.fake.with(|fake, _| *fake = gitlab);
    fixture
}

#[tokio::test]
async fn the_log_is_read_only_within_the_window_and_a_redacted_resend_is_the_same_event() {
    let fixture = start_fixture(Gitlab::default()).await;
    // The first comparison looks back a day.
    for _ in 0..60 {
        fixture.fake.miss(Emit::default().at(ago(3 * 86_400)));
    }
    let missed = fixture.miss(25);
    let _gateway = fixture.started(FAST).await;
    fixture.has_handled(&missed).await;
    assert_eq!(
        (fixture.requests("GET", "/events"), fixture.fetched().await),
        (2, 0)
    );

    fixture.fake.with(|gitlab, _| gitlab.sends_originals = true);
    let (status, answer) = fixture.fake.deliver(&missed[0]).await.unwrap();
    assert!(
        status < 300 && answer.contains("duplicate"),
        "{status} {answer}"
    );
    fixture.has_handled(&missed).await;
}

#[tokio::test]
async fn a_group_hook_with_a_secret_token_is_found_on_a_later_page_from_the_root_url() {
    let fixture = start_fixture(Gitlab {
        of_group: true,
        unsigned: true,
        other_hooks: 120,
        ..Gitlab::default()
    })
    .await;
    let missed = fixture.miss(2);
    let source = fixture.fake.source_toml().replace(Gitlab::API_PATH, "");
    let text = crate::support::gateway::toml(&fixture.database, &source);
    let settings = Settings::from_toml(&text, &fixture.fake.variables(), Mode::Dev).unwrap();
    fixture.fake.expect_gateway();
    let gateway = gateway_builder()
        .settings(settings)
        .handler(handler(&["*"]))
        .start()
        .await
        .unwrap();
    fixture.fake.deliver_to(gateway.ingest_addr());
    fixture.has_handled(&missed).await;
}

#[tokio::test]
async fn a_log_that_is_oldest_first_and_lacks_times_is_read_to_its_end() {
    let fixture = start_fixture(Gitlab {
        as_documented: true,
        ..Gitlab::default()
    })
    .await;
    for _ in 0..25 {
        let old = fixture.fake.miss(Emit::default().at(ago(3 * 86_400)));
        // Only an answer has a date.
        fixture
            .fake
            .with(|_, world| world.events[old.number].attempts[0].1 = Some(502));
    }
    let missed = fixture.miss(3);
    let _gateway = fixture.started(FAST).await;
    fixture.has_handled(&missed).await;
}

#[tokio::test]
async fn an_event_that_gitlab_cannot_resend_is_a_gap_and_blocks_no_others() {
    let fixture = start_fixture(Gitlab::default()).await;
    fixture.fake.miss(
        Emit::default()
            .at(ago(90))
            .with(json!({ "oversize": true })),
    );
    fixture.fake.miss(
        Emit::default()
            .at(ago(80))
            .with(json!({ "url": "https://hooks.example.test/in/typo" })),
    );
    let missed = fixture.miss(1);
    let _gateway = fixture.started(FAST).await;
    fixture.has_handled(&missed).await;
    let reasons = fixture
        .texts("select reason from hookgate.repair_gaps order by since")
        .await;
    assert!(
        matches!(&reasons[..], [one, two] if one.contains("too large") && two.contains("URL")),
        "{reasons:?}"
    );
    assert_eq!(
        fixture.requests("POST", "/resend"),
        1,
        "neither of the two is asked for"
    );
}

#[tokio::test]
async fn a_failed_resend_stops_further_resends_and_does_not_change_the_events_time() {
    let fixture = start_fixture(Gitlab {
        unreachable: true,
        ..Gitlab::default()
    })
    .await;
    let missed = fixture.miss(4);
    let _gateway = fixture.gateway(FAST).await;
    fixture
        .until(
            "hookgate.repair_sources where failure is not null and holder is null",
            1,
        )
        .await;
    assert!(fixture.texts(FAILURE).await[0].contains("GitLab can reach its URL"));
    assert_eq!(fixture.requests("POST", "/resend"), 1);

    assert_eq!(fixture.command(true).await, "done");
    let newer = format!(
        "hookgate.repair_found where happened_at > '{}'",
        missed[3].at + TimeDelta::seconds(1)
    );
    assert_eq!(
        (
            count(&fixture.pool, "hookgate.repair_found").await,
            count(&fixture.pool, &newer).await
        ),
        (4, 0)
    );
    fixture.fake.with(|gitlab, _| gitlab.unreachable = false);
    assert_eq!(fixture.command(false).await, "done");
    fixture.has_handled(&missed).await;
}

#[tokio::test]
async fn gitlabs_limit_of_five_resends_a_minute_is_spent_on_handled_types() {
    let [taken, other] = Gitlab::TYPES;
    let fixture = start_fixture(Gitlab {
        limits_resends: true,
        ..Gitlab::default()
    })
    .await;
    for seconds in 0..9 {
        fixture
            .fake
            .miss(Emit::of(if seconds < 5 { taken } else { other }).at(ago(60 + seconds)));
    }
    let _gateway = fixture
        .fake
        .gateway(&fixture.database, "", vec![handler(&[taken])])
        .await;
    fixture.until("handled", 5).await;
    fixture.rested().await;
    assert_eq!(
        fixture.requests("POST", "/resend"),
        fixture.fake.with(|_, world| world.resends.len()),
        "none was refused"
    );
}

#[tokio::test]
async fn the_time_in_which_gitlab_had_disabled_the_hook_is_a_gap() {
    let start = ago(3_600).trunc_subsecs(0);
    let minute = |minutes| start + TimeDelta::minutes(minutes);
    // The fourth failure disables it for a minute, and the fifth for two.
    let fixture = start_fixture(Gitlab {
        disabled_until: Some(minute(7)),
        ..Gitlab::default()
    })
    .await;
    let missed =
        [0, 1, 2, 3, 5].map(|minutes| fixture.fake.miss(Emit::default().at(minute(minutes))));
    let _gateway = fixture.started(FAST).await;
    fixture.has_handled(&missed).await;
    let gaps = sqlx::query_as("select since, until from hookgate.repair_gaps");
    let gaps: Vec<(DateTime<Utc>, DateTime<Utc>)> = gaps.fetch_all(&fixture.pool).await.unwrap();
    assert_eq!(gaps, [(minute(3), minute(7))]);
}

#[tokio::test]
async fn a_log_without_keys_is_a_failure_and_not_a_complete_source() {
    let fixture = start_fixture(Gitlab {
        keyless: true,
        ..Gitlab::default()
    })
    .await;
    fixture.miss(1);
    let _gateway = fixture.gateway(FAST).await;
    fixture
        .until(
            "hookgate.repair_sources where failure like '%17.4%' and compared_to is null",
            1,
        )
        .await;
}

#[tokio::test]
async fn invalid_gitlab_repair_options_are_rejected() {
    let fake = FakeServer::<Gitlab>::start().await;
    for (options, words) in [
        ("", "set `project` or `group`"),
        ("project = 15\ngroup = 9", "both set"),
        (
            "project = \"https://gitlab.com/acme/shop\"",
            "without the host",
        ),
        ("project = \"..\"", "not a path"),
        ("project = 15\nmethod = \"fetch\"", "can only be sent again"),
    ] {
        let text = fake
            .source_toml()
            .replace("project = \"acme/shop\"", options);
        let settings = Settings::from_toml(&text, &fake.variables(), Mode::Dev).unwrap();
        let error = settings
            .refuse_contradictions()
            .expect_err(options)
            .to_string();
        assert!(error.contains(words), "{error}");
    }
}
