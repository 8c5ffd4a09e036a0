//! Tests how a captured secret is stored, and what happens without the right key.

use super::{KEY, OFFERED, OTHER_KEY, current, gateway, ingest, open, operate, pairable, see};
use crate::support::gateway::start;
use crate::support::postgres::{database, each_case};
use crate::support::rows::tables_with;
use crate::support::sealing::rewrap;
use crate::support::work::execute;
use serde_json::json;

#[tokio::test]
async fn a_paired_secret_never_appears_in_plaintext_in_the_database_or_the_api() {
    for case in each_case(pairable()) {
        let database = database().await;
        let pool = database.pool().await;
        let gateway = gateway(&database, case).await;
        open(&gateway).await;
        case.offer(ingest(&gateway), OFFERED).await;
        case.deliver(ingest(&gateway), OFFERED).await;
        case.offer(ingest(&gateway), "refused-in-the-same-window")
            .await;
        assert_eq!(
            tables_with(&pool, OFFERED).await,
            [] as [&str; 0],
            "{case:?}"
        );
        assert_eq!(
            tables_with(&pool, "refused-in-the-same-window").await,
            [] as [&str; 0],
            "{case:?}"
        );
        for path in ["sources", "sources/paired", "refusals", "deliveries"] {
            assert!(
                !see(&gateway, path).await.to_string().contains(OFFERED),
                "{path}"
            );
        }
        // Insert the secret in plaintext, to prove that `tables_with` would detect a leak.
        execute(
            &pool,
            &format!(
                "insert into hookgate.audit (actor, action, object) values ('', '', '{OFFERED}')"
            ),
        )
        .await;
        assert_eq!(tables_with(&pool, OFFERED).await, ["audit"]);
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_paired_secret_is_unusable_after_a_key_change_until_sealing_key_old_is_set() {
    let case = pairable()[0];
    let database = database().await;
    let paired = gateway(&database, case).await;
    open(&paired).await;
    case.offer(ingest(&paired), OFFERED).await;
    paired.shutdown().await;

    for keys in [current(OTHER_KEY), String::new()] {
        let wrong = start(&database, &case.source(&keys), vec![]).await;
        assert_eq!(
            case.deliver(ingest(&wrong), OFFERED).await.status,
            401,
            "{keys}"
        );
        let shown = see(&wrong, "sources/paired").await;
        assert_eq!(shown["secrets"][0]["sealed_with"], "unknown", "{shown}");
        wrong.shutdown().await;
    }
    let rolled = format!(
        "{}\nsealing_key_old = [{{ literal = {KEY:?} }}]",
        current(OTHER_KEY)
    );
    let rolled = start(&database, &case.source(&rolled), vec![]).await;
    assert_eq!(case.deliver(ingest(&rolled), OFFERED).await.status, 200);
    assert_eq!(
        see(&rolled, "sources/paired").await["secrets"][0]["sealed_with"],
        "old"
    );
    open(&rolled).await;
    case.offer(ingest(&rolled), "sealed-with-the-new-key").await;
    let shown = see(&rolled, "sources/paired").await;
    assert_eq!(shown["secrets"][0]["sealed_with"], "current", "{shown}");
    rolled.shutdown().await;
}

#[tokio::test]
async fn a_tampered_or_renumbered_paired_secret_cannot_be_unsealed() {
    let case = pairable()[0];
    let database = database().await;
    let pool = database.pool().await;
    let paired = gateway(&database, case).await;
    open(&paired).await;
    case.offer(ingest(&paired), OFFERED).await;
    paired.shutdown().await;
    for spoil in [
        "number = 105",
        "number = 100, sealed = set_byte(sealed, 30, get_byte(sealed, 30) # 1)",
    ] {
        execute(
            &pool,
            &format!("update hookgate.paired_secrets set {spoil}"),
        )
        .await;
        let gateway = gateway(&database, case).await;
        assert_eq!(
            case.deliver(ingest(&gateway), OFFERED).await.status,
            401,
            "{spoil}"
        );
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn pairing_without_a_sealing_key_is_rejected_with_advice_on_creating_one() {
    let case = pairable()[0];
    let database = database().await;
    let pool = database.pool().await;
    let keyless = start(&database, &case.source(""), vec![]).await;
    let (status, problem) = operate(&keyless, "sources/paired/pair", json!({})).await;
    assert_eq!(status, 400);
    assert!(
        problem["detail"]
            .as_str()
            .unwrap()
            .contains("openssl rand -base64 32"),
        "{problem}"
    );

    // A gateway with a sealing key opens the pairing window. The gateway without a key must refuse the handshake,
    // because it can't encrypt the secret.
    let keyed = gateway(&database, case).await;
    open(&keyed).await;
    assert_eq!(case.offer(ingest(&keyless), OFFERED).await.status, 401);
    assert_eq!(super::last_refusal(&keyless).await, "pairing_no_key");
    assert!(
        case.is_answered(&case.offer(ingest(&keyed), OFFERED).await, OFFERED),
        "the window was not used up"
    );
    assert_eq!(
        crate::support::rows::count(&pool, "paired_secrets").await,
        1
    );
    keyless.shutdown().await;
    keyed.shutdown().await;
}

#[tokio::test]
async fn after_a_rewrap_a_paired_secret_works_with_only_the_new_key() {
    let case = pairable()[0];
    let database = database().await;
    let paired = gateway(&database, case).await;
    open(&paired).await;
    case.offer(ingest(&paired), OFFERED).await;
    paired.shutdown().await;
    let done = rewrap(&database, "{ env = \"OLD\" }", &[]);
    assert!(done.status.success(), "{done:?}");
    let gateway = start(&database, &case.source(&current(OTHER_KEY)), vec![]).await;
    assert!(case.deliver(ingest(&gateway), OFFERED).await.status < 300);
    gateway.shutdown().await;
}
