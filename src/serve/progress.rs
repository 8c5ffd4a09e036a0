//! Tracks a connection's state by observing its reads, writes and requests. The state determines which timeout applies.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Version};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::sync::watch;

use super::frames::Frames;
use super::framing::Framing;
use crate::lock::locked;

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
    phase: watch::Sender<Phase>,
    framing: Mutex<Framing>,
    frames: Mutex<Frames>,
    /// Whether a request's body was not read to its end.
    unread: AtomicBool,
}

/// A request that is being answered.
#[derive(Debug)]
pub(super) struct Begun {
    progress: Arc<Progress>,
    /// The result of inspecting the raw HTTP/1 headers. Empty on HTTP/2, where the body's length is never ambiguous.
    pub(super) head: Framing,
}

impl Progress {
    pub(super) fn follow(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    /// Updates the connection's state with bytes that were read from the client.
    pub(super) fn heard(&self, bytes: &[u8]) {
        let phase = *self.phase.borrow();
        if matches!(phase, Phase::Busy(_)) {
            return;
        }
        let mut framing = locked(&self.framing);
        framing.read(bytes);
        if phase == Phase::Idle && !framing.is_http2() {
            self.phase.send_replace(Phase::Head);
        }
    }

    /// Restarts the idle timeout when bytes are sent, because a long response may still be in transit after its handler
    /// has returned. On HTTP/2 only response bodies count. Otherwise our own pings would keep idle connections open.
    pub(super) fn said(&self, bytes: &[u8]) {
        let is_http2 = locked(&self.framing).is_http2();
        if !is_http2 || locked(&self.frames).follow(bytes) {
            self.phase.send_if_modified(|phase| *phase == Phase::Idle);
        }
    }

    /// Whether the client may still be sending a request that was already answered or could not be read.
    pub(super) fn leaves_unread(&self) -> bool {
        self.unread.load(Ordering::Relaxed) || *self.phase.borrow() == Phase::Head
    }

    pub(super) fn begin(self: &Arc<Self>, request: &Request<Incoming>) -> Begun {
        self.phase.send_modify(|phase| {
            *phase = Phase::Busy(if let Phase::Busy(others) = phase { *others + 1 } else { 1 });
        });
        let mut head = Framing::default();
        if request.version() < Version::HTTP_2 {
            std::mem::swap(&mut head, &mut *locked(&self.framing));
            self.unread.store(!request.body().is_end_stream(), Ordering::Relaxed);
        }
        Begun { progress: Arc::clone(self), head }
    }
}

impl Begun {
    /// Wraps the request's body, to notice when it has been read to its end.
    pub(super) fn follow(&self, body: Incoming) -> Followed {
        Followed { body, progress: Arc::clone(&self.progress) }
    }

    /// Whether part of the request's body is still unread.
    pub(super) fn leaves_unread(&self) -> bool {
        self.progress.unread.load(Ordering::Relaxed)
    }
}

impl Drop for Begun {
    fn drop(&mut self) {
        self.progress.phase.send_modify(|phase| {
            *phase = match phase {
                Phase::Busy(requests) if *requests > 1 => Phase::Busy(*requests - 1),
                _ => Phase::Idle,
            };
        });
    }
}

/// A request's body that records when it has been read to its end.
#[derive(Debug)]
pub(super) struct Followed {
    body: Incoming,
    progress: Arc<Progress>,
}

impl Body for Followed {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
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
