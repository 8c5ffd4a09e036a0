//! Reads deliveries with their history, as the archive keeps them. Nothing is decrypted.

use std::collections::BTreeMap;

use hookgate_config::OUTBOX;
use hookgate_receive::producers::outbox::children;
use hookgate_store::sql::retention::erase;
use hookgate_store::sql::retention::expired::Day;
use hookgate_store::sql::search::{Stamp, state};
use hookgate_store::sql::sql;
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::ledger::table;
use hookgate_archive::Record;
use hookgate_archive::record::{Base64, Request};

/// A record, and the columns that JSON can't carry.
#[derive(FromRow)]
pub(super) struct Row {
    record: Json<Record>,
    #[sqlx(flatten)]
    request: Request,
    origins: Option<Vec<u8>>,
}

impl Row {
    /// Hashes the body, so call it on a blocking thread.
    pub(super) fn into_record(self) -> Record {
        let Self {
            record: Json(mut record),
            request,
            origins,
        } = self;
        record.set_request(request);
        (record.origins, record.copies) = (origins.map(Base64), record.received_again.len());
        record
    }
}

/// SQL for the name of the handler of the row `r`.
const HANDLER: &str =
    "coalesce((select h.name from hookgate.subscriptions u join hookgate.handlers h on h.id = u.handler
                                   where u.id = r.subscription), '')";

/// Reads those of these deliveries that exist.
pub(super) async fn read(
    conn: &mut PgConnection,
    day: &Day,
    ids: &[Uuid],
) -> sqlx::Result<Vec<Row>> {
    let state = state(None);
    let query = format!(
        "select to_json(line) as record, d.headers, d.body, d.data_key, d.origins
           from {deliveries} d left join hookgate.sources s on s.id = d.source
          cross join lateral (
                select d.id, coalesce(s.name, d.source::text) as source, coalesce(s.provider, '') as provider, s.tenant,
                       {state} as state, d.received_at, d.recorded_at, d.event_type, d.provider_id, d.ordering_key,
                       d.version, d.events, d.content_type, d.retention, d.conflict_with, d.repeats, d.erased_at,
                       d.method, d.target, d.secret as secret_index, not d.no_dedup as deduplicated,
                       d.batch, d.own, d.handler_keys, d.reused, d.sender,
                       case when d.filtered is not null then
                            array(select jsonb_build_object('subscription', r.subscription, 'handler', nullif({HANDLER}, ''))
                                    from unnest(d.filtered) as r(subscription)) end as filtered,
                       array(select to_jsonb(r) || jsonb_build_object('handler', {HANDLER}) from {attempts} r
                              where r.delivery = d.id order by r.started_at, r.attempt, r.subscription) as attempts,
                       array(select to_jsonb(r) || jsonb_build_object('handler', {HANDLER}) from hookgate.dead r
                              where r.delivery = d.id order by r.event, r.subscription, r.run) as dead,
                       array(select to_jsonb(r) from {copies} r
                              where r.delivery = d.id order by r.received_at) as received_again) line
          where d.id = any($1)",
        deliveries = table("deliveries", day),
        attempts = table("attempts", day),
        copies = table("copies", day)
    );
    let mut rows: Vec<Row> = sql!(AssertSqlSafe(query), ids).all(conn).await?;
    link(
        conn,
        rows.iter_mut()
            .map(|row| (row.record.id, &mut row.record.0))
            .collect(),
    )
    .await?;
    Ok(rows)
}

/// Notes which deliveries came from which. An erasure follows these links, and Postgres forgets them with the receipts.
async fn link(
    conn: &mut PgConnection,
    mut records: BTreeMap<Uuid, &mut Record>,
) -> sqlx::Result<()> {
    for (parent, child) in children(conn, &records.keys().copied().collect::<Vec<_>>()).await? {
        records
            .entry(parent)
            .and_modify(|record| record.children.push(child));
    }

    let published = || records.values().filter(|record| record.source == OUTBOX);
    let messages: BTreeMap<Uuid, Uuid> = published()
        .filter_map(|record| Some((record.provider_id.as_deref()?.parse().ok()?, record.id)))
        .collect();
    if messages.is_empty() {
        return Ok(());
    }

    let undoing = published().any(|record| {
        record
            .event_type
            .as_deref()
            .is_some_and(|it| it.starts_with("compensate."))
    });
    for (parent, message) in
        erase::origins(conn, &messages.keys().copied().collect::<Vec<_>>(), undoing).await?
    {
        if let Some(record) = messages.get(&message).and_then(|id| records.get_mut(id)) {
            record.parents.push(parent);
        }
    }
    Ok(())
}

/// Returns those of these deliveries that are erased, and when.
pub(super) async fn erased(
    conn: &mut PgConnection,
    day: &Day,
    ids: &[Uuid],
) -> sqlx::Result<Vec<(Uuid, Stamp)>> {
    let query = format!(
        "select id, erased_at from {} where id = any($1) and erased_at is not null",
        table("deliveries", day)
    );
    sql!(AssertSqlSafe(query), ids).all(conn).await
}
