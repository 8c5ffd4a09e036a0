//! Tests that a reused test database shows nothing of the test before it.

use sqlx::{ConnectOptions, Connection, Executor};

use crate::support::postgres::reuse;
use crate::support::rows::count;
use crate::support::work::{execute, number};

#[tokio::test]
async fn rows_sequences_defaults_and_added_tables_are_reset() {
    let state = "select hashtext(concat(
                     nextval(pg_get_serial_sequence('hookgate.sources', 'id')),
                     (select r from hookgate.registry r),
                     (select sum(hashtext(pg_get_expr(adbin, adrelid))) from pg_attrdef)))::bigint";
    let pool = reuse::database().await.pool().await;
    let initial_state = number(&pool, state).await;
    let changes = "create table added (id serial);
                   insert into hookgate.once values (gen_random_uuid(), gen_random_uuid());
                   update hookgate.registry set generation = generation + 1;
                   alter table hookgate.sources alter created_at set default '2001-01-01'";
    execute(&pool, changes).await;
    pool.close().await;

    let pool = reuse::renew_last()
        .await
        .expect("the database is reused")
        .pool()
        .await;

    assert_eq!(number(&pool, state).await, initial_state);
    assert_eq!(count(&pool, "once").await, 0);
    assert_eq!(number(&pool, "select count(to_regclass('added'))").await, 0);
}

#[tokio::test]
async fn a_session_is_reused_without_its_settings_locks_and_transaction() {
    let state = "select concat(pg_backend_pid(), current_setting('work_mem'), pg_current_xact_id_if_assigned(),
                               (select count(*) from pg_listening_channels()),
                               (select count(*) from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()))";
    let first = reuse::database().await;
    let mut connection = first
        .options()
        .application_name("reused")
        .connect()
        .await
        .unwrap();
    let initial_state: String = sqlx::query_scalar(state)
        .fetch_one(&mut connection)
        .await
        .unwrap();
    connection
        .execute("set work_mem = '123kB'; listen channel; select pg_advisory_lock(1)")
        .await
        .unwrap();
    connection
        .execute("begin; delete from hookgate.registry")
        .await
        .unwrap();

    let second = reuse::renew_last().await.expect("the database is reused");
    assert!(connection.ping().await.is_err() && first.options().connect().await.is_err());

    let mut connection = second
        .options()
        .application_name("reused")
        .connect()
        .await
        .unwrap();
    assert_eq!(
        sqlx::query_scalar::<_, String>(state)
            .fetch_one(&mut connection)
            .await
            .unwrap(),
        initial_state
    );
}

#[tokio::test]
async fn a_database_with_an_altered_table_is_not_reused() {
    execute(
        &reuse::database().await.pool().await,
        "alter table hookgate.jobs add column added int",
    )
    .await;

    assert!(reuse::renew_last().await.is_none());
}
