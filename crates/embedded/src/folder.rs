//! Chooses the data folder. If the OS user that runs Postgres cannot access the configured folder, a fallback folder is
//! used.

use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use super::account::{Account, run};
use super::{EmbeddedError, Options};

const RESTORED: &str = "postgres.restored";

/// A data folder that exists and that the server's user can enter.
#[derive(Debug, Clone)]
pub(super) struct Folder(PathBuf);

impl Folder {
    pub(super) fn path(&self) -> &Path {
        &self.0
    }
    pub(super) fn cluster(&self) -> PathBuf {
        cluster_in(&self.0)
    }
    /// A restored cluster that is about to replace [`Folder::cluster`].
    pub(super) fn restored(&self) -> PathBuf {
        self.0.join(RESTORED)
    }
    /// A subfolder that serves as a data folder of its own.
    pub(super) fn inside(&self, name: &str) -> Self {
        Self(self.0.join(name))
    }
    pub(super) fn log(&self) -> PathBuf {
        self.0.join("postgres.log")
    }
    /// Downloaded servers that are not in the user's cache, one folder per version.
    pub(super) fn servers(&self) -> PathBuf {
        self.0.join("server")
    }
    pub(super) fn starting_lock(&self) -> PathBuf {
        self.0.join("starting.lock")
    }
    pub(super) fn gateways_lock(&self) -> PathBuf {
        self.0.join("gateways.lock")
    }
}

fn cluster_in(folder: &Path) -> PathBuf {
    folder.join("postgres")
}

/// The cluster that the next start will run.
fn next_cluster_in(folder: &Path) -> PathBuf {
    Some(folder.join(RESTORED))
        .filter(|restored| restored.exists())
        .unwrap_or_else(|| cluster_in(folder))
}

/// Chooses the data folder and the server's user, and creates the folder.
pub(super) async fn prepare(options: &Options) -> Result<(Folder, Account), EmbeddedError> {
    prepare_as(options, None).await
}

/// Like [`prepare`], but fails if that would lead to a folder without a cluster.
pub(super) async fn existing(options: &Options) -> Result<(Folder, Account), EmbeddedError> {
    let wanted = resolve(&options.data)?;
    let version = next_cluster_in(&wanted).join("PG_VERSION");
    let is_root = rustix::process::geteuid().is_root();
    if version
        .try_exists()
        .map_err(EmbeddedError::io("read the database in", &wanted))?
        || is_root && has_cluster(&resolve(&options.fallback)?.join(subfolder_for(&wanted)))
    {
        return prepare(options).await;
    }
    Err(match find_nearby_data_folder(&wanted) {
        Some(found) => EmbeddedError::BesideData { wanted, found },
        None => EmbeddedError::NoDatabase { folder: wanted },
    })
}

/// Like [`prepare`]. If root restores into a place that belongs to a user, such as a service's, that user gets the
/// cluster. Otherwise the user's gateway could not open it.
pub(super) async fn prepare_for_restore(
    options: &Options,
) -> Result<(Folder, Account), EmbeddedError> {
    let wanted = resolve(&options.data)?;
    let nearest = wanted
        .ancestors()
        .find_map(|place| fs::metadata(place).ok());
    let mut owner = None;
    if let Some(found) =
        nearest.filter(|found| found.uid() != 0 && rustix::process::geteuid().is_root())
    {
        // initdb fails for a uid that has no name.
        let mut id = tokio::process::Command::new("id");
        id.arg(found.uid().to_string());
        owner = run(id).await.ok().map(|_| Account {
            uid: found.uid(),
            gid: found.gid(),
            switch: true,
        });
    }
    prepare_as(options, owner.filter(|_| !has_cluster(&wanted))).await
}

async fn prepare_as(
    options: &Options,
    owner: Option<Account>,
) -> Result<(Folder, Account), EmbeddedError> {
    let wanted = resolve(&options.data)?;
    if wanted.exists() && !wanted.is_dir() {
        return Err(EmbeddedError::io("keep data in", &wanted)(
            ErrorKind::NotADirectory.into(),
        ));
    }
    if let Some(found) = find_nearby_data_folder(&wanted) {
        return Err(EmbeddedError::BesideData { wanted, found });
    }
    let fallback = resolve(&options.fallback)?.join(subfolder_for(&wanted));
    let account = match owner {
        Some(owner) => owner,
        None => Account::for_cluster(&next_cluster_in(&wanted)).await?,
    };
    if !account.switch {
        make(&wanted, account)?;
        return Ok((Folder(wanted), account));
    }

    let closed = inaccessible_ancestor(&wanted, account);
    // A folder with data is never passed over, because the gateway would then run on another database.
    if has_cluster(&wanted) {
        return match closed {
            None => Ok((Folder(wanted), account)),
            Some(parent) => {
                if parent == wanted {
                    reject_if_owned_by_root(&wanted, &wanted, account)?;
                }
                Err(EmbeddedError::Unreachable {
                    folder: wanted,
                    parent,
                    uid: account.uid,
                })
            }
        };
    }
    // If the cluster is already in the fallback folder, keep using it, even if the configured folder is accessible now.
    // Otherwise a changed permission would make the gateway start with an empty database.
    if closed.is_none() && !has_cluster(&fallback) {
        make(&wanted, account)?;
        // Check access again: `make` may have created parent folders, and a strict umask would keep the server's user
        // out of them.
        return match inaccessible_ancestor(&wanted, account) {
            None => Ok((Folder(wanted), account)),
            Some(parent) => Err(EmbeddedError::Unreachable {
                folder: wanted,
                parent,
                uid: account.uid,
            }),
        };
    }

    let account = Account::for_cluster(&next_cluster_in(&fallback)).await?;
    tracing::warn!(
        wanted = %wanted.display(),
        used = %fallback.display(),
        closed = %closed.as_deref().unwrap_or(Path::new("-")).display(),
        "the embedded Postgres uses a fallback data folder, \
         because its user cannot enter the configured folder, or could not when the data was created"
    );
    make(&fallback, account)?;
    match inaccessible_ancestor(&fallback, account) {
        None => Ok((Folder(fallback), account)),
        Some(parent) => Err(EmbeddedError::Unreachable {
            folder: fallback,
            parent,
            uid: account.uid,
        }),
    }
}

/// Refuses the data folder if `part` of it belongs to root, while the server must run as another user.
pub(super) fn reject_if_owned_by_root(
    folder: &Path,
    part: &Path,
    account: Account,
) -> Result<(), EmbeddedError> {
    if account.switch && fs::metadata(part).is_ok_and(|found| found.uid() == 0) {
        return Err(EmbeddedError::OwnedByRoot {
            folder: folder.to_owned(),
            uid: account.uid,
            gid: account.gid,
        });
    }
    Ok(())
}

fn has_cluster(folder: &Path) -> bool {
    next_cluster_in(folder).join("PG_VERSION").exists()
}

/// Finds the data folder that `wanted` misses by one level. That happens if `wanted` names the cluster itself, or if a
/// backup was copied into a folder that already existed.
fn find_nearby_data_folder(wanted: &Path) -> Option<PathBuf> {
    if has_cluster(wanted) {
        return None;
    }
    if let Some(parent) = wanted
        .parent()
        .filter(|parent| cluster_in(parent) == wanted && has_cluster(parent))
    {
        return Some(parent.to_owned());
    }
    let mut entries = fs::read_dir(wanted)
        .ok()?
        .flatten()
        .filter(|entry| entry.file_name() != "lost+found");
    let only = entries.next()?.path();
    (entries.next().is_none() && has_cluster(&only)).then_some(only)
}

/// Creates the folder and makes the server's user its owner. An existing folder keeps its owner and permissions,
/// because it may be a mount point that an administrator set up.
fn make(folder: &Path, account: Account) -> Result<(), EmbeddedError> {
    if folder.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(folder).map_err(EmbeddedError::io("create the data folder", folder))?;
    account.set_owner(folder, 0o700)
}

/// Makes a path absolute and resolves symlinks in the part that exists, so that permission checks see the real parent
/// folders.
fn resolve(path: &Path) -> Result<PathBuf, EmbeddedError> {
    let absolute =
        std::path::absolute(path).map_err(EmbeddedError::io("resolve the path", path))?;
    let existing = absolute
        .ancestors()
        .find(|ancestor| ancestor.exists())
        .unwrap_or(Path::new("/"));
    let real = existing
        .canonicalize()
        .map_err(EmbeddedError::io("inspect", existing))?;
    let rest = absolute.strip_prefix(existing).unwrap_or(Path::new(""));
    // Don't join an empty `rest`, because that would add a trailing slash.
    Ok(if rest.as_os_str().is_empty() {
        real
    } else {
        real.join(rest)
    })
}

/// Checks the data folder and its existing ancestors. Returns the topmost one that the server's user may not enter.
pub(super) fn inaccessible_ancestor(folder: &Path, account: Account) -> Option<PathBuf> {
    let mut way: Vec<_> = folder.ancestors().collect();
    way.reverse();
    way.into_iter()
        .find(|step| {
            fs::metadata(step)
                .is_ok_and(|found| !may_enter(&OwnerAndMode::from_metadata(&found), account))
        })
        .map(Path::to_owned)
}

struct OwnerAndMode {
    mode: u32,
    uid: u32,
    gid: u32,
}

impl OwnerAndMode {
    fn from_metadata(found: &Metadata) -> Self {
        Self {
            mode: found.mode(),
            uid: found.uid(),
            gid: found.gid(),
        }
    }
}

/// Returns whether `account` has execute permission on a folder. As in the kernel, only the first matching class
/// (owner, group, others) counts, even if a later class allows more.
fn may_enter(bits: &OwnerAndMode, account: Account) -> bool {
    let search = match () {
        () if bits.uid == account.uid => 0o100,
        () if bits.gid == account.gid => 0o010,
        () => 0o001,
    };
    bits.mode & search != 0
}

/// Returns a readable name for the fallback folder. The name is the last component of `wanted` plus a hash of the whole
/// path, so that `/a/data` and `/b/data` get different folders.
fn subfolder_for(wanted: &Path) -> String {
    let name = wanted
        .file_name()
        .map(|name| name.to_string_lossy().into_owned())
        .unwrap_or_default();
    format!("{name}-{}", short_hash(wanted))
}

/// Returns the first eight hex digits of the path's SHA-256 hash.
pub(super) fn short_hash(path: &Path) -> String {
    hex::encode(&Sha256::digest(path.as_os_str().as_encoded_bytes())[..4])
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVER: Account = Account {
        uid: 101,
        gid: 104,
        switch: true,
    };

    #[test]
    fn folder_access_uses_the_first_matching_class_of_owner_group_and_other() {
        let cases = [
            (0o700, 0, 0, false),
            (0o755, 0, 0, true),
            (0o711, 0, 0, true),
            (0o750, 0, 104, true),
            (0o701, 0, 104, false),
            (0o700, 101, 0, true),
            (0o077, 101, 0, false),
        ];
        for (mode, uid, gid, expected) in cases {
            assert_eq!(
                may_enter(&OwnerAndMode { mode, uid, gid }, SERVER),
                expected,
                "{mode:o} {uid}:{gid}"
            );
        }
    }

    #[test]
    fn data_folders_with_the_same_name_get_different_fallbacks() {
        let (one, two) = (
            subfolder_for(Path::new("/a/data")),
            subfolder_for(Path::new("/b/data")),
        );
        assert!(one.starts_with("data-") && two.starts_with("data-"));
        assert_ne!(one, two);
    }
}
