//! Stores the intake log in a local redb file. redb is a copy-on-write B-tree, so the last commit survives a crash.
//!
//! On a full disk no entry can be deleted, because a delete also needs free space. In that case the entries stay until
//! all of them are in the database, and then the whole file is removed.
//!
//! A deleted entry stays readable in the file's free pages. So a drained file is replaced by a new one.
//!
//! redb locks its file against a second gateway, and depends only on `libc`. SQLite would add a C library whose version
//! must match sqlx's, and fjall a dozen crates and its own threads.

mod probe;

use std::fs::{self, File, Permissions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use chrono::DateTime;
use hookgate_base::locked;
use redb::{Database, ReadableDatabase, ReadableTable, ReadableTableMetadata, TableDefinition};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::log::{Contents, LogEntry, LogError, Position, SetAside, StoredEntry};

/// Each entry's source, arrival time in microseconds, and size. These are stored separately from the entry's bytes, so
/// that counting entries does not read their payloads.
const HEADS: TableDefinition<u64, (&str, i64, u64)> = TableDefinition::new("heads");
const BYTES: TableDefinition<u64, &[u8]> = TableDefinition::new("bytes");
/// Entries that the database permanently refused. Each value holds the source, the arrival time, the reason and the
/// entry's bytes.
const SET_ASIDE: TableDefinition<u64, (&str, i64, &str, &[u8])> = TableDefinition::new("apart");

const FILE: &str = "intake.redb";
/// The name of the file that is being written to replace [`FILE`].
const NEW_FILE: &str = "intake.redb.new";
/// The size of redb's cache. It is small, since each entry is read only once.
const CACHE_BYTES: usize = 8 << 20;

/// An intake log that is stored in a local directory: a durable FIFO queue. Entries stay readable until they are
/// explicitly deleted.
#[derive(Debug, Clone)]
pub struct Local {
    pub(super) store: Arc<Mutex<Store>>,
}

#[derive(Debug)]
pub(super) struct Store {
    folder: PathBuf,
    /// The open redb file. It is `None` after an error, because redb then requires the file to be reopened.
    database: Option<Database>,
    /// The position of the next entry. Positions are never reused, even if all entries were deleted. Otherwise a reader
    /// that resumes after an old position would miss new entries.
    next: u64,
    /// The first position of a failed append. Its entries may have reached the disk anyway. Reading skips them, because
    /// their senders got an error.
    failed_from: Option<u64>,
    /// Whether the file was replaced and the folder has not been synced since. A power cut could then bring the old
    /// file back, so no append may be acknowledged.
    is_renamed: bool,
    /// Declared after `database`, and so dropped only once the file is unlocked:
    /// <https://doc.rust-lang.org/reference/destructors.html#r-destructors.operation>
    _open: TaskTrackerToken,
}

/// Why the log can't be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(
        "another process uses it: stop the gateway or demo that is already running here, or give each gateway an `intake.folder` of its own"
    )]
    InUse,
    #[error("{0}: check that hookgate may write there, or set `intake.folder`")]
    Folder(io::Error),
    #[error(
        "{0}: move the folder away to start with an empty log. Keep the folder: it has the only copy of \
         requests that were acknowledged as `spooled` and are not yet in the database"
    )]
    Store(Box<dyn std::error::Error + Send + Sync>),
}

type RedbResult<T> = Result<T, redb::Error>;

impl Local {
    /// Opens or creates the intake log in `folder`. Entries that the database refused earlier are queued for another
    /// try.
    ///
    /// Work on the disk goes on when its future is dropped, and keeps the file locked. `open` is held until it ends.
    pub fn open(folder: &Path, open: TaskTrackerToken) -> Result<Self, OpenError> {
        // The log contains payloads, so make the folder accessible only to its owner.
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder)
            .map_err(OpenError::Folder)?;
        hookgate_base::git_ignore::folder(folder, hookgate_base::git_ignore::INTAKE);
        let mut store = Store {
            folder: folder.to_owned(),
            database: None,
            next: 0,
            failed_from: None,
            is_renamed: false,
            _open: open,
        };

        match store.database() {
            Ok(_) => {}
            Err(redb::Error::DatabaseAlreadyOpen) => return Err(OpenError::InUse),
            Err(redb::Error::Io(error)) => return Err(OpenError::Folder(error)),
            Err(error) => return Err(OpenError::Store(error.into())),
        }

        // `requeue_set_aside` requeues the entries that the database refused earlier. It fails on a full disk, but the gateway
        // must still start.
        if let Err(error) = store.requeue_set_aside() {
            tracing::warn!(%error, "intake.still_aside: deliveries that were set aside are tried again at the next start");
            store.database = None;
        }
        Ok(Self {
            store: Arc::new(Mutex::new(store)),
        })
    }

    /// Whether `folder` has a log.
    pub(super) fn is_in(folder: &Path) -> bool {
        folder.join(FILE).is_file()
    }

    /// Runs `act` on the store, on a thread that may block.
    async fn on_disk<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut Store) -> RedbResult<T> + Send + 'static,
    ) -> Result<T, LogError> {
        let store = Arc::clone(&self.store);
        let done = tokio::task::spawn_blocking(move || {
            let mut store = locked(&store);
            let outcome = act(&mut store);
            if outcome.is_err() {
                store.database = None;
            }
            outcome
        });
        done.await
            .map_err(|error| LogError(error.into()))?
            .map_err(|error| LogError(error.into()))
    }

    /// The number and size of the entries, by source.
    pub(super) async fn contents(&self) -> Result<Contents, LogError> {
        self.on_disk(Store::contents).await
    }

    /// Appends the entries atomically. On success they are durable. After a failure, `read` skips them, but they may
    /// reappear after a restart.
    pub(super) async fn append(&self, entries: Vec<LogEntry>) -> Result<(), LogError> {
        self.on_disk(move |store| store.append(&entries)).await
    }

    /// Reads the oldest entries after the given position. `limit` is the maximum number of entries and of bytes. The
    /// first entry is returned even if it exceeds the byte limit.
    pub(super) async fn read(
        &self,
        after: Option<Position>,
        limit: (usize, usize),
    ) -> Result<Vec<StoredEntry>, LogError> {
        self.on_disk(move |store| store.read(after, limit)).await
    }

    /// Removes all entries up to and including `through` from the queue. The entries listed in `set_aside` are moved to
    /// separate storage for refused entries. If this call fails, nothing is moved, and deleted entries may reappear
    /// after a restart.
    pub(super) async fn forget(
        &self,
        through: Position,
        set_aside: Vec<SetAside>,
    ) -> Result<(), LogError> {
        self.on_disk(move |store| match store.forget(through, &set_aside) {
            Err(error) if set_aside.is_empty() => store.replace_file(through).map_err(|_| error),
            outcome => outcome,
        })
        .await
    }

    /// Removes from storage whatever is left of deleted entries, so that an erasure leaves no copy here. Does nothing
    /// and returns `false` if the queue is not empty.
    pub(super) async fn scrub(&self) -> Result<bool, LogError> {
        self.on_disk(|store| {
            store.scrub().inspect_err(|_| {
                // A half-written file takes up space. If it stays, the next try removes it.
                let _ = fs::remove_file(store.folder.join(NEW_FILE));
            })
        })
        .await
    }

    /// Tries whether entries could be appended now, without adding one.
    pub(super) async fn probe(&self) -> Result<(), LogError> {
        // The inner error leaves the file open, so that it can still be read.
        self.on_disk(|store| Ok(store.probe()))
            .await?
            .map_err(|why| LogError(why.into()))
    }
}

impl Store {
    fn database(&mut self) -> RedbResult<&Database> {
        if self.database.is_none() {
            let file = self.folder.join(FILE);
            let database = Database::builder()
                .set_cache_size(CACHE_BYTES)
                .create(&file)?;

            // Create the tables only in a new file. Opening an existing file must not write, so that it works on a full
            // disk.
            if database.begin_read()?.list_tables()?.next().is_none() {
                // Restrict access to the file too, because an existing folder may be readable by other users.
                fs::set_permissions(file, Permissions::from_mode(0o600))?;
                let tx = database.begin_write()?;
                tx.open_table(HEADS)?;
                tx.open_table(BYTES)?;
                tx.open_table(SET_ASIDE)?;
                tx.commit()?;
                // After a power cut a new file exists only if its folder was synced too.
                File::open(&self.folder)?.sync_all()?;
            }
            self.database = Some(database);
        }
        self.database.as_ref().ok_or(redb::Error::DatabaseClosed)
    }

    fn append(&mut self, entries: &[LogEntry]) -> RedbResult<()> {
        self.sync_folder()?;
        let failed_from = self.failed_from;
        let tx = self.database()?.begin_write()?;
        {
            let (mut heads, mut bytes) = (tx.open_table(HEADS)?, tx.open_table(BYTES)?);
            if let Some(failed_from) = failed_from {
                heads.retain_in(failed_from.., |_, _| false)?;
                bytes.retain_in(failed_from.., |_, _| false)?;
            }

            let last = heads.last()?.map(|(position, _)| position.value());
            self.next = self.next.max(last.map_or(0, |last| last + 1));
            self.failed_from.get_or_insert(self.next);
            for entry in entries {
                let received_at = entry.received_at.timestamp_micros();
                heads.insert(
                    self.next,
                    (&*entry.source, received_at, entry.bytes.len() as u64),
                )?;
                bytes.insert(self.next, &*entry.bytes)?;
                self.next += 1;
            }
        }
        tx.commit()?;
        self.failed_from = None;
        Ok(())
    }

    /// The positions after `after` that hold successfully appended entries.
    fn positions_after(&self, after: Option<u64>) -> Range<u64> {
        after.map_or(0, |after| after + 1)..self.failed_from.unwrap_or(u64::MAX)
    }

    fn read(
        &mut self,
        after: Option<Position>,
        (max_entries, max_bytes): (usize, usize),
    ) -> RedbResult<Vec<StoredEntry>> {
        let positions = self.positions_after(after.map(|Position(after)| after));
        let tx = self.database()?.begin_read()?;
        let (heads, bytes) = (tx.open_table(HEADS)?, tx.open_table(BYTES)?);
        let mut found = Vec::new();
        let mut size = 0;
        for head in heads.range(positions)?.take(max_entries) {
            let (position, head) = head?;
            let (source, received_at, length) = head.value();
            size += length as usize;
            if size > max_bytes && !found.is_empty() {
                break;
            }

            let bytes = bytes
                .get(position.value())?
                .map(|bytes| Bytes::copy_from_slice(bytes.value()));
            let received_at = DateTime::from_timestamp_micros(received_at).unwrap_or_default();
            let entry = LogEntry {
                source: source.into(),
                received_at,
                bytes: bytes.unwrap_or_default(),
            };
            found.push(StoredEntry {
                position: Position(position.value()),
                entry,
            });
        }
        Ok(found)
    }

    fn forget(&mut self, Position(through): Position, set_aside: &[SetAside]) -> RedbResult<()> {
        // Move `next` past these entries before deleting them, so that their positions are not reused. `next` starts at
        // 0 after a restart, and `append` normally raises it past the last entry in the file. But that entry may be
        // removed first: by this delete, or by `replace_file` if the delete fails.
        self.next = self.next.max(through + 1);
        let tx = self.database()?.begin_write()?;
        {
            let (mut heads, mut bytes, mut kept) = (
                tx.open_table(HEADS)?,
                tx.open_table(BYTES)?,
                tx.open_table(SET_ASIDE)?,
            );
            for SetAside {
                position: Position(position),
                why,
            } in set_aside
            {
                if let (Some(head), Some(bytes)) = (heads.get(position)?, bytes.get(position)?) {
                    let (source, received_at, _) = head.value();
                    let next = kept.last()?.map_or(0, |(last, _)| last.value() + 1);
                    kept.insert(next, (source, received_at, why.as_str(), bytes.value()))?;
                }
            }
            heads.retain_in(..=through, |_, _| false)?;
            bytes.retain_in(..=through, |_, _| false)?;
        }
        Ok(tx.commit()?)
    }

    /// Replaces the file with an empty one. Fails if the old file has entries after `through`, or entries that were set
    /// aside.
    fn replace_file(&mut self, Position(through): Position) -> RedbResult<()> {
        self.database = None;
        let positions = self.positions_after(Some(through));
        let tx = self.database()?.begin_read()?;
        if tx.open_table(HEADS)?.range(positions)?.next().is_some()
            || tx.open_table(SET_ASIDE)?.last()?.is_some()
        {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        drop(tx);
        self.database = None;
        fs::remove_file(self.folder.join(FILE))?;
        self.database().map(|_| ())
    }

    /// Replaces the file with a new one that has only the entries that were set aside, unless the queue has entries.
    /// The rename is atomic, so a crash leaves one complete file or the other.
    fn scrub(&mut self) -> RedbResult<bool> {
        let positions = self.positions_after(None);
        let old = self.database()?.begin_read()?;
        if old.open_table(HEADS)?.range(positions)?.next().is_some() {
            return Ok(false);
        }

        let path = self.folder.join(NEW_FILE);
        File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&path)?;
        let new = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create(&path)?;
        let tx = new.begin_write()?;
        {
            tx.open_table(HEADS)?;
            tx.open_table(BYTES)?;
            let (from, mut to) = (old.open_table(SET_ASIDE)?, tx.open_table(SET_ASIDE)?);
            for entry in from.iter()? {
                let (number, entry) = entry?;
                to.insert(number.value(), entry.value())?;
            }
        }
        tx.commit()?;
        drop(old);

        // Both files are open, and so locked, during the rename. No other process can take the log over meanwhile.
        fs::rename(path, self.folder.join(FILE))?;
        (self.database, self.is_renamed) = (Some(new), true);
        self.sync_folder()?;
        Ok(true)
    }

    fn sync_folder(&mut self) -> io::Result<()> {
        if self.is_renamed {
            File::open(&self.folder)?.sync_all()?;
            self.is_renamed = false;
        }
        Ok(())
    }

    fn requeue_set_aside(&mut self) -> RedbResult<()> {
        let tx = self.database()?.begin_write()?;
        {
            let (mut heads, mut bytes, mut set_aside) = (
                tx.open_table(HEADS)?,
                tx.open_table(BYTES)?,
                tx.open_table(SET_ASIDE)?,
            );
            if set_aside.is_empty()? {
                return Ok(());
            }
            while let Some((_, kept)) = set_aside.pop_first()? {
                let (source, received_at, _, payload) = kept.value();
                let next = heads.last()?.map_or(0, |(last, _)| last.value() + 1);
                heads.insert(next, (source, received_at, payload.len() as u64))?;
                bytes.insert(next, payload)?;
            }
        }
        Ok(tx.commit()?)
    }

    fn contents(&mut self) -> RedbResult<Contents> {
        let tx = self.database()?.begin_read()?;
        let mut contents = Contents::default();
        for head in tx.open_table(HEADS)?.iter()? {
            let (_, head) = head?;
            let (source, received_at, size) = head.value();
            let part = contents.sources.entry(source.into()).or_default();
            part.deliveries += 1;
            part.bytes += size;
            contents.oldest = contents
                .oldest
                .or(DateTime::from_timestamp_micros(received_at));
        }
        Ok(contents)
    }
}

#[cfg(test)]
mod tests;
