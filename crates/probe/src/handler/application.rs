//! Starts and kills the application under test.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::Handler;
use crate::Trouble;
use crate::exchange::PAUSE;

/// A process group, because a command such as `npm start` only starts the server. Dropping this kills it.
pub(super) struct Application(Option<Pid>);

impl Application {
    /// Returns once the application listens, or `None` if the scenario starts none.
    pub(super) async fn start(handler: &Handler, mock: &str) -> Result<Option<Self>, Trouble> {
        let Handler {
            plan, command, env, ..
        } = handler;
        let Some((program, arguments)) = command.split_first() else {
            return Ok(None);
        };
        let url = plan.target.url();
        let until = Instant::now() + plan.timeout;
        while plan.open().await.is_ok() {
            if Instant::now() > until {
                return Err(Trouble::new(format!(
                    "a program that the probe can't kill listens at {url}: stop it"
                )));
            }
            sleep(PAUSE).await;
        }
        let filled = |text: &String| text.replace("{url}", mock);
        let mut command = Command::new(program);
        command
            .args(arguments.iter().map(filled))
            .envs(env.iter().map(|(name, value)| (name, filled(value))));
        // Standard output holds the report.
        command
            .stdin(Stdio::null())
            .stdout(std::io::stderr())
            .process_group(0);
        let mut child = command
            .spawn()
            .map_err(|error| Trouble::new(format!("`{program}` can't be run: {error}")))?;
        let application = Self(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
        let until = Instant::now() + plan.timeout;
        while plan.open().await.is_err() {
            if let Ok(Some(status)) = child.try_wait() {
                return Err(Trouble::new(format!(
                    "`{program}` ended with {status} before it listened at {url}"
                )));
            }
            if Instant::now() > until {
                return Err(Trouble::new(format!(
                    "`{program}` did not listen at {url} within `timeout`"
                )));
            }
            sleep(PAUSE).await;
        }
        Ok(Some(application))
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            let _has_ended = kill_process_group(group, Signal::KILL);
        }
    }
}
