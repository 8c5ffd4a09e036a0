//! Reads the body of the API's response: whole, so that it can be stored, or as a stream without a time limit.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hookgate_receive::serve::Line;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use tokio::time::{Instant, Sleep, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

/// How often a silent stream checks that it is still wanted.
const CHECK: Duration = Duration::from_secs(1);

fn is_event_stream(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.as_bytes().split(|byte| *byte == b';').next());
    kind.is_some_and(|kind| kind.trim_ascii().eq_ignore_ascii_case(b"text/event-stream"))
}

/// Reads the whole body, after which its size is exact. Events, and a body that is longer than `longest` or still
/// coming at the `deadline`, stay a stream. Returns `None` if the body breaks off.
pub(super) async fn gathered(
    response: http::Response<Incoming>,
    longest: usize,
    deadline: Instant,
) -> Option<Response> {
    let (parts, mut body) = response.into_parts();
    let mut read = Vec::new();
    let may_fit = !is_event_stream(&parts.headers) && body.size_hint().lower() <= longest as u64;
    while may_fit && read.len() <= longest {
        match timeout_at(deadline, body.frame()).await {
            Ok(Some(frame)) => read.extend_from_slice(&frame.ok()?.into_data().unwrap_or_default()),
            Ok(None) => return Some(Response::from_parts(parts, Body::from(read))),
            Err(_) => break,
        }
    }
    let start = stream::iter((!read.is_empty()).then(|| Ok(Bytes::from(read))));
    Some(Response::from_parts(parts, Body::from_stream(start.chain(body.into_data_stream()))))
}

/// Ends a silent body when its caller has left, and a stream of events at `stop`. Neither would ever end.
pub(super) fn watched(response: Response, line: Line, stop: Option<&CancellationToken>) -> Response {
    if response.body().is_end_stream() {
        return response;
    }
    let stop = stop.filter(|_| is_event_stream(response.headers())).cloned();
    response.map(|body| Body::new(Watched { body, line, stop, check: None }))
}

struct Watched {
    body: Body,
    line: Line,
    stop: Option<CancellationToken>,
    check: Option<Pin<Box<Sleep>>>,
}

impl HttpBody for Watched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        // An error, so that the caller does not take what it got for the whole.
        let cut = || Poll::Ready(Some(Err(axum::Error::new(io::Error::from(io::ErrorKind::ConnectionAborted)))));
        loop {
            if self.stop.as_ref().is_some_and(CancellationToken::is_cancelled) {
                return cut();
            }
            if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
                self.check = None;
                return Poll::Ready(frame);
            }
            ready!(self.check.get_or_insert_with(|| Box::pin(sleep(CHECK))).as_mut().poll(cx));
            self.check = None;
            if self.line.has_hung_up() {
                return cut();
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
