//! Restores a backup into a new cluster, which takes its place in the data folder only when it is complete.
//!
//! The new cluster is built in a subfolder, with a server of its own. Renaming it to `postgres.restored` commits the
//! restore. If the process dies after that, the next start finishes the move: see [`recover_interrupted`].

use std::fs::{self, File};
use std::io::{ErrorKind, Read, Seek};
use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::process::Signal;
use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions, Connection, Executor};
use tokio::process::Child;

use super::account::{Account, run};
use super::cluster::{is_empty_or_missing, sync_folder};
use super::diagnose::is_load_failure;
use super::find::Binaries;
use super::folder::Folder;
use super::{
    Embedded, EmbeddedError, Options, backup, cluster, find, folder, lock, server, socket,
};

/// The start of the name of a subfolder in which a cluster is being restored.
const UNFINISHED: &str = "restoring-";

/// Stops the new cluster's server and removes its folders when standard input closes, so also if this process is
/// killed. A program that outlived this process may still be starting the server or adding files.
const WATCHDOG: &str = r#"
    read -r line
    for try in 1 2 3 4 5; do
        "$0" -D "$1/postgres" -m immediate -w stop
        rm -rf "$1" "$2" && break
        sleep 1
    done
"#;

/// A restore that has not changed the data folder's database yet. Gateways that start meanwhile wait for it. Dropping
/// this value gives the restore up.
#[derive(Debug)]
pub struct Restore {
    folder: Folder,
    file: PathBuf,
    backup: File,
    contents: String,
    server: Embedded,
    watchdog: Child,
    _locks: [File; 2],
}

/// What a restore did.
#[derive(Debug)]
#[non_exhaustive]
pub struct Restored {
    /// The data folder in use.
    pub folder: PathBuf,
    /// The major version of the new cluster.
    pub major: u32,
    /// When the backup was begun, as `pg_restore` prints it.
    pub taken_at: Option<String>,
    /// Where the previous cluster is now, if there was one.
    pub set_aside: Option<PathBuf>,
}

impl Restore {
    /// Checks `file`, and starts an empty cluster for it with the newest Postgres that is found.
    ///
    /// # Errors
    ///
    /// Fails if `file` is no backup of hookgate, if a process uses the data folder, or if that folder has a database and
    /// `replace` is not set.
    pub async fn begin(
        options: &Options,
        file: &Path,
        replace: bool,
    ) -> Result<Self, EmbeddedError> {
        let mut backup = open(file)?;
        let (folder, account) = folder::prepare_for_restore(options).await?;
        let starting = lock::exclusive(&folder.starting_lock()).await?;
        let alone = lock::exclusive_if_free(&folder.gateways_lock())?;
        let alone = alone.ok_or_else(|| EmbeddedError::InUse {
            folder: folder.path().to_owned(),
        })?;
        // If root has just created these files, the folder's owner could not lock them.
        for path in [folder.starting_lock(), folder.gateways_lock()]
            .iter()
            .filter(|_| account.switch)
        {
            lchown(path, Some(account.uid), Some(account.gid))
                .map_err(EmbeddedError::io("change the owner of", path))?;
        }
        recover_interrupted(&folder).await?;
        if !replace && !is_empty_or_missing(&folder.cluster()) {
            return Err(EmbeddedError::HasDatabase {
                folder: folder.path().to_owned(),
            });
        }

        let binaries = find::obtain(options, &folder, account, None).await?;
        let contents =
            match backup::contents(&binaries, account, from_start(&mut backup, file)?).await {
                Ok(contents) if backup::has_schema(&contents) => contents,
                Ok(_) => {
                    return Err(not_a_backup(
                        file,
                        "it is a dump without the tables and rows of the schema `hookgate`",
                    ));
                }
                Err(error) => return Err(unreadable(file, &binaries, error)),
            };

        let id = uuid::Uuid::new_v4().simple().to_string();
        let unfinished = folder.inside(&format!("{UNFINISHED}{}", &id[..8]));
        fs::create_dir(unfinished.path())
            .map_err(EmbeddedError::io("create", unfinished.path()))?;
        account.set_owner(unfinished.path(), 0o700)?;
        let watchdog = watch(&unfinished, &binaries, account)?;
        let in_use = lock::shared(&unfinished.gateways_lock()).await?;
        cluster::create(&unfinished, &binaries, account).await?;
        let server = Embedded::run(options, unfinished, binaries, account, in_use).await?;
        Ok(Self {
            folder,
            file: file.to_owned(),
            backup,
            contents,
            server,
            watchdog,
            _locks: [starting, alone],
        })
    }

    /// Loads the backup into the new cluster. All objects go to the role `hookgate`, because a dump holds no roles.
    ///
    /// # Errors
    ///
    /// Fails if the backup is cut short or damaged, or if Postgres refuses a part of it.
    pub async fn load(&mut self) -> Result<(), EmbeddedError> {
        let mut restore = self.server.client("pg_restore")?;
        restore.args([
            "--exit-on-error",
            "--no-owner",
            "--no-privileges",
            "--no-tablespaces",
        ]);
        restore.stdin(from_start(&mut self.backup, &self.file)?);
        run(restore)
            .await
            .map_err(|error| unreadable(&self.file, &self.server.binaries, error))?;
        // A dump holds no statistics, and without them the first queries would get poor plans.
        let analyze = async {
            let mut connection = self.connect_options().connect().await?;
            connection.execute("analyze").await?;
            connection.close().await
        };
        analyze.await.map_err(|error| EmbeddedError::Program {
            program: "analyze".into(),
            output: error.to_string(),
        })
    }

    /// Returns options for connecting to the new cluster.
    pub fn connect_options(&self) -> PgConnectOptions {
        self.server.connect_options()
    }

    /// Makes the new cluster the data folder's. A previous cluster stays in that folder under another name.
    ///
    /// # Errors
    ///
    /// Fails if a server does not stop, or a cluster can't be renamed.
    pub async fn finish(self) -> Result<Restored, EmbeddedError> {
        let moved = self.move_into_place().await;
        let taken_at = self
            .contents
            .lines()
            .find_map(|line| line.strip_prefix("; Archive created at "));
        let restored = moved.map(|set_aside| Restored {
            folder: self.folder.path().to_owned(),
            major: self.server.binaries.major(),
            taken_at: taken_at.map(str::to_owned),
            set_aside,
        });
        self.abandon().await;
        restored
    }

    /// Gives the restore up, and returns when nothing is left of it.
    pub async fn abandon(mut self) {
        // `wait` closes the watchdog's input.
        let _ = self.watchdog.wait().await;
        // The server's user may lack the right to remove the subfolder itself.
        let _ = fs::remove_dir_all(self.server.data_folder());
    }

    async fn move_into_place(&self) -> Result<Option<PathBuf>, EmbeddedError> {
        let Embedded {
            folder: unfinished,
            binaries,
            account,
            ..
        } = &self.server;
        server::stop(unfinished, binaries, *account).await?;
        // A gateway that was killed has left its server running.
        server::signal_and_wait(&self.folder, Signal::INT).await?;
        let restored = self.folder.restored();
        fs::rename(unfinished.cluster(), &restored)
            .map_err(EmbeddedError::io("move the new cluster to", &restored))?;
        sync_folder(self.folder.path())?;
        swap_in_restored(&self.folder).inspect_err(|_| {
            // The previous cluster can't be moved, as if it is a mount point. Every start would fail at the same step.
            if self.folder.cluster().exists() {
                let _ = fs::rename(&restored, unfinished.cluster());
            }
        })
    }
}

/// Finishes a restore that was interrupted after its commit, and removes those that were interrupted earlier. The
/// caller must hold `starting.lock`.
pub(super) async fn recover_interrupted(folder: &Folder) -> Result<(), EmbeddedError> {
    for entry in fs::read_dir(folder.path()).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let is_ours = |name: &&str| {
            name.strip_prefix(UNFINISHED)
                .is_some_and(|id| id.len() == 8 && id.bytes().all(|b| b.is_ascii_hexdigit()))
        };
        if let Some(unfinished) = name
            .to_str()
            .filter(is_ours)
            .map(|name| folder.inside(name))
        {
            // Ignore errors: the next start tries again.
            let _ = server::signal_and_wait(&unfinished, Signal::QUIT).await;
            let _ = fs::remove_dir_all(unfinished.path());
        }
    }
    if folder.restored().exists() {
        swap_in_restored(folder)?;
    }
    Ok(())
}

/// Moves the restored cluster into place. Returns the new path of the cluster that was there.
fn swap_in_restored(folder: &Folder) -> Result<Option<PathBuf>, EmbeddedError> {
    let cluster = folder.cluster();
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_millis();
    let aside = (!is_empty_or_missing(&cluster))
        .then(|| folder.path().join(format!("postgres.before-{now}")));
    if let Some(aside) = &aside {
        fs::rename(&cluster, aside).map_err(EmbeddedError::io("set aside", &cluster))?;
    }
    fs::rename(folder.restored(), &cluster)
        .map_err(EmbeddedError::io("move the new cluster to", &cluster))?;
    sync_folder(folder.path()).map(|()| aside)
}

fn watch(
    unfinished: &Folder,
    binaries: &Binaries,
    account: Account,
) -> Result<Child, EmbeddedError> {
    let mut shell = account.command(Path::new("sh"));
    shell.args(["-c", WATCHDOG]).arg(binaries.program("pg_ctl"));
    shell
        .arg(unfinished.path())
        .arg(socket::place(unfinished.path()));
    shell
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    shell.spawn().map_err(|error| EmbeddedError::Program {
        program: "sh".into(),
        output: error.to_string(),
    })
}

/// Opens a file that begins as `pg_dump`'s custom format does.
fn open(path: &Path) -> Result<File, EmbeddedError> {
    if !fs::metadata(path)
        .map_err(EmbeddedError::io("read", path))?
        .is_file()
    {
        return Err(EmbeddedError::NotAFile {
            path: path.to_owned(),
        });
    }
    let mut file = File::open(path).map_err(EmbeddedError::io("read", path))?;
    let mut start = [0; 5];
    match file.read_exact(&mut start) {
        Ok(()) if start == *b"PGDMP" => Ok(file),
        Ok(()) if start.starts_with(b"\x1f\x8b") => {
            Err(not_a_backup(path, "it is compressed with gzip"))
        }
        Ok(()) => Err(not_a_backup(
            path,
            "it is not in the custom format of pg_dump",
        )),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
            Err(not_a_backup(path, "it is empty or cut short"))
        }
        Err(error) => Err(EmbeddedError::io("read", path)(error)),
    }
}

/// Another handle of the open backup, for a program that reads it from the start.
fn from_start(backup: &mut File, path: &Path) -> Result<File, EmbeddedError> {
    backup
        .rewind()
        .and_then(|()| backup.try_clone())
        .map_err(EmbeddedError::io("read", path))
}

fn not_a_backup(path: &Path, reason: &'static str) -> EmbeddedError {
    EmbeddedError::NotABackup {
        path: path.to_owned(),
        reason,
    }
}

/// Explains a failure of `pg_restore`.
fn unreadable(path: &Path, binaries: &Binaries, error: EmbeddedError) -> EmbeddedError {
    let EmbeddedError::Program { output, .. } = &error else {
        return error;
    };
    if output.lines().next().is_some_and(is_load_failure) {
        return error;
    }
    let path = path.to_owned();
    if output.contains("unsupported version") {
        return EmbeddedError::NewerBackup {
            path,
            major: binaries.major(),
        };
    }
    // Later lines may quote rows.
    EmbeddedError::NotRestored {
        path,
        reason: output.lines().next().unwrap_or_default().to_owned(),
    }
}
