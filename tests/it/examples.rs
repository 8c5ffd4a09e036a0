//! Checks that the examples work, that tests named in the docs exist, and that the mutation patches still apply. The
//! `ledger` example is covered by the crash tests.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::support::built::{cargo, example};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, toml};
use crate::support::postgres::{database, fresh_folder, use_fresh_databases};
use crate::support::work::{execute, number};

#[test]
fn every_test_named_in_the_reliability_docs_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let crates = fs::read_dir(root.join("crates"))
        .unwrap()
        .map(|folder| folder.unwrap().path());
    let packages: Vec<_> = crates.chain([root.to_owned()]).collect();
    let mut named = 0;
    for page in [
        "docs/CASES.md",
        "docs/RELIABILITY.md",
        "docs/contributing/reliability/promises.md",
        "docs/contributing/reliability/failure-modes.md",
    ] {
        let text = fs::read_to_string(root.join(page)).unwrap();
        for word in text
            .lines()
            .filter(|line| line.starts_with('|'))
            .flat_map(|line| line.split([' ', ',', ';', '(', ')']))
        {
            let word = word.trim_start_matches("../");
            if word.starts_with("tests/") || word.starts_with("crates/") {
                assert!(
                    packages.iter().any(|package| package.join(word).exists()),
                    "{page}: {word}"
                );
            } else if let Some((file, name)) = word.split_once("::") {
                let files = [
                    format!("tests/it/{file}.rs"),
                    format!("tests/it/{file}/mod.rs"),
                ];
                let mut places = packages
                    .iter()
                    .flat_map(|package| files.iter().map(|file| package.join(file)));
                let code = places
                    .find_map(|place| fs::read_to_string(place).ok())
                    .unwrap_or_default();
                assert!(code.contains(&format!("fn {name}(")), "{page}: {word}");
            } else {
                continue;
            }
            named += 1;
        }
    }
    assert!(named > 90, "{named}");
}

/// `store/sql/record.rs` is short for `crates/store/src/sql/record.rs`.
#[test]
fn every_file_that_the_architecture_and_design_pages_name_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let design = fs::read_dir(root.join("docs/contributing/design"))
        .unwrap()
        .map(|page| page.unwrap().path());
    for page in design
        .chain(["docs/ARCHITECTURE.md", "docs/contributing/design.md"].map(|page| root.join(page)))
    {
        let text = fs::read_to_string(&page).unwrap();
        let words = text.split(|c: char| !c.is_alphanumeric() && !"_/.".contains(c));
        let files = words
            .filter(|word| word.contains('/') && (word.ends_with(".rs") || word.ends_with(".sql")));
        let places = |file: &str| {
            [
                file.to_owned(),
                format!("src/{file}"),
                format!("crates/{}", file.replacen('/', "/src/", 1)),
            ]
        };
        let missing =
            files.filter(|file| !places(file).iter().any(|place| root.join(place).exists()));
        assert_eq!(missing.collect::<Vec<_>>(), [""; 0], "{}", page.display());
    }
}

/// Checks that each mutation patch still applies. The full `tests/long/mutants/run` takes minutes, and runs too rarely to
/// catch outdated patches.
#[test]
fn every_mutation_patch_applies_to_the_current_code() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for patch in fs::read_dir(root.join("tests/long/mutants"))
        .unwrap()
        .map(|file| file.unwrap().path())
    {
        let text = fs::read_to_string(&patch).unwrap();
        for change in text.split("\n--- a/").skip(1) {
            let (file, hunks) = change.split_once('\n').unwrap();
            let code = fs::read_to_string(root.join(file)).unwrap();
            for hunk in hunks.split("\n@@ ").skip(1) {
                let before = hunk
                    .lines()
                    .skip(1)
                    .filter_map(|line| line.strip_prefix([' ', '-']));
                let before = before.collect::<Vec<_>>().join("\n");
                assert!(
                    code.contains(&before),
                    "{}: make it anew, {file} has no longer\n{before}",
                    patch.display()
                );
            }
        }
    }
}

#[tokio::test]
#[ignore = "system: builds and runs an example"]
async fn the_quickstart_credits_an_invoice_once_despite_a_duplicate_webhook() {
    let database = database().await;
    let pool = database.pool().await;
    execute(&pool, "create table credit (customer text, amount bigint)").await;
    let file = fresh_folder().join("hookgate.toml");
    fs::write(&file, toml(&database, "")).expect("write the configuration");
    let mut gateway = Command::new(example("quickstart"))
        .args(["dev", "--config"])
        .arg(&file)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("start the quickstart");
    let mut line = String::new();
    BufReader::new(gateway.stdout.take().expect("its output"))
        .read_line(&mut line)
        .expect("a line");
    let ingest = line
        .split("http://")
        .nth(1)
        .and_then(|rest| rest.split('/').next())
        .expect("where it receives");
    let ingest = ingest.parse().expect("an address");
    let paid = serde_json::json!({
        "id": "evt_1", "object": "event", "type": "invoice.paid", "created": 1_700_000_000,
        "data": { "object": { "id": "in_1", "customer": "cus_1", "amount_paid": 1200 } },
    });
    let paid = Signed::stripe(paid.to_string());
    assert_eq!(paid.send(ingest).await.outcome(), "accepted");
    let credited = "select coalesce(sum(amount), 0)::bigint from credit where customer = 'cus_1'";
    eventually("the credit", 1200, async || number(&pool, credited).await).await;
    assert_eq!(paid.send(ingest).await.outcome(), "duplicate");
    let pid = Pid::from_raw(gateway.id() as i32).expect("a pid");
    kill_process(pid, Signal::TERM).expect("stop it");
    assert!(gateway.wait().expect("its end").success());
    assert_eq!(number(&pool, credited).await, 1200);
    fs::remove_dir_all(file.parent().expect("its folder")).expect("clean up");
}

#[tokio::test]
#[ignore = "system: builds and runs an example"]
async fn the_unit_tests_in_the_rust_guide_pass_on_its_handler() {
    use_fresh_databases();
    let database = database().await;
    let pool = database.pool().await;
    execute(&pool, "create table credit (customer text, amount bigint)").await;

    let tested = cargo()
        .args(["test", "--quiet", "--example", "quickstart"])
        .env("DATABASE_URL", database.url())
        .output()
        .expect("run cargo");

    let printed = String::from_utf8_lossy(&tested.stdout) + String::from_utf8_lossy(&tested.stderr);
    assert!(printed.contains("ok. 2 passed"), "{printed}");
}
