//! Runs `hookgate endpoints`, `hookgate send` and the example `sign_up`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::support::built::example;
use crate::support::endpoints::{Customer, SHOP, start};
use crate::support::eventually::eventually;
use crate::support::gateway::{client, toml};
use crate::support::postgres::database;
use crate::support::work::{execute, number};

const SECRET: &str = "the-secret-of-the-app";

/// Returns the exit code and all that was printed.
fn hookgate(folder: &Path, line: &str) -> (i32, String) {
    let mut command = Command::new(crate::support::built::hookgate());
    command
        .current_dir(folder)
        .env_remove("HOOKGATE_CONFIG")
        .env_remove("HOOKGATE_TOKEN")
        .env("SECRET", SECRET);
    let done = command.args(line.split_whitespace()).output().unwrap();
    (
        done.status.code().unwrap(),
        String::from_utf8([done.stdout, done.stderr].concat()).unwrap(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn endpoint_commands_report_their_changes_and_import_continues_after_a_bad_line() {
    let (database, folder) = (database().await, tempfile::tempdir().unwrap());
    let gateway = start(&database, SHOP, vec![]).await;
    let api = gateway.operator_addr().unwrap();
    let run = |line: &str| {
        hookgate(
            folder.path(),
            &format!("endpoints {line} --api http://{api}"),
        )
    };
    let lines = [
        r#"{"name": "shop.a", "secret": "secret-of-a"}"#,
        r#"{"name": "shop.b", "secret": ""}"#,
        "",
        r#""a-secret-alone""#,
        r#"{"name": "shop.c"}"#,
    ];
    fs::write(folder.path().join("all.ndjson"), lines.join("\n")).unwrap();
    fs::write(folder.path().join("secret"), "secret-in-a-file\n").unwrap();
    for (line, code, part) in [
        (
            r#"put shop.acme --tenant org:1 --metadata {"plan":"pro"}"#,
            0,
            "/in/shop.acme/",
        ),
        ("put shop.acme", 0, "Nothing changed"),
        ("set-secret shop.acme", 2, "--secret-env"),
        ("set-secret shop.acme --secret-env SECRET", 0, "number 0"),
        (
            "set-secret shop.acme --secret-file secret --overlap 1h",
            0,
            "valid until",
        ),
        ("rotate-url shop.acme", 0, "works until"),
        ("disable shop.acme", 0, "disabled"),
        ("list --state disabled", 0, "org:1"),
        ("enable shop.acme", 0, "enabled"),
        (
            "import all.ndjson",
            1,
            "2 created, 0 changed, 0 unchanged, 2 refused",
        ),
        ("import all.ndjson", 1, "Line 4 is refused"),
        ("delete shop.c", 0, "deleted"),
        ("show shop.b", 5, "no such endpoint"),
        ("show shop", 2, "TEMPLATE.ID"),
    ] {
        let (ended, printed) = run(line);
        assert!(
            ended == code && printed.contains(part) && !printed.contains("a-secret"),
            "{line}: {ended} {printed}"
        );
    }
    let shown: Value = serde_json::from_str(&run("show shop.acme --json").1).unwrap();
    let acme = Customer {
        path: shown["path"].as_str().unwrap().to_owned(),
        secret: "secret-in-a-file".to_owned(),
    };
    eventually("its event is accepted", 202, async || {
        acme.send(&gateway, "one").await.status
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: builds and runs an example"]
async fn the_example_handles_each_shops_first_order_with_its_tenant() {
    let (database, folder) = (database().await, tempfile::tempdir().unwrap());
    let pool = database.pool().await;
    execute(
        &pool,
        "create table shop_order (tenant text, plan text, id bigint)",
    )
    .await;
    let template = "[source.shopify]\nprovider = 'shopify'\ntemplate = true\npublic_url = 'https://hooks.example.com'\n";
    fs::write(
        folder.path().join("hookgate.toml"),
        toml(&database, template),
    )
    .unwrap();
    let mut command = Command::new(example("sign_up"));
    command
        .current_dir(folder.path())
        .env_remove("HOOKGATE_CONFIG")
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    let mut app = command
        .env("SHOPIFY_SECRET", SECRET)
        .env("APP_ADDRESS", "127.0.0.1:0")
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(app.stdout.take().unwrap())
        .read_line(&mut line)
        .unwrap();
    let words: Vec<&str> = line.split_whitespace().collect();
    let (sign_ups, webhooks) = (words[2], words[5]);

    let mut sent = Vec::new();
    for (shop, plan) in [("acme", "pro"), ("globex", "free")] {
        let request = client()
            .post(format!("http://{sign_ups}/sign-up"))
            .json(&json!({"shop": shop, "plan": plan}));
        let answer: Value = request.send().await.unwrap().json().await.unwrap();
        let url = answer["webhook_url"]
            .as_str()
            .unwrap()
            .replace("https://hooks.example.com", webhooks);
        let send = format!(
            "send shopify.{shop} orders/create --id same --secret-env SECRET --to http://{url}"
        );
        sent.push(hookgate(folder.path(), &send));
    }
    if sent.iter().all(|(code, _)| *code == 0) {
        let orders = "select count(*) from shop_order where (tenant, plan) in (('acme', 'pro'), ('globex', 'free'))";
        eventually("both orders", 2, async || number(&pool, orders).await).await;
    }
    kill_process(Pid::from_child(&app), Signal::INT).unwrap();
    assert!(app.wait().unwrap().success());
    assert!(sent.iter().all(|(code, _)| *code == 0), "{sent:?}");
}
