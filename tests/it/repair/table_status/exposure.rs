//! Tables must not be open to a database's public roles.

use super::{Fixture, status};
use crate::repair::fixture::count;
use crate::support::eventually::eventually;
use crate::support::gateway::{enable_housekeeping, shorten_intervals};
use crate::support::postgres::use_fresh_databases;
use crate::support::work::execute;

/// Supabase's former defaults, and a grant that the application has chosen. Roles are shared by all tests.
const DEFAULT_GRANTS: &str = "
    do $$ begin create role anon; exception when duplicate_object or unique_violation then null; end $$;
    grant usage on schema public to anon;
    alter default privileges in schema public grant all on tables to anon, public, pg_monitor";

#[tokio::test]
async fn a_new_table_is_closed_to_public_roles_only() {
    use_fresh_databases();
    let fixture = Fixture::new().await;
    execute(&fixture.pool, DEFAULT_GRANTS).await;

    fixture.run("backfill mirror").await;

    for (role, expected) in [("anon", 0), ("pg_monitor", 1)] {
        let readers = format!(
            "pg_roles where rolname = '{role}' and has_table_privilege(oid, 'public.objects', 'select, insert')"
        );
        assert_eq!(count(&fixture.pool, &readers).await, expected, "{role}");
    }
}

#[tokio::test]
#[ignore = "system: waits for background tasks"]
async fn an_open_table_its_views_and_the_guards_table_are_reported_until_they_are_closed() {
    use_fresh_databases();
    enable_housekeeping();
    shorten_intervals();
    let fixture = Fixture::new().await;
    fixture.run("backfill mirror").await;
    execute(&fixture.pool, DEFAULT_GRANTS).await;
    let open = "grant select on public.objects to anon;
                create view public.customers as select id from public.objects;
                create table public.hookgate_guards (id text)";
    execute(&fixture.pool, open).await;

    let fixture = fixture.restart_with("mirror", "mirror").await;
    let fix = "revoke all on public.customers, public.hookgate_guards, public.objects from anon";
    eventually("the notice", true, async || {
        status(&fixture.gateway).await.1.contains(fix)
    })
    .await;

    execute(&fixture.pool, &format!("{fix}, public")).await;
    let fixture = fixture.restart_with("mirror", "mirror").await;
    eventually("the notice ends", false, async || {
        status(&fixture.gateway).await.1.contains("Public roles")
    })
    .await;
}
