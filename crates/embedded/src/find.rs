//! Searches for an installed server. If `pg_bin` is set, only that folder is searched. Otherwise the search covers the
//! PATH, `pg_config`, earlier downloads and the folders that distributions use.

use std::fs;
use std::path::{Path, PathBuf};

use super::account::{Account, run};
#[cfg(feature = "fetch-postgres")]
use super::fetch::fetch;
use super::folder::Folder;
use super::{EmbeddedError, Options, cache};

/// The major versions that hookgate supports. A newer one is used only if `pg_bin` names it, because a cluster can't be
/// moved back to an older version.
const SUPPORTED: std::ops::RangeInclusive<u32> = 14..=19;

/// The folders where distributions install Postgres. Each tuple has a parent folder, a name prefix for that folder's
/// entries, and the subfolder with the programs. An empty prefix matches every entry.
const DISTRIBUTIONS: &[(&str, &str, &str)] = &[
    ("/usr/lib/postgresql", "", "bin"),          // Debian, Ubuntu
    ("/usr", "pgsql-", "bin"),                   // PGDG packages for RHEL and SUSE
    ("/usr/libexec", "postgresql", ""),          // Alpine
    ("/usr/lib", "postgresql", "bin"),           // SUSE
    ("/usr/lib64", "postgresql-", "bin"),        // Gentoo
    ("/opt/homebrew/opt", "postgresql@", "bin"), // Homebrew, Apple silicon
    ("/usr/local/opt", "postgresql@", "bin"),    // Homebrew, Intel
    ("/home/linuxbrew/.linuxbrew/opt", "postgresql@", "bin"),
    ("/opt/local/lib", "postgresql", "bin"), // MacPorts
    ("/Applications/Postgres.app/Contents/Versions", "", "bin"),
    ("/usr/local", "pgsql", "bin"), // built from source
];

/// A Postgres installation: a folder of binaries that the server's OS user can execute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Binaries {
    folder: PathBuf,
    major: u32,
}

impl Binaries {
    pub(super) fn program(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }
    pub(super) fn major(&self) -> u32 {
        self.major
    }
}

/// The servers that a search has seen so far.
#[derive(Default)]
struct Search {
    found: Vec<Binaries>,
    /// Why servers that exist can't run, and why the download failed.
    problems: Vec<String>,
}

impl Search {
    async fn look_in(&mut self, place: &Path, account: Account) {
        if !has_programs(place) {
            return;
        }
        match probe(place, account)
            .await
            .map_err(|error| error.to_string())
        {
            Ok(binaries) if !self.found.contains(&binaries) => self.found.push(binaries),
            Err(problem) if !self.problems.contains(&problem) => self.problems.push(problem),
            _ => {}
        }
    }

    fn warn_about_newer_servers(&self, is_named: bool) {
        let outcome = if is_named {
            "using it, because `database.pg_bin` names it"
        } else {
            "set `database.pg_bin` to use it anyway"
        };
        for server in &self.found {
            if server.major > *SUPPORTED.end() {
                tracing::warn!(
                    "Postgres {} in {} is newer than this hookgate supports; {outcome}",
                    server.major,
                    server.folder.display()
                );
            }
        }
    }

    /// Returns the best server that was found, or else downloads one.
    async fn finish(
        mut self,
        options: &Options,
        folder: &Folder,
        account: Account,
        needed: Option<u32>,
    ) -> Result<Binaries, EmbeddedError> {
        let is_named = options.pg_bin.is_some();
        if needed.is_none() {
            self.warn_about_newer_servers(is_named);
        }

        // Never download a server if the user set `pg_bin`, even if that folder has no usable server.
        if choose(&self.found, needed, is_named).is_none() && options.fetch && !is_named {
            match fetch(options, folder, account, needed.unwrap_or(*SUPPORTED.end())).await {
                Ok(programs) => self.look_in(&programs, account).await,
                Err(reason) => self
                    .problems
                    .push(format!("the download failed ({reason})")),
            }
        }

        choose(&self.found, needed, is_named).ok_or_else(|| {
            let problems = self
                .problems
                .iter()
                .map(|problem| format!("; {problem}"))
                .collect();
            no_server_error(
                folder,
                options.pg_bin.as_deref(),
                &self.found,
                needed,
                problems,
            )
        })
    }
}

/// Finds the newest suitable server, or downloads one. `needed` is the existing cluster's major version.
pub(super) async fn obtain(
    options: &Options,
    folder: &Folder,
    account: Account,
    needed: Option<u32>,
) -> Result<Binaries, EmbeddedError> {
    let places = match &options.pg_bin {
        Some(named) => {
            vec![std::path::absolute(named).map_err(EmbeddedError::io("resolve the path", named))?]
        }
        None => places(options, folder).await,
    };
    let mut search = Search::default();
    for place in &places {
        search.look_in(place, account).await;
    }
    search.finish(options, folder, account, needed).await
}

/// Like [`obtain`], for a cluster that `pg_bin` may no longer fit.
pub(super) async fn obtain_anywhere(
    options: &Options,
    folder: &Folder,
    account: Account,
    needed: u32,
) -> Result<Binaries, EmbeddedError> {
    let named = options
        .pg_bin
        .as_ref()
        .and_then(|named| std::path::absolute(named).ok());
    let mut search = Search::default();
    for place in named
        .into_iter()
        .chain(last_used(folder))
        .chain(places(options, folder).await)
    {
        search.look_in(&place, account).await;
        if let Some(chosen) = choose(&search.found, Some(needed), false) {
            return Ok(chosen);
        }
    }
    search.finish(options, folder, account, Some(needed)).await
}

/// The folder of the server that last ran the cluster. `postmaster.opts` has its path, and then its quoted arguments.
fn last_used(folder: &Folder) -> Option<PathBuf> {
    let line = fs::read_to_string(folder.cluster().join("postmaster.opts")).ok()?;
    bin_folder(line.split(" \"").next()?.trim_end())
}

/// Picks the newest supported Postgres installation. If a cluster already exists, only its major version (`needed`) is
/// accepted. If the user named the installation, it may be newer than the supported versions.
fn choose(found: &[Binaries], needed: Option<u32>, is_named: bool) -> Option<Binaries> {
    let fits = |candidate: &&Binaries| match needed {
        Some(major) => candidate.major == major,
        None if is_named => candidate.major >= *SUPPORTED.start(),
        None => SUPPORTED.contains(&candidate.major),
    };
    // On a tie, `max_by_key` returns the last element. The list is reversed, so that the installation found first wins.
    found
        .iter()
        .rev()
        .filter(fits)
        .max_by_key(|candidate| candidate.major)
        .cloned()
}

fn no_server_error(
    folder: &Folder,
    named: Option<&Path>,
    found: &[Binaries],
    needed: Option<u32>,
    problems: String,
) -> EmbeddedError {
    let list: Vec<_> = found
        .iter()
        .map(|one| format!("{} in {}", one.major, one.folder.display()))
        .collect();
    if let Some(needs) = needed {
        let found = if list.is_empty() {
            "none".to_owned()
        } else {
            list.join(", ")
        };
        return EmbeddedError::WrongVersion {
            folder: folder.path().to_owned(),
            needs,
            found: found + &problems,
        };
    }
    let looked = match named {
        Some(named) => format!(" in {}", named.display()),
        None => " on the PATH, through pg_config or in the usual installation folders".to_owned(),
    };
    let others = if list.is_empty() {
        String::new()
    } else {
        format!(" (only {})", list.join(", "))
    };
    EmbeddedError::NoServer {
        wanted: format!("version {} to {}", SUPPORTED.start(), SUPPORTED.end()),
        looked: looked + &others,
        fetch: problems,
    }
}

#[cfg(not(feature = "fetch-postgres"))]
async fn fetch(_: &Options, _: &Folder, _: Account, _: u32) -> Result<PathBuf, String> {
    Err("this hookgate was built without the feature `fetch-postgres`".to_owned())
}

/// Runs `postgres --version` as the server's user. This also detects inaccessible folders, wrong architectures and
/// missing libraries.
async fn probe(place: &Path, account: Account) -> Result<Binaries, EmbeddedError> {
    let server = place.join("postgres");
    let mut command = account.command(&server);
    command.arg("--version");
    let output = run(command).await?;

    let version = String::from_utf8_lossy(&output.stdout);
    let major = major_in(&version).ok_or_else(|| EmbeddedError::Program {
        program: server.display().to_string(),
        output: format!("`--version` printed {:?}", version.trim()),
    })?;
    Ok(Binaries {
        folder: place.to_owned(),
        major,
    })
}

pub(super) fn has_programs(place: &Path) -> bool {
    ["postgres", "initdb", "pg_ctl"]
        .iter()
        .all(|name| place.join(name).is_file())
}

/// Reads the major version from `postgres (PostgreSQL) 15.4 (Debian …)` or `… 18beta1`.
fn major_in(version: &str) -> Option<u32> {
    let number = version.split_once("(PostgreSQL) ")?.1;
    let digits = number
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(number.len());
    number[..digits].parse().ok()
}

async fn places(options: &Options, folder: &Folder) -> Vec<PathBuf> {
    let mut places = Vec::new();
    // Let the shell search `PATH`, so that this module does not have to read environment variables.
    for line in ["command -v postgres", "pg_config --bindir"] {
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-c", line]);
        if let Ok(output) = run(shell).await {
            places.extend(bin_folder(String::from_utf8_lossy(&output.stdout).trim()));
        }
    }
    places.extend(entries(&folder.servers(), "", "bin"));
    for (parent, begins, below) in DISTRIBUTIONS {
        places.extend(entries(Path::new(parent), begins, below));
    }
    places.push(PathBuf::from("/usr/bin")); // Fedora, Arch
    if let Some(cache) = options
        .cache
        .as_deref()
        .filter(|cache| cache::is_owned(cache))
    {
        // This comes last, so that an installed server of the same version wins. Only that one gets updates.
        places.extend(entries(cache, "", "bin"));
    }
    let mut seen = std::collections::HashSet::new();
    places.retain(|place| seen.insert(place.clone()));
    places
}

/// Returns `path` if it is a folder, or else its parent. Symlinks are resolved first, because a symlink to `postgres`
/// may not be in the same folder as `initdb` and `pg_ctl`.
fn bin_folder(path: &str) -> Option<PathBuf> {
    let real = fs::canonicalize(path).ok()?;
    if real.is_dir() {
        Some(real)
    } else {
        real.parent().map(Path::to_owned)
    }
}

pub(super) fn entries(parent: &Path, begins: &str, below: &str) -> Vec<PathBuf> {
    let fits = |entry: &fs::DirEntry| entry.file_name().to_string_lossy().starts_with(begins);
    let found = fs::read_dir(parent).into_iter().flatten().flatten();
    found
        .filter(fits)
        .map(|entry| entry.path().join(below))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(folder: &str, major: u32) -> Binaries {
        Binaries {
            folder: folder.into(),
            major,
        }
    }

    #[test]
    fn newest_supported_server_is_chosen_and_ties_go_to_the_first_found() {
        let found = [
            server("/a", 15),
            server("/b", 17),
            server("/c", 17),
            server("/d", SUPPORTED.end() + 1),
            server("/e", 13),
        ];
        assert_eq!(choose(&found, None, false), Some(server("/b", 17)));
        let found = [server("/a", 18), server("/b", 19)];
        assert_eq!(choose(&found, None, false), Some(server("/b", 19)));
    }

    #[test]
    fn a_newer_server_is_chosen_only_if_it_is_named_or_the_cluster_needs_it() {
        let major = SUPPORTED.end() + 1;
        let found = [server("/a", major)];
        assert_eq!(choose(&found, None, false), None);
        assert_eq!(choose(&found, None, true), Some(server("/a", major)));
        assert_eq!(
            choose(&found, Some(major), false),
            Some(server("/a", major))
        );
        assert_eq!(choose(&[server("/b", 13)], None, true), None);
    }

    #[test]
    fn existing_cluster_requires_a_server_of_the_same_major_version() {
        let found = [server("/a", 15), server("/b", 17)];
        assert_eq!(choose(&found, Some(15), false), Some(server("/a", 15)));
        assert_eq!(choose(&found, Some(16), false), None);
    }

    #[test]
    fn the_major_is_read_from_releases_and_betas() {
        assert_eq!(
            major_in("postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)\n"),
            Some(15)
        );
        assert_eq!(major_in("postgres (PostgreSQL) 18beta1"), Some(18));
        assert_eq!(major_in("something else 9"), None);
    }
}
