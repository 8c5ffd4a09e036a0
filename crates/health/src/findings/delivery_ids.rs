//! Finds sources whose own `delivery_id` matches none of their events, which are therefore not deduplicated.

use hookgate_base::headers;
use hookgate_base::sealing::DataKeys;
use hookgate_config::findings::kinds;
use hookgate_providers::{Provider, Request};
use hookgate_receive::rejected::release::Receiving;
use hookgate_store::sql::search::MAX_EXAMINED_ROWS;
use hookgate_store::sql::sql;
use serde_json::json;
use sqlx::{FromRow, PgConnection};
use uuid::Uuid;

use super::Finding;
use super::conditions::{MAX_BODY_BYTES, load_if_small};

/// Fewer deliveries without an id may be chance, such as a new sender's pings.
const MIN_DELIVERIES: i64 = 5;
/// How many of a source's deliveries are read again.
const SAMPLE_SIZE: i32 = 10;

/// A source or template whose recent deliveries were all stored without an event id.
#[derive(Debug, FromRow)]
struct WithoutIds {
    source: String,
    deliveries: i64,
    newest: Uuid,
    /// The newest of them that are small enough to read.
    sample: Vec<Uuid>,
}

pub(super) async fn unmatched(
    conn: &mut PgConnection,
    receiving: &Receiving,
) -> sqlx::Result<Vec<Finding>> {
    let Some(keys) = &receiving.data_keys else {
        return Ok(Vec::new());
    };

    let providers = receiving.sources_with_own_delivery_id();
    let names: Vec<&str> = providers.keys().map(String::as_str).collect();
    let mut found = Vec::new();
    for recent in without_ids(conn, &names).await? {
        // The option may have been corrected since these deliveries arrived.
        if let Some(provider) = providers.get(&recent.source)
            && !finds_an_id(conn, keys, provider, &recent.sample).await?
        {
            found.push(finding(&recent));
        }
    }
    Ok(found)
}

/// Test events and samples don't count, because hookgate puts their id wherever the option says.
async fn without_ids(conn: &mut PgConnection, sources: &[&str]) -> sqlx::Result<Vec<WithoutIds>> {
    let query = "\
         select s.name as source, count(*) as deliveries, (array_agg(d.id order by d.id desc))[1] as newest,
                coalesce((array_agg(d.id order by d.id desc) filter (where d.bytes <= $5))[1:$4], '{}') as sample
           from (select id, source, received_at, provider_id, no_dedup, sender, erased_at,
                        hookgate.body_size(body, data_key) as bytes
                   from hookgate.deliveries order by id desc limit $2) d
           join hookgate.sources s on s.id = (select coalesce(template, id) from hookgate.sources where id = d.source)
          where s.name = any($1) and d.received_at > now() - interval '7 days' and d.erased_at is null
            and (d.sender ?| array['test', 'sample']) is not true
          group by s.name
         having count(*) >= $3 and bool_and(d.no_dedup and d.provider_id is null)
          order by s.name";
    sql!(
        query,
        sources,
        MAX_EXAMINED_ROWS,
        MIN_DELIVERIES,
        SAMPLE_SIZE,
        MAX_BODY_BYTES as i32
    )
    .all(conn)
    .await
}

async fn finds_an_id(
    conn: &mut PgConnection,
    keys: &DataKeys,
    provider: &Provider,
    deliveries: &[Uuid],
) -> sqlx::Result<bool> {
    for delivery in deliveries {
        let Some(stored) = load_if_small(conn, keys, *delivery).await? else {
            continue;
        };
        let events = provider.claimed_events(&Request {
            method: &stored.method,
            url: &stored.target,
            headers: &headers::decode(&stored.headers),
            body: &stored.body,
        });
        if events.iter().any(|event| event.delivery_id.is_some()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn finding(recent: &WithoutIds) -> Finding {
    let WithoutIds {
        source,
        deliveries,
        newest,
        ..
    } = recent;
    let summary = format!(
        "The `delivery_id` of source {source} matches none of its last {deliveries} deliveries, so an event that the \
         sender retries runs twice"
    );
    Finding::new(&kinds::DELIVERY_ID_UNMATCHED, source, summary)
        .count(*deliveries)
        .detail(json!({ "delivery": newest }))
}
