//! Properties that every entry of the catalogue must have.

use hookgate_providers::locate::refuse_as_dedup_key;
use hookgate_providers::{ALL, Warning, find};

#[test]
fn names_are_unique_sorted_and_plain_and_every_provider_cites_its_documentation() {
    assert!(ALL.is_sorted_by(|one, other| one.name < other.name));
    for provider in ALL {
        assert!(
            provider
                .name
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-'),
            "{}",
            provider.name
        );
        assert!(
            provider.docs.starts_with("https://")
                && !provider.title.is_empty()
                && !provider.quirks.is_empty(),
            "{}",
            provider.name
        );
        assert!(
            !provider.samples.is_empty(),
            "{} has no sample",
            provider.name
        );
        assert_eq!(
            find(provider.name).map(|found| found.name),
            Some(provider.name)
        );
    }
}

#[test]
fn no_provider_uses_a_request_id_attempt_or_timestamp_as_its_delivery_id() {
    for provider in ALL {
        for locate in provider.delivery_id {
            assert_eq!(
                refuse_as_dedup_key(locate),
                None,
                "{}: {locate}",
                provider.name
            );
        }
    }
}

#[test]
fn provider_with_an_unsigned_body_has_a_warning_and_documents_it() {
    for provider in ALL {
        let warns = provider.warnings().contains(&Warning::BodyNotSigned);
        assert_eq!(warns, !provider.covers.body, "{}", provider.name);
        if warns {
            let (quirks, module) = (
                provider.quirks.to_lowercase(),
                module_doc(provider.name).to_lowercase(),
            );
            assert!(
                says_unsigned(&quirks),
                "{}: quirks: {quirks}",
                provider.name
            );
            assert!(
                says_unsigned(&module),
                "{}: module: {module}",
                provider.name
            );
        }
    }
}

fn says_unsigned(text: &str) -> bool {
    [
        "not signed",
        "nothing is signed",
        "no signature",
        "no authentication",
        "unsigned",
        "says nothing about the body",
    ]
    .iter()
    .any(|said| text.contains(said))
}

#[test]
fn providers_that_send_their_secret_in_the_request_have_a_warning() {
    let travels =
        |warning: &Warning| matches!(warning, Warning::SecretInRequest | Warning::SecretInUrl);
    let warns = |name: &str| find(name).map(|provider| provider.warnings().iter().any(travels));
    for name in [
        "gitlab",
        "telegram",
        "okta",
        "strava",
        "postmark",
        "buildkite",
    ] {
        assert_eq!(warns(name), Some(true), "{name}");
    }
    for name in ["github", "stripe", "mailgun", "sendgrid", "clerk"] {
        assert_eq!(warns(name), Some(false), "{name}");
    }
}

/// The module documentation of the file that holds this provider.
fn module_doc(name: &str) -> String {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/catalogue");
    let sources = std::fs::read_dir(folder)
        .unwrap()
        .map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap());
    let is_its = |source: &String| source.contains(&format!("\n    name: \"{name}\",\n"));
    let source = sources
        .into_iter()
        .find(is_its)
        .unwrap_or_else(|| panic!("no module holds {name}"));
    let lines = source
        .lines()
        .map_while(|line| line.strip_prefix("//!"))
        .map(str::trim);
    lines.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_retry_period_has_a_link_and_ends_before_receipts_may_expire() {
    for provider in ALL {
        let Some(period) = provider.retry_period else {
            continue;
        };
        assert!(period.docs.starts_with("https://"), "{}", provider.name);
        assert!(provider.resends_automatically, "{}", provider.name);
        assert!(
            period.duration <= provider.retry_horizon,
            "{}",
            provider.name
        );
    }
}

#[test]
fn providers_md_matches_the_catalogue() {
    let written =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/PROVIDERS.md"))
            .unwrap();
    let page = crate::page::page(ALL);
    let differs = written
        .lines()
        .zip(page.lines())
        .find(|(written, now)| written != now);
    assert!(
        written == page,
        "docs/PROVIDERS.md is stale ({differs:?}): run `cargo run -p hookgate-providers --example catalogue > docs/PROVIDERS.md`"
    );
}

#[test]
fn every_module_of_the_catalogue_is_in_it() {
    let folder = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/catalogue")).unwrap();
    let is_module = |name: &str| !matches!(name, "mod.rs" | "all.rs");
    let modules = folder
        .filter(|file| is_module(&file.as_ref().unwrap().file_name().to_string_lossy()))
        .count();
    assert_eq!(
        modules,
        ALL.len(),
        "a module without its lines in src/catalogue/mod.rs and all.rs, or one with two providers"
    );
}

#[test]
fn every_provider_gets_2xx_when_accepted_and_4xx_when_rejected() {
    for provider in ALL {
        assert!(
            (200..300).contains(&provider.reply.status),
            "{}",
            provider.name
        );
        assert!(
            (400..500).contains(&provider.refusal.status),
            "{}",
            provider.name
        );
    }
}

/// The providers that document 202 as success. `api` documents its own answer.
const TAKE_202: &str = "api auth0 braintree checkout-com circleci cloudevents forgejo gitea github gitlab gocardless \
    google-pubsub graph linkedin openai pagerduty paypal polar pusher razorpay sendgrid shopify square \
    standard-webhooks stripe svix terraform twitch vercel websub wise woocommerce workos";

/// The providers that ask for 204.
const ASK_FOR_204: &str = "airtable discord ebay fitbit okta";

/// A provider that counts only 200 sends each event again and again after any other status.
#[test]
fn a_provider_gets_200_unless_it_documents_another_status() {
    for provider in ALL {
        let is_in = |names: &str| names.split_whitespace().any(|name| name == provider.name);
        let status = [(TAKE_202, 202), (ASK_FOR_204, 204)]
            .into_iter()
            .find(|(names, _)| is_in(names));
        assert_eq!(
            provider.reply.status,
            status.map_or(200, |(_, status)| status),
            "{}",
            provider.name
        );
    }
    assert_eq!(
        hookgate_providers::Provider::DEFAULT.reply.status,
        202,
        "`hmac` and programs' own providers"
    );
}
