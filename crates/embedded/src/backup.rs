//! Writes the database to a file, in the custom format of Postgres' own `pg_dump`. A later major version can restore it.
//! <https://www.postgresql.org/docs/current/app-pgdump.html>

use std::fs::{self, File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::Command;

use super::account::{Account, run};
use super::cluster::sync_folder;
use super::diagnose::spawn_failure;
use super::find::Binaries;
use super::{Embedded, EmbeddedError, NAME};

/// `pg_dump` fails if a table is dropped after it took its snapshot and before it locked that table. A running gateway
/// drops expired partitions.
const ATTEMPTS: u32 = 3;

/// Variables with which libpq would refuse a trusted Unix socket, or convert text.
/// <https://www.postgresql.org/docs/current/libpq-envars.html>
const FOR_OTHER_SERVERS: &[&str] = &[
    "PGCHANNELBINDING",
    "PGCLIENTENCODING",
    "PGGSSENCMODE",
    "PGREQUIREAUTH",
    "PGREQUIREPEER",
    "PGSSLMODE",
    "PGSSLNEGOTIATION",
    "PGSSLROOTCERT",
    "PGTARGETSESSIONATTRS",
];

impl Embedded {
    /// Writes one snapshot of the database, with all its schemas, to `file`, and returns the file's size. Gateways may
    /// go on working. Only its owner can read the file, and it gets its name only when it is complete and on disk.
    ///
    /// # Errors
    ///
    /// Fails if `file` exists, unless it is an ordinary file and `overwrite` is set. A failure leaves `file` as it was.
    pub async fn back_up(&self, file: &Path, overwrite: bool) -> Result<u64, EmbeddedError> {
        match fs::symlink_metadata(file) {
            Ok(found) if !found.is_file() => {
                return Err(EmbeddedError::NotAFile {
                    path: file.to_owned(),
                });
            }
            Ok(_) if !overwrite => {
                return Err(EmbeddedError::FileExists {
                    path: file.to_owned(),
                });
            }
            _ => {}
        }
        let mut attempt = 1;
        let partial = loop {
            let partial = PartialFile::beside(file)?;
            let mut dump = self.client("pg_dump")?;
            // The server's user may have no access to the file's folder, so `pg_dump` gets the open file.
            dump.arg("--format=custom")
                .stdout(partial.handle()?)
                .stderr(Stdio::piped());
            match run_to_completion(dump).await {
                Ok(()) => break partial,
                Err(EmbeddedError::Program { output, .. })
                    if attempt < ATTEMPTS && is_of_a_dropped_table(&output) =>
                {
                    attempt += 1;
                }
                Err(error) => return Err(error),
            }
        };
        let written =
            File::open(&partial.path).map_err(EmbeddedError::io("read", &partial.path))?;
        if !has_schema(&contents(&self.binaries, self.account, written).await?) {
            return Err(EmbeddedError::NoDatabase {
                folder: self.data_folder().to_owned(),
            });
        }
        partial.publish(file, overwrite)
    }

    /// A command for one of Postgres' client programs, connected to this server.
    pub(super) fn client(&self, name: &'static str) -> Result<Command, EmbeddedError> {
        let mut command = tool(&self.binaries, self.account, name)?;
        if self.socket.as_os_str().as_encoded_bytes().contains(&b',') {
            // libpq reads a comma as the end of a host, and has no way to escape it.
            command
                .current_dir(&self.socket)
                .args(["--host", "/proc/self/cwd"]);
        } else {
            command.arg("--host").arg(&self.socket);
        }
        command.args([
            "--port",
            &self.port.to_string(),
            "--username",
            NAME,
            "--dbname",
            NAME,
            "--no-password",
        ]);
        Ok(command)
    }
}

fn tool(
    binaries: &Binaries,
    account: Account,
    name: &'static str,
) -> Result<Command, EmbeddedError> {
    let program = binaries.program(name);
    if !program.is_file() {
        return Err(EmbeddedError::NoClient {
            program,
            major: binaries.major(),
        });
    }
    let mut command = account.command(&program);
    for variable in FOR_OTHER_SERVERS {
        command.env_remove(variable);
    }
    command.kill_on_drop(true);
    Ok(command)
}

/// Runs a program whose standard output is already directed. [`run`] would capture that output.
async fn run_to_completion(mut command: Command) -> Result<(), EmbeddedError> {
    let program = command
        .as_std()
        .get_program()
        .to_string_lossy()
        .into_owned();
    let output = match async { command.spawn()?.wait_with_output().await }.await {
        Ok(ended) if ended.status.success() => return Ok(()),
        Ok(ended) if ended.stderr.is_empty() => ended.status.to_string(),
        Ok(ended) => String::from_utf8_lossy(&ended.stderr).trim().to_owned(),
        Err(error) => spawn_failure(Path::new(&program), &error),
    };
    Err(EmbeddedError::Program { program, output })
}

fn is_of_a_dropped_table(output: &str) -> bool {
    [
        "does not exist",
        "could not open relation",
        "cache lookup failed",
        "deadlock detected",
    ]
    .iter()
    .any(|text| output.contains(text))
}

/// A backup's table of contents, as `pg_restore --list` prints it.
pub(super) async fn contents(
    binaries: &Binaries,
    account: Account,
    backup: File,
) -> Result<String, EmbeddedError> {
    let mut list = tool(binaries, account, "pg_restore")?;
    list.arg("--list").stdin(backup);
    Ok(String::from_utf8_lossy(&run(list).await?.stdout).into_owned())
}

/// Whether a table of contents has both the definitions and the rows of hookgate's schema.
pub(super) fn has_schema(contents: &str) -> bool {
    ["TABLE", "TABLE DATA"]
        .iter()
        .all(|kind| contents.contains(&format!(" {kind} {NAME} migrations ")))
}

/// A backup that is being written. Its temporary name is removed when this value is dropped.
struct PartialFile {
    path: PathBuf,
    file: File,
}

impl PartialFile {
    fn beside(target: &Path) -> Result<Self, EmbeddedError> {
        let path = folder_of(target).join(format!(
            ".hookgate-backup-{}.partial",
            uuid::Uuid::new_v4().simple()
        ));
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path);
        Ok(Self {
            file: file.map_err(EmbeddedError::io("create a file in", folder_of(target)))?,
            path,
        })
    }

    fn handle(&self) -> Result<File, EmbeddedError> {
        self.file
            .try_clone()
            .map_err(EmbeddedError::io("open", &self.path))
    }

    fn publish(self, target: &Path, overwrite: bool) -> Result<u64, EmbeddedError> {
        let synced = self.file.sync_all().and_then(|()| self.file.metadata());
        let bytes = synced.map_err(EmbeddedError::io("write", target))?.len();
        // Unlike a rename, a link fails if somebody has taken the name meanwhile. Some file systems have no links.
        let linked = if overwrite {
            Err(ErrorKind::Unsupported.into())
        } else {
            fs::hard_link(&self.path, target)
        };
        if linked.is_err() {
            if !overwrite && fs::symlink_metadata(target).is_ok() {
                return Err(EmbeddedError::FileExists {
                    path: target.to_owned(),
                });
            }
            fs::rename(&self.path, target).map_err(EmbeddedError::io("write", target))?;
        }
        drop(self);
        sync_folder(folder_of(target)).map(|()| bytes)
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

fn folder_of(file: &Path) -> &Path {
    file.parent()
        .filter(|folder| !folder.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}
