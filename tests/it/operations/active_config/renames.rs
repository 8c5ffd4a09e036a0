//! Tests renaming a source. Whatever refers to the old name must apply to the new one, or be reported.

use super::routing::forward;
use super::{GatewayProcess, SHOP};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::postgres::database;
use crate::support::rows::count;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn a_legal_hold_follows_source_renames_and_erase_mentions_the_former_names() {
    let (database, destination) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let file = |source: &str| {
        SHOP.replace("shop", source) + &forward("app", source, "push", &destination.url())
    };
    let mut gateway = GatewayProcess::start(&database, &file("first"));
    assert_eq!(
        gateway
            .ask("legal-holds add --source first --reason case")
            .code,
        0
    );
    for name in ["second", "third"] {
        gateway.stop();
        gateway = GatewayProcess::start(&database, &file(name));
        gateway.send(name, "1", "push").await;
        eventually("it is done", 0, async || count(&pool, "jobs").await).await;
    }
    assert!(
        gateway
            .ask("legal-holds list")
            .text
            .contains("also under its name third")
    );
    let said = gateway.ask("erase --source third");
    assert!(
        said.text.contains("1 are under a legal hold") && said.text.contains("`--source second`"),
        "{said:?}"
    );
    for command in ["deliveries list", "replay --plan"] {
        let said = gateway.ask(&format!("{command} --source third"));
        assert!(
            said.code == 0 && said.text.contains("`--source first`"),
            "{said:?}"
        );
    }
    assert!(!gateway.ask("status").text.contains("legal"));
    assert_eq!(
        gateway.json("legal-holds list")["items"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    assert_eq!(
        gateway.json("legal-holds add --source third --reason another")["id"],
        2
    );
    gateway.ask("legal-holds release 1");
    let said = gateway.ask("erase --source third");
    assert!(said.text.contains("1 are under a legal hold"), "{said:?}");
    gateway.ask("legal-holds release 2");
    gateway.ask("erase --source third");
    assert_eq!(
        count(&pool, "deliveries where erased_at is not null").await,
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_legal_hold_on_a_removed_source_is_reported_until_a_new_hold_is_added() {
    let (database, destination) = (database().await, Destination::answering(&[]).await);
    let (app, new) = (
        forward("app", "*", "push", &destination.url()),
        SHOP.replace("shop", "store"),
    );
    let app = SHOP.replace("shop", "till") + &app;
    let gateway = GatewayProcess::start(&database, &format!("{SHOP}{app}"));
    gateway.ask("legal-holds add --source shop --reason case");
    gateway.ask("legal-holds add --source till --reason case");
    gateway.reload(&format!("{SHOP}{new}{app}"));
    assert_eq!(gateway.ask("status").code, 0);
    let reloaded = gateway.reload(&format!("{new}{app}"));
    for said in [reloaded, gateway.ask("status")] {
        assert!(
            said.text.contains("legal holds") && said.text.contains("1 (source shop)"),
            "{said:?}"
        );
    }
    gateway.ask("legal-holds add --source store --reason case");
    assert_eq!(gateway.ask("status").code, 0);
}
