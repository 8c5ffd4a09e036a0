//! A second gateway runs with the same file on a copy of the database.

use hookgate::Running;
use serde_json::json;

use super::{SEALING, ask, at, finds, has, live, send, server, start, tool};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, shorten_intervals, toml};
use crate::support::ports::free_port;
use crate::support::postgres::TestDatabase;
use crate::support::postgres_clusters::PostgresClusters;
use crate::support::proxy::Proxy;
use crate::support::s3::S3;

const BOTH: [&str; 2] = ["intake.url error", "archive.url error"];

fn with_buckets(s3: &S3, database: &TestDatabase) -> String {
    let stores =
        "[intake]\nlog = 's3'\nurl = 's3://hooks/intake'\n[archive]\nurl = 's3://hooks/archive'\n";
    toml(database, &format!("{}{SEALING}{stores}", s3.section()))
}

/// Starts a gateway, and waits until the intake log and the archive name its database.
async fn owner(site: &PostgresClusters, port: u16, s3: &S3, database: &TestDatabase) -> Running {
    let gateway = start(&with_buckets(s3, database), Vec::new()).await;
    let deployment = || {
        tool(
            site,
            port,
            "psql -XAtc 'select deployment from hookgate.archive_writer'",
        )
    };
    let deeds = || {
        [
            s3.get("intake/_hookgate-owner"),
            s3.get(&format!("archive/_hookgate-owner-{}", deployment())),
        ]
    };
    eventually("both have a deed", true, async || {
        deeds().iter().all(Option::is_some)
    })
    .await;
    gateway
}

async fn take_over(gateway: &Running, plan: bool) -> String {
    ask(
        gateway,
        "configuration/take-over",
        Some(json!({ "plan": plan })),
    )
    .await
    .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn a_database_copy_does_not_use_the_buckets_until_an_operator_takes_them_over() {
    shorten_intervals();
    let (site, s3) = (PostgresClusters::new().await, S3::start().await);
    let port = server(&site, "main");
    let (proxy, through) = Proxy::before(&live(&site, port).await).await;
    let real = owner(&site, port, &s3, &through).await;
    tool(
        &site,
        port,
        "createdb copy; pg_dump --exclude-table-data=hookgate.marks | psql -Xq copy",
    );
    proxy.cut();
    let first = send(&real, "first").await;
    assert_eq!(first.outcome(), "spooled");

    let drill = start(&with_buckets(&s3, &at(&site, port, "copy")), Vec::new()).await;
    finds(&drill, "store.foreign", &BOTH).await;
    assert!(
        take_over(&drill, true)
            .await
            .contains("s3://hooks/intake belongs to another database")
    );
    assert_eq!(send(&drill, "its own").await.outcome(), "unrouted");
    proxy.open();
    has(&real, &first, "first").await;
    finds(&real, "store.foreign", &[]).await;
    finds(&drill, "store.foreign", &BOTH).await;
    assert_eq!(
        tool(
            &site,
            port,
            "psql -XAtc 'select provider_id from hookgate.deliveries' copy"
        ),
        "its own"
    );

    proxy.cut();
    let second = send(&real, "second").await;
    take_over(&drill, false).await;
    has(&drill, &second, "second").await;
    finds(&drill, "store.foreign", &[]).await;
    finds(&drill, "database.went_back", &["database info"]).await;
    proxy.open();
    finds(&real, "store.foreign", &BOTH).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_promoted_standby_counts_as_a_copy_while_the_primary_is_running() {
    let (site, s3) = (PostgresClusters::new().await, S3::start().await);
    let port = server(&site, "main");
    let real = owner(&site, port, &s3, &live(&site, port).await).await;
    let other = site.follow(port, "clone", "");
    site.run("pg_ctl -D clone -w promote");
    let drill = start(&with_buckets(&s3, &at(&site, other, "live")), Vec::new()).await;
    finds(&drill, "store.foreign", &BOTH).await;
    finds(&real, "store.foreign", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_restore_at_the_same_address_drains_the_intake_log_once_old_gateways_stop() {
    let (site, s3) = (PostgresClusters::new().await, S3::start().await);
    let port = server(&site, "main");
    let database = live(&site, port).await;
    let former = owner(&site, port, &s3, &database).await;
    tool(
        &site,
        port,
        "pg_dump -Fc -f night; pg_ctl -D main -m fast stop",
    );
    let spooled = send(&former, "spooled").await;
    former.shutdown().await;

    site.create("new");
    site.run(&format!(
        "pg_ctl -D new -l new.log -o \"-p {port} -k '$PWD' -F\" -w start"
    ));
    tool(&site, port, "createdb live; pg_restore -d live night");
    let next = start(&with_buckets(&s3, &database), Vec::new()).await;
    let is_taken = async {
        while !s3.names("intake/waiting/").is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), is_taken)
        .await
        .unwrap();
    has(&next, &spooled, "spooled").await;
    finds(&next, "store.foreign", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_gateway_started_during_an_outage_protects_the_intake_log_from_a_snapshot() {
    let (site, s3) = (PostgresClusters::new().await, S3::start().await);
    let port = server(&site, "main");
    let database = live(&site, port).await;
    owner(&site, port, &s3, &database).await.shutdown().await;
    site.run("pg_ctl -D main -m fast stop; cp -a main snapshot");
    let (silent, real) = (
        s3.get("intake/_hookgate-owner"),
        start(&with_buckets(&s3, &database), Vec::new()).await,
    );
    let spooled = send(&real, "spooled").await;
    eventually("the deed is renewed", true, async || {
        s3.get("intake/_hookgate-owner") != silent
    })
    .await;

    let early = start(
        &with_buckets(&s3, &at(&site, free_port(), "live")),
        Vec::new(),
    )
    .await;
    for _ in 0..2 {
        let last = s3.get("intake/_hookgate-owner");
        eventually("the deed is renewed", true, async || {
            s3.get("intake/_hookgate-owner") != last
        })
        .await;
    }
    assert_eq!(
        Signed::github("test", "push", "{}")
            .send(early.ingest_addr().unwrap())
            .await
            .status,
        503
    );
    early.shutdown().await;

    let drill = start(
        &with_buckets(&s3, &at(&site, server(&site, "snapshot"), "live")),
        Vec::new(),
    )
    .await;
    finds(&drill, "store.foreign", &BOTH).await;
    site.run("pg_ctl -D main -l main.log -w start");
    has(&real, &spooled, "spooled").await;
    finds(&real, "database.went_back", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_gateway_with_a_new_database_url_is_ready_and_spools_only_after_old_ones_stop() {
    let (site, s3) = (PostgresClusters::new().await, S3::start().await);
    let port = server(&site, "main");
    let former = owner(&site, port, &s3, &live(&site, port).await).await;
    site.run("pg_ctl -D main -m fast stop");
    let next = start(
        &with_buckets(&s3, &at(&site, free_port(), "live")),
        Vec::new(),
    )
    .await;
    let url = format!("http://{}/readyz", next.operator_addr().unwrap());
    let readiness = async || client().get(&url).send().await.unwrap().status().as_u16();
    eventually("beside the former one", 503, &readiness).await;
    former.shutdown().await;
    eventually("alone", 200, &readiness).await;
    assert_eq!(send(&next, "spooled").await.outcome(), "spooled");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_snapshot_at_the_same_address_does_not_drain_the_intake_log_of_a_live_gateway() {
    let (site, s3) = (PostgresClusters::new().await, S3::start().await);
    let port = server(&site, "main");
    let database = live(&site, port).await;
    let real = owner(&site, port, &s3, &database).await;
    site.run("pg_ctl -D main -m fast stop; cp -a main snapshot");
    let spooled = send(&real, "spooled").await;
    // The drill's network is played by adding its address to the deed.
    let copy = at(&site, server(&site, "snapshot"), "live");
    let address = format!(
        "{}:{}/live",
        site.folder.display(),
        copy.options().get_port()
    );
    let has_address = async || {
        let mut deed: serde_json::Value =
            serde_json::from_slice(&s3.get("intake/_hookgate-owner").unwrap()).unwrap();
        let addresses = deed["database"]["addresses"].as_array_mut().unwrap();
        if addresses.contains(&json!(address)) {
            return deed["beat"] != json!(uuid::Uuid::nil());
        }
        addresses.push(json!(address));
        deed["beat"] = json!(uuid::Uuid::nil());
        s3.put("intake/_hookgate-owner", deed.to_string());
        false
    };
    eventually("the real gateway has renewed that deed", true, has_address).await;
    let _drill = start(&with_buckets(&s3, &copy), Vec::new()).await;
    for _ in 0..2 {
        let last = s3.get("intake/_hookgate-owner");
        eventually("the deed is renewed", true, async || {
            s3.get("intake/_hookgate-owner") != last
        })
        .await;
    }
    assert_eq!(s3.names("intake/waiting/").len(), 1);
    site.run("pg_ctl -D main -l main.log -w start");
    has(&real, &spooled, "spooled").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_local_intake_log_stays_bound_to_its_database_unless_it_is_empty() {
    let site = PostgresClusters::new().await;
    let port = server(&site, "main");
    let (proxy, real) = Proxy::before(&live(&site, port).await).await;
    let log = format!(
        "[intake]\nlog = 'local'\nfolder = {:?}\n",
        site.folder.join("log")
    );
    let gateway = start(&toml(&real, &log), Vec::new()).await;
    eventually("the log has a deed", true, async || {
        site.folder.join("log/owner.json").exists()
    })
    .await;
    tool(&site, port, "createdb copy; pg_dump | psql -Xq copy");
    let copy = at(&site, port, "copy");
    proxy.cut();
    let spooled = send(&gateway, "spooled").await;
    gateway.shutdown().await;

    // Without `log = 'local'`, a gateway empties the folder as an earlier log.
    for text in [&log, &log.replace("local", "off")] {
        let drill = start(&toml(&copy, text), Vec::new()).await;
        finds(&drill, "store.foreign", &["intake.folder error"]).await;
        drill.shutdown().await;
    }
    proxy.open();
    let gateway = start(&toml(&real, &log), Vec::new()).await;
    has(&gateway, &spooled, "spooled").await;
    eventually("it is empty", true, async || {
        ask(&gateway, "intake", None)
            .await
            .unwrap()
            .contains("\"deliveries\":0")
    })
    .await;
    gateway.shutdown().await;

    let (proxy, copy) = Proxy::before(&copy).await;
    let drill = start(&toml(&copy, &log), Vec::new()).await;
    proxy.cut();
    let its_own = send(&drill, "its own").await;
    proxy.open();
    has(&drill, &its_own, "its own").await;
}
