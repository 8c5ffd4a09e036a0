//! Converts an archive object's records back into rows for a restore, and inserts those that Postgres lacks.
//!
//! Records name their sources and handlers. If the database has adopted the object and does not know a name, it gets a
//! row as for a source that was removed, or a handler that was retired.

use std::collections::{BTreeMap, BTreeSet};

use hookgate_base::sealing::{DataKeys, missing_key, renumbered_text};
use hookgate_store::database::{begin, single};
use hookgate_store::hashes::{NO_KEY, lane, receipt_key};
use hookgate_store::sql::retention::restored::rows::{self as store, JsonRows};
use serde_json::{Value, json};
use sqlx::{PgConnection, PgPool};

use super::data_keys::{find, request_cipher};
use hookgate_archive::record::Request;
use hookgate_archive::{ArchiveError, Record, run_blocking};

/// One statement inserts at most this many deliveries, and takes no more once it has this many bytes.
const MAX_BATCH_SIZE: usize = 500;
const MAX_BATCH_BYTES: usize = 2 << 20;

/// The rows of one object.
pub(super) struct Rows {
    batches: Vec<JsonRows>,
    /// The highest number of a replay among the attempts.
    last_run: i32,
}

/// Maps an object's source, handler names and data key numbers to their ids in this database.
struct IdMapping {
    source: i32,
    subscriptions: BTreeMap<String, i32>,
    data_keys: BTreeMap<i32, i32>,
}

impl Rows {
    /// Converts the records of one object, which all have the same source. Transaction: the rows for unknown sources
    /// and handlers commit together.
    pub(super) async fn new(
        pool: &PgPool,
        keys: &DataKeys,
        records: Vec<Record>,
    ) -> Result<Self, ArchiveError> {
        let Some(first) = records.first() else {
            return Ok(Self {
                batches: Vec::new(),
                last_run: 0,
            });
        };

        let handlers: BTreeSet<&str> = records.iter().flat_map(handlers).collect();
        let mut tx = begin(pool).await?;
        let source = store::source(
            &mut tx,
            &first.source,
            &first.provider,
            first.tenant.as_deref(),
        )
        .await?;
        let subscriptions =
            store::subscriptions(&mut tx, source, &Vec::from_iter(handlers)).await?;
        tx.commit().await?;
        let data_keys = key_numbers(&mut *single(pool).await?, keys, &records).await?;
        let numbers = IdMapping {
            source,
            subscriptions: subscriptions.into_iter().collect(),
            data_keys,
        };
        run_blocking(move || Ok(Self::in_batches(records, &numbers))).await
    }

    /// Converts the records, and splits them into batches of one statement each.
    fn in_batches(records: Vec<Record>, numbers: &IdMapping) -> Self {
        let last_run = records
            .iter()
            .flat_map(|one| &one.attempts)
            .map(|one| one.run)
            .max()
            .unwrap_or_default();
        let mut batches = Vec::new();
        let mut batch = JsonRows::default();
        let mut bytes = 0;
        for record in records {
            bytes += record.body_size;
            bytes += record
                .attempts
                .iter()
                .filter_map(|one| one.output.as_ref())
                .map(String::len)
                .sum::<usize>();
            numbers.add(&mut batch, &record);
            if batch.deliveries.len() >= MAX_BATCH_SIZE || bytes >= MAX_BATCH_BYTES {
                batches.push(std::mem::take(&mut batch));
                bytes = 0;
            }
        }
        batches.extend((!batch.deliveries.is_empty()).then_some(batch));
        Self { batches, last_run }
    }

    /// Returns how many deliveries were inserted.
    pub(super) async fn insert(&self, tx: &mut PgConnection) -> sqlx::Result<i64> {
        let mut inserted = 0;
        for batch in &self.batches {
            inserted += store::insert(tx, batch).await?;
        }
        store::reserve_runs(tx, self.last_run).await?;
        Ok(inserted)
    }
}

fn handlers(record: &Record) -> impl Iterator<Item = &str> {
    let tried = record.attempts.iter().map(|one| one.handler.as_str());
    let dead = record.dead.iter().map(|job| job.handler.as_str());
    tried.chain(dead).chain(
        record
            .filtered
            .iter()
            .flatten()
            .filter_map(|one| one.handler.as_deref()),
    )
}

/// Maps the object's key numbers to this database's. A number stays if no key is found for it, so that a gateway that
/// has the missing sealing key can still open the request.
async fn key_numbers(
    conn: &mut PgConnection,
    keys: &DataKeys,
    records: &[Record],
) -> sqlx::Result<BTreeMap<i32, i32>> {
    let or = |found, named| match found {
        Ok(Some((own, _))) => Ok(own),
        Err(error) if missing_key(&error).is_none() => Err(error),
        _ => Ok(named),
    };

    let mut numbers = BTreeMap::new();
    for record in records {
        if let Some(named) = record
            .sealed
            .as_ref()
            .map(|sealed| sealed.data_key)
            .filter(|n| !numbers.contains_key(n))
        {
            numbers.insert(named, or(request_cipher(conn, keys, record).await, named)?);
        }
    }

    for record in records {
        let texts: Vec<_> = record.sealed_texts().collect();
        for (named, text) in texts {
            if let std::collections::btree_map::Entry::Vacant(number) = numbers.entry(named) {
                let found = find(conn, keys, named, |cipher| {
                    cipher.open_text(record.id, &text).is_ok()
                })
                .await;
                number.insert(or(found, named)?);
            }
        }
    }
    Ok(numbers)
}

impl IdMapping {
    fn add(&self, batch: &mut JsonRows, record: &Record) {
        let Request {
            headers,
            body,
            data_key,
        } = record.request();

        // The record lists the subscriptions that filtered it by their ids at the time of archiving. Translate each id
        // through its handler's name.
        let filtered = |former: i64| {
            let named = record
                .filtered
                .iter()
                .flatten()
                .find(|one| i64::from(one.subscription) == former)?;
            self.subscriptions.get(named.handler.as_deref()?).copied()
        };

        let mut events = record.batch.clone();
        for event in events.iter_mut().filter_map(Value::as_array_mut).flatten() {
            if let Some(Value::Array(list)) = event.get_mut("filtered") {
                *list = list
                    .iter()
                    .filter_map(|one| filtered(one.as_i64()?))
                    .map(Value::from)
                    .collect();
            }
        }

        let filtered_by = record.filtered.as_ref().map(|all| {
            all.iter()
                .filter_map(|one| filtered(one.subscription.into()))
                .collect::<Vec<_>>()
        });
        batch.deliveries.push(json!({
            "retention": record.retention, "id": record.id, "source": self.source, "received_at": record.received_at,
            "method": record.method, "target": record.target, "content_type": record.content_type,
            "secret": record.secret_index, "provider_id": record.provider_id, "event_type": record.event_type,
            "ordering_key": record.ordering_key, "version": record.version, "events": record.events, "batch": events,
            "no_dedup": !record.deduplicated, "conflict_with": record.conflict_with, "own": record.own,
            "filtered": filtered_by, "recorded_at": record.recorded_at, "data_key": data_key.map(|named| self.key(named)),
            "repeats": record.repeats, "erased_at": record.erased_at, "handler_keys": record.handler_keys,
            "origins": record.origins.as_ref().map(|origins| bytea(&origins.0)), "reused": record.reused,
            "sender": record.sender,
        }));
        batch.headers.push(headers);
        batch.bodies.push(body);
        self.add_history(batch, record);
    }

    /// Adds the rows for a record's attempts, duplicates, dead jobs and event ids. The first three are serialized
    /// directly, because their fields have the same names as the columns.
    fn add_history(&self, batch: &mut JsonRows, record: &Record) {
        let row = |mut row: Value| {
            (row["delivery"], row["retention"]) = (json!(record.id), json!(record.retention));
            row
        };

        let renumbered = |text: &Option<String>| {
            json!(
                text.as_deref()
                    .map(|text| renumbered_text(text, |named| self.key(named)))
            )
        };

        let of_handler = |members: Value, handler: &str, error: &Option<String>| {
            let mut row = row(members);
            row["subscription"] = json!(self.subscriptions.get(handler));
            row["error"] = renumbered(error);
            row
        };

        for attempt in &record.attempts {
            let mut row = of_handler(json!(attempt), &attempt.handler, &attempt.error);
            row["output"] = renumbered(&attempt.output);
            batch.attempts.push(row);
        }
        batch
            .copies
            .extend(record.received_again.iter().map(|copy| row(json!(copy))));
        for job in &record.dead {
            let mut row = of_handler(json!(job), &job.handler, &job.error);
            let place = job
                .lane_label
                .as_deref()
                .zip(self.subscriptions.get(&job.handler));
            let lane = place.map(|(label, subscription)| {
                lane(*subscription, Some(label).filter(|key| *key != NO_KEY)).0
            });
            (row["lane"], row["erased"]) = (
                json!(lane.map(|lane| bytea(&lane))),
                json!(record.erased_at.is_some()),
            );
            batch.dead.push(row);
        }

        let events = record
            .batch
            .iter()
            .filter_map(Value::as_array)
            .flatten()
            .filter_map(|event| event["id"].as_str());
        let ids: BTreeSet<&str> = events.chain(record.provider_id.as_deref()).collect();
        batch.events.extend(
            ids.into_iter()
                .map(|id| row(json!({ "key": bytea(&receipt_key(id)) }))),
        );
    }

    fn key(&self, named: i32) -> i32 {
        self.data_keys.get(&named).copied().unwrap_or(named)
    }
}

/// Writes bytes as Postgres reads them from JSON.
fn bytea(bytes: &[u8]) -> String {
    format!("\\x{}", hex::encode(bytes))
}
