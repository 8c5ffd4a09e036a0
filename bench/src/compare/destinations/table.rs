//! Sets up a table in a second database of the benchmark's Postgres for the `destinations` benchmark. As a baseline for
//! hookgate's forward, it also sends the same messages directly with sqlx, using one insert and one commit for each
//! event.

use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::try_join_all;
use sqlx::postgres::PgPoolOptions;
use sqlx::{AssertSqlSafe, PgPool};

use super::daemon::folder;
use super::headers::HEADERS;
use super::{Load, Server};
use crate::BoxError;
use crate::compare::testbed::Testbed;

pub(super) struct Table {
    /// The file with the database's URL.
    url: PathBuf,
    pool: PgPool,
}

pub(super) async fn start(testbed: &Testbed<'_>) -> Result<Table, BoxError> {
    testbed.create("application").await?;
    let url = testbed.postgres.url_of("application")?;
    let pool = PgPoolOptions::new()
        .max_connections(testbed.places.try_into()?)
        .test_before_acquire(false);
    Ok(Table {
        pool: pool.connect(&url).await?,
        url: folder(testbed, &[("url", url.as_str())])?.join("url"),
    })
}

impl Server for Table {
    /// The forward creates its table.
    async fn create(&self, queue: &str) -> Result<String, BoxError> {
        Ok(format!(
            "to = {{ file = {:?} }}\ntable = {queue:?}",
            self.url
        ))
    }

    /// Its table has the forward's two indexes and three large columns.
    async fn send(&self, queue: &str, load: &Load) -> Result<Duration, BoxError> {
        let create = format!(
            "create table {queue} (id text primary key, headers jsonb, body bytea, payload jsonb, written_in xid8);
             create index on {queue} (written_in, id)"
        );
        sqlx::raw_sql(AssertSqlSafe(create))
            .execute(&self.pool)
            .await?;
        let places = try_join_all((0..load.places).map(|_| self.pool.acquire())).await?;
        let places: Vec<_> = places.into_iter().map(tokio::sync::Mutex::new).collect();
        let insert = format!(
            "insert into {queue}
             values (gen_random_uuid(), $1::text::jsonb, $2, convert_from($2, 'UTF8')::jsonb, pg_current_xact_id())
             on conflict do nothing"
        );
        let headers = serde_json::Value::from_iter(HEADERS).to_string();
        load.timed(async |place, body| {
            let mut connection = places[place].lock().await;
            sqlx::query(AssertSqlSafe(insert.as_str()))
                .bind(&headers)
                .bind(&body[..])
                .execute(&mut **connection)
                .await?;
            Ok(())
        })
        .await
    }

    async fn remove(&self, queue: &str) -> Result<usize, BoxError> {
        let count: i64 = sqlx::query_scalar(AssertSqlSafe(format!("select count(*) from {queue}")))
            .fetch_one(&self.pool)
            .await?;
        sqlx::query(AssertSqlSafe(format!("drop table {queue}")))
            .execute(&self.pool)
            .await?;
        Ok(count.try_into()?)
    }
}
