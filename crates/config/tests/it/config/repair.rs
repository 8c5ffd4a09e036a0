//! What a source's `repair` accepts, and how it is refused.

use hookgate_config::{Mode, Settings};

use super::{SECRETS, STRIPE, env};

const KEY: &str = "rk_test_0123456789abcdef";
const TOKEN: &str = "[source.stripe.repair]\ntoken = { env = \"KEY\" }\n";

/// Loads and checks, as `check` and `serve` do.
fn accepted(text: &str, more: &[(&str, &str)]) -> Result<Settings, String> {
    let variables = env(&[
        &SECRETS[..],
        &[("KEY", KEY), ("PUBLISHABLE", "pk_test_0123456789abcdef")],
        more,
    ]
    .concat());
    let settings =
        Settings::from_toml(text, &variables, Mode::Serve).map_err(|error| error.to_string())?;
    settings
        .refuse_contradictions()
        .map_err(|error| error.to_string())?;
    Ok(settings)
}

#[test]
fn repair_needs_only_a_token_and_never_prints_it() {
    let by_variables = [(
        "HOOKGATE__SOURCE__STRIPE__REPAIR__ENDPOINT",
        "9223372036854775809",
    )];
    let settings = accepted(
        &format!("{STRIPE}delivery_id = [\"json:/id\"]\n{TOKEN}"),
        &by_variables,
    )
    .unwrap();
    let repair = &settings.to_json()["source"]["stripe"]["repair"];
    let shown =
        ["every", "overlap", "method", "endpoint"].map(|option| repair[option].as_str().unwrap());
    assert_eq!(shown, ["15m", "1h", "auto", "9223372036854775809"]);
    assert!(settings.to_toml().contains("env:KEY"));
    assert!(!format!("{}{settings:?}", settings.to_toml()).contains(KEY));
}

#[test]
fn api_url_needs_https_except_on_loopback_and_rejects_embedded_credentials() {
    let with = |url: &str| accepted(&format!("{STRIPE}{TOKEN}api_url = \"{url}\""), &[]).map(drop);
    for url in [
        "http://127.0.0.1:1",
        "http://localhost:1/api",
        "http://[::1]:1",
        "https://api.example.test",
    ] {
        assert_eq!(with(url), Ok(()), "{url}");
    }
    assert!(
        with("http://api.example.test")
            .unwrap_err()
            .contains("use https://")
    );
    for url in [
        "https://user:hunter2@api.example.test",
        "https://api.example.test/?key=hunter2",
    ] {
        let refused = with(url).unwrap_err();
        assert!(
            refused.contains("`source.stripe.repair.api_url` has credentials")
                && !refused.contains("hunter2")
        );
    }
}

#[test]
fn invalid_repair_options_are_rejected_with_a_fix() {
    let with = |line: &str| format!("{STRIPE}{TOKEN}{line}");
    let table = [
        (
            format!("{STRIPE}repair = {{}}"),
            "`source.stripe.repair`: `token` is not set",
        ),
        (
            with("").replace("\"KEY\"", "\"PUBLISHABLE\""),
            "`token` is a publishable key",
        ),
        (
            with("").replace("\"KEY\"", "\"STRIPE_SECRET\""),
            "`token` is a signing secret",
        ),
        (
            with("").replace("\"stripe\"", "\"shopify\""),
            "reconciliation works for chargebee, github, gitlab",
        ),
        (
            format!("{STRIPE}delivery_id = [\"json:/data/object/id\"]\n{TOKEN}"),
            "replaces the provider's event ids",
        ),
        (
            with("repository = \"acme/shop\""),
            "`source.stripe.repair.repository` is not supported for stripe",
        ),
        (
            with("accounts = [\"*\", \"acct_1\"]"),
            "write `accounts` as ids",
        ),
        (
            with("endpoint = \"\""),
            "`source.stripe.repair.endpoint` is empty",
        ),
        (with("every = \"0s\""), "`source.stripe.repair.every` is 0"),
        (with("every = \"7d\""), "make it at most 1d"),
        (
            with("overlap = \"31d\""),
            "`source.stripe.repair.overlap` is more than 30d",
        ),
        (with("rate = \"0/s\""), "`source.stripe.repair.rate` is 0"),
        (with("evry = \"1h\""), "every"),
        (
            with("proxy_auth = { user = \"a\", password = { env = \"KEY\" } }"),
            "is set without `source.stripe.repair.proxy`",
        ),
        (
            with("api_url = \"http://127.0.0.1:1\"\nproxy = \"http://127.0.0.1:2\""),
            "would get the credentials",
        ),
    ];
    for (text, expected) in table {
        let refused = accepted(&text, &[]).map(drop).expect_err(&text);
        assert!(refused.contains(expected), "{refused}");
    }
}
