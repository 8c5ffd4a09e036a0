//! Reads a destination's response body, within limits on time and size. How much is read depends on whether the body
//! decides between success and failure, is quoted in an error, or is relayed to the webhook's sender.

use std::time::Duration;

use hookgate_base::answers::{Answer, MAX_ANSWER_BYTES};
use hookgate_base::handler_protocol::UnhandledJobs;
use hookgate_base::judge::{AnswerRules, Extent};
use hookgate_base::unpack;
use hookgate_net::http::echoed_secrets::MaskedSecrets;
use hookgate_net::http::response::{Excerpt, MAX_ERROR_PAGE_BYTES, MAX_READ_BYTES, gather};
use hookgate_net::left;
use http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE};
use http::response::Parts;
use http::{HeaderName, Response, StatusCode};
use hyper::body::Incoming;
use tokio::time::Instant;

use crate::Accepted;

/// The response headers that are relayed to the sender. They all describe the body. Other headers, such as `Set-Cookie`
/// and `Location`, are meant for hookgate and not for the sender.
const RELAYED_HEADERS: [HeaderName; 4] = [
    CONTENT_TYPE,
    CONTENT_ENCODING,
    CONTENT_LANGUAGE,
    CACHE_CONTROL,
];
/// The wait for the body of a success that nobody asked for. Some receivers send their status first, and then work.
const UNUSED_BODY_TIMEOUT: Duration = Duration::from_millis(100);
/// The same for JSON and web pages, which may tell of a failure.
const INSPECTED_BODY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the rest of that body is read in the background, so that the connection can be reused.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The wait for the body of an error, which is quoted.
const ERROR_BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest list of results that is read. A bulk API writes some hundred bytes for each event.
const MAX_INSPECTED_BYTES: usize = 16 << 20;

pub(super) struct ResponseBody {
    pub(super) head: Parts,
    pub(super) body: Vec<u8>,
    pub(super) extent: Extent,
}

impl ResponseBody {
    /// Takes at most half of the time that is left, so that the attempt does not time out after its status has come.
    pub(super) async fn read(
        response: Response<Incoming>,
        is_wanted: bool,
        rules: &AnswerRules,
        end: Instant,
    ) -> Self {
        let (head, mut rest) = response.into_parts();
        let kind = head
            .headers
            .get(CONTENT_TYPE)
            .and_then(|kind| kind.to_str().ok());
        let is_page = kind.is_some_and(|kind| kind.contains("html"));
        let is_telling = is_page || kind.is_some_and(|kind| kind.contains("json"));
        let (longest, wait) = match head.status {
            status if rules.reads_body() || status == StatusCode::MULTI_STATUS => {
                (MAX_INSPECTED_BYTES, Duration::MAX)
            }
            status if !status.is_success() && is_page => (MAX_ERROR_PAGE_BYTES, ERROR_BODY_TIMEOUT),
            status if !status.is_success() => (MAX_READ_BYTES, ERROR_BODY_TIMEOUT),
            _ if is_wanted => (MAX_ANSWER_BYTES, Duration::MAX),
            _ if is_telling => (MAX_READ_BYTES, INSPECTED_BODY_TIMEOUT),
            _ => (MAX_READ_BYTES, UNUSED_BODY_TIMEOUT),
        };

        let mut body = Vec::new();
        let extent = gather(
            &mut rest,
            &mut body,
            longest,
            Instant::now() + wait.min(left(end) / 2),
        )
        .await;
        if extent.is_none() && wait == UNUSED_BODY_TIMEOUT {
            tokio::spawn(async move {
                gather(
                    &mut rest,
                    &mut Vec::new(),
                    MAX_READ_BYTES,
                    Instant::now() + DRAIN_TIMEOUT,
                )
                .await
            });
        }
        Self {
            head,
            body,
            extent: extent.unwrap_or(Extent::Cut),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.body.trim_ascii().is_empty()
    }

    pub(super) fn excerpt(&self, secrets: &MaskedSecrets) -> Excerpt {
        let mut excerpt = Excerpt::default();
        let _ = excerpt.take(&unpack::start(&self.head.headers, &self.body).0);
        if self.extent == Extent::Whole {
            excerpt.end();
        }
        excerpt.without(secrets)
    }

    /// A body that is too large or incomplete is no answer. The sender then gets the source's usual response.
    pub(super) fn accepted(self, is_wanted: bool) -> Accepted {
        let Self {
            head: Parts {
                status, headers, ..
            },
            body,
            extent,
        } = self;
        let is_whole = extent == Extent::Whole && body.len() <= MAX_ANSWER_BYTES;
        if is_wanted && !is_whole {
            let why = match extent {
                Extent::Cut => "the response body broke off, or reading it timed out".to_owned(),
                _ => format!(
                    "the response body has more than {} kB",
                    MAX_ANSWER_BYTES / 1024
                ),
            };
            tracing::warn!(
                why,
                "answer.not_relayed: the destination's answer can't be passed on"
            );
        }

        let answer = (is_wanted && is_whole).then(|| {
            let passed_on = |name: HeaderName| Some((name.clone(), headers.get(&name)?.clone()));
            Answer {
                status,
                headers: RELAYED_HEADERS.into_iter().filter_map(passed_on).collect(),
                body: body.into(),
            }
        });
        Accepted {
            status: status.as_u16(),
            answer,
            is_doubted: false,
            unhandled: UnhandledJobs::from_headers(&headers),
        }
    }
}
