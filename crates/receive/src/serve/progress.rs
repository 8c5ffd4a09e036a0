//! Tracks a connection's state by observing its reads, writes and requests. The state determines which timeout applies.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use hookgate_base::locked;
use http::{Request, Version};
use hyper::body::{Body, Frame, Incoming, SizeHint};

use super::frames::Frames;
use super::framing::Framing;

/// The state of a connection, which decides its timeout.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Waiting for a request's headers. This phase starts when the client connects, and again at the first byte of each
    /// later HTTP/1 request.
    #[default]
    ReadingHeaders,
    /// The connection is serving the given number of requests.
    Busy(usize),
    /// The connection is between requests.
    Idle,
}

/// Tracks whether a connection is reading headers, serving requests or idle.
#[derive(Debug, Default)]
pub(super) struct Progress {
    phase: Mutex<Phase>,
    /// Whether the phase has changed or restarted since [`Progress::watch_phase`] returned it.
    has_changed: AtomicBool,
    /// Woken when an HTTP/2 request ends, because such a request runs in a task of its own.
    connection_task: AtomicWaker,
    /// Scans the incoming bytes for the headers of the next HTTP/1 request.
    framing: Mutex<Framing>,
    /// Scans the outgoing bytes for HTTP/2 response bodies.
    frames: Mutex<Frames>,
    /// Whether the body of the latest HTTP/1 request has not been read to its end.
    has_unread_body: AtomicBool,
}

/// A request that is being answered.
#[derive(Debug)]
pub(super) struct ActiveRequest {
    progress: Arc<Progress>,
    /// The result of inspecting the raw HTTP/1 headers. Empty on HTTP/2, where the body's length is never ambiguous.
    pub(super) framing: Framing,
    is_http2: bool,
}

impl Progress {
    /// Returns the phase, and a future that completes when it changes.
    ///
    /// Poll that future in the connection's task, after the connection itself. A change that this task makes does not
    /// wake the future, because that would double the number of polls for each request.
    pub(super) fn watch_phase(&self) -> (Phase, impl Future<Output = ()>) {
        self.has_changed.store(false, Ordering::SeqCst);
        let changed = poll_fn(|cx| {
            self.connection_task.register(cx.waker());
            if self.has_changed.load(Ordering::SeqCst) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        (*locked(&self.phase), changed)
    }

    /// Enters the phase that `next` returns, if any. Entering the same phase again restarts its timeout.
    fn update_phase(&self, next: impl FnOnce(Phase) -> Option<Phase>) {
        let mut phase = locked(&self.phase);
        if let Some(next) = next(*phase) {
            *phase = next;
            self.has_changed.store(true, Ordering::SeqCst);
        }
    }

    /// Updates the connection's state with bytes that were read from the client.
    pub(super) fn on_read(&self, bytes: &[u8]) {
        let phase = *locked(&self.phase);
        if matches!(phase, Phase::Busy(_)) {
            return;
        }
        let mut framing = locked(&self.framing);
        framing.read(bytes);
        if phase == Phase::Idle && !framing.is_http2() {
            self.update_phase(|_| Some(Phase::ReadingHeaders));
        }
    }

    /// Restarts the idle timeout when bytes are sent, because a long response may still be in transit after its handler
    /// has returned. On HTTP/2 only response bodies count. Otherwise our own pings would keep idle connections open.
    pub(super) fn on_write(&self, bytes: &[u8]) {
        let is_http2 = locked(&self.framing).is_http2();
        if !is_http2 || locked(&self.frames).has_body_data(bytes) {
            self.update_phase(|phase| (phase == Phase::Idle).then_some(phase));
        }
    }

    /// Whether the client may still be sending a request that was already answered or could not be read.
    pub(super) fn may_client_be_sending(&self) -> bool {
        self.has_unread_body.load(Ordering::Relaxed) || self.is_reading_headers()
    }

    pub(super) fn is_reading_headers(&self) -> bool {
        *locked(&self.phase) == Phase::ReadingHeaders
    }

    /// Counts a request as running until the result is dropped.
    pub(super) fn begin_request(self: &Arc<Self>, request: &Request<Incoming>) -> ActiveRequest {
        self.update_phase(|phase| match phase {
            Phase::Busy(requests) => Some(Phase::Busy(requests + 1)),
            _ => Some(Phase::Busy(1)),
        });

        let mut framing = Framing::default();
        let is_http2 = request.version() >= Version::HTTP_2;
        if !is_http2 {
            std::mem::swap(&mut framing, &mut *locked(&self.framing));
            self.has_unread_body
                .store(!request.body().is_end_stream(), Ordering::Relaxed);
        }
        ActiveRequest {
            progress: Arc::clone(self),
            framing,
            is_http2,
        }
    }
}

impl ActiveRequest {
    /// Wraps the request's body, to notice when it has been read to its end.
    pub(super) fn track_body(&self, body: Incoming) -> TrackedBody {
        TrackedBody {
            body,
            progress: Arc::clone(&self.progress),
        }
    }

    /// Whether part of the request's body is still unread.
    pub(super) fn has_unread_body(&self) -> bool {
        self.progress.has_unread_body.load(Ordering::Relaxed)
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.progress.update_phase(|phase| match phase {
            Phase::Busy(requests) if requests > 1 => Some(Phase::Busy(requests - 1)),
            _ => Some(Phase::Idle),
        });
        if self.is_http2 {
            self.progress.connection_task.wake();
        }
    }
}

/// A request's body that records when it has been read to its end.
#[derive(Debug)]
pub(super) struct TrackedBody {
    body: Incoming,
    progress: Arc<Progress>,
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        // The proxy stops polling a body after its last byte, and so never gets `None`.
        if matches!(polled, Poll::Ready(None)) || self.body.is_end_stream() {
            self.progress
                .has_unread_body
                .store(false, Ordering::Relaxed);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
