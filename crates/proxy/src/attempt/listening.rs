//! Keeps reading the API's response after the caller has timed out or left. A late response, or the end of a stream, still
//! shows whether the request took effect, and saves an operator from having to find out.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use hookgate_base::judge::{Extent, Meaning};
use hookgate_net::http::response::gather;
use hookgate_store::sql::admin::notices;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::Attempt;
use crate::breaker::Failure;
use crate::keys::{Claimed, RENEWAL_INTERVAL};
use crate::{ProxyResponse, SendError, stream};

/// How long a connection is kept without a caller. Load balancers end silent ones sooner, such as AWS's after a minute:
/// <https://docs.aws.amazon.com/elasticloadbalancing/latest/application/edit-load-balancer-attributes.html>
const MAX_WAIT_WITHOUT_CALLER: Duration = Duration::from_secs(300);

/// How much of the end of a long body is judged. An error is a stream's last event.
const TAIL_BYTES: usize = 16 * 1024;

type Sent = Result<http::Response<Incoming>, SendError>;

/// The way to the caller. Only the first answer is sent.
pub(crate) struct Reply(Option<oneshot::Sender<ProxyResponse>>);

impl Reply {
    pub(crate) fn new() -> (Self, oneshot::Receiver<ProxyResponse>) {
        let (reply, response) = oneshot::channel();
        (Self(Some(reply)), response)
    }

    pub(crate) fn send(&mut self, response: ProxyResponse) {
        if let Some(reply) = self.0.take() {
            let _ = reply.send(response);
        }
    }
}

/// A response's body that has been read to its end.
pub(super) struct Read {
    /// The body's bytes. If it exceeds `max_response`, its middle may have been dropped.
    pub(super) start: Vec<u8>,
    pub(super) extent: Extent,
    pub(super) caller: Streamed,
}

/// The caller's side of a stream, if the response is one.
pub(super) struct Streamed(Option<mpsc::Sender<Option<Bytes>>>);

impl Streamed {
    /// Ends the caller's stream normally, unless the API's response was cut off. A stream that is dropped without this
    /// ends with an error, so that the caller does not mistake a partial response for a complete one.
    pub(super) async fn end(self, extent: Extent) {
        if let Some(caller) = self.0.filter(|_| extent != Extent::Cut) {
            let _ = timeout(MAX_WAIT_WITHOUT_CALLER, caller.send(None)).await;
        }
    }
}

impl Attempt<'_> {
    /// Tells the caller that no answer came in time, and waits on. Returns what came of it, if the attempt has its key
    /// back. Otherwise the key stays uncertain, and counts as open until [`MAX_WAIT_WITHOUT_CALLER`] has passed.
    pub(super) async fn listen(
        &self,
        claimed: &Claimed,
        sending: impl Future<Output = Sent>,
        reply: &mut Reply,
    ) -> Option<Sent> {
        self.proxy
            .record_send_error(SendError::TimedOut, SendError::TimedOut.why());
        self.log_uncertain(claimed, Failure::Unavailable, SendError::TimedOut.why());
        let why = format!(
            "{}, and may be working on it still: its answer counts for five minutes",
            SendError::TimedOut.why()
        );
        claimed.keep_open(&why, MAX_WAIT_WITHOUT_CALLER).await;
        reply.send(self.no_response());

        let _permit = self.shared.listeners.try_acquire().ok()?;
        let sent = self
            .shared
            .stop
            .run_until_cancelled(timeout(MAX_WAIT_WITHOUT_CALLER, sending))
            .await?;
        let sent = sent.unwrap_or(Err(SendError::TimedOut));

        let reclaiming = async {
            loop {
                match claimed.reclaim().await {
                    Ok(is_back) => return is_back,
                    Err(_) => sleep(Duration::from_secs(1)).await,
                }
            }
        };
        if self
            .shared
            .stop
            .run_until_cancelled(timeout(MAX_WAIT_WITHOUT_CALLER, reclaiming))
            .await
            == Some(Ok(true))
        {
            return Some(sent);
        }
        self.report_late_response(claimed, sent.ok()?).await;
        None
    }

    /// An answer that has come too late to be stored may show that a person has confirmed what never happened.
    async fn report_late_response(&self, claimed: &Claimed, response: http::Response<Incoming>) {
        let (head, mut rest) = response.into_parts();
        let (proxy, downstream_key, status) = (
            self.proxy.name.as_str(),
            claimed.downstream,
            head.status.as_u16(),
        );
        tracing::warn!(
            proxy, %downstream_key, status,
            "proxy.late_answer: the API answered after the request was confirmed or repeated, or while the \
             database was away, so this is not stored"
        );
        let mut body = Vec::new();
        let extent = gather(
            &mut rest,
            &mut body,
            TAIL_BYTES,
            Instant::now() + self.applied.timeout,
        )
        .await;
        let verdict = self.judge_call(&head, &body, extent.unwrap_or(Extent::Cut));
        if verdict.meaning != Meaning::Done
            && let Some(hold) = claimed.confirmed_as().await
        {
            let detail = format!("number {hold} with {}", verdict.with_status(status));
            self.shared
                .keys
                .notice(notices::LATE_RESPONSE, proxy, &detail)
                .await;
        }
    }

    /// Reads a body. Events, and a body that is too long to store or still coming at the `deadline`, are handed to
    /// `stream_to` and passed on as they come.
    pub(super) async fn read(
        &self,
        claimed: &Claimed,
        head: &http::response::Parts,
        mut body: Incoming,
        deadline: Instant,
        stream_to: impl FnOnce(Body),
    ) -> Read {
        let max_bytes = self.proxy.settings.max_response.0;
        let mut start = Vec::new();
        let is_event_stream = stream::is_event_stream(&head.headers);
        if !is_event_stream
            && body.size_hint().lower() <= max_bytes as u64
            && let Some(extent @ (Extent::Whole | Extent::Cut)) =
                gather(&mut body, &mut start, max_bytes, deadline).await
        {
            return Read {
                start,
                extent,
                caller: Streamed(None),
            };
        }

        let (caller, streamed) = stream::channel();
        stream_to(streamed);
        let passing = async {
            let mut piece = Bytes::from(start.clone());
            loop {
                if !piece.is_empty() {
                    let _ = caller.send(Some(piece)).await;
                }
                let idle_timeout = if is_event_stream {
                    Duration::MAX
                } else {
                    MAX_WAIT_WITHOUT_CALLER.max(self.applied.timeout)
                };
                let Ok(frame) = timeout(idle_timeout, body.frame()).await else {
                    return Extent::Cut;
                };
                piece = match frame {
                    Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
                    Some(Err(_)) => return Extent::Cut,
                    None => {
                        return if start.len() > max_bytes {
                            Extent::Ends
                        } else {
                            Extent::Whole
                        };
                    }
                };
                start.extend_from_slice(&piece);

                // Keep the first `max_bytes` and the last `TAIL_BYTES`. The tail may grow to twice that size, so that
                // it is not moved for every chunk.
                if start.len().saturating_sub(max_bytes) > 2 * TAIL_BYTES {
                    start.drain(max_bytes..start.len() - TAIL_BYTES);
                }
            }
        };

        let renewing = async {
            loop {
                claimed.renew().await;
                sleep(RENEWAL_INTERVAL).await;
            }
        };
        let abandoned = async {
            caller.closed().await;
            sleep(MAX_WAIT_WITHOUT_CALLER).await;
        };

        let extent = tokio::select! {
            biased;
            extent = passing => extent,
            () = abandoned => Extent::Cut,
            never = renewing => never,
        };
        Read {
            start,
            extent,
            caller: Streamed(Some(caller)),
        }
    }
}
