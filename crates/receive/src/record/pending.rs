//! Defines a request that is waiting to be recorded, and the results that it can get.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{OwnedSemaphorePermit, oneshot};
use uuid::Uuid;

use crate::arrival::Arrival;
use crate::limits::body::Memory;
use crate::response::Status;

/// The result of recording a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recorded {
    /// The id of the delivery that contains the event. For a duplicate, this is the original delivery, unless the
    /// duplicate was fetched.
    pub delivery: Uuid,
    /// The index of the event within `delivery`.
    pub event: i32,
    pub status: Status,
    /// The subscription whose handler answers the request, if any.
    pub(crate) responder: Option<i32>,
}

/// Why a request must not be acknowledged. Its transaction may still commit, in which case the sender's retry is
/// detected as a duplicate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotDurable {
    /// The queue is full.
    Busy,
    /// The database did not answer in time.
    TooSlow,
    /// The database returned an error.
    Failed,
    /// The database rejected this particular delivery, and a retry would fail too.
    Unstorable,
}

/// A verified request that waits to be recorded, with the channel on which its outcome is sent.
#[derive(Debug)]
pub struct Pending {
    /// The request is boxed because the struct is about a kilobyte, and is moved through queues, batches and futures.
    pub(crate) arrival: Box<Arrival>,
    result: oneshot::Sender<Result<Recorded, NotDurable>>,
    pub(crate) timed_out: Arc<AtomicBool>,
    // The request's queue slot and memory reservation, which are released on drop.
    _held: Option<(OwnedSemaphorePermit, Memory)>,
}

impl Pending {
    /// Returns the request, and the channel on which its outcome arrives.
    pub(crate) fn new(
        arrival: Box<Arrival>,
        held: Option<(OwnedSemaphorePermit, Memory)>,
    ) -> (Self, oneshot::Receiver<Result<Recorded, NotDurable>>) {
        let (result, receiver) = oneshot::channel();
        (
            Self {
                arrival,
                result,
                timed_out: Arc::default(),
                _held: held,
            },
            receiver,
        )
    }

    /// Whether the recorder has already returned `TooSlow` for this arrival. If so, the arrival must not be written. A
    /// disconnect does not set this flag, so a disconnected sender's new event is still recorded.
    pub(crate) fn has_timed_out(&self) -> bool {
        self.timed_out.load(Ordering::Acquire)
    }

    /// Whether the request timed out or its sender disconnected. In either case the sender got no acknowledgement and
    /// will retry.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.result.is_closed()
    }

    pub fn complete(self, outcome: Result<Recorded, NotDurable>) {
        // Sending fails if the request's sender has disconnected. A recorded delivery stays recorded.
        let _ = self.result.send(outcome);
    }
}
