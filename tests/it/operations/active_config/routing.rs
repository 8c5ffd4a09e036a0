//! Going back to an earlier file, processes with different files, and sources that are renamed or removed.

use super::{GatewayProcess, SHOP};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::postgres::{database, each_case};
use crate::support::rows::count;

pub(super) fn forward(name: &str, from: &str, events: &str, to: &str) -> String {
    format!(
        "[[forward]]\nname = '{name}'\nfrom = '{from}'\nevents = ['{events}']\nto = '{to}'\nsign = 'none'\nattempts = 1\n"
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn an_older_config_is_reported_as_inactive_until_reload_force_activates_it() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let url = destination.url();
    let file = |release, events| {
        format!(
            "registry.release = {release}\n{SHOP}{}",
            forward("app", "shop", events, &url)
        )
    };
    let gateway = GatewayProcess::start(&database, &file(1, "*"));
    assert_eq!(gateway.reload(&file(2, "ping")).code, 0);
    let later = GatewayProcess::with_roles(&database, &file(2, "ping"), "worker");
    let back = gateway.reload(&file(1, "*"));
    assert_eq!(back.code, 1, "{back:?}");
    gateway.stop();

    let gateway = GatewayProcess::start(&database, &file(1, "*"));
    for said in [
        back.text,
        gateway.log(),
        gateway.ask("reload").text,
        gateway.ask("status").text,
    ] {
        for part in [
            "is not active",
            "release 2",
            "events",
            "`hookgate reload --force`",
        ] {
            assert!(said.contains(part), "{part}: {said}");
        }
    }
    assert_eq!(
        gateway.send("shop", "1", "push").await.outcome(),
        "unrouted"
    );
    assert_eq!(gateway.json("reload --force")["in_force"], true);
    later.stop();
    gateway.send("shop", "2", "push").await;
    assert_eq!(
        destination
            .next()
            .await
            .header("x-github-delivery")
            .as_deref(),
        Some("2")
    );
    gateway.stop();

    let gateway = GatewayProcess::start(&database, &file(1, "*"));
    assert!(
        !gateway.log().contains("is not active"),
        "{}",
        gateway.log()
    );
    assert_eq!(gateway.json("config show")["release"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_notices_when_another_config_of_the_same_release_becomes_active() {
    let database = database().await;
    let file = |port: u16| {
        format!(
            "{SHOP}{}",
            forward("app", "shop", "*", &format!("http://127.0.0.1:{port}/"))
        )
    };
    let first = GatewayProcess::start(&database, &file(1));
    let same = GatewayProcess::with_roles(&database, &file(1), "worker");
    assert_eq!(first.ask("status").code, 0);
    let second = GatewayProcess::with_roles(&database, &file(2), "worker");
    let says = |served: &GatewayProcess| served.log().contains("config.not_in_force");
    eventually("both say so", (true, true), async || {
        (says(&first), says(&same))
    })
    .await;
    assert!(
        same.log().contains("`registry.release = 1`") && !says(&second),
        "{}",
        same.log()
    );
    assert!(first.ask("status").text.contains("handler app"));
    assert_eq!(first.json("reload --force")["in_force"], true);
    eventually("now the other one says so", true, async || says(&second)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn status_says_when_no_process_receives_webhooks() {
    let database = database().await;
    let worker = GatewayProcess::with_roles(&database, SHOP, "worker,operator");
    let receiver = GatewayProcess::with_roles(&database, SHOP, "ingest");
    eventually("all is well", 0, async || worker.ask("status").code).await;
    receiver.stop();
    let is_named = async || {
        worker
            .ask("status")
            .text
            .contains("No process receives webhooks")
    };
    eventually("it is named", true, is_named).await;
    assert_eq!(worker.ask("status").code, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn a_reload_that_cuts_off_a_source_with_traffic_needs_yes() {
    let database = database().await;
    let gateway = GatewayProcess::start(
        &database,
        &format!("{SHOP}{}", SHOP.replace("shop", "unused")),
    );
    assert_eq!(gateway.send("shop", "1", "push").await.status, 202);
    assert_eq!(gateway.reload(SHOP).code, 0, "nobody sends to it");
    for text in [
        String::new(),
        format!("{SHOP}url_key = {{ env = 'HOOKGATE_TOKEN' }}\n"),
    ] {
        let refused = gateway.reload(&text);
        assert!(
            refused.code == 1
                && refused.text.contains("source shop")
                && refused.text.contains("--yes"),
            "{refused:?}"
        );
        assert_eq!(
            gateway.send("shop", "1", "push").await.outcome(),
            "duplicate"
        );
    }
    gateway.stop();

    let gateway = GatewayProcess::start(&database, "");
    for said in [gateway.log(), gateway.ask("status").text] {
        assert!(
            said.contains("get 404") && said.contains("shop") && !said.contains("unused"),
            "{said}"
        );
    }
    assert_eq!(gateway.ask("reload --force").code, 0);
    assert_eq!(gateway.ask("status").code, 0);
    gateway.reload(SHOP);
    gateway.place.write("");
    let removed = gateway.ask("reload --yes");
    assert!(
        removed.text.contains("senders get 404") && removed.text.contains("lanes drain first"),
        "{removed:?}"
    );
    assert_eq!(gateway.ask("status").code, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn the_dead_jobs_of_a_renamed_source_can_be_replayed_and_moved() {
    let (database, mut destination) = (
        database().await,
        Destination::answering(&[500, 500, 500]).await,
    );
    let (pool, url) = (database.pool().await, destination.url());
    let file = |source: &str, handler: &str| {
        SHOP.replace("shop", source)
            + &forward(handler, source, "push", &format!("{url}/{handler}"))
    };
    let gateway = GatewayProcess::start(&database, &file("old", "app"));
    let mut ids = Vec::new();
    for id in ["1", "2", "3"] {
        ids.push(gateway.send("old", id, "push").await.id().to_owned());
        destination.next().await;
    }
    eventually("they are dead", 3, async || count(&pool, "dead").await).await;
    gateway.stop();

    let gateway = GatewayProcess::start(&database, &file("new", "app"));
    let replayed = gateway.ask(&format!("replay {}", ids[0]));
    assert_eq!(
        destination
            .next()
            .await
            .header("x-github-delivery")
            .as_deref(),
        Some("1"),
        "{replayed:?}"
    );
    let replayed = gateway.ask(&format!("replay --state dead --before {}", ids[2]));
    assert_eq!(
        destination
            .next()
            .await
            .header("x-github-delivery")
            .as_deref(),
        Some("2"),
        "{replayed:?}"
    );
    gateway.reload(&file("new", "billing"));
    let moved = gateway.ask("handlers redrive app --to billing");
    assert_eq!(moved.code, 0, "{moved:?}");
    assert_eq!(
        destination
            .next()
            .await
            .header("x-github-delivery")
            .as_deref(),
        Some("3")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn events_received_under_a_sources_old_name_reach_the_renamed_sources_handlers() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let url = destination.url();
    let file = |source: &str| SHOP.replace("shop", source) + &forward("app", source, "push", &url);
    let old = GatewayProcess::with_roles(&database, &file("old"), "ingest");
    GatewayProcess::start(&database, &file("old")).stop();
    let new = GatewayProcess::start(&database, &file("new"));
    assert_eq!(old.send("old", "1", "push").await.outcome(), "accepted");
    assert_eq!(
        destination
            .next()
            .await
            .header("x-github-delivery")
            .as_deref(),
        Some("1")
    );

    // A handler that moves to a source of another provider would not understand the old source's events.
    new.place.write(&file("other").replace("github", "shopify"));
    assert_eq!(new.ask("reload --yes").code, 0);
    assert_eq!(old.send("old", "2", "push").await.outcome(), "unrouted");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn a_rejected_request_can_be_released_after_a_source_rename_but_not_after_removal() {
    for (from, is_released) in each_case([("new", true), ("*", false)]) {
        let (database, mut destination) = (database().await, Destination::answering(&[]).await);
        let (pool, url) = (database.pool().await, destination.url());
        let wrong = SHOP
            .replace("shop", "old")
            .replace("env = 'SECRET'", "env = 'HOOKGATE_TOKEN'");
        let gateway = GatewayProcess::start(
            &database,
            &(wrong + &forward("app", &from.replace("new", "old"), "push", &url)),
        );
        assert_eq!(gateway.send("old", "1", "push").await.status, 401);
        eventually("it is kept", 1, async || count(&pool, "refusals").await).await;
        gateway.stop();

        let gateway = GatewayProcess::start(
            &database,
            &(SHOP.replace("shop", "new") + &forward("app", from, "push", &url)),
        );
        let done = gateway.ask("refusals release --source old");
        assert_eq!(count(&pool, "refusals").await == 0, is_released, "{done:?}");
        if is_released {
            assert_eq!(
                destination
                    .next()
                    .await
                    .header("x-github-delivery")
                    .as_deref(),
                Some("1")
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_skips_a_handler_that_no_longer_subscribes_to_the_source() {
    let (database, destination) = (database().await, Destination::answering(&[]).await);
    let file = |from| {
        format!(
            "{SHOP}{}{}",
            SHOP.replace("shop", "other"),
            forward("app", from, "*", &destination.url())
        )
    };
    let gateway = GatewayProcess::start(&database, &file("shop"));
    gateway.reload(&file("other"));
    let later = gateway.send("shop", "1", "push").await;
    assert_eq!(gateway.json("replay --source shop --plan")["deliveries"], 0);
    gateway.ask(&format!("replay {}", later.id()));
    let pool = database.pool().await;
    assert_eq!(
        (count(&pool, "jobs").await, count(&pool, "attempts").await),
        (0, 0)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn a_renamed_source_inherits_its_pauses_once() {
    for scope in each_case(["", "--handler app"]) {
        let (database, mut destination) = (database().await, Destination::answering(&[]).await);
        let (pool, url) = (database.pool().await, destination.url());
        let file =
            |source: &str| SHOP.replace("shop", source) + &forward("app", source, "push", &url);
        let gateway = GatewayProcess::start(&database, &file("old"));
        assert_eq!(gateway.ask(&format!("pause --source old {scope}")).code, 0);
        assert_eq!(gateway.reload(&file("new")).code, 0);
        assert_eq!(
            count(&pool, "subscriptions where paused").await,
            2,
            "{scope}"
        );
        assert_eq!(
            gateway.json(&format!("resume --source new {scope}"))["changed"],
            true,
            "{scope}"
        );
        gateway.stop();

        let gateway = GatewayProcess::start(&database, &file("new"));
        gateway.send("new", "1", "push").await;
        assert_eq!(
            destination
                .next()
                .await
                .header("x-github-delivery")
                .as_deref(),
            Some("1")
        );
    }
}
