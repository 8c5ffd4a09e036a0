//! Templates in the file: what `check` says, what a reload does, and the commands that sign for an endpoint.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::{Arc, Mutex};

use hookgate::config::{Mode, Settings, Severity};

use super::status;
use crate::support::endpoints::{Customer, SHOP, start};
use crate::support::gateway::{gateway_builder, toml};
use crate::support::postgres::database;
use crate::support::rows::count;

#[test]
fn a_template_rejects_endpoint_options_and_needs_a_sealing_key_except_in_dev() {
    let load =
        |more: &str, mode| Settings::from_toml(&format!("{SHOP}{more}"), &BTreeMap::new(), mode);
    for line in [
        "secrets = ['a']",
        "url_key = '0123456789abcdef'",
        "tenant = 'acme'",
    ] {
        let error = load(line, Mode::Dev).unwrap_err().to_string();
        let option = format!("`source.shop.{}`", line.split(' ').next().unwrap());
        assert!(
            error.contains(&option) && error.contains("`source.shop.template`"),
            "{error}"
        );
    }
    for (mode, severity) in [(Mode::Serve, Severity::Error), (Mode::Dev, Severity::Note)] {
        let mut problems = load("", mode).unwrap().contradictions();
        problems.retain(|problem| problem.sentence.contains("secrets.sealing_key"));
        assert_eq!(
            problems
                .iter()
                .map(|problem| problem.severity)
                .collect::<Vec<_>>(),
            [severity]
        );
    }
    let for_one = "[[pull]]\nname = 'agent'\nfrom = 'shop.acme'";
    let error = load(for_one, Mode::Dev)
        .and_then(|it| it.refuse_contradictions())
        .unwrap_err()
        .to_string();
    assert!(error.contains("from = \"shop\""), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_adds_changes_and_removes_a_template_and_its_endpoints_survive() {
    let database = database().await;
    let text = Arc::new(Mutex::new(toml(&database, "")));
    let read = {
        let text = Arc::clone(&text);
        move || Settings::from_toml(&text.lock().unwrap(), &BTreeMap::new(), Mode::Dev)
    };
    let gateway = gateway_builder()
        .settings(read().unwrap())
        .reload_settings_with(read)
        .start()
        .await
        .unwrap();
    let write = |more: &str| *text.lock().unwrap() = toml(&database, more);

    write(SHOP);
    gateway.reload_if_harmless().await.unwrap();
    let acme = Customer::of(&gateway, "shop.acme").await;
    assert_eq!(status(&acme, &gateway).await, 202);
    write(&format!("{SHOP}max_body = '8B'"));
    gateway.reload_if_harmless().await.unwrap();
    assert_eq!(status(&acme, &gateway).await, 413);
    let unserved = async || {
        crate::support::operator::get(&gateway, "endpoints/shop.acme").await["unserved"].to_string()
    };
    assert_eq!(unserved().await, "null");
    write(&format!("{SHOP}enabled = false"));
    gateway.reload().await.unwrap();
    assert!(unserved().await.contains("enabled = false"));
    write(SHOP);
    gateway.reload().await.unwrap();

    let as_source = "[source.shop]\nprovider = 'github'\nsecrets = ['secret-of-shop.acme']\n";
    for file in [SHOP.replace("shop", "store").as_str(), as_source] {
        write(file);
        let refused = gateway.reload_if_harmless().await.unwrap_err().to_string();
        assert!(refused.contains("all its endpoints get 404"), "{refused}");
        gateway.reload().await.unwrap();
        assert_eq!(status(&acme, &gateway).await, 404);
        assert!(unserved().await.contains("no template shop"));
        write(SHOP);
        gateway.reload().await.unwrap();
        assert_eq!(status(&acme, &gateway).await, 202);
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn send_signs_for_an_endpoint_and_reports_missing_options() {
    let (database, folder) = (database().await, tempfile::tempdir().unwrap());
    let gateway = start(&database, SHOP, vec![]).await;
    let acme = Customer::of(&gateway, "shop.acme").await;
    let (ingest, operator) = (
        gateway.ingest_addr().unwrap(),
        gateway.operator_addr().unwrap(),
    );
    let file = format!("[server]\ningest = '{ingest}'\noperator = '{operator}'\n{SHOP}");
    std::fs::write(folder.path().join("hookgate.toml"), file).unwrap();
    let to_url = format!(
        "send shop.acme push --secret-env ITS_SECRET --to http://{ingest}{}",
        acme.path
    );
    for (line, code, says) in [
        ("send github push", 2, "--source shop.ID"),
        ("send github push --source shop.acme", 2, "--secret-env"),
        (
            "send github push --source shop.acme --secret-env ITS_SECRET",
            0,
            "",
        ),
        (to_url.as_str(), 0, ""),
        (
            "transform e=>({body:e.tenant}) push --source shop.acme",
            0,
            "",
        ),
    ] {
        let mut command = Command::new(crate::support::built::hookgate());
        command
            .current_dir(folder.path())
            .env_clear()
            .env("ITS_SECRET", &acme.secret)
            .args(line.split(' '));
        let output = tokio::task::block_in_place(|| command.output()).unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(code) && said.contains(says),
            "{line}: {said}"
        );
    }
    assert_eq!(count(&database.pool().await, "deliveries").await, 2);
    gateway.shutdown().await;
}
