//! Errors that keep the embedded server from running. Every message says what to change.

use std::io;
use std::path::{Path, PathBuf};

use super::diagnose::with_advice;

/// Why the embedded Postgres could not be started or stopped.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EmbeddedError {
    /// No usable server is installed and none could be downloaded.
    #[error(
        "no Postgres server ({wanted}) was found{looked}{fetch}. To get a server, install one \
         (Debian and Ubuntu: `apt-get install postgresql`; Fedora and RHEL: `dnf install postgresql-server`; \
         Alpine: `apk add postgresql`; macOS: `brew install postgresql@19`), \
         or name the folder of its programs in HOOKGATE_PG_BIN, \
         or set `database.url` to a Postgres that already runs"
    )]
    NoServer {
        /// A description of the acceptable Postgres versions.
        wanted: String,
        /// The places that were searched, and the unsuitable servers found there.
        looked: String,
        /// The reasons why no server could be downloaded, and why the servers that were found can't run.
        fetch: String,
    },

    /// The cluster was made by a Postgres of another major version.
    #[error(
        "the data folder {folder} was made by Postgres {needs} and only that major version can run it, \
         but the servers found are: {found}. Install Postgres {needs} (or name its programs in HOOKGATE_PG_BIN), \
         or start with another data folder. To move the data to a later version, run `hookgate backup FILE` while \
         Postgres {needs} is installed, and then `hookgate restore --replace FILE`"
    )]
    WrongVersion {
        /// The data folder.
        folder: PathBuf,
        /// The Postgres major version that created the data folder.
        needs: u32,
        /// The servers found, or why there are none.
        found: String,
    },

    /// The OS user that runs Postgres cannot access the data folder (the configured one or the fallback).
    #[error(
        "Postgres refuses to run as root, and its user (uid {uid}) cannot enter {parent}, which is above \
         the data folder {folder}. Choose a data folder that user can reach, or run hookgate as another user"
    )]
    Unreachable {
        /// The data folder that was tried last.
        folder: PathBuf,
        /// The ancestor of the data folder that the server's user cannot enter.
        parent: PathBuf,
        /// The user the server would run as.
        uid: u32,
    },

    /// The gateway runs as root, and there is no user to run the server as.
    #[error(
        "Postgres refuses to run as root, and this machine has neither a user `postgres` nor `nobody`. \
         Create one (`useradd --system postgres`), or run hookgate as another user"
    )]
    NoAccount,

    /// A file or folder belongs to another user.
    #[error(
        "{path} belongs to uid {owner}, but the embedded Postgres runs as uid {uid}. \
         Run hookgate as its owner, or change the owner"
    )]
    ForeignOwner {
        /// The file or folder.
        path: PathBuf,
        /// The uid of the path's actual owner.
        owner: u32,
        /// The uid that Postgres runs as, which should own the path.
        uid: u32,
    },

    /// The data folder has a cluster, but belongs to root. A copy that root makes with `cp -r` does.
    #[error(
        "{folder} holds a database, but its owner is root, and Postgres refuses to run as root. \
         Change the owner: `chown -R {uid}:{gid} {}`",
        quoted(folder)
    )]
    OwnedByRoot {
        /// The data folder.
        folder: PathBuf,
        /// The user the server would run as.
        uid: u32,
        /// That user's group.
        gid: u32,
    },

    /// The configured folder has no cluster, but it is inside a data folder, or contains nothing but one.
    #[error(
        "{wanted} is no data folder, and a new database there would hide the one beside it. \
         Set `database.data` to {found}"
    )]
    BesideData {
        /// The configured folder.
        wanted: PathBuf,
        /// The data folder that was probably meant.
        found: PathBuf,
    },

    /// The socket folder is accessible to other users, or is not a folder.
    #[error(
        "the socket folder {path} is not a private folder (mode 0700); remove it and start again"
    )]
    NotPrivate {
        /// The socket folder.
        path: PathBuf,
    },

    /// The cluster folder is not empty, but does not contain a Postgres cluster.
    #[error(
        "{path} holds files but no Postgres cluster (PG_VERSION is missing); move it away or choose another data folder"
    )]
    NotACluster {
        /// Where the cluster should be.
        path: PathBuf,
    },

    /// A Postgres program, such as `initdb`, failed.
    #[error("{program} failed: {}", with_advice(output))]
    Program {
        /// The program.
        program: String,
        /// The program's output, or the server's log.
        output: String,
    },

    /// A Postgres server is already running for this cluster, but connecting to it fails.
    #[error(
        "a Postgres server (pid {pid}) runs on {folder} but does not answer on its socket: {}. \
         Stop it (`kill -TERM {pid}`) and start again",
        with_advice(reason)
    )]
    NotAnswering {
        /// The server's process id.
        pid: i32,
        /// The cluster's folder.
        folder: PathBuf,
        /// The last connection error.
        reason: String,
    },

    /// There is nothing to back up.
    #[error(
        "{folder} holds no database of hookgate. Run the command in the gateway's working folder and with its \
         configuration, or set `database.data`"
    )]
    NoDatabase {
        /// The data folder.
        folder: PathBuf,
    },

    /// A restore would replace a database.
    #[error("{folder} already holds a database")]
    HasDatabase {
        /// The data folder.
        folder: PathBuf,
    },

    /// A restore would replace a database that a process uses.
    #[error("a running gateway or a backup uses {folder}; stop it first")]
    InUse {
        /// The data folder.
        folder: PathBuf,
    },

    /// A backup would replace a file.
    #[error("{path} already exists")]
    FileExists {
        /// The file.
        path: PathBuf,
    },

    /// The path of a backup leads to something else than a file.
    #[error("{path} is a folder, a link or a device; name an ordinary file")]
    NotAFile {
        /// The path.
        path: PathBuf,
    },

    /// The server is installed without `pg_dump` or `pg_restore`.
    #[error(
        "{program} is missing. Install the client programs of Postgres {major} \
         (Debian and Ubuntu: `apt-get install postgresql-client-{major}`)"
    )]
    NoClient {
        /// Where the program should be.
        program: PathBuf,
        /// The server's major version.
        major: u32,
    },

    /// The file to restore is of another kind.
    #[error("{path} is no backup of hookgate: {reason}. Name a file as `hookgate backup` wrote it")]
    NotABackup {
        /// The file.
        path: PathBuf,
        /// How the file differs from a backup.
        reason: &'static str,
    },

    /// The backup was written by a later Postgres than the one that was found.
    #[error(
        "{path} was written by a later Postgres than {major}, which can't read it. Install the version that wrote it \
         or a later one (or name its programs in HOOKGATE_PG_BIN)"
    )]
    NewerBackup {
        /// The file.
        path: PathBuf,
        /// The major version that was found.
        major: u32,
    },

    /// `pg_restore` could not read or load the backup.
    #[error(
        "{path} can't be restored ({reason}). If the file is cut short or damaged, use another copy"
    )]
    NotRestored {
        /// The file.
        path: PathBuf,
        /// What `pg_restore` said.
        reason: String,
    },

    /// A file system operation failed.
    #[error("could not {doing} {path}")]
    Io {
        /// The operation that failed.
        doing: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

/// The path as one word of a shell command.
fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}

impl EmbeddedError {
    /// For `map_err`: adds the operation and the path to an I/O error.
    pub(super) fn io<'a>(
        doing: &'static str,
        path: &'a Path,
    ) -> impl FnOnce(io::Error) -> Self + use<'a> {
        move |source| Self::Io {
            doing,
            path: path.to_owned(),
            source,
        }
    }
}
