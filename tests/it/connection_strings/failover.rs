//! Tests that a running gateway follows the primary among the hosts of its URL, or behind one address.

use std::collections::BTreeMap;
use std::time::Duration;

use hookgate::config::{Mode, Settings};
use hookgate::{Gateway, on};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, config, enable_housekeeping, start_with};
use crate::support::postgres::database;
use crate::support::postgres_clusters::PostgresClusters;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn every_pool_and_the_listener_follow_the_primary_past_a_silent_host_and_a_standby() {
    enable_housekeeping();
    let site = PostgresClusters::new().await;
    site.create("first");
    let first = site.start("first", "");
    let second = site.follow(first, "second", "");
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let ports = format!("{},{second},{first}", silent.local_addr().unwrap().port());
    let toml =
        format!("database.url = 'host=127.0.0.1,127.0.0.1,127.0.0.1 port={ports} user=postgres'");
    let mut config = config(&database().await, "");
    config.database.url = Settings::from_toml(&toml, &BTreeMap::new(), Mode::Dev)
        .unwrap()
        .database
        .url;
    Gateway::builder()
        .settings(config.clone())
        .migrate()
        .await
        .unwrap();
    site.sql(first, "create table booked (round int)");
    let (handler, mut calls) = controlled_handler(on("stripe", &["*"]).name("book"));
    let gateway = start_with(config, vec![handler]).await;

    for (round, primary) in [first, second].into_iter().enumerate() {
        if primary == second {
            // The old primary comes back as a standby, so it is there to be mistaken for the primary.
            site.run("pg_ctl -D first -w stop; pg_ctl -D second -w promote");
            site.run("touch first/standby.signal; pg_ctl -D first -l first.log -w start");
        }
        let event = Signed::stripe_event(&format!("evt_{round}"), "a.b", "in_1");
        eventually("it is accepted", 202, async || {
            event.send(gateway.ingest_addr().unwrap()).await.status
        })
        .await;
        let call = calls.next().await;
        call.execute(&format!("insert into booked values ({round})"))
            .await
            .unwrap();
        call.succeed();
        let listeners = "select count(*) > 0 from pg_stat_activity where query like 'LISTEN%'";
        eventually("it listens", "t".to_owned(), async || {
            site.sql(primary, listeners)
        })
        .await;
        let booked = (round + 1).to_string();
        eventually("it is booked", booked, async || {
            site.sql(primary, "select count(*) from booked")
        })
        .await;
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn several_hosts_lead_past_a_frozen_and_a_killed_primary() {
    enable_housekeeping();
    follows_a_freeze_and_a_kill(false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn one_address_leads_past_a_frozen_and_a_killed_primary() {
    enable_housekeeping();
    follows_a_freeze_and_a_kill(true).await;
}

/// Returns a port whose new connections go to the port in `target`. Like a Kubernetes Service, it ends no old ones.
async fn address_in_front(target: watch::Receiver<u16>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let port = *target.borrow();
            tokio::spawn(async move {
                let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    port
}

async fn follows_a_freeze_and_a_kill(has_one_address: bool) {
    let site = PostgresClusters::new().await;
    site.create("first");
    let first = site.start("first", "");
    let url = |ports: &[u16]| {
        let hosts: Vec<_> = ports
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        let toml = format!(
            "database.url = 'postgres://postgres@{}/postgres'",
            hosts.join(",")
        );
        Settings::from_toml(&toml, &BTreeMap::new(), Mode::Dev)
            .unwrap()
            .database
            .url
    };
    let mut config = config(&database().await, "");
    config.database.url = url(&[first]);
    Gateway::builder()
        .settings(config.clone())
        .migrate()
        .await
        .unwrap();
    site.sql(first, "create table booked (server text)");
    let second = site.follow(first, "second", "");
    let third = site.follow(second, "third", "");
    let (target, targeted) = watch::channel(first);
    config.database.url = if has_one_address {
        url(&[address_in_front(targeted).await])
    } else {
        url(&[third, first, second])
    };
    let (handler, mut calls) = controlled_handler(
        on("stripe", &["*"])
            .name("book")
            .timeout(Duration::from_secs(300)),
    );
    let gateway = start_with(config, vec![handler]).await;
    let mut run = async |id: &str| {
        let event = Signed::stripe_event(id, "a.b", id);
        eventually("it is accepted", 202, async || {
            event.send(gateway.ingest_addr().unwrap()).await.status
        })
        .await;
        loop {
            // The interrupted job of an earlier round may come again.
            match calls.next().await {
                call if call.object == id => break call,
                call => call.succeed(),
            }
        }
    };

    for (lost, signal, name, port) in [
        ("first", "STOP", "second", second),
        ("second", "KILL", "third", third),
    ] {
        let interrupted = run(lost).await;
        interrupted.execute("select").await.unwrap();
        let is_there =
            format!("select count(*) from hookgate.deliveries where provider_id = '{lost}'");
        eventually("the next primary has it", "1".to_owned(), async || {
            site.sql(port, &is_there)
        })
        .await;
        site.signal(lost, signal);
        site.run(&format!("pg_ctl -D {name} -w promote"));
        target.send_replace(port);
        // No time limit of its own would end this statement while the test runs.
        let ended =
            tokio::time::timeout(Duration::from_secs(40), interrupted.try_execute("select")).await;
        assert!(!matches!(
            ended.expect("the statement is stuck"),
            Some(Ok(()))
        ));
        drop(interrupted);

        let call = run(&format!("after {lost}")).await;
        call.execute(&format!("insert into booked values ('{name}')"))
            .await
            .unwrap();
        call.succeed();
        let state = format!(
            "select exists (select from booked where server = '{name}')
                and exists (select from pg_stat_activity where query like 'LISTEN%')"
        );
        eventually(
            "it is booked, and the gateway listens",
            "t".to_owned(),
            async || site.sql(port, &state),
        )
        .await;
    }
    gateway.shutdown().await;
}
