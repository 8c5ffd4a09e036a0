//! Tests `migrate` beside other processes: one that migrates too, a newer release, and a running gateway.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use hookgate::Gateway;
use sqlx::migrate::Migrate;
use sqlx::{ConnectOptions, PgPool};

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, config, pooled, start_receiving};
use crate::support::pgbouncer::before;
use crate::support::postgres::{TestDatabase, database, each_case, use_fresh_databases};
use crate::support::work::{SIMULATE_RESTORE, execute, number};

/// Makes migration 36 pending again.
const UNDO: &str =
    "drop table hookgate.failing_steps; delete from hookgate.migrations where version = 36";
const NEWER: &str =
    "insert into hookgate.migrations values (9999, 'of a later release', now(), true, '', 1)";

async fn migrate(database: &TestDatabase) -> Result<(), hookgate::Error> {
    Gateway::builder()
        .settings(config(database, ""))
        .migrate()
        .await
}

fn spawn(database: &TestDatabase) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hookgate"));
    command
        .arg("migrate")
        .current_dir("/")
        .env_remove("HOOKGATE_CONFIG");
    command.env("HOOKGATE__DATABASE__URL", database.url());
    command
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

fn says(process: &mut Child, text: &str) {
    let mut lines = BufReader::new(process.stderr.as_mut().unwrap()).lines();
    assert!(
        lines.any(|line| line.unwrap().contains(text)),
        "it ended without saying {text:?}"
    );
}

/// Lets the statement that creates this table of hookgate's take long.
async fn slow_down(pool: &PgPool, table: &str, seconds: u32) {
    let trigger = format!(
        "create function slow() returns event_trigger language plpgsql as $$ begin
             perform pg_sleep({seconds}) from pg_event_trigger_ddl_commands()
               where object_identity = 'hookgate.{table}' and command_tag = 'CREATE TABLE' and current_setting('slow.down') = 'yes';
         end $$;
         create event trigger slow on ddl_command_end execute function slow();
         do $$ begin execute format('alter database %I set slow.down = yes', current_database()); end $$"
    );
    execute(pool, &trigger).await;
}

#[tokio::test]
#[ignore = "system: waits for real timeouts"]
async fn several_concurrent_migrations_succeed_despite_timeouts_and_a_pooler() {
    use_fresh_databases();
    for is_pooled in [false, true] {
        let database = database().await;
        let pool = database.pool().await;
        execute(&pool, "drop schema hookgate cascade").await;
        // Longer than the operator pool's `statement_timeout`, which only a direct session has from its start.
        slow_down(&pool, "registry", if is_pooled { 2 } else { 6 }).await;
        let limits = "select format('alter database %I set %s = 1500', current_database(), name) from pg_settings
                       where name in ('statement_timeout', 'lock_timeout', 'transaction_timeout')";
        for limit in sqlx::query_scalar::<_, String>(limits)
            .fetch_all(&pool)
            .await
            .unwrap()
        {
            execute(&pool, &limit).await;
        }
        let config = match is_pooled.then(|| before(&database)) {
            None => config(&database, ""),
            Some(Some(through)) => pooled(&through, ""),
            Some(None) => return,
        };
        let builder = Gateway::builder().settings(config);
        futures_util::future::try_join_all([(); 4].map(|()| builder.migrate()))
            .await
            .unwrap();
        assert_eq!(
            number(&pool, "select count(*) from hookgate.failing_steps").await,
            0
        );
        let locks = "select count(*) from pg_locks l join pg_database d on d.oid = l.database
                      where locktype = 'advisory' and datname = current_database()";
        assert_eq!(number(&pool, locks).await, 0);
    }
}

#[tokio::test]
async fn migrate_waits_for_an_older_release_that_holds_the_sqlx_lock_and_says_so() {
    let database = database().await;
    let mut older = database.options().connect().await.unwrap();
    older.lock().await.unwrap();
    let mut waiting = spawn(&database);
    says(&mut waiting, "another process is migrating");
    older.unlock().await.unwrap();
    assert!(waiting.wait().unwrap().success());
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "system: kills processes"]
async fn migrate_continues_when_another_migrating_process_is_killed_mid_statement() {
    use_fresh_databases();
    let database = database().await;
    let pool = database.pool().await;
    execute(&pool, UNDO).await;
    slow_down(&pool, "failing_steps", 3600).await;
    let mut first = spawn(&database);
    let sleeping = "select count(*) from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'";
    eventually("the first is in its statement", 1, async || {
        number(&pool, sleeping).await
    })
    .await;
    execute(
        &pool,
        &format!("alter database {} set slow.down = no", database.name()),
    )
    .await;
    let mut second = spawn(&database);
    says(&mut second, "another process is migrating");
    first.kill().unwrap();
    first.wait().unwrap();
    eventually("the statement is ended", 0, async || {
        number(&pool, sleeping).await
    })
    .await;
    assert!(second.wait().unwrap().success());
    assert_eq!(
        number(&pool, "select count(*) from hookgate.failing_steps").await,
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_are_stored_while_a_migration_waits_for_their_table() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start_receiving(&database, "").await;
    // Migration 10 alters a table to which every request is written. It will find its column, but only with the lock.
    execute(&pool, "delete from hookgate.migrations where version = 10").await;
    let mut backup = pool.begin().await.unwrap();
    sqlx::raw_sql("lock hookgate.deliveries in access share mode")
        .execute(&mut *backup)
        .await
        .unwrap();
    let mut waiting = spawn(&database);
    says(&mut waiting, "waiting for a table");
    let queued = "select count(*) from pg_locks where relation = 'hookgate.deliveries'::regclass and not granted
                     and mode = 'AccessExclusiveLock'
                     and database = (select oid from pg_database where datname = current_database())";
    eventually("it tries again", 1, async || number(&pool, queued).await).await;
    let answer = Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(answer.status, 202, "{}", answer.text);
    backup.rollback().await.unwrap();
    says(&mut waiting, "already exists");
    assert_eq!(waiting.wait().unwrap().code(), Some(1));
}

#[tokio::test]
async fn a_newer_schema_is_accepted_but_a_diverging_migration_history_is_rejected() {
    let cases = [
        ("select", None),
        (
            "update hookgate.migrations set checksum = '' where version = 12",
            Some("migration 12 was applied and has been"),
        ),
        (
            "insert into hookgate.migrations values (16, '', now(), true, '', 1)",
            Some("migration 16 was applied and is"),
        ),
        (
            "delete from hookgate.migrations where version = 12",
            Some("migration 12 is missing in the database"),
        ),
        (
            "update hookgate.migrations set success = false where version = 12",
            Some("migration 12 is marked as failed"),
        ),
    ];
    for (change, refusal) in each_case(cases) {
        let database = database().await;
        execute(&database.pool().await, &format!("{NEWER}; {change}")).await;
        match (migrate(&database).await, refusal) {
            (Ok(()), None) => {}
            (Err(error), Some(why)) if error.is_schema() && error.to_string().contains(why) => {}
            (other, _) => panic!("{change}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn a_proxy_approval_of_the_previous_release_is_voided_by_an_upgrade_or_restore() {
    use_fresh_databases();
    let pool = database().await.pool().await;
    execute(
        &pool,
        "drop schema hookgate cascade; create schema hookgate",
    )
    .await;
    execute(
        &pool,
        "create table hookgate.migrations as select 1::bigint as version",
    )
    .await;
    let approve = "\
        with k as (insert into hookgate.proxy_keys (id, fingerprint, owner, lease_until)
                   values (gen_random_uuid(), '0123456789abcdef', gen_random_uuid(), 'infinity') returning id, owner)
        insert into hookgate.proxy_holds (id, key, attempt, proxy, downstream, decision, decided_at, decided_by)
        select nextval('hookgate.holds_id_seq'), id, owner, 'pay', id, 'approved', now(), 'ann' from k";
    let folder = std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/migrations"));
    for migration in sqlx::migrate::Migrator::new(folder).await.unwrap().iter() {
        if migration.version == 74 {
            execute(&pool, approve).await;
        }
        execute(&pool, migration.sql.as_str()).await;
    }
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.notices where kind = 'proxy.upgraded'"
        )
        .await,
        1
    );
    let ended = "select count(*) from hookgate.proxy_keys where hookgate.doubt_parked(id, owner)";
    for (step, expected) in [("select", 1), (approve, 0), (SIMULATE_RESTORE, 1)] {
        execute(&pool, step).await;
        assert_eq!(number(&pool, ended).await, expected, "{step}");
    }
}
