//! Finds the commit of a package's source.
//!
//! This reads [git's files](https://git-scm.com/docs/gitrepository-layout) instead of calling git, which may be missing,
//! refuses a folder of another user, and would search the folders above the package.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// How many digits of a commit's id are shown.
const DIGITS: usize = 12;

#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) commit: Option<String>,
    /// Readable files, of which one changes or disappears when the commit changes.
    pub(crate) watched: Vec<PathBuf>,
}

/// Finds the commit of the package in the folder `package`. If `given` is not blank, that is the commit.
pub(crate) fn commit(package: &Path, given: &str) -> Found {
    let mut found = Found::default();
    found.commit = match given.trim() {
        // A package or an archive may have been added to somebody else's repository, so its own record comes first.
        "" => found
            .published(package)
            .or_else(|| found.archived(package))
            .or_else(|| found.checked_out(package)),
        given => short(given).or_else(|| Some(given.to_owned())),
    };
    found
}

impl Found {
    /// <https://doc.rust-lang.org/cargo/commands/cargo-package.html#cargo_vcs_infojson-format>
    fn published(&mut self, package: &Path) -> Option<String> {
        let json = self.read(package.join(".cargo_vcs_info.json"))?;
        short(json.split('"').skip_while(|text| *text != "sha1").nth(2)?)
    }

    /// `git archive` writes the commit into this file, as `.gitattributes` asks.
    fn archived(&mut self, package: &Path) -> Option<String> {
        short(&self.read(package.join(".git-commit"))?)
    }

    fn checked_out(&mut self, package: &Path) -> Option<String> {
        let mut own = package.join(".git");
        // In a worktree or a submodule, `.git` is a file that names the folder.
        if own.is_file() {
            own = package.join(self.read(own)?.strip_prefix("gitdir: ")?);
        }
        let shared = self
            .read(own.join("commondir"))
            .map_or_else(|| own.clone(), |folder| own.join(folder));
        let head = self.read(own.join("HEAD"))?;
        let Some(branch) = head.strip_prefix("ref: ") else {
            return short(&head);
        };
        if self.watch(shared.join("reftable/tables.list")) {
            // This storage is binary (https://git-scm.com/docs/reftable), so git has to read it.
            self.watch(own.join("reftable/tables.list"));
            let answer = Command::new("git")
                .arg("--git-dir")
                .arg(&own)
                .args(["rev-parse", "HEAD"])
                .output()
                .ok()?;
            return short(String::from_utf8_lossy(&answer.stdout).trim());
        }
        if let Some(id) = self.read(shared.join(branch)) {
            return short(&id);
        }
        // The next commit creates the branch's file. A file that does not exist can't be watched, so watch what else a
        // commit changes.
        if !self.watch(own.join("logs/HEAD")) {
            self.watch(own.join("index"));
        }
        let packed = self.read(shared.join("packed-refs"))?;
        short(
            packed
                .lines()
                .filter_map(|line| line.split_once(' '))
                .find(|(_, name)| *name == branch)?
                .0,
        )
    }

    fn read(&mut self, file: PathBuf) -> Option<String> {
        let bytes = fs::read(&file).ok()?;
        self.watched.push(file);
        Some(String::from_utf8_lossy(&bytes).trim().to_owned())
    }

    fn watch(&mut self, file: PathBuf) -> bool {
        self.read(file).is_some()
    }
}

/// Abbreviates a commit's full id. Returns `None` for any other text.
fn short(id: &str) -> Option<String> {
    let is_id = matches!(id.len(), 40 | 64) && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_id.then(|| id[..DIGITS].to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0123456789abcdef0123456789abcdef01234567";

    /// Runs git without the developer's configuration and repository.
    fn git(folder: &Path, line: &str) -> String {
        let mut git = Command::new("git");
        git.env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .env("GIT_CONFIG_NOSYSTEM", "1");
        git.current_dir(folder)
            .args(["-c", "user.name=test", "-c", "user.email=test@example.com"]);
        let output = git.args(line.split(' ')).output().unwrap();
        assert!(
            output.status.success(),
            "{line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    /// A temporary folder. As a macro's dependency, `tempfile` would change the features of other macros' dependencies,
    /// and `cargo build` and `cargo test` would each compile sqlx.
    struct Folder(PathBuf);

    impl Folder {
        fn path(&self) -> &Path {
            &self.0
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    fn repository() -> Folder {
        let random = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ());
        let folder = Folder(std::env::temp_dir().join(format!("hookgate-commit-{random:x}")));
        fs::create_dir(folder.path()).unwrap();
        git(folder.path(), "init");
        git(folder.path(), "commit --allow-empty -m first");
        folder
    }

    fn head(folder: &Path) -> Option<String> {
        short(git(folder, "rev-parse HEAD").trim())
    }

    /// Checks that the commit is found, and that a watched file changes with the next one.
    fn follows(folder: &Path) {
        let found = commit(folder, "");
        assert!(
            found.commit.is_some() && found.commit == head(folder),
            "{found:?}"
        );
        let contents = || {
            found
                .watched
                .iter()
                .map(|file| fs::read(file).ok())
                .collect::<Vec<_>>()
        };
        let before = contents();
        git(folder, "commit --allow-empty -m next");
        assert_ne!(before, contents(), "{found:?}");
        assert_eq!(commit(folder, "").commit, head(folder));
    }

    #[test]
    fn a_branch_a_packed_branch_a_worktree_and_a_detached_head_are_followed() {
        let folder = repository();
        let folder = folder.path();
        follows(folder);
        git(folder, "pack-refs --all");
        follows(folder);
        git(folder, "worktree add -b other tree HEAD~1");
        follows(&folder.join("tree"));
        git(folder, "checkout --detach HEAD~1");
        follows(folder);
    }

    #[test]
    fn commit_comes_from_cargo_vcs_info_and_not_from_an_enclosing_repository() {
        let folder = repository();
        let package = folder.path().join("hookgate");
        fs::create_dir(&package).unwrap();
        assert_eq!(commit(&package, "").commit, None);
        let info = format!(
            "{{\n  \"git\": {{\n    \"sha1\": \"{ID}\"\n  }},\n  \"path_in_vcs\": \"\"\n}}"
        );
        fs::write(package.join(".cargo_vcs_info.json"), info).unwrap();
        assert_eq!(commit(&package, "").commit.as_deref(), Some(&ID[..DIGITS]));
    }

    #[test]
    fn git_archive_keeps_its_commit_inside_another_repository() {
        let (source, copy) = (repository(), repository());
        fs::write(source.path().join(".git-commit"), "$Format:%H$\n").unwrap();
        fs::write(
            source.path().join(".gitattributes"),
            "/.git-commit export-subst\n",
        )
        .unwrap();
        git(source.path(), "add .");
        follows(source.path());
        git(source.path(), "archive -o source.tar HEAD");
        let mut tar = Command::new("tar");
        assert!(
            tar.current_dir(copy.path())
                .arg("-xf")
                .arg(source.path().join("source.tar"))
                .status()
                .unwrap()
                .success()
        );
        assert_eq!(commit(copy.path(), "").commit, head(source.path()));
    }

    #[test]
    fn a_given_commit_overrides_the_repository_unless_it_is_blank() {
        let folder = repository();
        assert_eq!(
            commit(folder.path(), ID).commit.as_deref(),
            Some(&ID[..DIGITS])
        );
        assert_eq!(
            commit(folder.path(), "abc1234-patched\n").commit.as_deref(),
            Some("abc1234-patched")
        );
        assert_eq!(commit(folder.path(), " ").commit, head(folder.path()));
    }
}
