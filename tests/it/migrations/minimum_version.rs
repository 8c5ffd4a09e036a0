//! Tests migration 0091, which rejects old gateways and removes the data that was written for them.

use sqlx::{AssertSqlSafe, PgPool};

use super::database_before_migration;
use crate::support::gateway::start;
use crate::support::postgres::database;
use crate::support::rows::count;
use crate::support::work::execute;

const MIGRATION: &str = include_str!("../../../migrations/0091_minimum_version.sql");

/// The statements with which a binary from before 0091 registers. Only a supported one sets the last column.
fn registrations(name: &str, is_supported: bool) -> [String; 2] {
    let flag = if is_supported { "true" } else { "default" };
    let worker = format!(
        "insert into hookgate.workers (id, host, release, config_hash, handlers, keeps_plans)
         values (gen_random_uuid(), '{name}-worker', 0, '', '{{}}', {flag})"
    );
    let process = format!(
        "insert into hookgate.processes (id, host, pid, roles, release, fingerprint, sources, asks_for, differences, step, knows_tenants)
         values (gen_random_uuid(), '{name}-ingest', 1, '{{ingest}}', 0, '', '{{}}', '{{}}', '{{}}', '', {flag})"
    );
    [worker, process]
}

async fn assert_fails(pool: &PgPool, statements: &str, message: &str) {
    let result = sqlx::raw_sql(AssertSqlSafe(statements.to_owned()))
        .execute(pool)
        .await;
    let error = result.unwrap_err().to_string();
    assert!(error.contains(message), "{error}");
}

async fn strings(pool: &PgPool, query: &'static str) -> Vec<String> {
    sqlx::query_scalar(query).fetch_all(pool).await.unwrap()
}

#[tokio::test]
async fn old_gateways_block_the_migration_and_cannot_register_afterwards() {
    let pool = database_before_migration(91).await;
    let old = registrations("old", false);
    let supported = registrations("supported", true).join(";");
    let pull_lease =
        "insert into hookgate.workers (id, host, release, config_hash, handlers, leased_until)
                      values (gen_random_uuid(), 'lease', 0, '', '{}', now() + interval '1 hour')";

    execute(&pool, &old.join(";")).await;
    execute(&pool, &supported).await;
    execute(&pool, pull_lease).await;
    assert_fails(
        &pool,
        MIGRATION,
        "gateways on old-ingest, old-worker are too old",
    )
    .await;

    let crash = "update hookgate.workers set heartbeat_at = now() - interval '2 minutes' where host = 'old-worker';
                 update hookgate.processes set seen_at = now() - interval '2 minutes' where host = 'old-ingest'";
    execute(&pool, crash).await;
    execute(&pool, MIGRATION).await;
    assert_eq!(
        count(&pool, "workers where host = 'old-worker' and former_keys").await,
        1,
        "crash recovery needs this row"
    );

    let heartbeat = "update hookgate.workers set heartbeat_at = now() where host = 'old-worker'";
    for statement in [old[0].as_str(), old[1].as_str(), heartbeat] {
        assert_fails(&pool, statement, "gateway_is_too_old_for_this_schema").await;
    }
    execute(&pool, &supported).await;
    execute(&pool, pull_lease).await;
}

#[tokio::test]
async fn the_data_of_the_removed_guards_is_cleaned_up() {
    let pool = database_before_migration(91).await;
    let data = "
        insert into hookgate.sources (name, provider, release, aliases, former_tenants, tenant_place)
        values ('shop', 'stripe', 0, '{2}', '{}', null), ('renamed', 'stripe', 0, '{1}', '{former}', '[]');

        insert into hookgate.legal_holds (made_by, reason, filter, after, last, source, tenant)
        select 'ann', reason, '{}', gen_random_uuid(), gen_random_uuid(), source, tenant
          from (values ('a', 1, null), ('b', null, 'held'), ('c', null, 'former')) as holds (reason, source, tenant);
        select hookgate.copy_holds(), hookgate.widen_holds();

        insert into hookgate.limits
        values ('archive.url', 1),
               ('retention.short', 31536000000000), ('before_archive.retention.short', 10),
               ('retention.standard', 15), ('before_archive.retention.standard', 20);

        insert into hookgate.bulk_replays (asked_by, reason, request, rate, expected, cursor, last, is_guarded)
        select 'ann', reason, jsonb_build_object('reason', reason), 1, 1, gen_random_uuid(), gen_random_uuid(), true
          from (values ('mine'), (null)) as replays (reason)";
    execute(&pool, data).await;
    execute(&pool, &registrations("old", false)[0]).await;
    execute(&pool, "delete from hookgate.workers").await;
    assert_eq!(count(&pool, "legal_holds").await, 4);
    assert_eq!(
        count(&pool, "sources where 'held' = any(former_tenants)").await,
        1
    );
    assert_eq!(
        count(&pool, "bulk_replays where reason like '[waits%'").await,
        2
    );

    execute(&pool, MIGRATION).await;
    // The previous release still calls these, which must not bring the data back.
    execute(
        &pool,
        "select hookgate.copy_holds(), hookgate.widen_holds()",
    )
    .await;

    let holds = "select reason from hookgate.legal_holds order by 1";
    assert_eq!(strings(&pool, holds).await, ["a", "b", "c"]);

    let tenants = "select concat(former_tenants, held_tenants) from hookgate.sources order by id";
    assert_eq!(strings(&pool, tenants).await, ["{}{}", "{former}{}"]);

    let limits = "select setting || '=' || value from hookgate.limits order by 1";
    assert_eq!(
        strings(&pool, limits).await,
        [
            "archive.url=1",
            "retention.short=10",
            "retention.standard=15"
        ]
    );

    let reasons = "select coalesce(reason, 'null') from hookgate.bulk_replays order by 1";
    assert_eq!(strings(&pool, reasons).await, ["mine", "null"]);
}

#[tokio::test]
async fn a_gateway_registers_its_version_and_the_flags_that_the_previous_release_reads() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, "", Vec::new()).await;

    let is_current = "schema_version = (select max(version) from hookgate.migrations)";
    for rows in [
        "workers where heeds_asking and marks_tests and not former_keys",
        "processes where knows_tenants",
    ] {
        assert_eq!(
            count(&pool, &format!("{rows} and {is_current}")).await,
            1,
            "{rows}"
        );
    }
    gateway.shutdown().await;
}
