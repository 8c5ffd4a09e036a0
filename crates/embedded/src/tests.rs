//! Tests with shell scripts in place of the Postgres programs.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tokio::sync::{Mutex, MutexGuard};

use crate::{Embedded, EmbeddedError, Options, Restore};

pub(crate) const UNLOADABLE: &str = "#!/bin/sh\necho \"$0: error while loading shared libraries: libxml2.so.2: cannot open\" >&2\nexit 127\n";

pub(crate) fn prints_version(major: u32) -> String {
    format!("#!/bin/sh\necho 'postgres (PostgreSQL) {major}.1'\n")
}

pub(crate) fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

pub(crate) fn write_programs(bin: &Path, script: &str) {
    let missing: Vec<_> = bin
        .ancestors()
        .take_while(|folder| !folder.exists())
        .collect();
    fs::create_dir_all(bin).unwrap();
    for folder in missing {
        set_mode(folder, 0o755);
    }
    for name in ["postgres", "initdb", "pg_ctl", "pg_restore"] {
        fs::write(bin.join(name), script).unwrap();
        set_mode(&bin.join(name), 0o755);
    }
}

/// A temporary folder that the server's user can enter.
pub(crate) struct TestFolder {
    folder: tempfile::TempDir,
    _serial: MutexGuard<'static, ()>,
}

impl TestFolder {
    pub(crate) async fn new() -> Self {
        // If one test forks while another writes a script, executing that script can fail with "Text file busy".
        static SERIAL: Mutex<()> = Mutex::const_new(());
        let serial = SERIAL.lock().await;

        let folder = tempfile::tempdir().unwrap();
        set_mode(folder.path(), 0o755);
        Self {
            folder,
            _serial: serial,
        }
    }

    pub(crate) fn join(&self, path: &str) -> PathBuf {
        self.folder.path().canonicalize().unwrap().join(path)
    }

    /// Options that write only inside this folder, and download nothing.
    pub(crate) fn options(&self, data: &str) -> Options {
        Options {
            fetch: false,
            fallback: self.join("fallback"),
            cache: Some(self.join("cache/postgres")),
            ..Options::new(self.join(data))
        }
    }

    fn options_with_programs(&self, script: &str) -> Options {
        write_programs(&self.join("bin"), script);
        Options {
            pg_bin: Some(self.join("bin")),
            ..self.options("data")
        }
    }
}

#[track_caller]
pub(crate) fn assert_mentions(message: &impl ToString, expected: &str) {
    let message = message.to_string();
    assert!(
        message.contains(expected),
        "{expected:?} is missing from: {message}"
    );
}

#[track_caller]
pub(crate) fn assert_explains_missing_library(error: &EmbeddedError) {
    assert_mentions(error, "error while loading shared libraries: libxml2.so.2");
    assert_mentions(error, "`apt-get install libxml2`");
}

#[tokio::test]
async fn a_missing_library_is_explained_for_new_and_existing_clusters() {
    let folder = TestFolder::new().await;
    let options = folder.options_with_programs(UNLOADABLE);

    let error = Embedded::start(&options).await.unwrap_err();
    assert!(matches!(error, EmbeddedError::NoServer { .. }), "{error}");
    assert_explains_missing_library(&error);

    fs::create_dir(folder.join("data/postgres")).unwrap();
    fs::write(folder.join("data/postgres/PG_VERSION"), "99").unwrap();
    assert_explains_missing_library(&Embedded::start(&options).await.unwrap_err());
    assert_explains_missing_library(&Embedded::start_existing(&options).await.unwrap_err());

    // A backup also tries the programs that last ran the cluster.
    let last_command = format!("{} \"-D\"", folder.join("bin/postgres").display());
    fs::write(folder.join("data/postgres/postmaster.opts"), last_command).unwrap();
    assert_explains_missing_library(
        &Embedded::start_existing(&folder.options("data"))
            .await
            .unwrap_err(),
    );
}

#[tokio::test]
async fn a_library_that_only_initdb_needs_is_explained() {
    let folder = TestFolder::new().await;
    let options = folder.options_with_programs(&prints_version(17));
    fs::write(folder.join("bin/initdb"), UNLOADABLE).unwrap();

    assert_explains_missing_library(&Embedded::start(&options).await.unwrap_err());
}

#[tokio::test]
async fn a_library_that_pg_restore_needs_is_not_blamed_on_the_backup() {
    let folder = TestFolder::new().await;
    let options = folder.options_with_programs(&prints_version(17));
    fs::write(folder.join("bin/pg_restore"), UNLOADABLE).unwrap();
    fs::write(folder.join("backup"), "PGDMP and the rest").unwrap();

    let error = Restore::begin(&options, &folder.join("backup"), false)
        .await
        .unwrap_err();
    assert!(matches!(error, EmbeddedError::Program { .. }), "{error}");
    assert_explains_missing_library(&error);
}

#[tokio::test]
async fn other_server_startup_failures_are_explained() {
    let folder = TestFolder::new().await;
    let cases = [
        (
            "#!/missing/loader\n",
            0o755,
            "loader or interpreter is missing",
        ),
        ("#!/bin/sh\n", 0o644, "needs execute permission"),
        ("#!/bin/sh\nkill -KILL $$\n", 0o755, "SIGKILL"),
        ("#!/bin/sh\necho something else\n", 0o755, "something else"),
    ];
    for (script, mode, expected) in cases {
        let options = folder.options_with_programs(script);
        set_mode(&folder.join("bin/postgres"), mode);

        assert_mentions(&Embedded::start(&options).await.unwrap_err(), expected);
    }
}
