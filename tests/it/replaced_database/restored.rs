//! The database goes back in time under a running gateway.

use hookgate::{Context, Handler, HandlerError, Raw, Running, on};

use super::{SEALING, ask, at, finds, has, live, send, server, start, tool};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::toml;
use crate::support::pgbouncer::PgBouncer;
use crate::support::postgres::TestDatabase;
use crate::support::postgres_clusters::PostgresClusters;

/// A database whose backups lack the gateway's handler, its data key, and one delivery.
struct RestoreFixture {
    site: PostgresClusters,
    port: u16,
    text: String,
    gateway: Running,
}

fn handler() -> Handler {
    async fn book(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
        sqlx::query("insert into booked default values")
            .execute(cx.tx().await?)
            .await?;
        Ok(())
    }
    on("github", &["*"]).name("book").run(book)
}

impl RestoreFixture {
    /// `back_up` is a command for [`tool`]. `reach` gives the gateway's file for the database.
    async fn new(
        back_up: &str,
        reach: impl FnOnce(&TestDatabase) -> Option<String>,
    ) -> Option<Self> {
        let site = PostgresClusters::new().await;
        let port = server(&site, "main");
        let database = live(&site, port).await;
        let text = reach(&database)?;
        start(&text, Vec::new()).await.shutdown().await;
        let yesterday = "update hookgate.data_keys set made_at = now() - interval '25 hours'";
        tool(
            &site,
            port,
            &format!("psql -Xqc \"create table booked (); {yesterday}\"; {back_up}"),
        );
        let local_log = format!("log = 'local'\nfolder = {:?}", site.folder.join("log"));
        let text = text.replace("log = 'off'", &local_log);
        let gateway = start(&text, vec![handler()]).await;
        let fixture = Self {
            site,
            port,
            text,
            gateway,
        };
        send(&fixture.gateway, "lost").await;
        fixture.has_booked(1).await;
        Some(fixture)
    }

    async fn direct(back_up: &str) -> Self {
        Self::new(back_up, |database| Some(toml(database, SEALING)))
            .await
            .unwrap()
    }

    fn run(&self, command: &str) -> String {
        tool(&self.site, self.port, command)
    }

    async fn has_booked(&self, times: usize) {
        eventually("booked", times.to_string(), async || {
            self.run("psql -XAtc 'select count(*) from booked'")
        })
        .await;
    }

    /// The very next event reaches the handler, can be read after a restart, and the loss is told.
    async fn goes_on(self, earlier: usize) {
        let next = send(&self.gateway, "next").await;
        self.has_booked(earlier + 1).await;
        finds(&self.gateway, "database.went_back", &["database critical"]).await;
        self.gateway.shutdown().await;
        has(&start(&self.text, vec![handler()]).await, &next, "next").await;
    }
}

const DUMP: &str = "pg_dump -Fc -f night";
/// What ends the gateway's connections, and lets it reconnect only when the restore is complete.
const SWAP: &str = "createdb new; pg_restore -d new night; dropdb --force live; psql -Xqd postgres -c 'alter database new rename to live'";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn a_restored_database_gets_the_data_key_and_config_before_its_first_delivery() {
    let fixture = RestoreFixture::direct(DUMP).await;
    fixture.run(SWAP);
    // The loss is still known after a second try.
    finds(
        &fixture.gateway,
        "database.went_back",
        &["database critical"],
    )
    .await;
    fixture.run(SWAP);
    fixture.goes_on(0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn the_gateway_recovers_from_an_in_place_restore_with_open_connections() {
    let fixture = RestoreFixture::direct(DUMP).await;
    // A deadlock with the gateway's statements may end a try.
    fixture.run(
        "pg_restore -f night.sql night; for try in 1 2 3 4 5; do psql -Xq1 -v ON_ERROR_STOP=1 \
         -c 'drop schema hookgate cascade; drop table booked' -f night.sql && break; done",
    );
    fixture.goes_on(0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs PgBouncer"]
async fn the_gateway_recovers_from_a_restore_behind_a_pooler() {
    let mut kept = None;
    let reach = |database: &TestDatabase| {
        // A login during the swap would stop all others for 15 seconds: <https://www.pgbouncer.org/config.html#server_login_retry>.
        let pooler = kept.insert(PgBouncer::start(database, "server_login_retry = 1")?);
        Some(toml(&database.through(pooler.port), SEALING) + "pooler = true\nlisten = false\n")
    };
    let Some(fixture) = RestoreFixture::new(DUMP, reach).await else {
        return;
    };
    fixture.run(SWAP);
    fixture.goes_on(0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn the_gateway_recovers_from_a_base_backup_restore_with_the_same_ids() {
    let fixture = RestoreFixture::direct("pg_basebackup -D night -c fast --no-sync").await;
    fixture.run("pg_ctl -D main -m immediate stop; pg_ctl -D night -l night.log -w start");
    fixture.goes_on(0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn nothing_is_written_until_the_restore_is_complete() {
    let fixture = RestoreFixture::direct(DUMP).await;
    fixture.run("dropdb --force live; createdb live; pg_restore -d live --section=pre-data --section=data night");
    let during = send(&fixture.gateway, "during").await;
    assert_eq!(during.outcome(), "spooled");
    let rows = "psql -XAtc 'select (select count(*) from hookgate.data_keys), (select count(*) from hookgate.handlers), \
                (select count(*) from hookgate.workers), (select count(*) from hookgate.deliveries)'";
    // Each try of the gateway is a session.
    let sessions = || {
        fixture.run(
            "psql -XAtc \"select sessions from pg_stat_database where datname = 'live'\" postgres",
        )
    };
    eventually("the gateway has tried", true, async || {
        sessions().parse::<u32>().unwrap() > 25
    })
    .await;
    assert_eq!(fixture.run(rows), "1|0|0|0");
    assert_eq!(ask(&fixture.gateway, "handlers", None).await, None);

    fixture.run("pg_restore -d live --exit-on-error --section=post-data night");
    has(&fixture.gateway, &during, "during").await;
    fixture.goes_on(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn a_postgres_restart_is_not_mistaken_for_a_restore() {
    let fixture = RestoreFixture::direct("true").await;
    let declared = "psql -XAtc 'select generation from hookgate.registry'";
    let before = fixture.run(declared);
    fixture.run("pg_ctl -D main -m fast -l main.log -w restart");
    send(&fixture.gateway, "next").await;
    fixture.has_booked(2).await;
    finds(&fixture.gateway, "database.went_back", &[]).await;
    assert_eq!(fixture.run(declared), before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_gateway_that_starts_first_on_a_backup_does_not_reuse_a_data_key_number() {
    let fixture = RestoreFixture::direct(DUMP).await;
    fixture.run("createdb new; pg_restore -d new night");
    let first = start(
        &toml(&at(&fixture.site, fixture.port, "new"), SEALING),
        Vec::new(),
    )
    .await;
    let its_own = send(&first, "first").await;
    first.shutdown().await;
    fixture.run("dropdb --force live; psql -Xqd postgres -c 'alter database new rename to live'");
    has(&fixture.gateway, &its_own, "first").await;
    fixture.goes_on(0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_worker_that_starts_late_after_a_restore_gets_the_events_recorded_meanwhile() {
    let fixture = RestoreFixture::direct(DUMP).await;
    let forward = "[[forward]]\nname = 'app'\nfrom = 'github'\nsign = 'none'\nto = ";
    let mut destination = Destination::answering(&[]).await;
    let text = format!("{}{forward}'{}'\n", fixture.text, destination.url());
    let with = |role: &str| {
        text.replace(
            "[server]\n",
            &format!("[server]\nroles = ['{role}', 'operator']\n"),
        )
    };
    fixture.gateway.shutdown().await;
    let ingest = start(&with("ingest"), Vec::new()).await;
    tool(&fixture.site, fixture.port, SWAP);
    let early = send(&ingest, "early").await;
    has(&ingest, &early, "early").await;
    ingest.shutdown().await;
    let _restarted = start(&with("ingest"), Vec::new()).await;
    let _worker = start(&with("worker"), Vec::new()).await;
    assert_eq!(
        destination
            .next()
            .await
            .header("x-github-delivery")
            .unwrap(),
        "early"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn a_new_gateway_waits_for_a_parallel_restore_but_not_for_one_of_other_tables() {
    let site = PostgresClusters::new().await;
    let port = server(&site, "main");
    let database = live(&site, port).await;
    let _session =
        sqlx::ConnectOptions::connect(&database.options().application_name("pg_restore"))
            .await
            .unwrap();
    tool(
        &site,
        port,
        "psql -Xqc 'alter table hookgate.attempts drop constraint attempts_pkey'",
    );
    let log = format!(
        "[intake]\nlog = 'local'\nfolder = {:?}\n",
        site.folder.join("log")
    );
    let gateway = start(&toml(&database, &log), Vec::new()).await;
    let during = send(&gateway, "during").await;
    assert_eq!(during.outcome(), "spooled");
    let key = "delivery, event, subscription, run, attempt, retention";
    tool(
        &site,
        port,
        &format!("psql -Xqc 'alter table hookgate.attempts add primary key ({key})'"),
    );
    has(&gateway, &during, "during").await;
}
