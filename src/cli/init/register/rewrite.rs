//! Overwrites files and remembers their previous content, so that `init --register` can undo its changes if a later
//! step fails.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use hookgate_client::Failure;

use super::super::files::cannot;

/// The modes of new files.
pub(super) const PRIVATE: u32 = 0o600;
pub(in crate::cli::init) const SHARED: u32 = 0o644;

/// Keeps other runs out of the file's folder until it is dropped. Two at once would each create an endpoint.
pub(in crate::cli::init) fn lock_folder_of(file: &Path) -> Result<Option<File>, Failure> {
    let Ok(folder) = File::open(folder_of(file)) else {
        return Ok(None);
    };
    match folder.try_lock() {
        Ok(()) => Ok(Some(folder)),
        // Some network file systems have no locks.
        Err(TryLockError::Error(_)) => Ok(None),
        Err(TryLockError::WouldBlock) => Err(Failure::no(format!(
            "another `init --register` is already editing {}",
            file.display()
        ))
        .advise("run this again when it has finished")),
    }
}

fn folder_of(file: &Path) -> &Path {
    file.parent()
        .filter(|folder| !folder.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

/// The file's content, or `None` if there is no such file.
pub(super) fn read(file: &Path) -> Result<Option<Vec<u8>>, Failure> {
    match std::fs::metadata(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        // Reading a pipe would block, and a device would swallow what is written.
        Ok(found) if !found.is_file() => Err(Failure::no(format!(
            "{} is not an ordinary file, so nothing can be stored in it",
            file.display()
        ))
        .advise("name another file")),
        _ => std::fs::read(file)
            .map(Some)
            .map_err(|error| cannot("read", file, &error)),
    }
}

/// The files that have been written.
#[derive(Default)]
pub(in crate::cli::init) struct Rewrites(Vec<Rewrite>);

struct Rewrite {
    file: PathBuf,
    before: Option<Vec<u8>>,
    after: Vec<u8>,
}

impl Rewrites {
    /// Fails if the file can't be written, also if it has this content already.
    pub(in crate::cli::init) fn write(
        &mut self,
        file: &Path,
        content: Vec<u8>,
        mode: u32,
    ) -> Result<(), Failure> {
        let before = read(file)?;
        overwrite(file, before.as_deref().unwrap_or_default(), &content, mode)
            .map_err(|error| cannot("write", file, &error))?;
        self.0.push(Rewrite {
            file: file.to_owned(),
            before,
            after: content,
        });
        Ok(())
    }

    /// Restores the files, except one that somebody else has changed since. Returns whether all are restored.
    pub(super) fn undo(self) -> bool {
        let restore = |Rewrite {
                           file,
                           before,
                           after,
                       }: Rewrite| {
            std::fs::read(&file).is_ok_and(|now| now == after)
                && match before {
                    Some(before) => overwrite(&file, &after, &before, PRIVATE).is_ok(),
                    None => std::fs::remove_file(&file).is_ok(),
                }
        };
        self.0
            .into_iter()
            .rev()
            .map(restore)
            .filter(|is_restored| !is_restored)
            .count()
            == 0
    }
}

/// Writes in place, because renaming a copy would break links, owners and a container's mount of the file. The file
/// grows first, so a full disk fails before anything is overwritten.
fn overwrite(file: &Path, before: &[u8], after: &[u8], mode: u32) -> io::Result<()> {
    let mut open = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(mode)
        .open(file)?;
    let padded = [
        after,
        &vec![b'\n'; before.len().saturating_sub(after.len())],
    ]
    .concat();
    open.seek(SeekFrom::End(0))?;
    open.write_all(&vec![b'\n'; padded.len() - before.len()])?;
    open.sync_all()?;
    let same = before
        .iter()
        .zip(after)
        .take_while(|(before, after)| before == after)
        .count();
    open.seek(SeekFrom::Start(same as u64))?;
    open.write_all(&padded[same..])?;
    open.set_len(after.len() as u64)?;
    open.sync_all()?;
    // Keeps a new file through a power cut. Not every file system can do this.
    let _ = File::open(folder_of(file)).and_then(|folder| folder.sync_all());
    Ok(())
}
