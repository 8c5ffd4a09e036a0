//! Forwards to a local command. `command/configuration.rs` has what `check` says.

mod configuration;

use std::collections::BTreeMap;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};

use super::fixture::{DestinationFixture, forward};
use super::{Fault, Received, SECRET, Server};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, gateway_builder, toml};
use crate::support::postgres::{TestDatabase, database};
use crate::support::work::{attempts, dead_reasons, last_error, number, numbered_attempts};

super::conformance::conformance!(Script; without proxies);

/// Stores its variables and its input in a new folder, and lists that in `log`.
const STORE: &str = "run=$(mktemp -d ./run-XXXXXX); env >$run/env; cat >$run/body; echo $run >>log";

/// A folder with the program `program`, which is a link to one of its versions.
struct Script {
    folder: TempDir,
    fault: Fault,
}

fn executable(file: &Path, text: &str) {
    std::fs::write(file, text).unwrap();
    std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o755)).unwrap();
}

impl Script {
    fn from_text(text: &str, fault: Fault) -> Self {
        let script = Self {
            folder: tempfile::tempdir().unwrap(),
            fault,
        };
        executable(&script.file("first"), text);
        executable(&script.file("mended"), &format!("#!/bin/sh\n{STORE}"));
        symlink("first", script.file("program")).unwrap();
        script
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    /// Waits until the script has written this file.
    async fn wrote(&self, name: &str) {
        eventually(name, true, async || self.read(name).ends_with('\n')).await;
    }

    /// Whether the process whose id is in this file runs. Collecting an orphan is up to the system's first process.
    fn runs(&self, name: &str) -> bool {
        let pid = self.read(name).trim().parse::<u32>().unwrap();
        std::fs::read_to_string(format!("/proc/{pid}/stat"))
            .is_ok_and(|stat| !stat.contains(") Z "))
    }
}

impl Server for Script {
    const UNREACHABLE: &str = "not started: ";
    const DEDUPLICATES: bool = false;
    const HAS_CASE: bool = false;
    const KEY_TTL: Duration = Duration::from_secs(24 * 3600);
    const REFUSAL: Option<i32> = None;

    async fn with(fault: Fault) -> Option<Self> {
        let text = match fault {
            Fault::None => format!("#!/bin/sh\n{STORE}"),
            Fault::Unreachable => "\0a program for another system".to_owned(),
            Fault::Refusing => "#!/bin/sh\necho \"$TOKEN is wrong\" >&2; exit 1".to_owned(),
            Fault::LosesAnswer => format!("#!/bin/sh\n{STORE}; kill -s KILL $$"),
        };
        Some(Self::from_text(&text, fault))
    }

    async fn recover(&mut self) {
        symlink("mended", self.file("next")).unwrap();
        std::fs::rename(self.file("next"), self.file("program")).unwrap();
    }

    fn settings(&self) -> String {
        let breaker = if self.fault == Fault::Unreachable {
            "breaker = true"
        } else {
            ""
        };
        let (program, folder) = (self.file("program"), self.folder.path());
        format!(
            "command = [{program:?}, 'a b']\ncommand_dir = {folder:?}\ncommand_env.TOKEN.env = 'GIVEN'\n{breaker}"
        )
    }

    fn variables(&self) -> Vec<(String, String)> {
        [
            ("GIVEN", SECRET),
            ("HOME", "/home/of-the-gateway"),
            ("OTHER", "x"),
        ]
        .map(|(a, b)| (a.to_owned(), b.to_owned()))
        .to_vec()
    }

    async fn received(&self) -> Vec<Received> {
        let header = |line: &str| {
            let (name, value) = line
                .split_once('=')
                .filter(|(name, _)| name.starts_with("HOOKGATE_"))?;
            Some((
                name.trim_start_matches("HOOKGATE_HEADER_")
                    .to_lowercase()
                    .replace('_', "-"),
                value.to_owned(),
            ))
        };
        let received = |run: &str| Received {
            headers: self
                .read(&format!("{run}/env"))
                .lines()
                .filter_map(header)
                .collect(),
            body: std::fs::read(self.file(run).join("body")).unwrap(),
        };
        self.read("log").lines().map(received).collect()
    }
}

/// Starts a gateway whose forward runs these lines of shell, and does not retry by itself.
async fn running(lines: &str, more: &str) -> DestinationFixture<Script> {
    let script = Script::from_text(&format!("#!/bin/sh\n{lines}"), Fault::None);
    let forward = forward(
        &script,
        "app",
        "*",
        &format!("retry = ['1h', '1h']\n{more}"),
    );
    DestinationFixture::with_forwards(script, database().await, &forward).await
}

async fn output(fixture: &DestinationFixture<Script>) -> String {
    let last = "select coalesce(output, '') from hookgate.attempts order by ended_at desc limit 1";
    sqlx::query_scalar(last)
        .fetch_one(&fixture.pool)
        .await
        .unwrap()
}

#[tokio::test]
async fn a_program_gets_its_arguments_and_only_its_own_variables() {
    let script = "transform = 'event => ({ args: [event.body.ref] })'";
    let fixture = running("env >env; printf '%s|' \"$@\" >args", script).await;
    let event = Signed::github("evt_1", "push", r#"{"ref":"$(touch made); *"}"#);
    fixture
        .post(
            &event
                .with("proxy", "http://theirs")
                .with("ld-preload", "theirs.so"),
        )
        .await;
    fixture.settle().await;
    assert_eq!(fixture.server.read("args"), "a b|$(touch made); *|");
    let env = fixture.server.read("env");
    let env: BTreeMap<&str, &str> = env
        .lines()
        .filter_map(|line| line.split_once('='))
        .collect();
    let is_foreign =
        |name: &&str| !name.starts_with("HOOKGATE_") && !["PWD", "SHLVL", "_"].contains(name);
    assert_eq!(
        env.keys().copied().filter(is_foreign).collect::<Vec<_>>(),
        ["HOME", "PATH", "TOKEN"]
    );
    let names = [
        "HOME",
        "TOKEN",
        "HOOKGATE_EVENT_ID",
        "HOOKGATE_HEADER_PROXY",
        "HOOKGATE_TENANT",
    ];
    assert_eq!(
        names.map(|name| env[name]),
        ["/home/of-the-gateway", SECRET, "evt_1", "http://theirs", ""]
    );
    let object = [
        "HOOKGATE_OBJECT_TYPE",
        "HOOKGATE_OBJECT_ID",
        "HOOKGATE_OBJECT_ACCOUNT",
    ]
    .map(|name| env[name]);
    assert_eq!(object, ["ref", "$(touch%20made);%20*", ""]);
    fixture.gateway.shutdown().await;
}

#[tokio::test]
async fn neither_a_large_body_nor_much_output_blocks_a_program() {
    let lines = "[ $HOOKGATE_EVENT_ID = unread ] && exit\n\
                 head -c 300000 /dev/zero | tr '\\0' x; head -c 300000 /dev/zero | tr '\\0' y >&2; wc -c >size";
    let fixture = running(lines, "").await;
    let body = format!("\"{}\"", "z".repeat(400_000));
    for id in ["unread", "read"] {
        fixture
            .post(&Signed::github(id, "push", format!("{{\"{id}\":{body}}}")))
            .await;
        fixture.settle().await;
    }
    assert_eq!(attempts(&fixture.pool).await, vec![(1, "ok".to_owned()); 2]);
    assert_eq!(fixture.server.read("size").trim(), "400011");
    let output = output(&fixture).await;
    assert!(output.len() < 20_000 && output.contains("left out") && output.contains("yyy"));
    fixture.gateway.shutdown().await;
}

#[tokio::test]
async fn a_programs_error_hides_secrets_and_only_permanent_exits_end_the_job() {
    let lines = "echo \"with $TOKEN\"; printf 'first\\nno luck with %s\\n\\n' $TOKEN >&2; exit $(cat status)";
    let mut fixture = running(lines, "permanent_exits = [65]").await;
    std::fs::write(fixture.server.file("status"), "3").unwrap();
    let id = fixture.send("evt_1").await;
    assert_eq!(fixture.first_attempt().await, ("failed".to_owned(), None));
    let error = last_error(&fixture.pool).await;
    assert!(
        error.ends_with("program` exited with status 3: no luck with ***"),
        "{error}"
    );
    let output = output(&fixture).await;
    assert_eq!(output.matches("with ***\n").count(), 2, "{output}");

    std::fs::write(fixture.server.file("status"), "65").unwrap();
    fixture.settle().await;
    assert_eq!(
        attempts(&fixture.pool).await,
        numbered_attempts(&["failed", "permanent"])
    );
    let sent = client()
        .get(fixture.api(&format!("deliveries/{id}/sent")))
        .send()
        .await
        .unwrap()
        .text()
        .await
        .unwrap();
    assert!(
        sent.contains("passed the original on") && !sent.contains("Nothing was sent"),
        "{sent}"
    );

    // A deploy has removed the program for a moment.
    std::fs::remove_file(fixture.server.file("program")).unwrap();
    fixture.send("evt_2").await;
    eventually("it is missed", true, async || {
        last_error(&fixture.pool).await.contains("No such file")
    })
    .await;
    fixture.recover().await;
    assert_eq!(
        (
            fixture.server.received().await.len(),
            dead_reasons(&fixture.pool).await.len()
        ),
        (1, 1)
    );
    fixture.gateway.shutdown().await;
}

#[tokio::test]
async fn a_timeout_kills_the_process_group_and_warns_that_the_work_may_be_done() {
    let lines =
        "trap 'echo cleaned up; exit 0' TERM; sleep 600 >/dev/null 2>&1 & echo $! >child; wait";
    let fixture = running(lines, "timeout = '2s'").await;
    fixture.send("evt_1").await;
    assert_eq!(fixture.first_attempt().await, ("timeout".to_owned(), None));
    let error = last_error(&fixture.pool).await;
    assert!(
        error.contains("may have done") && error.contains("raise `forward.app.timeout`"),
        "{error}"
    );
    // On a very busy machine, the time may be over before the script has begun.
    if !fixture.server.read("child").is_empty() {
        assert!(!fixture.server.runs("child") && output(&fixture).await.contains("cleaned up"));
    }
    fixture.gateway.shutdown().await;
}

#[tokio::test]
async fn background_processes_are_killed_after_a_success_and_runs_do_not_overlap() {
    let lines = "mkdir busy || exit\n\
                 [ $HOOKGATE_EVENT_ID = evt_0 ] && { sleep 600 & echo $! >child; }\n\
                 cat >/dev/null; rmdir busy";
    let fixture = running(lines, "[handler_defaults]\nconcurrency = 50").await;
    assert!(fixture.settings.to_toml().contains("concurrency = 1\n"));
    for n in 0..4 {
        fixture.send(&format!("evt_{n}")).await;
    }
    fixture.settle().await;
    assert_eq!(attempts(&fixture.pool).await, vec![(1, "ok".to_owned()); 4]);
    assert!(!fixture.server.runs("child"));
    let told = "select count(*) from hookgate.attempts where output like '%ended the background processes%'";
    assert!(number(&fixture.pool, told).await >= 1);
    fixture.gateway.shutdown().await;
}

#[tokio::test]
async fn the_caller_of_a_command_gets_what_the_program_printed() {
    let token = "token-of-the-bot-01";
    let more = format!(
        "hold = true\n[source.pay]\nprovider = 'api'\nsecrets = [{{ name = 'bot', literal = '{token}' }}]"
    );
    let fixture = running("echo working >&2; cat", &more).await;
    let to = format!("http://{}/in/pay", fixture.gateway.ingest_addr().unwrap());
    let request = client()
        .post(to)
        .bearer_auth(token)
        .header("idempotency-key", "k")
        .header("prefer", "wait=25");
    let answer = request
        .json(&json!({ "refund": 7 }))
        .send()
        .await
        .unwrap()
        .text()
        .await
        .unwrap();
    assert!(
        answer.contains(r#""refund":7"#) && !answer.contains("working"),
        "{answer}"
    );
    fixture.gateway.shutdown().await;
}

/// It prints while it cleans up, which must not kill it although nobody reads that any more.
const ENDLESS: &str =
    "trap 'echo stopping; echo >cleaned; exit 1' TERM; sleep 600 & echo $! >child; wait";
/// A program gets its input only once the watchdog knows its group. A gateway that is killed sooner leaves it running.
const WATCHED: &str = "cat >/dev/null";

#[tokio::test]
async fn a_shutdown_ends_the_process_group_and_keeps_its_output() {
    let script = Script::from_text(&format!("#!/bin/sh\n{ENDLESS}"), Fault::None);
    let (database, forward) = (database().await, forward(&script, "app", "*", ""));
    let text =
        toml(&database, &forward).replace("shutdown_grace = \"5s\"", "shutdown_grace = \"100ms\"");
    let variables = script.variables().into_iter().collect();
    let settings =
        hookgate::config::Settings::from_toml(&text, &variables, hookgate::config::Mode::Dev)
            .unwrap();
    let gateway = gateway_builder().settings(settings).start().await.unwrap();
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send_with_retries(gateway.ingest_addr().unwrap())
        .await;
    script.wrote("child").await;
    gateway.shutdown().await;
    assert!(!script.runs("child"));
    let pool = database.pool().await;
    assert_eq!(attempts(&pool).await, numbered_attempts(&["lost"]));
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.attempts where output like '%stopping%'"
        )
        .await,
        1
    );
}

#[tokio::test]
async fn a_cancellation_ends_the_process_group_and_keeps_its_output() {
    let cancel = async |order: &str| {
        let fixture = running(ENDLESS, &format!("order = '{order}'")).await;
        let request = json!({ "delivery": fixture.send("evt_1").await, "running": true });
        fixture.server.wrote("child").await;
        client()
            .post(fixture.api("jobs/cancel"))
            .json(&request)
            .send()
            .await
            .unwrap()
            .error_for_status()
            .unwrap();
        eventually("its output is kept", true, async || {
            output(&fixture).await.contains("stopping")
        })
        .await;
        assert!(!fixture.server.runs("child"));
        assert_eq!(
            attempts(&fixture.pool).await,
            numbered_attempts(&["cancelled"])
        );
        fixture.gateway.shutdown().await;
    };
    tokio::join!(cancel("none"), cancel("lane"));
}

/// Starts the gateway's program in another folder than the script's, and returns it while the script runs.
async fn program_running(
    script: &Script,
    database: &TestDatabase,
    event: &str,
) -> tokio::process::Child {
    let forward = "[[forward]]\nname = 'app'\nfrom = '*'\ncommand = ['./program']";
    let text =
        toml(database, forward).replace("shutdown_grace = \"5s\"", "shutdown_grace = \"100ms\"");
    std::fs::write(script.file("hookgate.toml"), text).unwrap();
    let mut gateway = tokio::process::Command::new(crate::support::built::hookgate());
    gateway
        .arg("dev")
        .arg("--config")
        .arg(script.file("hookgate.toml"))
        .current_dir("/")
        .env_clear();
    let mut gateway = gateway
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(gateway.stdout.take().unwrap()).lines();
    let line = lines
        .next_line()
        .await
        .unwrap()
        .expect("the gateway starts");
    Signed::stripe_event(event, "a.b", event)
        .send_with_retries(line.split('/').nth(2).unwrap().parse().unwrap())
        .await;
    tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
    script.wrote("child").await;
    gateway
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn the_process_group_ends_when_the_gateway_is_killed() {
    let (script, database) = (
        Script::from_text(&format!("#!/bin/sh\n{WATCHED}; {ENDLESS}"), Fault::None),
        database().await,
    );
    program_running(&script, &database, "evt_1")
        .await
        .kill()
        .await
        .unwrap();
    script.wrote("cleaned").await;
    eventually("the child has ended", false, async || script.runs("child")).await;
}

#[tokio::test]
async fn a_program_that_outlasts_the_gateway_gets_one_sigterm_and_then_sigkill() {
    let lines = "#!/bin/sh\ntrap 'echo TERM >>signals' TERM; echo $$ >child\n\
                 for _ in 1 2 3; do sleep 600 & wait; done";
    let (script, database) = (Script::from_text(lines, Fault::None), database().await);
    let mut gateway = program_running(&script, &database, "evt_1").await;
    kill_process(
        Pid::from_raw(gateway.id().unwrap().try_into().unwrap()).unwrap(),
        Signal::TERM,
    )
    .unwrap();
    gateway.wait().await.unwrap();
    eventually("the program has ended", false, async || {
        script.runs("child")
    })
    .await;
    assert_eq!(script.read("signals"), "TERM\n");
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_program_does_not_start_until_a_killed_gateways_run_has_ended() {
    let lines = "[ $HOOKGATE_EVENT_ID = evt_2 ] && { echo second >>order; exit; }\n\
                 trap 'sleep 1; echo first >>order; exit 1' TERM; sleep 600 & echo $! >child; wait";
    let lines = format!("#!/bin/sh\n{WATCHED}; {lines}");
    // With a database of its own, the next gateway never takes over the first job.
    let (script, first, second) = (
        Script::from_text(&lines, Fault::None),
        database().await,
        database().await,
    );
    program_running(&script, &first, "evt_1")
        .await
        .kill()
        .await
        .unwrap();
    let mut next = program_running(&script, &second, "evt_2").await;
    eventually("the next has run", true, async || {
        script.read("order").contains("second")
    })
    .await;
    assert!(script.read("order").starts_with("first\n"));
    next.kill().await.unwrap();
}

#[tokio::test]
async fn a_scripts_header_of_several_lines_becomes_a_variable_or_is_refused_for_its_size() {
    let script = r"transform = 'e => ({ headers: { a_Message: e.id == `evt_1` ? `Fix\n\nit` : `\n`.repeat(20000) } })'";
    let fixture = DestinationFixture::<Script>::with(Fault::None, script)
        .await
        .unwrap();
    fixture.send("evt_1").await;
    fixture.settle().await;
    let variables = fixture
        .server
        .read(&format!("{}/env", fixture.server.read("log").trim()));
    assert!(
        variables.contains("HOOKGATE_HEADER_A_MESSAGE=Fix\n\nit\n"),
        "{variables}"
    );
    fixture.send("evt_2").await;
    fixture.settle().await;
    assert!(
        last_error(&fixture.pool)
            .await
            .contains("`a_message` can't be a variable")
    );
    fixture.gateway.shutdown().await;
}
