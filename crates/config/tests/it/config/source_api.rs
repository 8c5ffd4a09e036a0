//! What a source's `api` accepts and rejects.

use hookgate_config::{Mode, Settings};

use super::{SECRETS, env};

const KEY: &str = "rk_live_0123456789abcdef";
const TOKEN: &str = "api.token = { env = 'KEY' }";
const REPAIR: &str = "repair.token = { env = 'KEY' }";
const URL: &str = "api.object_url = 'https://api.example.test/payments/{id}'";

fn load(provider: &str, lines: &[&str]) -> Result<Settings, String> {
    load_in(Mode::Dev, provider, lines)
}

fn load_in(mode: Mode, provider: &str, lines: &[&str]) -> Result<Settings, String> {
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
        Settings::from_toml(&text, &variables, mode).map_err(|error| error.to_string())?;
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

const PUBLIC_URL: &str = "public_url = 'https://hooks.example.test'";
const OBJECT_URL: &str = "api.object_url = 'https://api.example.test/payments/{/id}'";

#[test]
fn default_reconciliation_connects_as_api_does() {
    let proxy = "api.proxy = 'http://proxy.example.test:3128'";
    for (provider, url) in [
        ("stripe", "api.url = 'https://api.example.test'"),
        ("paddle", OBJECT_URL),
    ] {
        let settings = load_in(Mode::Serve, provider, &[PUBLIC_URL, TOKEN, url, proxy]).unwrap();
        let repair = settings.sources["shop"].reconciliation().unwrap();
        assert_eq!(repair.token.as_ref().unwrap().expose(), KEY);
        assert_eq!(
            repair.api_url.as_ref().unwrap().as_str(),
            "https://api.example.test/"
        );
        assert!(repair.connection().proxy.is_some());
    }
}

#[test]
fn default_reconciliation_leaves_the_fingerprint_unchanged() {
    let load = |mode| load_in(mode, "stripe", &[PUBLIC_URL, TOKEN]).unwrap();
    let (on, off) = (load(Mode::Serve), load(Mode::Dev));
    assert!(on.sources["shop"].reconciliation().is_some());
    assert!(off.sources["shop"].reconciliation().is_none());
    assert_eq!(on.fingerprint(), off.fingerprint());
}

#[test]
fn some_sources_have_no_default_reconciliation() {
    let header = "api.token_header = 'x-api-key'";
    let table: [(&str, &[&str]); 7] = [
        ("stripe", &[TOKEN]),
        ("stripe", &[PUBLIC_URL]),
        ("stripe", &[PUBLIC_URL, TOKEN, "api.repair = false"]),
        ("stripe", &[PUBLIC_URL, TOKEN, "delivery_id = ['json:/n']"]),
        ("paddle", &[PUBLIC_URL, TOKEN, OBJECT_URL, header]),
        ("github", &[PUBLIC_URL, TOKEN, OBJECT_URL]),
        ("mollie", &[PUBLIC_URL, TOKEN, OBJECT_URL]),
    ];
    for (provider, lines) in table {
        let settings = load_in(Mode::Serve, provider, lines).unwrap();
        let repair = settings.sources["shop"].reconciliation();
        assert!(repair.is_none(), "{provider}: {lines:?}");
    }

    assert_rejected(
        "stripe",
        &[REPAIR, "api.repair = false"],
        "`source.shop.api.repair` is false",
    );
}
