//! Sends a request whose key is claimed, and ends the claim by what the API answers.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use hookgate_base::lookup_wait::is_empty as found_nothing;
use hookgate_base::{fields, lookup_wait};
use hookgate_config::{Applied, RouteSettings};
use hookgate_idempotency::contract::REPLAYED;
use hookgate_net::http::endpoint::RELAYED_404;
use http::header::ACCEPT_ENCODING;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::{Answer, Proxy, RequestOutcome, Silence, message, outcome, stream};
use crate::keys::Claimed;

pub(super) struct Attempt<'a> {
    pub(super) proxy: &'a Proxy,
    pub(super) route: Option<&'a RouteSettings>,
    pub(super) applied: Applied<'a>,
    pub(super) parts: &'a Parts,
    pub(super) body: Bytes,
    /// The values in the path, by names such as `path:id`.
    pub(super) named: Vec<(String, String)>,
    /// The query's parameters that are credentials.
    pub(super) parameters: Vec<String>,
    /// The client's key, if that is the only one that the API gets.
    pub(super) own_key: Option<String>,
}

/// What a response says about its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// It is the result, which repeats get too.
    Final,
    /// This attempt had no effect, and another may be answered otherwise.
    NotNow,
    Unclear,
}

/// A forward doubts 302 and 303 as well, because it can only send again. Here they are the answer, as after a form.
fn verdict(status: StatusCode, headers: &HeaderMap, is_in_doubt: bool, may_be_a_proxys: bool) -> Verdict {
    let says_retry =
        || ["stripe-should-retry", "x-should-retry"].iter().any(|it| headers.get(*it).is_some_and(|it| it == "true"));
    match status.as_u16() {
        408 | 500.. => Verdict::Unclear,
        // A client follows these redirects with the same key. The others ask for credentials or for patience.
        301 | 307 | 308 | 401 | 403 | 407 | 421 | 425 | 429 => Verdict::NotNow,
        400.. if may_be_a_proxys => Verdict::NotNow,
        _ if may_be_a_proxys => Verdict::Unclear,
        // The refusal of a repeat may only mean that the earlier attempt is still running, or has succeeded.
        400.. if is_in_doubt && status != StatusCode::PAYMENT_REQUIRED || says_retry() => Verdict::NotNow,
        _ => Verdict::Final,
    }
}

impl Attempt<'_> {
    /// Fails if the request lacks a field of `lookup` or `put`. Once it is uncertain, that would be too late.
    pub(super) fn check(&self) -> Result<(), String> {
        let written = self.route.into_iter().flat_map(|route| route.lookup.iter().chain(&route.put));
        written.into_iter().try_for_each(|written| self.place(written, Uuid::nil(), &[]).map(drop))
    }

    /// The URL of a `lookup` or a `put`, with more parameters.
    fn place(&self, written: &str, downstream: Uuid, parameters: &[&str]) -> Result<String, String> {
        let key = self.own_key.clone().unwrap_or_else(|| downstream.to_string());
        let named = self.named.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let own: Vec<(&str, &str)> = named.chain([("key", key.as_str())]).collect();
        let fields = fields::of(&self.parts.headers, self.parts.uri.query(), &self.body);
        let mut url = fields::url::fill(&self.proxy.settings.url_of(written)?, &fields, &own)
            .map_err(|error| error.to_string())?;
        for parameter in parameters {
            url.push(if url.contains('?') { '&' } else { '?' });
            url.push_str(parameter);
        }
        Ok(url)
    }

    fn headers(&self, downstream: Uuid) -> HeaderMap {
        let mut headers = self.parts.headers.clone();
        // A repeat may accept other encodings, and credentials can't be cut out of a compressed response.
        if headers.contains_key(ACCEPT_ENCODING) {
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        if let (Some(name), Ok(key)) = (self.applied.pass_key, HeaderValue::from_str(&downstream.to_string())) {
            headers.insert(name.clone(), key);
        }
        headers
    }

    fn request(&self, downstream: Uuid) -> Option<http::Request<Body>> {
        let (method, url) = match self.route.and_then(|route| route.put.as_ref()) {
            Some(put) => (Method::PUT, self.place(put, downstream, self.parts.uri.query().as_slice()).ok()?),
            None => (self.parts.method.clone(), self.proxy.url(&self.parts.uri)),
        };
        message::outgoing(method, &url, self.headers(downstream), Body::from(self.body.clone()))
    }

    /// `is_in_doubt` says whether an earlier attempt may have taken effect.
    pub(super) async fn send(&self, claimed: Claimed, is_in_doubt: bool) -> Answer {
        let Some(request) = self.request(claimed.downstream()) else {
            claimed.release().await;
            return outcome::too_long();
        };
        let deadline = Instant::now() + self.applied.timeout;
        let longest = self.proxy.settings.max_response.0;
        let response = match self.proxy.send(request, self.applied.timeout).await {
            Ok(response) => response,
            Err(Silence::Unreachable) => {
                claimed.release().await;
                return if is_in_doubt {
                    outcome::unsettled(Silence::Unreachable.why(), None)
                } else {
                    outcome::unreachable()
                };
            }
            Err(silence) => return self.lost(claimed, silence).await,
        };
        let may_be_a_proxys = self.proxy.upstream.may_be_a_proxys(response.status());
        match verdict(response.status(), response.headers(), is_in_doubt, may_be_a_proxys) {
            Verdict::Final => match stream::gathered(response, longest, deadline).await {
                Some(response) => (RequestOutcome::Sent, claimed.finish(response, longest).await),
                None => self.lost(claimed, Silence::Broken).await,
            },
            Verdict::NotNow => {
                claimed.release().await;
                let outcome = if is_in_doubt { RequestOutcome::Uncertain } else { RequestOutcome::Declined };
                (outcome, response.map(Body::new))
            }
            Verdict::Unclear => {
                self.doubt(claimed, &format!("the API answered {}", response.status().as_u16())).await;
                (RequestOutcome::Uncertain, response.map(Body::new))
            }
        }
    }

    async fn lost(&self, claimed: Claimed, silence: Silence) -> Answer {
        self.doubt(claimed, silence.why()).await;
        let settles_itself = self.applied.key_ttl.is_some()
            || self.route.is_some_and(|route| route.lookup.is_some() || route.put.is_some());
        outcome::no_answer(RequestOutcome::Uncertain, settles_itself)
    }

    async fn doubt(&self, claimed: Claimed, why: &str) {
        let proxy = self.proxy.name.as_str();
        let route = self.route.map(|route| route.name.as_str());
        let downstream_key = claimed.downstream();
        tracing::warn!(proxy, route, %downstream_key, why, "proxy.uncertain: the request may have taken effect");
        claimed.doubt(why).await;
    }

    /// Asks the route's `lookup` whether the attempt that ended `ago` took effect, and sends the request if it did not.
    pub(super) async fn look_up(&self, claimed: Claimed, ago: Duration) -> Answer {
        let (why, wait) = match self.ask(claimed.downstream()).await {
            Ok(Some(found)) => {
                let mut response = claimed.finish(found, self.proxy.settings.max_response.0).await;
                response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
                return (RequestOutcome::Found, response);
            }
            Ok(None) => match lookup_wait::left(self.applied.lookup_wait, ago.as_secs_f64()) {
                None => return self.send(claimed, false).await,
                wait => ("`lookup` finds nothing, but the API may still be working on it".to_owned(), wait),
            },
            Err(why) => {
                tracing::warn!(
                    proxy = self.proxy.name.as_str(),
                    why,
                    "proxy.lookup_failed: the request stays uncertain"
                );
                (why, None)
            }
        };
        claimed.release().await;
        outcome::unsettled(&why, wait)
    }

    /// Returns `None` after a 404, which alone proves that there is nothing.
    async fn ask(&self, downstream: Uuid) -> Result<Option<Response>, String> {
        let written = self.route.and_then(|route| route.lookup.as_deref()).ok_or("the route has no `lookup`")?;
        let url = self.place(written, downstream, &self.parameters.iter().map(String::as_str).collect::<Vec<_>>())?;
        let mut headers = self.headers(downstream);
        // These describe the request's body or method, or would change the form of the result.
        let is_unfit = |name: &str| {
            ["content-", "if-", "x-http-method", "x-method-"].iter().any(|start| name.starts_with(start))
                || name == "range"
        };
        for name in self.parts.headers.keys().filter(|name| is_unfit(name.as_str())) {
            headers.remove(name);
        }
        // A cache in between must not answer with an earlier 404.
        headers.insert(http::header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        let request = message::outgoing(Method::GET, &url, headers, Body::empty()).ok_or("`lookup` is too long")?;
        let deadline = Instant::now() + self.applied.timeout;
        let response =
            self.proxy.send(request, self.applied.timeout).await.map_err(|it| format!("`lookup`: {}", it.why()))?;
        let (head, body) = response.into_parts();
        match head.status.as_u16() {
            404 if self.proxy.upstream.may_be_a_proxys(head.status) => return Err(RELAYED_404.to_owned()),
            404 => return Ok(None),
            200..=299 => {}
            status => return Err(format!("`lookup` answered {status}")),
        }
        let reading = Limited::new(body, self.proxy.settings.max_response.0).collect();
        let body = timeout_at(deadline, reading).await.ok().and_then(Result::ok).map(|all| all.to_bytes());
        let body = body.filter(|body| !found_nothing(body));
        let body = body.ok_or("the result of `lookup` is empty or can't be read; it must be the object, or 404")?;
        Ok(Some(Response::from_parts(head, Body::from(body))))
    }
}
