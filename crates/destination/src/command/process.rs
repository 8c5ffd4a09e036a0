//! Starts a program in a process group of its own, and sees to it that the group ends, whatever becomes of the attempt
//! or of the gateway.

use std::io::{self, PipeReader};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitOptions, kill_process_group, test_kill_process_group, waitpgid,
};
use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

/// The time between TERM and KILL.
pub(super) const GRACE: Duration = Duration::from_secs(5);
/// How long killed processes may take to go. One that waits for a disk may take for ever.
pub(super) const KILL_WAIT: Duration = Duration::from_secs(1);
/// Nothing tells a process that a group has become empty.
pub(super) const POLL: Duration = Duration::from_millis(20);

/// It lacks the gateway's name, so that it outlives a signal to all processes that have that in their arguments.
pub(super) const WATCHDOG_NAME: &str = "command-watchdog";

/// Reads the id of a group. If its input then closes without an empty line, as it does when the gateway exits or is
/// killed, it ends that group. Any other line says that the group has had its TERM. `$1` is [`GRACE`] in seconds.
/// It lives as long as the group, and its other arguments are for `orphans.rs`.
const WATCHDOG: &str = r#"
    trap '' HUP INT TERM
    read -r group || exit
    signal=TERM
    while read -r line; do
        [ -n "$line" ] || exit
        signal=0
    done
    kill -s "$signal" -- "-$group" || exit
    kill -s CONT -- "-$group"
    left=$1
    while [ "$left" -gt 0 ]; do
        sleep 1
        kill -s 0 -- "-$group" || exit
        left=$((left - 1))
    done
    kill -s KILL -- "-$group" && sleep 1
"#;

/// A program that runs. If this is dropped, its group is ended in the background.
pub(super) struct Process(Option<Group>);

pub(super) struct Pipes {
    pub(super) input: ChildStdin,
    pub(super) output: Receiver,
    pub(super) errors: Receiver,
}

struct Group {
    id: Pid,
    leader: Child,
    /// `None` where there is no `/bin/sh`, as in the container image. The end of a container ends all its processes.
    watchdog: Option<Child>,
    is_terminated: bool,
    is_settled: bool,
    /// Keeps the next run from starting beside one that is still being ended.
    _turn: OwnedSemaphorePermit,
}

impl Process {
    pub(super) async fn start(
        mut command: Command,
        turn: OwnedSemaphorePermit,
        watchdog_tag: &str,
    ) -> io::Result<(Self, Pipes)> {
        let ((output, stdout), (errors, stderr)) = (io::pipe()?, io::pipe()?);
        let watchdog = watchdog(output.try_clone()?, errors.try_clone()?, watchdog_tag).ok();
        let (output, errors) = (
            Receiver::from_owned_fd(output.into())?,
            Receiver::from_owned_fd(errors.into())?,
        );
        let mut leader = command
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(stdout)
            .stderr(stderr)
            .spawn()?;

        // It holds the ends that the program writes to, and would keep the pipes open.
        drop(command);
        let id = leader
            .id()
            .and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let (id, input) = id
            .zip(leader.stdin.take())
            .ok_or_else(|| io::Error::other("it has no id or no input"))?;
        let mut group = Group {
            id,
            leader,
            watchdog,
            is_terminated: false,
            is_settled: false,
            _turn: turn,
        };
        group
            .notify_watchdog(&format!("{}\n", id.as_raw_nonzero()))
            .await;
        Ok((
            Self(Some(group)),
            Pipes {
                input,
                output,
                errors,
            },
        ))
    }

    /// Waits for the program itself, and not for what it has started.
    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.0
            .as_mut()
            .ok_or(io::ErrorKind::NotFound)?
            .leader
            .wait()
            .await
    }

    /// Ends all that is left of the group.
    pub(super) async fn end(mut self) {
        if let Some(group) = &mut self.0 {
            group.terminate();
            group.finish().await;
        }
    }

    /// Lets what the program has left in the background run on.
    pub(super) async fn release(mut self) {
        if let Some(group) = &mut self.0 {
            group.settle().await;
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let Some(mut group) = self.0.take().filter(|group| !group.is_settled) else {
            return;
        };
        group.terminate();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { group.finish().await });
        }
    }
}

impl Group {
    /// An error means that the group is empty, or that its processes are another user's by now.
    fn signal(&self, signal: Signal) {
        let _ = kill_process_group(self.id, signal);
        // A program that asked the terminal for a password is stopped, and would not act on TERM.
        let _ = kill_process_group(self.id, Signal::CONT);
    }

    /// Sends TERM only once: a second one would end the commands by which a script cleans up.
    fn terminate(&mut self) {
        if std::mem::replace(&mut self.is_terminated, true) {
            return;
        }
        self.signal(Signal::TERM);
        if let Some(input) = self
            .watchdog
            .as_ref()
            .and_then(|watchdog| watchdog.stdin.as_ref())
        {
            // The runtime may be ending, so this does without it. The pipe has room.
            let _ = rustix::io::write(input, b"terminated\n");
        }
    }

    /// Waits for the effect of TERM, and kills what outlasts it.
    async fn finish(&mut self) {
        if timeout(GRACE, self.emptied()).await.is_err() {
            self.signal(Signal::KILL);
            let _ = timeout(KILL_WAIT, self.emptied()).await;
        }
        self.settle().await;
    }

    async fn emptied(&mut self) {
        let _ = self.leader.wait().await;
        loop {
            // As a container's first process, the gateway becomes the parent of orphans, and must collect them.
            while let Ok(Some(_)) = waitpgid(self.id, WaitOptions::NOHANG) {}
            if test_kill_process_group(self.id).is_err() {
                return;
            }
            sleep(POLL).await;
        }
    }

    async fn settle(&mut self) {
        self.is_settled = true;
        self.notify_watchdog("\n").await;
        if let Some(watchdog) = &mut self.watchdog {
            let _ = timeout(KILL_WAIT, watchdog.wait()).await;
        }
    }

    async fn notify_watchdog(&mut self, line: &str) {
        let Some(input) = self
            .watchdog
            .as_mut()
            .and_then(|watchdog| watchdog.stdin.as_mut())
        else {
            return;
        };
        if input.write_all(line.as_bytes()).await.is_err() {
            self.watchdog = None;
        }
    }
}

/// The runtime is ending. The watchdog goes on from here, if there is one.
impl Drop for Group {
    fn drop(&mut self) {
        if !self.is_settled && self.watchdog.is_none() {
            self.signal(Signal::KILL);
        }
    }
}

/// It has a group of its own, so that a signal to the gateway's group does not end it too. It holds the program's pipes
/// open, or else the first line that a script prints while it cleans up would kill it with SIGPIPE.
fn watchdog(output: PipeReader, errors: PipeReader, watchdog_tag: &str) -> io::Result<Child> {
    let mut shell = Command::new("/bin/sh");
    shell
        .args(["-c", WATCHDOG, WATCHDOG_NAME])
        .arg(GRACE.as_secs().to_string());
    shell.arg(watchdog_tag).arg(std::process::id().to_string());
    shell.env_clear().current_dir("/").process_group(0);
    shell
        .stdin(Stdio::piped())
        .stdout(output)
        .stderr(errors)
        .spawn()
}
