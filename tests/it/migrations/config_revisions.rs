//! Tests migration 0092, which merges three histories of the configuration into `config_revisions`.

use sqlx::{AssertSqlSafe, PgPool};

use super::database_before_migration;
use crate::support::rows::count;
use crate::support::work::execute;

const MIGRATION: &str = include_str!("../../../migrations/0092_config_revisions.sql");

/// A former filter, an extraction rule whose scan is under way, and skip rules of each kind.
const HISTORY: &str = r#"
    insert into hookgate.former_selections (handler, selection, ended_at, is_taken_back)
    values (7, '["shop", ["push"], null]', '2026-01-01', true);

    insert into hookgate.readings (mark, source, provider, keys, versions, began_at, has_rival, ended_at, cursor, has_own_key)
    values (1, 'shop', 'github', '[Json("/id")]', '', '2026-01-02', true, '2026-01-03', md5('cursor')::uuid, true),
           (2, 'shop', 'github', '', '[Form("v")]', '2026-01-04', true, null, md5('start')::uuid, false)
        on conflict do nothing;

    insert into hookgate.treatments (mark, aspect, name, setting, script, release, began_at, is_ended, has_rival, left_at)
    values (3, 'script', 'app', 30, md5('script')::uuid, 1, '2026-01-05', true, false, '2026-01-06'),
           (4, 'order', 'app', 40, null, 2, '2026-01-07', false, true, null),
           (5, 'source', 'shop', 50, null, 3, '2026-01-08', false, false, null)
        on conflict do nothing"#;

/// The history as a gateway from before the migration reads it.
async fn rows_under_old_names(pool: &PgPool) -> Vec<String> {
    let mut rows = Vec::new();
    for name in ["former_selections", "readings", "treatments"] {
        let query = format!(
            "select (to_jsonb(r) - 'id' - 'kind' - 'is_closed')::text from hookgate.{name} r order by 1"
        );
        let found: Vec<String> = sqlx::query_scalar(AssertSqlSafe(query))
            .fetch_all(pool)
            .await
            .unwrap();
        rows.extend(found);
    }
    rows
}

async fn assert_revisions(pool: &PgPool) {
    assert_eq!(count(pool, "config_revisions").await, 6);
    for condition in [
        "kind = 'filter' and handler = 7 and filter ->> 0 = 'shop' and is_reverted and is_closed",
        "kind = 'extraction' and name = 'shop' and cursor = md5('cursor')::uuid and has_conflict and not is_closed",
        "kind = 'script' and config_hash = 3 and rule_hash = 30 and replaced_at = '2026-01-06' and is_closed",
    ] {
        let found = count(pool, &format!("config_revisions where {condition}")).await;
        assert_eq!(found, 1, "{condition}");
    }
}

#[tokio::test]
async fn the_history_migrates_and_the_previous_release_can_still_use_it() {
    let pool = database_before_migration(92).await;
    let role = format!("gateway_{}", uuid::Uuid::new_v4().simple());
    let grants = format!(
        "create role {role}; grant usage on schema hookgate to {role};
         grant select, insert, update, delete on all tables in schema hookgate to {role}"
    );
    execute(&pool, &grants).await;
    execute(&pool, HISTORY).await;
    let before = rows_under_old_names(&pool).await;

    execute(&pool, MIGRATION).await;
    assert_eq!(rows_under_old_names(&pool).await, before);
    assert_revisions(&pool).await;

    // An older gateway writes through the views, as a role that does not own them.
    let rewrite = format!(
        "set local role {role};
         delete from hookgate.former_selections;
         delete from hookgate.readings where mark = 1;
         delete from hookgate.treatments where mark = 3;
         {HISTORY}"
    );
    execute(&pool, &rewrite).await;
    assert_eq!(rows_under_old_names(&pool).await, before);
    assert_revisions(&pool).await;

    // An older gateway cancels a scan like this when it starts with the rule that is being scanned.
    let resume = "update hookgate.readings set ended_at = null, cursor = default where mark = 1";
    execute(&pool, resume).await;
    let resumed = format!(
        "readings where mark = 1 and cursor = '{}'",
        uuid::Uuid::nil()
    );
    assert_eq!(count(&pool, &resumed).await, 1);
}
