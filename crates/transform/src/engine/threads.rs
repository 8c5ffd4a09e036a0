//! The threads of one script, and the queue of events that wait for them. Scripts share none of this, so one that loops
//! holds up only itself.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use hookgate_base::locked;
use hookgate_config::ScriptSource;
use tokio::sync::oneshot;

use super::Compiled;
use super::realm::{self, Realm};
use crate::{Input, Limits, ScriptError, ScriptRun};

/// A thread ends when it has had no event for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Another thread starts when an event has waited for this long.
const SPAWN_DELAY: Duration = Duration::from_millis(20);

pub(crate) struct Threads(Arc<Shared>);

struct Shared {
    compiled: Compiled,
    most_threads: usize,
    state: Mutex<State>,
    wake: Condvar,
}

#[derive(Default)]
struct State {
    /// The handler's `concurrency` bounds it.
    queue: VecDeque<Job>,
    threads: usize,
    idle: usize,
    is_dropped: bool,
}

struct Job {
    input: Input,
    is_logged: bool,
    queued: Instant,
    answer: oneshot::Sender<ScriptRun>,
}

impl Threads {
    pub(crate) fn compile(source: &ScriptSource, limits: Limits) -> Result<Self, ScriptError> {
        // The caller's stack may be smaller than the engine's limit.
        let compiled = thread::scope(|scope| {
            let compiling = builder().spawn_scoped(scope, || Compiled::new(source, limits));
            compiling
                .map_err(|error| no_thread(source, &error))?
                .join()
                .map_err(|_| crashed(source))?
        })?;
        let most_threads =
            thread::available_parallelism().map_or(2, |cores| (cores.get() / 2).clamp(2, 4));
        Ok(Self(Arc::new(Shared {
            compiled,
            most_threads,
            state: Mutex::default(),
            wake: Condvar::new(),
        })))
    }

    /// If the future is dropped while the event waits, the script does not run.
    pub(crate) async fn run(&self, input: Input, is_logged: bool) -> ScriptRun {
        let source = &self.0.compiled.source;
        let (answer, answered) = oneshot::channel();
        match self.enqueue(Job {
            input,
            is_logged,
            queued: Instant::now(),
            answer,
        }) {
            Ok(()) => answered
                .await
                .unwrap_or_else(|_| (Err(crashed(source)), Vec::new())),
            Err(error) => (Err(no_thread(source, &error)), Vec::new()),
        }
    }

    fn enqueue(&self, job: Job) -> std::io::Result<()> {
        let mut state = locked(&self.0.state);
        let is_behind = state.idle == 0
            && state
                .queue
                .front()
                .is_some_and(|first| job.queued - first.queued > SPAWN_DELAY);
        if state.threads == 0 || (is_behind && state.threads < self.0.most_threads) {
            let shared = self.0.clone();
            match builder().spawn(move || shared.work()) {
                Ok(_) => state.threads += 1,
                Err(error) if state.threads == 0 => return Err(error),
                Err(_) => {}
            }
        }
        state.queue.push_back(job);
        let needs_waking = state.idle >= state.queue.len();
        drop(state);
        if needs_waking {
            self.0.wake.notify_one();
        }
        Ok(())
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        locked(&self.0.state).is_dropped = true;
        self.0.wake.notify_all();
    }
}

/// How a thread's turn ended.
#[derive(PartialEq)]
enum Turn {
    InTime,
    Overdue,
    /// There is no more work, and the thread is no longer counted.
    Last,
}

impl Shared {
    fn work(&self) {
        let mut realm = None;
        loop {
            let turn = match self.turn(&mut realm) {
                Turn::Overdue => self.work_in_background(),
                turn => turn,
            };
            if turn == Turn::Last {
                return;
            }
        }
    }

    /// Goes on with a low priority for as long as the script keeps running out of time, so that it leaves the
    /// processors to the rest of the gateway. That takes another thread, because a thread can't raise its priority
    /// again.
    fn work_in_background(&self) -> Turn {
        let work = || {
            // Elsewhere, this would lower the priority of the whole process.
            #[cfg(target_os = "linux")]
            let _ = rustix::process::nice(10);
            let mut realm = None;
            loop {
                match self.turn(&mut realm) {
                    Turn::Overdue => {}
                    turn => return turn,
                }
            }
        };
        thread::scope(|scope| builder().spawn_scoped(scope, work).ok()?.join().ok())
            .unwrap_or(Turn::InTime)
    }

    fn turn(&self, realm: &mut Option<Realm>) -> Turn {
        let Some(Job {
            input,
            is_logged,
            answer,
            ..
        }) = self.next()
        else {
            return Turn::Last;
        };

        // After a panic, the dropped `answer` tells the caller.
        let Ok((outcome, is_overdue)) = catch_unwind(AssertUnwindSafe(|| {
            self.compiled.run(realm, input, is_logged)
        })) else {
            return Turn::InTime;
        };
        let _ = answer.send(outcome);
        if is_overdue {
            Turn::Overdue
        } else {
            Turn::InTime
        }
    }

    fn next(&self) -> Option<Job> {
        let mut state = locked(&self.state);
        loop {
            state.idle += 1;
            let waited = self.wake.wait_timeout_while(state, IDLE_TIMEOUT, |it| {
                it.queue.is_empty() && !it.is_dropped
            });
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
            state.idle -= 1;
            match state.queue.pop_front() {
                Some(job) if job.answer.is_closed() => {}
                Some(job) => return Some(job),
                None => {
                    state.threads -= 1;
                    return None;
                }
            }
        }
    }
}

fn builder() -> thread::Builder {
    thread::Builder::new()
        .name("transform".to_owned())
        .stack_size(2 * realm::MAX_STACK_BYTES)
}

fn no_thread(source: &ScriptSource, error: &std::io::Error) -> ScriptError {
    ScriptError {
        text: format!(
            "{}: no thread could be started for it: {error}",
            source.name
        ),
        is_transient: true,
    }
}

fn crashed(source: &ScriptSource) -> ScriptError {
    let text = format!(
        "{}: the engine failed, which is a bug in hookgate: please report it",
        source.name
    );
    ScriptError {
        text,
        is_transient: true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_starts_with_the_first_event_and_ends_with_the_script() {
        let source = ScriptSource {
            name: "a.js".to_owned(),
            text: "event => null".to_owned(),
        };
        let threads = Threads::compile(
            &source,
            Limits {
                time: IDLE_TIMEOUT,
                memory: 8 << 20,
                output: 1,
            },
        )
        .unwrap();
        let shared = threads.0.clone();
        let count = || locked(&shared.state).threads;
        assert_eq!(count(), 0);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        assert_eq!(
            runtime.block_on(threads.run(Input::default(), false)).0,
            Ok(None)
        );
        assert_eq!(count(), 1);

        drop(threads);
        // Before it would end for being idle.
        let deadline = Instant::now() + IDLE_TIMEOUT * 9 / 10;
        while count() > 0 {
            assert!(Instant::now() < deadline, "the thread is still there");
            thread::sleep(Duration::from_millis(1));
        }
    }
}
