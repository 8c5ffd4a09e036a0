//! Tests that `git add .` takes none of the secrets and payloads that hookgate writes into a project.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::{code, err, folder, hookgate, out, run};
use crate::support::postgres::{Watchdog, fresh_folder};

fn git(folder: &Path, line: &str) -> String {
    let mut git = Command::new("git");
    git.current_dir(folder)
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .args(line.split(' '));
    let done = git.output().expect("git runs");
    assert!(done.status.success(), "{}", err(&done));
    out(&done)
}

/// What `git add .` would take.
fn staged(folder: &Path) -> Vec<String> {
    git(folder, "init");
    git(folder, "ls-files --others --exclude-standard")
        .lines()
        .map(str::to_owned)
        .collect()
}

#[test]
#[ignore = "system: starts or restores a Postgres of its own"]
fn neither_the_secret_nor_the_database_nor_the_intake_log_nor_a_backup_is_staged() {
    let folder = fresh_folder();
    let _watchdog = Watchdog::over(&folder);
    fs::set_permissions(&folder, fs::Permissions::from_mode(0o755)).unwrap();
    assert_eq!(code(&run(&folder, "init github")), 0);
    // The second log shares its folder with the project.
    for (name, intake) in [("one", "hookgate-intake"), ("two", ".")] {
        let mut dev = hookgate(&folder);
        dev.args(["dev", "--env-file", ".env"])
            .env("HOOKGATE__INTAKE__LOG", "local");
        dev.env("HOOKGATE__INTAKE__FOLDER", intake);
        dev.envs(
            ["INGEST", "OPERATOR"].map(|port| (format!("HOOKGATE__SERVER__{port}"), "127.0.0.1:0")),
        );
        let mut dev = dev
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut said = BufReader::new(dev.stdout.take().unwrap()).lines();
        assert!(said.any(|line| line.unwrap().starts_with("ingest")));
        let saved = run(&folder, &format!("backup {name}[1].dump"));
        kill_process(Pid::from_child(&dev), Signal::TERM).unwrap();
        dev.wait().unwrap();
        assert_eq!(code(&saved), 0, "{}", err(&saved));
    }
    for written in [
        "hookgate-data/postgres",
        "hookgate-intake/intake.redb",
        "intake.redb",
        "two[1].dump",
    ] {
        assert!(folder.join(written).exists(), "{written}");
    }
    fs::write(folder.join("app.mjs"), "").unwrap();
    assert_eq!(staged(&folder), [".gitignore", "app.mjs", "hookgate.toml"]);
}

#[test]
fn an_existing_gitignore_gets_one_line_in_its_own_style() {
    for is_repository in [false, true] {
        for (before, after) in [
            ("dist", "dist\n/.env\n"),
            ("a\r\ndist", "a\r\ndist\r\n/.env\r\n"),
            (".env\r\n", ".env\r\n"),
            (".env.local\n# .env\n", ".env.local\n# .env\n/.env\n"),
            (".env\n!.e*\n", ".env\n!.e*\n/.env\n"),
        ] {
            let folder = folder();
            if is_repository {
                git(folder.path(), "init");
            }
            fs::write(folder.path().join(".gitignore"), before).unwrap();
            for line in ["init github", "init stripe"] {
                let mut init = hookgate(folder.path());
                init.env("GIT_CONFIG_GLOBAL", "/dev/null")
                    .env("XDG_CONFIG_HOME", folder.path());
                assert_eq!(code(&init.args(line.split(' ')).output().unwrap()), 0);
            }
            assert_eq!(
                fs::read_to_string(folder.path().join(".gitignore")).unwrap(),
                after
            );
            assert_eq!(staged(folder.path()), [".gitignore", "hookgate.toml"]);
        }
    }
}

#[test]
fn init_says_so_if_git_tracks_the_env_file_already() {
    let folder = folder();
    fs::write(folder.path().join("settings"), "A=1\n").unwrap();
    git(folder.path(), "init");
    git(folder.path(), "add settings");
    let said = out(&run(folder.path(), "init github --env-file settings"));
    assert!(said.contains("git tracks settings"), "{said}");
}
