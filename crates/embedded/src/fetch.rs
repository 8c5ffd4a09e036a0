//! Downloads a Postgres server into the user's cache.
//!
//! A file lock lets one process download while the others wait. The archive is verified in memory, unpacked into a
//! staging folder and renamed into place, so an interrupted download never looks like an installed server.

mod progress;
mod releases;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use flate2::bufread::GzDecoder;

use super::account::Account;
use super::folder::{Folder, inaccessible_ancestor};
use super::{Options, cache, find, lock};
use progress::report;
use releases::Client;

pub(super) use releases::Source;

const LOCK_FILE: &str = "download.lock";
const STAGING: &str = "unpacking";

/// Returns the folder with the programs of a major version. Downloads its newest release unless one is cached.
pub(super) async fn fetch(
    options: &Options,
    folder: &Folder,
    account: Account,
    major: u32,
) -> Result<PathBuf, String> {
    let servers = match &options.cache {
        Some(cache) if prepare_cache(cache, account) => cache.clone(),
        // A service often has no home folder that it can write to.
        _ => folder.servers(),
    };
    create_readable(&servers)
        .map_err(|error| format!("could not create {}: {error}", servers.display()))?;

    let lock = lock_downloads(&servers)
        .await
        .map_err(|error| with_causes(&error))?;
    let downloaded = find::entries(&servers, &format!("{major}."), "bin");
    if let Some(programs) = downloaded
        .into_iter()
        .find(|programs| find::has_programs(programs))
    {
        return Ok(programs);
    }

    report(&format!(
        "No suitable Postgres server is installed. Downloading Postgres {major} from {} into {}",
        options.source.repository,
        servers.display()
    ));
    let client = Client::new(&options.source)?;
    let release = client.newest_release(major).await?;
    let archive = client.archive(&release).await?;

    // The task owns the lock, because it keeps running if this future is dropped.
    let install_task = tokio::task::spawn_blocking(move || {
        let _lock = lock;
        let staging = servers.join(STAGING);
        let destination = servers.join(&release.version);

        let result = install(&archive, &release.name, &staging, &destination);
        // If this fails, the next download removes the folder.
        let _ = fs::remove_dir_all(&staging);
        result.map_err(|error| {
            format!(
                "could not unpack into {}: {}",
                servers.display(),
                with_causes(&error)
            )
        })?;

        report(&format!(
            "Verified and installed Postgres {}",
            release.version
        ));
        Ok(destination.join("bin"))
    });
    install_task.await.map_err(|error| error.to_string())?
}

/// Creates the cache. Returns whether this process can write to it and the server's user can enter it.
fn prepare_cache(cache: &Path, account: Account) -> bool {
    create_readable(cache).is_ok()
        && cache::is_owned(cache)
        && rustix::fs::access(cache, rustix::fs::Access::WRITE_OK).is_ok()
        && (!account.switch || inaccessible_ancestor(cache, account).is_none())
}

/// Creates a folder and its missing parents. Root's are readable by all regardless of the umask, because root runs
/// Postgres as another user.
fn create_readable(folder: &Path) -> io::Result<()> {
    let missing: Vec<_> = folder
        .ancestors()
        .take_while(|ancestor| !ancestor.exists())
        .collect();
    fs::create_dir_all(folder)?;
    if rustix::process::geteuid().is_root() {
        for created in missing {
            fs::set_permissions(created, Permissions::from_mode(0o755))?;
        }
    }
    Ok(())
}

async fn lock_downloads(servers: &Path) -> Result<File, super::EmbeddedError> {
    let path = servers.join(LOCK_FILE);
    if let Some(lock) = lock::exclusive_if_free(&path)? {
        return Ok(lock);
    }
    report(&format!(
        "Waiting for another download of Postgres into {}",
        servers.display()
    ));
    lock::exclusive(&path).await
}

/// Unpacks the archive into `staging`, and moves its top folder to `destination`.
fn install(archive: &[u8], top_folder: &str, staging: &Path, destination: &Path) -> io::Result<()> {
    remove_if_present(staging)?;
    let mut archive = tar::Archive::new(GzDecoder::new(archive));
    archive.set_mask(0o022);
    // Programs that clean caches delete old files.
    archive.set_preserve_mtime(false);
    archive.unpack(staging)?;

    let unpacked = staging.join(top_folder);
    if !find::has_programs(&unpacked.join("bin")) {
        return Err(io::Error::other("the archive contains no Postgres server"));
    }
    sync_tree(&unpacked)?;

    // The destination exists only if programs were deleted from an earlier download.
    remove_if_present(destination)?;
    fs::rename(unpacked, destination)
}

/// Flushes a folder to disk, so that a power failure can't leave an installed server with empty files.
fn sync_tree(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let file_type = entry.file_type()?;
        if file_type.is_dir() {
            sync_tree(&entry.path())?;
        } else if file_type.is_file() {
            // On macOS, `sync_all` also flushes the drive's cache, which is too slow to do for every file.
            rustix::fs::fsync(File::open(entry.path())?)?;
        }
    }
    File::open(folder)?.sync_all()
}

fn remove_if_present(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn with_causes(error: &dyn Error) -> String {
    match error.source() {
        Some(cause) => format!("{error}: {}", with_causes(cause)),
        None => error.to_string(),
    }
}
