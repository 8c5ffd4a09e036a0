//! A mock external service for handlers to call. The test receives each call and chooses the response.

use hookgate::HandlerError;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use crate::support::eventually::TIME_LIMIT;

#[derive(Debug, Clone)]
pub(super) struct Bank(UnboundedSender<Charge>);

/// A call that waits for its answer.
#[derive(Debug)]
pub(super) struct Charge {
    pub(super) key: String,
    answer: oneshot::Sender<Result<i64, HandlerError>>,
}

/// The calls, in the order they came.
#[derive(Debug)]
pub(super) struct Charges(UnboundedReceiver<Charge>);

pub(super) fn bank() -> (Bank, Charges) {
    let (sender, receiver) = unbounded_channel();
    (Bank(sender), Charges(receiver))
}

impl Bank {
    /// Returns the number of the charge.
    pub(super) async fn charge(&self, key: String) -> Result<i64, HandlerError> {
        let (answer, answered) = oneshot::channel();
        self.0
            .send(Charge { key, answer })
            .map_err(|_| HandlerError::because("the test has ended"))?;
        answered
            .await
            .map_err(|_| HandlerError::because("the bank did not answer"))?
    }
}

impl Charges {
    pub(super) async fn next(&mut self) -> Charge {
        let next = tokio::time::timeout(TIME_LIMIT, self.0.recv())
            .await
            .expect("no call came");
        next.expect("a handler has the bank")
    }

    pub(super) fn has_more(&self) -> bool {
        !self.0.is_empty()
    }
}

impl Charge {
    pub(super) fn succeed(self, number: i64) {
        self.end(Ok(number));
    }

    pub(super) fn end(self, result: Result<i64, HandlerError>) {
        // Ignore send errors, because the handler may have stopped waiting.
        let _ = self.answer.send(result);
    }
}
