//! Looks at requests whose path has no source, for webhooks that were given a wrong URL.
//!
//! Promise: the sender's answer stays as it is, and nothing is recorded as an event. Only a request that a source's secret
//! verifies causes a finding or a write, so strangers cause neither. They can take only a small share of the time and the
//! memory, and a few places in the list.

mod candidates;
mod list;
mod path;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody as _};
use axum::extract::{ConnectInfo, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hookgate_providers::{Coding, Keys, SignedForm, authenticate};
use http::header::EXPECT;
use http::request::Parts;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::Ingest;
use crate::sources::source::Source;
pub(crate) use candidates::Index;
use hookgate_base::locked;
pub(crate) use list::List;
pub use list::{StrayPath, store_forever};

/// The largest body that is verified, how long it may take to arrive, and how many are read at once.
const LARGEST: usize = 1 << 20;
const READ_WITHIN: Duration = Duration::from_secs(2);
const READERS: usize = 16;
/// The time that verifying may take in each second.
const SHARE: Duration = Duration::from_millis(50);
/// A request is tried with this many sources even if that uses up the share.
const AT_LEAST: usize = 4;

#[derive(Debug)]
pub struct Strays {
    pub list: Arc<List>,
    readers: Semaphore,
    /// When the current second began, and the time spent in it.
    spent: Mutex<(Instant, Duration)>,
}

impl Default for Strays {
    fn default() -> Self {
        Self {
            list: Arc::default(),
            readers: Semaphore::new(READERS),
            spent: Mutex::new((Instant::now(), Duration::ZERO)),
        }
    }
}

impl Strays {
    /// Adds to the time spent, and returns whether any is left.
    fn spend(&self, time: Duration) -> bool {
        let mut spent = locked(&self.spent);
        if spent.0.elapsed() >= Duration::from_secs(1) {
            *spent = (Instant::now(), Duration::ZERO);
        }
        spent.1 += time;
        spent.1 < SHARE
    }

    /// A body of unknown length is read only if the headers are a provider's.
    async fn read(
        &self,
        parts: &Parts,
        body: Body,
        is_marked: bool,
    ) -> Option<(Bytes, SemaphorePermit<'_>)> {
        let is_small = body
            .size_hint()
            .exact()
            .map_or(is_marked, |length| length <= LARGEST as u64);
        if !is_small || parts.headers.contains_key(EXPECT) || !self.spend(Duration::ZERO) {
            return None;
        }
        let reader = self.readers.try_acquire().ok()?;
        Some((
            tokio::time::timeout(READ_WITHIN, axum::body::to_bytes(body, LARGEST))
                .await
                .ok()?
                .ok()?,
            reader,
        ))
    }
}

/// Wraps whatever answers the paths outside `/in/`. On a platform's one port that is the operator side, so the request is
/// looked at only after it was refused, and only if its body is still unread.
pub async fn around_fallback(
    State(ingest): State<Weak<Ingest>>,
    request: Request,
    next: Next,
) -> Response {
    let (parts, body) = request.into_parts();
    let is_empty = body.is_end_stream();
    let unread = Arc::new(Mutex::new(Some(body)));
    let lent = Arc::clone(&unread);
    let lent =
        stream::once(async move { locked(&lent).take().unwrap_or_default().into_data_stream() })
            .flatten();
    let lent = if is_empty {
        Body::empty()
    } else {
        Body::from_stream(lent)
    };
    let response = next.run(Request::from_parts(parts.clone(), lent)).await;
    let body = locked(&unread).take();
    if matches!(response.status().as_u16(), 401 | 403 | 404 | 405)
        && let (Some(ingest), Some(body)) = (ingest.upgrade(), body)
        && let Some(&ConnectInfo(peer)) = parts.extensions.get::<ConnectInfo<SocketAddr>>()
        && let Some(source) = ingest.look_at_stray(peer, &parts, body, true).await
    {
        let client = ingest.headers_and_origin(peer, &parts).1.client;
        ingest.refusals.note(
            Some(&source),
            "wrong_path",
            Some(client),
            ingest.clock.now(),
            0,
            [],
        );
    }
    response
}

impl Ingest {
    /// Lists the request if it looks like a webhook, and returns the source whose secret verifies it.
    ///
    /// Without `is_stray`, this only reads the body alike. Otherwise a sender that holds back its body could tell which
    /// sources exist.
    pub(crate) async fn look_at_stray(
        &self,
        peer: SocketAddr,
        parts: &Parts,
        body: Body,
        is_stray: bool,
    ) -> Option<Arc<str>> {
        let index = self.sources.index();
        let fitting = index.fitting(&parts.headers)?;
        let read = self.strays.read(parts, body, fitting.is_marked()).await;
        let words = path::words(parts.uri.path());
        if !is_stray || index.is_disabled(&words) {
            return None;
        }
        let (headers, origin) = self.headers_and_origin(peer, parts);
        let now = self.clock.now();
        let mut proved = None;
        if let Some((body, _reader)) = &read {
            let target = parts
                .uri
                .path_and_query()
                .map_or("/", |target| target.as_str());
            let is_plain = Coding::of(&headers) == Some(Coding::Identity);
            let verifies = |source: &Source| {
                let base = source
                    .public_url
                    .as_ref()
                    .or(origin.base.as_ref())
                    .unwrap_or(&self.listens_at);
                let url = format!("{base}{target}");
                let request = hookgate_providers::Request {
                    method: parts.method.as_str(),
                    url: &url,
                    headers: &headers,
                    body,
                };
                // Nothing is decompressed or fetched for a stray.
                (is_plain || source.provider.signed == SignedForm::Received)
                    && source.is_open_to(&origin)
                    && authenticate(
                        &source.provider,
                        &request,
                        source.secrets.now().secrets(),
                        &Keys::new(),
                        now.timestamp(),
                    )
                    .is_ok()
            };
            let mut began = Instant::now();
            for (tried, name) in fitting
                .names(&words, self.strays.list.proved_sources(), &self.directory)
                .enumerate()
            {
                proved = self
                    .directory
                    .get(&name)
                    .ok()
                    .filter(|source| verifies(source));
                let has_time = self
                    .strays
                    .spend(std::mem::replace(&mut began, Instant::now()).elapsed());
                if proved.is_some() || !has_time && tried + 1 >= AT_LEAST {
                    break;
                }
            }
        }
        let (sources, provider) = match &proved {
            Some(source) => (vec![source.name.to_string()], source.provider.name),
            None => fitting.likely(&words)?,
        };
        let is_key = |part: &str| {
            proved
                .iter()
                .any(|source| source.url_keys.iter().any(|key| key.expose() == part))
        };
        let path = path::shown(parts.uri.path(), &sources, provider, is_key);
        self.strays.list.note(path, sources, proved.is_some(), now);
        proved.map(|source| Arc::clone(&source.name))
    }
}
