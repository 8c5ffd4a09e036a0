//! One run of a forward's program, from its start to the verdict.

use std::io;
use std::pin::pin;
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use hookgate_config::{ForwardSettings, Program, Reference, show_duration};
use hookgate_deliver::handler::Interruption;
use hookgate_net::masking::MaskedSecrets;
use hookgate_net::{BoxError, Dialer, Failure, Refusal, Retry};
use hookgate_store::sql::queue::dead;
use tokio::io::AsyncWriteExt;
use tokio::process::{ChildStdin, Command};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{timeout, timeout_at};

use super::output::{self, Stream};
use super::process::{GRACE, KILL_WAIT, Pipes, Process};
use super::{orphans, variables};
use crate::{Accepted, Destination, Message};

/// How long output may still come after the program has ended, as from a `tee` that it started.
const LINGER: Duration = Duration::from_secs(1);

struct Runner {
    forward: Arc<ForwardSettings>,
    program: Program,
    secrets: MaskedSecrets,
    turns: Arc<Semaphore>,
    /// Whether a run has waited for the programs of an earlier gateway.
    has_waited: AtomicBool,
}

pub(crate) fn open(
    forward: &Arc<ForwardSettings>,
    _: &Arc<Dialer>,
) -> Result<Box<dyn Destination>, BoxError> {
    let program = forward
        .command
        .clone()
        .ok_or("`command` is missing: write it in the configuration file")?;
    let secrets = forward
        .command_env
        .entries()
        .filter(|(.., reference)| **reference != Reference::Literal);

    // A key of several lines may be printed line by line.
    let secrets = secrets.flat_map(|(_, secret, _)| secret.lines().map(str::trim).chain([secret]));
    Ok(Box::new(Runner {
        forward: Arc::clone(forward),
        program,
        secrets: MaskedSecrets::new(secrets.map(Into::into).collect()),
        turns: Arc::new(Semaphore::new(
            forward.policy.concurrency.min(Semaphore::MAX_PERMITS),
        )),
        has_waited: AtomicBool::default(),
    }))
}

#[async_trait]
impl Destination for Runner {
    async fn send(&self, message: Message<'_>) -> Result<Accepted, Failure> {
        let (
            mut process,
            Pipes {
                input,
                output,
                errors,
            },
        ) = self.start(&message).await?;
        let for_answer = if message.wants_answer {
            output::RESPONSE_BUFFER_BYTES
        } else {
            0
        };

        let mut stdout = Stream::new(&self.secrets, message.printed, for_answer);
        let mut stderr = Stream::new(&self.secrets, message.printed, output::STDERR_TAIL_BYTES);
        let mut left_processes = false;
        let ended = {
            let reading = async { tokio::join!(stdout.read(output), stderr.read(errors)) };
            let mut reading = pin!(futures_util::future::maybe_done(reading));

            // The input stays open until the group has ended, so that no program takes a part of the body for the whole.
            let mut feeding = pin!(feed(input, &message.body));
            let waiting = with_background(unless_cut_short(&message, process.wait()), &mut feeding);
            let ended = with_background(waiting, &mut reading).await;
            let succeeded = matches!(&ended, Ok(Ok(status)) if status.success());
            if succeeded && timeout(LINGER, &mut reading).await.is_ok() {
                process.release().await;
            } else {
                left_processes = succeeded;
                with_background(process.end(), &mut reading).await;
                // A process that has left the group may keep the pipes open for ever.
                let _ = timeout(LINGER, &mut reading).await;
            }
            ended
        };

        let (stdout, stderr) = (stdout.finish(), stderr.finish());
        if left_processes {
            message.printed.push(
                b"\n[hookgate ended the background processes that still had this output open. To keep one, redirect \
                  its output.]\n",
            );
        }

        // By this, `store/sql/queue/dead.rs` knows that it was a program which was cut off, also if it printed nothing.
        match &ended {
            _ if message.printed.text().is_some() => {}
            Err(CutShort::Deadline) => message
                .printed
                .push(b"[hookgate stopped it at its timeout.]\n"),
            Ok(Ok(status)) if status.code().is_none() => {
                message.printed.push(b"[A signal ended it.]\n")
            }
            _ => {}
        }

        match ended {
            Ok(Ok(status)) if status.success() => Ok(Accepted {
                answer: message
                    .wants_answer
                    .then(|| output::answer(stdout))
                    .flatten(),
                ..Accepted::PLAIN
            }),
            Ok(Ok(status)) => {
                message.printed.set_exit(status);
                Err(self.failure(status, &stderr))
            }
            Ok(Err(error)) => Err(Failure::Unanswered(format!(
                "how {} ended is unknown: {error}",
                self.program
            ))),
            Err(CutShort::Interrupted) => {
                Err(Failure::Unanswered(format!("{} was stopped", self.program)))
            }
            Err(CutShort::Deadline) => Err(Failure::TimedOut(format!(
                "{} was stopped after {}, and may have done some or all of its work: if it needs longer, raise \
                 `forward.{}.timeout`",
                self.program,
                show_duration(self.forward.policy.timeout),
                self.forward.name
            ))),
        }
    }

    fn overtime(&self) -> Duration {
        // The last second is for a busy machine.
        GRACE + 2 * KILL_WAIT + 2 * LINGER + Duration::from_secs(1)
    }
}

impl Runner {
    async fn start(&self, message: &Message<'_>) -> Result<(Process, Pipes), Failure> {
        let not_started = |why: String| Failure::Unreachable(format!("not started: {why}"));
        let variables = variables::from_message(message).map_err(Failure::Unsendable)?;
        let more = message.route.args.as_deref().unwrap_or_default();
        if more.iter().any(|argument| argument.contains('\0')) {
            let why = "the script's `args` hold a NUL character, which no program can be given: remove it in the script";
            return Err(Failure::Unsendable(why.to_owned()));
        }

        let program = &self.program;
        let place = program.place(&self.forward);
        let watchdog_tag = orphans::watchdog_tag(self.forward.name.as_str(), &place.folder);
        let turn = unless_cut_short(message, self.turn(message, &watchdog_tag)).await;
        let Ok(Some(turn)) = turn else {
            return Err(not_started(
                "an earlier run is still being stopped".to_owned(),
            ));
        };
        let mut command = Command::new(place.file().map_err(|why| not_started(why.into()))?);
        command
            .args(program.arguments())
            .args(more)
            .current_dir(&place.folder);
        command
            .env_clear()
            .envs(program.usual_variables())
            .envs(variables);
        command.envs(
            self.forward
                .command_env
                .entries()
                .map(|(name, value, _)| (name, value)),
        );
        Process::start(command, turn, &watchdog_tag).await.map_err(|error| match error.kind() {
            io::ErrorKind::ArgumentListTooLong if !more.is_empty() => Failure::Unsendable(format!(
                "the script's `args` are too large: they have {} bytes, and Linux takes 128 kB in one argument. Pass \
                 large values in `body`",
                more.iter().map(String::len).sum::<usize>()
            )),
            // A deploy may be replacing the program, so even a missing one is worth a retry.
            _ => not_started(place.check().map_or_else(String::from, |()| format!("{program} can't be run: {error}"))),
        })
    }

    /// Waits until earlier runs have ended. Those of a killed gateway may be left after a restart, and when this gateway
    /// takes over its job.
    async fn turn(
        &self,
        message: &Message<'_>,
        watchdog_tag: &str,
    ) -> Option<OwnedSemaphorePermit> {
        let is_first_attempt = message
            .headers
            .get("hookgate-attempt")
            .is_some_and(|attempt| attempt == "1");
        if !is_first_attempt || !self.has_waited.load(Ordering::Relaxed) {
            let _ = timeout(self.overtime(), orphans::wait_until_gone(watchdog_tag)).await;
            self.has_waited.store(true, Ordering::Relaxed);
        }
        Arc::clone(&self.turns).acquire_owned().await.ok()
    }

    /// A program that fails may have done a part of its work, so only a status in `permanent_exits` counts as a refusal.
    fn failure(&self, status: ExitStatus, stderr: &[u8]) -> Failure {
        let said = output::last_line(stderr)
            .map(|line| format!(": {line}"))
            .unwrap_or_default();
        let why = format!("{} {}{said}", self.program, dead::describe_exit(status));
        let is_permanent = self
            .forward
            .permanent_exits
            .iter()
            .any(|code| Some(i32::from(*code)) == status.code());
        if is_permanent {
            Failure::Refused(Refusal {
                status: 422,
                why,
                retry: Retry::Never,
                proves_no_effect: true,
                is_by_rule: false,
                is_handler_failure: false,
            })
        } else {
            Failure::Unanswered(why)
        }
    }
}

enum CutShort {
    Deadline,
    Interrupted,
}

async fn unless_cut_short<T>(
    message: &Message<'_>,
    work: impl Future<Output = T>,
) -> Result<T, CutShort> {
    tokio::select! {
        biased;
        done = timeout_at(message.deadline, work) => done.map_err(|_| CutShort::Deadline),
        () = Interruption::wait(message.interruption) => Err(CutShort::Interrupted),
    }
}

/// Writes the body, and closes the pipe. A program need not read it, so an error means nothing.
async fn feed(mut input: ChildStdin, body: &[u8]) {
    let _ = input.write_all(body).await;
}

/// Waits for `main`, while `side` makes progress.
async fn with_background<T>(main: impl Future<Output = T>, side: impl Future) -> T {
    let side = async {
        side.await;
        std::future::pending::<T>().await
    };
    tokio::select! {
        biased;
        result = main => result,
        result = side => result,
    }
}
