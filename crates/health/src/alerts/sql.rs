//! Queries for the tables `open_incidents`, `past_incidents` and `alert_queue`.

use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_store::sql::admin::notices;
use hookgate_store::sql::sql;
use serde_json::{Value, json};
use sqlx::PgConnection;
use sqlx::types::Json;
use uuid::Uuid;

use super::event::Alert;
use super::lifecycle::Record;

pub async fn records(conn: &mut PgConnection) -> sqlx::Result<Vec<Record>> {
    let rows: Vec<Json<Record>> = sql!("select state from hookgate.open_incidents order by id")
        .values(conn)
        .await?;
    Ok(rows.into_iter().map(|row| row.0).collect())
}

/// Serialises changes to incidents until the transaction ends. Returns the database's time.
pub async fn lock(tx: &mut PgConnection) -> sqlx::Result<DateTime<Utc>> {
    let query = "select clock_timestamp() from pg_advisory_xact_lock(hashtextextended('hookgate.open_incidents', 0))";
    sql!(query).value(tx).await
}

/// Replaces all stored incidents. Those that are left out become past incidents, which are kept for 90 days. The caller holds the [`lock`].
pub async fn save(tx: &mut PgConnection, records: &[Record]) -> sqlx::Result<()> {
    let query = "\
         with resolved as (delete from hookgate.open_incidents where id <> all($1::text[]) returning state),
              expired as (delete from hookgate.past_incidents
                           where exists (select from resolved) and ended_at < now() - interval '90 days'),
              past as (
                  insert into hookgate.past_incidents (kind, about, title, cause, events, began_at, ended_at)
                  select state ->> 'kind', state ->> 'about', state ->> 'title', state #>> '{impact,cause}',
                         (state #>> '{impact,events}')::bigint,
                         least((state ->> 'opened_at')::timestamptz, (state #>> '{impact,began_at}')::timestamptz),
                         (select coalesce(max((cause ->> 'absent_since')::timestamptz), now())
                            from jsonb_array_elements(state -> 'causes') cause)
                    from resolved where state #>> '{impact,cause}' is not null)
         insert into hookgate.open_incidents as i (id, state)
         select * from unnest($1::text[], $2::jsonb[])
             on conflict (id) do update set state = excluded.state where i.state <> excluded.state";
    sql!(query)
        .bind_column(records, |record| record.id.as_str())
        .bind_column(records, |record| json!(record))
        .run(tx)
        .await
}

/// Queues an alert, or updates one that is still queued. A direct alert is held back while its process sends it.
pub async fn enqueue(conn: &mut PgConnection, alert: &Alert) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.alert_queue (id, body, held_until)
         values ($1, $2, case when $3 then clock_timestamp() + interval '10 minutes' end)
             on conflict (id) do update set body = excluded.body, held_until = excluded.held_until";
    sql!(query, alert.id, &alert.body, alert.is_direct)
        .run(conn)
        .await
}

/// The alerts to publish, oldest first. An alert never overtakes an earlier one of the same incident.
pub(super) async fn queued(conn: &mut PgConnection) -> sqlx::Result<Vec<(Uuid, Value)>> {
    let query = "\
         select id, body from hookgate.alert_queue q
          where not exists (select from hookgate.alert_queue held
                             where held.held_until > now() and held.seq <= q.seq
                               and held.body -> 'dedup_key' = q.body -> 'dedup_key')
          order by seq limit 100";
    sql!(query).all(conn).await
}

pub(super) async fn dequeue(conn: &mut PgConnection, id: Uuid) -> sqlx::Result<()> {
    sql!("delete from hookgate.alert_queue where id = $1", id)
        .run(conn)
        .await
}

/// Stores one notice and one past incident for each outage. A notice stored after it began is about the same outage. The caller holds the [`lock`].
pub(super) async fn record_outage(
    tx: &mut PgConnection,
    record: &Record,
    summary: &str,
) -> sqlx::Result<()> {
    let began = record.opened_at;
    let about = began.format("database %Y-%m-%d %H:%M:%S").to_string();
    let query = "\
         with expired as (delete from hookgate.notices where kind = $1 and seen_at < now() - interval '1 day'),
              noted as (insert into hookgate.notices (kind, about, detail)
                        select $1::text, $2::text, $3::text
                         where not exists (select from hookgate.notices where kind = $1 and seen_at > $4)
                            on conflict do nothing returning detail)
         insert into hookgate.past_incidents (kind, about, title, cause, began_at, ended_at)
         select $5, $6, $7, detail, $4, greatest(now(), $4) from noted";
    sql!(query, notices::OUTAGE, about.as_str(), summary, began)
        .bind(record.kind.as_str())
        .bind(record.about.as_str())
        .bind(record.title.as_str())
        .run(tx)
        .await
}

/// Stores one notice for each outage in which any gateway did not buffer all webhooks. The caller holds the [`lock`].
pub(super) async fn record_unbuffered(
    tx: &mut PgConnection,
    began: DateTime<Utc>,
    summary: &str,
) -> sqlx::Result<()> {
    let about = began.format("intake %Y-%m-%d %H:%M:%S").to_string();
    let query = "\
         with expired as (delete from hookgate.notices where kind = $1 and seen_at < now() - interval '1 day')
         insert into hookgate.notices (kind, about, detail)
         select $1::text, $2::text, $3::text
          where not exists (select from hookgate.notices where kind = $1 and seen_at > $4)
             on conflict do nothing";
    sql!(query, notices::UNBUFFERED, about.as_str(), summary, began)
        .run(tx)
        .await
}

/// The last heartbeat of any process, if it is older than `age`. A process that shuts down cleanly leaves none.
pub(super) async fn stale_heartbeat(
    conn: &mut PgConnection,
    age: Duration,
) -> sqlx::Result<Option<DateTime<Utc>>> {
    sql!(
        "select max(seen_at) from hookgate.processes having max(seen_at) < now() - $1 * interval '1 second'",
        age.as_secs_f64()
    )
    .optional_value(conn)
    .await
}
