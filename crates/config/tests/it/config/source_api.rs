//! What a source's `api` accepts and rejects.

use hookgate_config::{Mode, Settings};

use super::{SECRETS, env};

const KEY: &str = "rk_live_0123456789abcdef";
const TOKEN: &str = "api.token = { env = 'KEY' }";
const REPAIR: &str = "repair.token = { env = 'KEY' }";
const URL: &str = "api.object_url = 'https://api.example.test/payments/{id}'";

fn load(provider: &str, lines: &[&str]) -> Result<Settings, String> {
    let secrets = if lines.contains(&"template = true") {
        ""
    } else {
        "secrets = [{ env = 'STRIPE_SECRET' }]"
    };
    let text = format!(
        "[source.shop]\nprovider = '{provider}'\n{secrets}\n{}",
        lines.join("\n")
    );
    let variables = env(&[SECRETS[0], ("KEY", KEY)]);

    let settings =
        Settings::from_toml(&text, &variables, Mode::Dev).map_err(|error| error.to_string())?;
    settings
        .refuse_contradictions()
        .map_err(|error| error.to_string())?;
    Ok(settings)
}

#[track_caller]
fn assert_rejected(provider: &str, lines: &[&str], expected: &str) {
    let error = load(provider, lines).map(drop).unwrap_err();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn a_minimal_source_can_fetch_and_never_shows_its_key() {
    for settings in [
        load("stripe", &[TOKEN]),
        load("stripe", &[REPAIR]),
        load("mollie", &[TOKEN, URL]),
    ] {
        let settings = settings.unwrap();
        settings.sources["shop"].can_fetch().unwrap();
        assert!(!format!("{}{settings:?}", settings.to_toml()).contains(KEY));
    }
}

#[test]
fn missing_and_contradictory_options_are_rejected() {
    assert_rejected(
        "stripe",
        &["api.rate = '1/s'"],
        "set `source.shop.api.token`",
    );
    assert_rejected(
        "stripe",
        &["api.token = { env = 'STRIPE_SECRET' }"],
        "is a signing secret",
    );
    assert_rejected(
        "stripe",
        &[TOKEN, "api.test_token = { env = 'KEY' }"],
        "is a live key",
    );
    assert_rejected(
        "stripe",
        &[TOKEN, "api.version = 'latest'"],
        "not a Stripe API version",
    );
    assert_rejected(
        "stripe",
        &[TOKEN, "api.version = '2025-03-31'"],
        "not a Stripe API version",
    );
    assert_rejected(
        "stripe",
        &[TOKEN, "api.expand.prices = ['tiers']"],
        "can't fetch",
    );
    assert_rejected(
        "stripe",
        &[TOKEN, "api.expand.price = ['a.b.c.d.e']"],
        "invalid path",
    );
    assert_rejected(
        "mollie",
        &[URL, "api.auth.basic.user = 'acme'"],
        "has no `password`",
    );
    assert_rejected("stripe", &[TOKEN, URL], "not supported for Stripe");
    assert_rejected(
        "stripe",
        &[REPAIR, "repair.rate = '1/s'", "api.rate = '2/s'"],
        "set only one",
    );
    assert_rejected("mollie", &[TOKEN], "set `source.shop.api.object_url`");
    assert_rejected("token", &[TOKEN, URL], "ordering_key");
}

#[test]
fn the_url_template_has_a_fixed_https_host_and_known_placeholders() {
    for (url, expected) in [
        (
            "https://{id}.example.test/payments",
            "placeholder in its host",
        ),
        ("https://api.example.test{/path}", "placeholder in its host"),
        ("http://api.example.test/{id}", "use https://"),
        (
            "https://user:password@api.example.test/{id}",
            "has credentials",
        ),
        (
            "https://api.example.test/payments",
            "missing or unknown placeholder",
        ),
        (
            "https://api.example.test/{payment}",
            "missing or unknown placeholder",
        ),
    ] {
        assert_rejected(
            "mollie",
            &[TOKEN, &format!("api.object_url = '{url}'")],
            expected,
        );
    }
    assert_rejected("paddle", &[REPAIR, URL], "is not on the host");
}

#[test]
fn endpoints_cannot_fetch_with_the_credentials_of_their_template() {
    assert_rejected(
        "stripe",
        &["template = true", "repair = {}", TOKEN],
        "is set in a template",
    );
    assert_rejected(
        "stripe",
        &["template = true", REPAIR, "api = {}"],
        "without credentials",
    );
}
