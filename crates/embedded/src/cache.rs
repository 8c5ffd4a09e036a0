//! The folder where one user's downloaded Postgres servers are kept, for all of that user's data folders.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{env, fs};

use rustix::process::geteuid;

/// Returns the current user's cache folder, which may not exist yet. It has one subfolder per Postgres version.
pub(super) fn for_current_user() -> Option<PathBuf> {
    let base = base_folder(
        geteuid().is_root(),
        env::var_os("XDG_CACHE_HOME").map(PathBuf::from),
        env::home_dir(),
    )?;
    // Machines with different processors may share a home folder.
    Some(
        base.join("hookgate")
            .join(format!("postgres-{}", env::consts::ARCH)),
    )
}

fn base_folder(
    is_root: bool,
    xdg_cache_home: Option<PathBuf>,
    home: Option<PathBuf>,
) -> Option<PathBuf> {
    // Root runs Postgres as another user, who can't enter root's home folder.
    if is_root {
        return Some(PathBuf::from("/var/cache"));
    }
    let in_home = home.map(|home| home.join(".cache"));
    xdg_cache_home
        .into_iter()
        .chain(in_home)
        .find(|folder| folder.is_absolute())
}

/// Whether the cache exists and belongs to the current user. With a shared home such as `HOME=/tmp`, someone else may
/// have created it, and their programs must not be run.
pub(super) fn is_owned(cache: &Path) -> bool {
    fs::metadata(cache).is_ok_and(|metadata| metadata.uid() == geteuid().as_raw())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_location_follows_xdg_except_for_root() {
        let path = |text: &str| Some(PathBuf::from(text));

        assert_eq!(
            base_folder(false, None, path("/home/a")),
            path("/home/a/.cache")
        );
        assert_eq!(
            base_folder(false, path("/cache"), path("/home/a")),
            path("/cache")
        );
        assert_eq!(
            base_folder(false, path(""), path("/home/a")),
            path("/home/a/.cache")
        );
        assert_eq!(base_folder(false, path("relative"), None), None);
        assert_eq!(
            base_folder(true, path("/root/.cache"), path("/root")),
            path("/var/cache")
        );
    }
}
