//! Chooses the user that the server runs as. Postgres refuses to run as root, so a gateway run by root uses another
//! user.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::process::{Output, Stdio};

use tokio::process::Command;

use super::{EmbeddedError, diagnose};

/// Environment variables that are removed before running a Postgres program, because they could point it at the wrong
/// server or change its options.
const REMOVED_ENV_VARS: &[&str] = &[
    "PGDATA",
    "PGHOST",
    "PGHOSTADDR",
    "PGPORT",
    "PGUSER",
    "PGDATABASE",
    "PGOPTIONS",
    "PGSERVICE",
    "PGCTLTIMEOUT",
];

/// The user and group the server and its programs run as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// Whether the gateway runs as root, and so must start Postgres' programs as the user `uid` instead.
    pub(super) switch: bool,
}

impl Account {
    /// Chooses the gateway's own user, unless that is root. For root, it tries the owner of the existing cluster, then
    /// `postgres`, then `nobody`. An unused uid would not work, because initdb fails if its user has no passwd entry.
    pub(super) async fn for_cluster(cluster: &Path) -> Result<Self, EmbeddedError> {
        let uid = rustix::process::geteuid().as_raw();
        if uid != 0 {
            let gid = rustix::process::getegid().as_raw();
            return Ok(Self {
                uid,
                gid,
                switch: false,
            });
        }
        if let Ok(found) = std::fs::metadata(cluster)
            && found.uid() != 0
        {
            return Ok(Self {
                uid: found.uid(),
                gid: found.gid(),
                switch: true,
            });
        }
        for name in ["postgres", "nobody"] {
            if let (Some(uid), Some(gid)) = (id("-u", name).await, id("-g", name).await)
                && uid != 0
            {
                return Ok(Self {
                    uid,
                    gid,
                    switch: true,
                });
            }
        }
        Err(EmbeddedError::NoAccount)
    }

    /// A command that runs as this user and does not receive the terminal's ctrl-C.
    ///
    /// When the command switches from root to this user, the standard library also drops root's supplementary groups.
    /// The command runs in `/` because the user may not be allowed into the gateway's working folder. `LC_ALL=C` keeps
    /// Postgres' messages in English, because this crate searches them for known text.
    pub(super) fn command(self, program: &Path) -> Command {
        let mut command = Command::new(program);
        for name in REMOVED_ENV_VARS {
            command.env_remove(name);
        }
        // Postgres would tell systemd that the gateway's service is ready, or that it stops:
        // https://www.postgresql.org/docs/current/server-start.html
        command.env_remove("NOTIFY_SOCKET");
        command.env("LC_ALL", "C").current_dir("/").process_group(0);
        command.stdin(Stdio::null());
        if self.switch {
            command.gid(self.gid).uid(self.uid);
        }
        command
    }

    /// Makes this user the owner of a file or folder, and sets its permissions to `mode`.
    pub(super) fn set_owner(self, path: &Path, mode: u32) -> Result<(), EmbeddedError> {
        std::fs::set_permissions(path, Permissions::from_mode(mode))
            .map_err(EmbeddedError::io("set the permissions of", path))?;
        if self.switch {
            chown(path, Some(self.uid), Some(self.gid))
                .map_err(EmbeddedError::io("change the owner of", path))?;
        }
        Ok(())
    }

    /// Refuses a path that belongs to another user. Postgres would refuse it too, with a less helpful message.
    pub(super) fn check_owner(self, path: &Path) -> Result<(), EmbeddedError> {
        let owner = std::fs::symlink_metadata(path)
            .map_err(EmbeddedError::io("inspect", path))?
            .uid();
        if owner == self.uid {
            return Ok(());
        }
        Err(EmbeddedError::ForeignOwner {
            path: path.to_owned(),
            owner,
            uid: self.uid,
        })
    }
}

/// Runs a program to completion. If it can't start or exits with a failure, returns an error that includes its output.
pub(super) async fn run(mut command: Command) -> Result<Output, EmbeddedError> {
    let program = command
        .as_std()
        .get_program()
        .to_string_lossy()
        .into_owned();
    let output = match command.output().await {
        Ok(output) => output,
        Err(error) => {
            let output = diagnose::spawn_failure(Path::new(&program), &error);
            return Err(EmbeddedError::Program { program, output });
        }
    };
    if output.status.success() {
        return Ok(output);
    }
    let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(EmbeddedError::Program {
        program,
        output: if said.is_empty() {
            output.status.to_string()
        } else {
            said
        },
    })
}

/// Looks up a user's uid or gid by running `id`. Reading `/etc/passwd` is not enough: that file lacks users from
/// directory services such as LDAP, and most users on macOS.
async fn id(what: &str, user: &str) -> Option<u32> {
    let output = Command::new("id")
        .args([what, user])
        .stderr(Stdio::null())
        .output()
        .await
        .ok()?;
    String::from_utf8(output.stdout).ok()?.trim().parse().ok()
}
