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
use crate::keys::{Claimed, RENEWAL};
use crate::{Answer, Silence, stream};

/// How long a connection is kept without a caller. Load balancers end silent ones sooner, such as AWS's after a minute:
/// <https://docs.aws.amazon.com/elasticloadbalancing/latest/application/edit-load-balancer-attributes.html>
const UNATTENDED: Duration = Duration::from_secs(300);

/// How much of the end of a long body is judged. An error is a stream's last event.
const END: usize = 16 * 1024;

type Sent = Result<http::Response<Incoming>, Silence>;

/// The way to the caller. Only the first answer is sent.
pub(crate) struct Reply(Option<oneshot::Sender<Answer>>);

impl Reply {
    pub(crate) fn new() -> (Self, oneshot::Receiver<Answer>) {
        let (reply, answer) = oneshot::channel();
        (Self(Some(reply)), answer)
    }

    pub(crate) fn send(&mut self, answer: Answer) {
        if let Some(reply) = self.0.take() {
            let _ = reply.send(answer);
        }
    }
}

/// A response's body that has been read to its end.
pub(super) struct Read {
    /// All of it if it is whole. A longer one lacks only its middle.
    pub(super) start: Vec<u8>,
    pub(super) extent: Extent,
    pub(super) caller: Streamed,
}

/// The caller's side of a stream, if the response is one.
pub(super) struct Streamed(Option<mpsc::Sender<Option<Bytes>>>);

impl Streamed {
    /// Without this, the caller's stream breaks off, so that it does not take a part for the whole.
    pub(super) async fn end(self, extent: Extent) {
        if let Some(caller) = self.0.filter(|_| extent != Extent::Cut) {
            let _ = timeout(UNATTENDED, caller.send(None)).await;
        }
    }
}

impl Attempt<'_> {
    /// Tells the caller that no answer came in time, and waits on. Returns what came of it, if the attempt has its key
    /// back. Otherwise the key stays uncertain, and counts as open until [`UNATTENDED`] has passed.
    pub(super) async fn listen(
        &self,
        claimed: &Claimed,
        sending: impl Future<Output = Sent>,
        reply: &mut Reply,
    ) -> Option<Sent> {
        self.proxy
            .note_silence(Silence::TimedOut, Silence::TimedOut.why());
        self.log_doubt(claimed, Failure::Unavailable, Silence::TimedOut.why());
        let why = format!(
            "{}, and may be working on it still: its answer counts for five minutes",
            Silence::TimedOut.why()
        );
        claimed.keep_open(&why, UNATTENDED).await;
        reply.send(self.no_answer());

        let _place = self.shared.listeners.try_acquire().ok()?;
        let sent = self
            .shared
            .stop
            .run_until_cancelled(timeout(UNATTENDED, sending))
            .await?;
        let sent = sent.unwrap_or(Err(Silence::TimedOut));

        let taking_back = async {
            loop {
                match claimed.take_back().await {
                    Ok(is_back) => return is_back,
                    Err(_) => sleep(Duration::from_secs(1)).await,
                }
            }
        };
        if self
            .shared
            .stop
            .run_until_cancelled(timeout(UNATTENDED, taking_back))
            .await
            == Some(Ok(true))
        {
            return Some(sent);
        }
        self.tell_of_late(claimed, sent.ok()?).await;
        None
    }

    /// An answer that has come too late to be stored may show that a person has confirmed what never happened.
    async fn tell_of_late(&self, claimed: &Claimed, response: http::Response<Incoming>) {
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
            END,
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
                .notice(notices::LATE_ANSWER, proxy, &detail)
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
        let longest = self.proxy.settings.max_response.0;
        let mut start = Vec::new();
        let is_of_events = stream::is_of_events(&head.headers);
        if !is_of_events
            && body.size_hint().lower() <= longest as u64
            && let Some(extent @ (Extent::Whole | Extent::Cut)) =
                gather(&mut body, &mut start, longest, deadline).await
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
                let silence = if is_of_events {
                    Duration::MAX
                } else {
                    UNATTENDED.max(self.applied.timeout)
                };
                let Ok(frame) = timeout(silence, body.frame()).await else {
                    return Extent::Cut;
                };
                piece = match frame {
                    Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
                    Some(Err(_)) => return Extent::Cut,
                    None => {
                        return if start.len() > longest {
                            Extent::Ends
                        } else {
                            Extent::Whole
                        };
                    }
                };
                start.extend_from_slice(&piece);
                if start.len().saturating_sub(longest) > 2 * END {
                    start.drain(longest..start.len() - END);
                }
            }
        };

        let renewing = async {
            loop {
                claimed.renew().await;
                sleep(RENEWAL).await;
            }
        };
        let abandoned = async {
            caller.closed().await;
            sleep(UNATTENDED).await;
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
