//! Creates the private folder of the Unix socket. Any process that can enter the folder can connect as a database
//! superuser, so only the server's user and root have access.

use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::EmbeddedError;
use super::account::Account;
use super::folder::{Folder, short_hash};

/// Postgres uses the port number only in the socket's file name. It does not listen on TCP, so the port can't conflict
/// with another server.
pub(super) const PORT: u16 = 5432;

/// The maximum length of a socket's path. The kernel's field for it (`sun_path`) holds 108 bytes on Linux and 104 on
/// macOS and the BSDs, including the closing NUL.
const PATH_MAX: usize = if cfg!(target_os = "linux") { 107 } else { 103 };

/// Creates the socket's folder in the data folder or, if that path is too long, under `/tmp`.
pub(super) fn prepare(folder: &Folder, account: Account) -> Result<PathBuf, EmbeddedError> {
    let socket = place(folder.path());
    match DirBuilder::new().mode(0o700).create(&socket) {
        Ok(()) => account.set_owner(&socket, 0o700)?,
        Err(error) if error.kind() == ErrorKind::AlreadyExists => take_over(&socket, account)?,
        Err(error) => {
            return Err(EmbeddedError::io("create the socket folder", &socket)(
                error,
            ));
        }
    }
    Ok(socket)
}

/// Returns the socket folder's path: inside the data folder, or under `/tmp` if that would be too long for a socket.
/// `$TMPDIR` is not used, because it is long on macOS.
pub(super) fn place(data: &Path) -> PathBuf {
    let inside = data.join("socket");
    let longest = inside.as_os_str().len() + format!("/.s.PGSQL.{PORT}").len();
    if longest <= PATH_MAX {
        inside
    } else {
        Path::new("/tmp").join(format!("hookgate-{}", short_hash(data)))
    }
}

/// Checks a folder that already exists. In `/tmp` any user may have created it, so links and other users' folders are
/// refused.
fn take_over(socket: &Path, account: Account) -> Result<(), EmbeddedError> {
    let found = fs::symlink_metadata(socket).map_err(EmbeddedError::io("inspect", socket))?;
    if !found.is_dir() || found.mode() & 0o077 != 0 {
        return Err(EmbeddedError::NotPrivate {
            path: socket.to_owned(),
        });
    }
    // Fix the owner if a gateway running as root created the folder but crashed before calling `chown`.
    if account.switch && found.uid() == 0 {
        account.set_owner(socket, 0o700)?;
    }
    account.check_owner(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn socket_path_that_is_too_long_falls_back_to_tmp() {
        let name = "/.s.PGSQL.5432".len() + "/socket".len();
        let fits = PathBuf::from(format!("/{}", "d".repeat(PATH_MAX - name - 1)));
        assert_eq!(place(&fits), fits.join("socket"));
        let long = PathBuf::from(format!("/{}", "d".repeat(PATH_MAX - name)));
        assert!(place(&long).starts_with("/tmp"));
    }
}
