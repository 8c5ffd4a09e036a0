//! `check`, `serve` and `reload` accept the same files.

use serde_json::Value;

use super::{ConfigFolder, GatewayProcess, SHOP, TOKEN};
use crate::support::built::example;
use crate::support::postgres::database;

fn forward(name: &str, more: &str) -> String {
    format!("[[forward]]\nname = '{name}'\nto = 'https://127.0.0.1:1/'\nsign = 'none'\n{more}\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn serve_check_and_reload_reject_invalid_configuration_with_the_same_message() {
    let (database, files) = (database().await, tempfile::tempdir().unwrap());
    let [one, other] =
        ["one", "other"].map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap());
    let [cert, key] = ["cert", "key"].map(|name| files.path().join(name));
    std::fs::write(&cert, one.cert.pem()).unwrap();
    std::fs::write(&key, other.signing_key.serialize_pem()).unwrap();
    let tls = format!(
        "client_cert = {{ file = {cert:?} }}, client_key = {{ file = {key:?} }}, ca = {{ file = {cert:?} }}"
    );
    let responder = |name, event: &str| {
        forward(
            name,
            &format!("from = 'shop'\nrespond = true\nevents = ['{event}']"),
        )
    };
    let refused = [
        (
            forward("a", &format!("from = 'shop'\ntls = {{ {tls} }}")),
            "does the key belong to the certificate",
        ),
        (
            responder("a", "pull_request") + &responder("b", "pull_request.opened"),
            "would both respond",
        ),
        (forward("a", "from = 'shop.*'"), "not a valid source name"),
        (
            format!("[intake]\nlog = 'local'\nfolder = {cert:?}\n"),
            "is not a folder",
        ),
    ];
    let running = GatewayProcess::start(&database, SHOP);
    for (more, why) in refused {
        let text = format!("{SHOP}{more}");
        let place = ConfigFolder::new(&database, &text);
        for said in [place.run("check"), running.reload(&text)] {
            assert!(said.code == 1 && said.text.contains(why), "{why}: {said:?}");
        }
        let log = place
            .serve("ingest,worker,operator")
            .err()
            .expect("refused");
        assert!(log.contains(why), "{why}: {log}");
    }
}

#[test]
#[ignore = "system: builds and runs an example"]
fn check_sees_the_rust_handlers_of_the_program() {
    let (program, folder) = (example("quickstart"), tempfile::tempdir().unwrap());
    let check = |name: &str| {
        let text = format!(
            "[source.stripe]\nprovider = 'stripe'\nsecrets = ['whsec_1']\n{}",
            forward(name, "from = 'stripe'")
        );
        std::fs::write(
            folder.path().join("hookgate.toml"),
            text.replace("https", "http"),
        )
        .unwrap();
        let mut command = std::process::Command::new(&program);
        let output = command
            .current_dir(folder.path())
            .env_remove("HOOKGATE_CONFIG")
            .args(["check", "--dev"])
            .output();
        output
            .map(|output| {
                (
                    output.status.code(),
                    String::from_utf8_lossy(&output.stdout).into_owned(),
                )
            })
            .unwrap()
    };
    assert_eq!(check("archive").0, Some(0));
    let (code, text) = check("credit");
    assert!(
        code == Some(1) && text.contains("two handlers are named `credit`"),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_json_of_check_always_has_a_number_of_attempts() {
    let more = forward("a", "from = 'shop'") + &forward("b", "from = 'shop'\nattempts = 3");
    let place = ConfigFolder::new(
        &database().await,
        &format!("{SHOP}{}", more.replace("https", "http")),
    );
    let shown: Value = serde_json::from_str(&place.run("check --json").text).unwrap();
    let policies = [
        &shown["config"]["handler_defaults"],
        &shown["config"]["forward"][0],
        &shown["config"]["forward"][1],
    ];
    assert_eq!(
        policies.map(|policy| policy["attempts"].as_u64()),
        [u32::MAX, u32::MAX, 3].map(|n| Some(n.into()))
    );
    assert_eq!(
        place.run("check --all").text.matches("attempts = ").count(),
        1,
        "people are not shown a limit that is none"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_that_removes_the_last_token_needs_yes_and_warns() {
    let token =
        "[[operator.token]]\nname = 'me'\nrole = 'admin'\nsecret = { env = 'HOOKGATE_TOKEN' }\n";
    let gateway = GatewayProcess::start(&database().await, token);
    let url = format!(
        "{}api/v1/handlers",
        gateway.addresses["operator"].as_str().unwrap()
    );
    let without_token = async || {
        crate::support::gateway::client()
            .get(&url)
            .send()
            .await
            .unwrap()
            .status()
            .as_u16()
    };
    let refused = gateway.reload("");
    assert!(
        refused.code == 1 && refused.text.contains("--yes") && !refused.text.contains(TOKEN),
        "{refused:?}"
    );
    assert_eq!(without_token().await, 401);
    for said in [gateway.ask("reload --yes").text, gateway.log()] {
        assert!(said.contains("the admin API is open"), "{said}");
    }
    assert_eq!(without_token().await, 200);
}
