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
    Head,
    /// The connection is serving the given number of requests.
    Busy(usize),
    /// The connection is between requests.
    Idle,
}

/// Tracks whether a connection is reading headers, serving requests or idle.
#[derive(Debug, Default)]
pub(super) struct Progress {
    phase: Mutex<Phase>,
    /// Whether the phase has begun anew since [`Progress::follow`] returned it.
    has_changed: AtomicBool,
    /// The connection's task, for requests of HTTP/2, which end in tasks of their own.
    follower: AtomicWaker,
    framing: Mutex<Framing>,
    frames: Mutex<Frames>,
    /// Whether a request's body was not read to its end.
    unread: AtomicBool,
}

/// A request that is being answered.
#[derive(Debug)]
pub(super) struct ActiveRequest {
    progress: Arc<Progress>,
    /// The result of inspecting the raw HTTP/1 headers. Empty on HTTP/2, where the body's length is never ambiguous.
    pub(super) head: Framing,
    is_http2: bool,
}

impl Progress {
    /// Returns the phase, and a future that completes when it changes.
    ///
    /// Poll that future in the connection's task, after the connection. The task's own changes wake nobody, because that
    /// would double the polls for each request.
    pub(super) fn follow(&self) -> (Phase, impl Future<Output = ()>) {
        self.has_changed.store(false, Ordering::SeqCst);
        let changed = poll_fn(|cx| {
            self.follower.register(cx.waker());
            if self.has_changed.load(Ordering::SeqCst) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        (*locked(&self.phase), changed)
    }

    /// Begins the phase that `next` returns, if any.
    fn change(&self, next: impl FnOnce(Phase) -> Option<Phase>) {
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
            self.change(|_| Some(Phase::Head));
        }
    }

    /// Restarts the idle timeout when bytes are sent, because a long response may still be in transit after its handler
    /// has returned. On HTTP/2 only response bodies count. Otherwise our own pings would keep idle connections open.
    pub(super) fn on_write(&self, bytes: &[u8]) {
        let is_http2 = locked(&self.framing).is_http2();
        if !is_http2 || locked(&self.frames).follow(bytes) {
            self.change(|phase| (phase == Phase::Idle).then_some(phase));
        }
    }

    /// Whether the client may still be sending a request that was already answered or could not be read.
    pub(super) fn leaves_unread(&self) -> bool {
        self.unread.load(Ordering::Relaxed) || *locked(&self.phase) == Phase::Head
    }

    pub(super) fn begin(self: &Arc<Self>, request: &Request<Incoming>) -> ActiveRequest {
        self.change(|phase| {
            Some(Phase::Busy(if let Phase::Busy(others) = phase {
                others + 1
            } else {
                1
            }))
        });
        let mut head = Framing::default();
        let is_http2 = request.version() >= Version::HTTP_2;
        if !is_http2 {
            std::mem::swap(&mut head, &mut *locked(&self.framing));
            self.unread
                .store(!request.body().is_end_stream(), Ordering::Relaxed);
        }
        ActiveRequest {
            progress: Arc::clone(self),
            head,
            is_http2,
        }
    }
}

impl ActiveRequest {
    /// Wraps the request's body, to notice when it has been read to its end.
    pub(super) fn follow(&self, body: Incoming) -> TrackedBody {
        TrackedBody {
            body,
            progress: Arc::clone(&self.progress),
        }
    }

    /// Whether part of the request's body is still unread.
    pub(super) fn leaves_unread(&self) -> bool {
        self.progress.unread.load(Ordering::Relaxed)
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.progress.change(|phase| match phase {
            Phase::Busy(requests) if requests > 1 => Some(Phase::Busy(requests - 1)),
            _ => Some(Phase::Idle),
        });
        if self.is_http2 {
            self.progress.follower.wake();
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
        // A proxied body is not polled again once its last byte has come.
        if matches!(polled, Poll::Ready(None)) || self.body.is_end_stream() {
            self.progress.unread.store(false, Ordering::Relaxed);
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
