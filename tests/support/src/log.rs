//! Captures what a gateway in this process logs.

use std::io;
use std::sync::{Arc, Mutex};

use tracing::subscriber::{DefaultGuard, NoSubscriber, set_default};
use tracing::{Dispatch, Level};

/// The log of one test, as JSON lines.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Log {
    /// Captures this thread's log output until the guard is dropped. All tasks of the test's gateway must run on this
    /// thread.
    pub fn listen(&self, level: Level) -> (DefaultGuard, Dispatch) {
        let writer = self.clone();
        let subscriber = tracing_subscriber::fmt()
            .json()
            .with_max_level(level)
            .with_writer(move || writer.clone());
        // Register a second subscriber. With only one, `tracing` decides whether to record a span by asking the
        // subscriber of the first thread that reaches it. If that thread belongs to another test, it has no subscriber,
        // and the span is disabled for this test too.
        (
            set_default(subscriber.finish()),
            Dispatch::new(NoSubscriber::default()),
        )
    }

    pub fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }
}
