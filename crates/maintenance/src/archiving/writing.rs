//! Uploads the deliveries of one day that are not archived yet, or have changed since (see `ledger.rs`). It works in
//! batches to limit memory. Each batch becomes one object for each source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use hookgate_base::locked;
use hookgate_base::sealing::DataKeys;
use hookgate_receive::routing::stored_keys;
use hookgate_store::database::{begin, begin_with, query, single};
use hookgate_store::lease::Lease;
use hookgate_store::sql::ordering::ordering_keys;
use hookgate_store::sql::retention::expired::Day;
use hookgate_telemetry as telemetry;
use sqlx::PgPool;
use uuid::Uuid;

use super::lease;
use super::ledger::{self, Waiting};
use super::rows::{self, Row};
use hookgate_archive::{
    Archive, ArchiveError, Object, Provenance, Record, Writer, catalog, run_blocking,
    while_uploading,
};

/// The most deliveries, uncompressed bytes and sources of a batch. A larger delivery is a batch by itself.
const BATCH_LIMIT: Limit = Limit {
    deliveries: 5_000,
    bytes: 16 << 20,
    sources: 64,
};
/// The most that one statement reads.
const QUERY_LIMIT: Limit = Limit {
    deliveries: 500,
    bytes: 2 << 20,
    sources: usize::MAX,
};
/// How many objects of a batch are uploaded at once.
const MAX_CONCURRENT_UPLOADS: usize = 8;
/// How many rows of the catalog, and of the ledger, one statement takes.
const CATALOG_PAGE_SIZE: i64 = 100;
const LEDGER_PAGE_SIZE: i64 = 20_000;

struct Limit {
    deliveries: usize,
    bytes: i64,
    sources: usize,
}

impl Limit {
    /// Splits off the longest beginning that is within the limit, and at least one delivery.
    fn split<'w>(&self, waiting: &'w [Waiting]) -> (&'w [Waiting], &'w [Waiting]) {
        let mut bytes = 0;
        let mut sources = 0;
        let mut previous_source = None;

        for (index, delivery) in waiting.iter().enumerate() {
            bytes += delivery.bytes;
            if previous_source != Some(delivery.source) {
                previous_source = Some(delivery.source);
                sources += 1;
            }

            if index >= self.deliveries || bytes > self.bytes || sources > self.sources {
                return waiting.split_at(index.max(1));
            }
        }
        (waiting, &[])
    }
}

/// The writing of one day.
pub(super) struct DayWriter<'a> {
    pub(super) pool: &'a PgPool,
    pub(super) archive: &'a Archive,
    pub(super) keys: &'a DataKeys,
    pub(super) lease: &'a Lease,
    pub(super) day: &'a Day,
}

impl DayWriter<'_> {
    /// Reads back what earlier passes wrote of this day, because the bucket may have lost it or been changed since.
    /// The deliveries of an object that is not sound wait again.
    pub(super) async fn check_earlier(&self) -> Result<(), ArchiveError> {
        let of_day = (self.day.class, self.day.day);
        let mut after = 0;
        loop {
            let page = (after, CATALOG_PAGE_SIZE);
            let objects = catalog::copied_before(
                &mut *single(self.pool).await?,
                of_day,
                self.lease.holder,
                page,
            )
            .await?;
            let Some(last) = objects.last() else {
                return Ok(());
            };
            after = last.id;
            for object in &objects {
                self.lease.step();
                match self.check(object).await {
                    Err(error) if !error.is_outage() => self.write_again(object, &error).await?,
                    checked => checked?,
                }
            }
        }
    }

    async fn check(&self, object: &Object) -> Result<(), ArchiveError> {
        self.archive.read(object).await?;
        if self.archive.manifest(object).await?.contents != object.contents {
            return Err(ArchiveError::Damaged {
                name: object.name.clone(),
                why: "its manifest has changed".to_owned(),
            });
        }
        Ok(())
    }

    /// Marks the deliveries of a missing or damaged object as unwritten, so that they are uploaded again.
    ///
    /// Transaction: one for each page of the ledger. The object is discarded last, so an interruption loses nothing.
    async fn write_again(&self, object: &Object, error: &ArchiveError) -> sqlx::Result<()> {
        tracing::warn!(object = object.name, %error, "archive.written_again: Postgres still has its deliveries");
        let mut next = Some(object.contents.first_id);
        while let Some(from) = next {
            let mut tx = lease::begin(self.pool, self.lease).await?;
            next = ledger::mark_lost(&mut tx, self.day, object, (from, LEDGER_PAGE_SIZE)).await?;
            if next.is_none() {
                catalog::discard_copy(&mut tx, object).await?;
            }
            tx.commit().await?;
        }
        Ok(())
    }

    /// Writes the deliveries that wait in the ledger.
    pub(super) async fn write_waiting(&self) -> Result<(), ArchiveError> {
        let mut after = (i32::MIN, Uuid::nil());
        loop {
            let mut tx = lease::begin(self.pool, self.lease).await?;
            let waiting =
                ledger::waiting(&mut tx, self.day, after, BATCH_LIMIT.deliveries as i64).await?;
            tx.commit().await?;
            let (batch, _) = BATCH_LIMIT.split(&waiting);
            let Some(last) = batch.last() else {
                return Ok(());
            };
            after = (last.source, last.id);
            self.write_batch(batch).await?;
        }
    }

    async fn write_batch(&self, batch: &[Waiting]) -> Result<(), ArchiveError> {
        let mut by_source: BTreeMap<String, BTreeMap<Uuid, Record>> = BTreeMap::new();
        let mut done: BTreeSet<Uuid> = batch.iter().map(|one| one.id).collect();
        for record in self.read(batch).await? {
            done.remove(&record.id);
            by_source
                .entry(record.source.clone())
                .or_default()
                .insert(record.id, record);
        }

        // What is left in `done` is no longer in Postgres.
        let mut new = Vec::new();
        for (source, records) in by_source {
            let place = Provenance {
                source,
                retention: self.day.class.to_owned(),
                day: self.day.day,
            };

            let records = self.merge(&place, records, &mut done).await?;
            if !records.is_empty() {
                new.push((place, records));
            }
        }

        // Transaction: the objects are listed together, before any upload.
        let mut tx = lease::begin(self.pool, self.lease).await?;
        ledger::mark_written(&mut tx, self.day, &Vec::from_iter(done)).await?;
        let mut begun = Vec::new();
        for (place, records) in new {
            begun.push((self.archive.begin(&mut tx, place).await?, records));
        }
        tx.commit().await?;

        // An erasure that commits from now on waits for the listed objects, and then covers them. An earlier one may have
        // come after the deliveries were read.
        let ids: Vec<Uuid> = batch.iter().map(|one| one.id).collect();
        let erased = rows::erased(&mut *single(self.pool).await?, self.day, &ids).await?;
        for (id, at) in erased {
            for record in begun
                .iter_mut()
                .filter_map(|(_, records)| records.get_mut(&id))
            {
                record.erase(at);
            }
        }

        let objects: Vec<i64> = begun.iter().map(|(object, _)| object.id).collect();
        let uploads: Vec<_> = begun
            .into_iter()
            .map(|(object, records)| self.upload(object, records))
            .collect();

        // The first failure ends the other uploads. The next pass discards their objects.
        while_uploading(
            self.pool,
            &objects,
            stream::iter(uploads)
                .buffer_unordered(MAX_CONCURRENT_UPLOADS)
                .try_collect(),
        )
        .await
    }

    async fn read(&self, mut batch: &[Waiting]) -> Result<Vec<Record>, ArchiveError> {
        let has_handler_keys = ordering_keys::are_defined(&mut *single(self.pool).await?).await?;
        let mut found: Vec<Row> = Vec::with_capacity(batch.len());
        while !batch.is_empty() {
            let (part, rest) = QUERY_LIMIT.split(batch);
            batch = rest;
            let ids: Vec<Uuid> = part.iter().map(|one| one.id).collect();

            // Erasures and legal holds find a line by its keys. A payload whose data key is lost has none to read.
            if has_handler_keys {
                match stored_keys::read(self.pool, self.keys, &ids).await {
                    Ok(_) | Err(sqlx::Error::Decode(_) | sqlx::Error::Configuration(_)) => {}
                    Err(error) => return Err(error.into()),
                }
            }

            let mut tx = begin_with(self.pool, "set local jit = off").await?;
            found.extend(rows::read(&mut tx, self.day, &ids).await?);
            tx.commit().await?;
            self.lease.step();
        }
        run_blocking(move || Ok(found.into_iter().map(Row::into_record).collect())).await
    }

    /// Updates the records that are already in the archive by rewriting their objects, and adds their ids to `done`.
    /// Returns the remaining records, which need a new object.
    ///
    /// A record can already be archived if its delivery changed after it was written, was restored from the archive, or
    /// came back with a database backup.
    async fn merge(
        &self,
        place: &Provenance,
        mut records: BTreeMap<Uuid, Record>,
        done: &mut BTreeSet<Uuid>,
    ) -> Result<BTreeMap<Uuid, Record>, ArchiveError> {
        let Some((&first, &last)) = records.keys().next().zip(records.keys().last()) else {
            return Ok(records);
        };

        let objects =
            catalog::between(&mut *single(self.pool).await?, place, (first, last)).await?;
        for object in objects {
            self.lease.step();
            let range = object.contents.first_id..=object.contents.last_id;
            let later: BTreeMap<Uuid, Record> = records
                .range(range)
                .map(|(id, one)| (*id, one.clone()))
                .collect();
            if later.is_empty() {
                continue;
            }

            let found = Arc::new(Mutex::new(Vec::new()));
            let finding = Arc::clone(&found);
            let merge = move |line: &mut Record| {
                later.get(&line.id).is_some_and(|later| {
                    locked(&finding).push(line.id);
                    line.merge(later)
                })
            };

            let is_merged = match self.archive.rewrite(self.pool, &object, merge).await {
                Ok(None) => true,
                Ok(Some(replacement)) => {
                    let mut tx = begin(self.pool).await?;
                    let is_replaced = catalog::replace(&mut tx, &replacement).await?;
                    tx.commit().await?;
                    is_replaced
                }
                // Unless an erasure has just replaced the object, the copy in Postgres is the only sound one.
                Err(error @ (ArchiveError::Missing { .. } | ArchiveError::Damaged { .. })) => {
                    let listed =
                        catalog::between(&mut *single(self.pool).await?, place, (first, last))
                            .await?;
                    if !listed.contains(&object) {
                        return Ok(BTreeMap::new());
                    }
                    tracing::error!(object = object.name, %error, "archive.damaged");
                    continue;
                }
                Err(error) => return Err(error),
            };

            // If an erasure replaced the object first, these deliveries go on waiting.
            for id in locked(&found).iter() {
                records.remove(id);
                done.extend(is_merged.then_some(*id));
            }
        }
        Ok(records)
    }

    /// Packs the records and uploads them as the object `begun`. Transaction: the catalog marks the object as copied in
    /// the same commit in which the ledger marks its deliveries as written.
    async fn upload(
        &self,
        begun: Object,
        records: BTreeMap<Uuid, Record>,
    ) -> Result<(), ArchiveError> {
        let ids: Vec<Uuid> = records.keys().copied().collect();
        let packed = run_blocking(move || {
            let mut writer = Writer::new()?;
            records
                .into_values()
                .try_for_each(|record| writer.push(&record))?;
            Ok(writer.finish()?)
        });
        let object = self
            .archive
            .upload(self.pool, begun, packed.await?, None)
            .await?;
        let entered = async {
            let mut tx = lease::begin(self.pool, self.lease).await?;
            let is_entered = catalog::mark_copied(&mut tx, &object).await?;
            if is_entered {
                ledger::mark_written(&mut tx, self.day, &ids).await?;
            }
            tx.commit().await.map(|()| is_entered)
        };

        match entered.await {
            Ok(true) => {
                metrics::counter!(telemetry::ARCHIVED).increment(ids.len() as u64);
                metrics::counter!(telemetry::ARCHIVED_BYTES)
                    .increment(object.contents.bytes.unsigned_abs());
                Ok(())
            }
            // If the commit has succeeded after all, this changes nothing.
            other => {
                query(self.pool, async |conn| {
                    catalog::abandon_upload(conn, &object).await
                })
                .await?;
                Ok(other.map(drop)?)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_batch_ends_at_the_first_limit_and_holds_an_oversized_delivery_alone() {
        let limit = Limit {
            deliveries: 4,
            bytes: 100,
            sources: 2,
        };
        let split = |all: &[(i32, i64)]| {
            let all: Vec<_> = all
                .iter()
                .map(|&(source, bytes)| Waiting {
                    source,
                    id: Uuid::nil(),
                    bytes,
                })
                .collect();
            limit.split(&all).0.len()
        };
        assert_eq!(split(&[(1, 1); 9]), 4);
        assert_eq!(split(&[(1, 60), (1, 40), (1, 1)]), 2);
        assert_eq!(split(&[(1, 1), (2, 1), (2, 1), (3, 1)]), 3);
        assert_eq!(split(&[(1, 500), (1, 1)]), 1);
        assert_eq!(split(&[]), 0);
    }
}
