//! A configuration that comes from the environment alone.

use serde_json::json;

use super::{load, run};

const ON: (&str, &str) = ("HOOKGATE_PLATFORM", "1");
const DATABASE: (&str, &str) = ("DATABASE_URL", "postgres://app@127.0.0.1:1/app");

#[test]
fn port_and_database_url_count_only_on_a_platform() {
    let given = [
        ("PORT", "5123"),
        DATABASE,
        (
            "HOOKGATE_TOML",
            "[server]\ningest = '127.0.0.1:9'\nkeep_alive = '7s'",
        ),
    ];
    let off = load(&given).unwrap().to_json();
    assert_eq!(
        (&off["server"]["ingest"], &off["database"]["url"]),
        (&json!("127.0.0.1:9"), &json!(null))
    );
    let on = load(&[&given[..], &[ON]].concat()).unwrap().to_json();
    assert_eq!(
        (&on["server"]["ingest"], &on["server"]["keep_alive"]),
        (&json!("0.0.0.0:5123"), &json!("7s"))
    );
    assert_eq!(on["server"]["shutdown_grace"], "25s");
    assert!(
        on["database"]["url"]
            .as_str()
            .unwrap()
            .contains("DATABASE_URL")
    );

    let written =
        "[server]\nplatform = true\n[database]\nurl = 'postgres://other@127.0.0.1:1/other'";
    let own = load(&[("PORT", "5123"), DATABASE, ("HOOKGATE_TOML", written)])
        .unwrap()
        .to_json();
    assert_eq!(own["server"]["ingest"], "0.0.0.0:5123");
    assert!(own["database"]["url"].as_str().unwrap().contains("/other"));
}

#[test]
fn a_file_with_crlf_can_be_put_into_the_variable_by_a_shell() {
    let shown = load(&[("HOOKGATE_TOML", "[server]\r\nkeep_alive = '7s'\r")])
        .unwrap()
        .to_json();
    assert_eq!(shown["server"]["keep_alive"], "7s");
}

#[test]
fn single_variables_add_sources_handlers_and_tokens() {
    let shown = load(&[
        ("HOOKGATE__SOURCE__SHOP__PROVIDER", "stripe"),
        ("HOOKGATE__SOURCE__SHOP__SECRETS", "[{ env = 'SHOP' }]"),
        ("SHOP", "whsec_of_the_shop"),
        ("HOOKGATE__FORWARD__APP__ATTEMPTS", "4"),
        ("HOOKGATE__FORWARD__APP__FROM", "shop"),
        ("HOOKGATE__FORWARD__APP__SIGN", "none"),
        ("HOOKGATE__FORWARD__APP__TO", "http://127.0.0.1:1/"),
        ("HOOKGATE__PULL__AGENT__FROM", "shop"),
        ("HOOKGATE__OPERATOR__TOKEN__ME__ROLE", "admin"),
        ("HOOKGATE__OPERATOR__TOKEN__ME__SECRET__ENV", "SHOP"),
    ]);
    let shown = shown.unwrap().to_json();
    let names = [
        &shown["forward"][0]["name"],
        &shown["pull"][0]["name"],
        &shown["operator"]["token"][0]["name"],
    ];
    assert_eq!(names, ["app", "agent", "me"]);
    assert!(
        shown["forward"][0].to_string().contains(r#""attempts":4"#),
        "{shown}"
    );
}

#[test]
fn an_invalid_environment_variable_is_reported_with_its_fix() {
    for (variables, expected) in [
        (
            &[ON, ("PORT", "$PORT")][..],
            "PORT: its value is not understood",
        ),
        (&[("HOOKGATE_PLATFORM", "heroku")], "set it to 1 or 0"),
        (
            &[("HOOKGATE_TOML", r"[log]\nlevel = 'info'")],
            "real line breaks",
        ),
        (
            &[("HOOKGATE_TOML", "[log]\nlevle = 'info'")],
            "HOOKGATE_TOML:2",
        ),
        (
            &[("HOOKGATE_TOML", "[log]\n"), ("HOOKGATE_CONFIG", "a.toml")],
            "remove one of them",
        ),
        (
            &[("HOOKGATE__FORWARD__APP__TO", "http://127.0.0.1:1/")],
            "setting its `from` too",
        ),
    ] {
        let refused = load(variables).unwrap_err().to_string();
        assert!(refused.contains(expected), "{variables:?}: {refused}");
    }
}

#[tokio::test]
async fn embedded_postgres_and_a_local_intake_log_are_rejected_on_an_ephemeral_disk() {
    for command in ["check", "migrate", "serve", "dev"] {
        for (variable, expected) in [
            (ON, "set DATABASE_URL"),
            (("HOOKGATE_OWN_POSTGRES", "0"), "`database.url`"),
        ] {
            let (code, said) = run(command, &[variable]).await;
            assert!(code == 1 && said.contains(expected), "{command}: {said}");
        }
    }
    let (code, said) = run("check", &[ON, DATABASE, ("HOOKGATE__INTAKE__LOG", "local")]).await;
    assert!(code == 1 && said.contains("discards its disk"), "{said}");
}

#[tokio::test]
async fn platform_defaults_pass_check_strict_and_leave_the_operator_port_free() {
    let file = "[source.a]\nprovider = 'stripe'\nsecrets = [{ env = 'A' }]\n\
                [[forward]]\nname = 'app'\nfrom = 'a'\nto = 'http://127.0.0.1:8081/'\nsign = 'provider'\nsecret = { env = 'A' }";
    let (code, said) = run(
        "check --strict",
        &[
            ON,
            DATABASE,
            ("HOOKGATE_TOML", file),
            ("A", "whsec_of_the_shop"),
        ],
    )
    .await;
    assert_eq!(code, 0, "{said}");
}
