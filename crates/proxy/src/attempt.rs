//! Sends a request whose key is claimed, and ends the claim according to the API's response.
//!
//! - A success or a definite rejection is stored, and repeats get it too (`finish`).
//! - If the request certainly had no effect, the key returns to its earlier state (`release`).
//! - Otherwise the request may have taken effect, and the key becomes uncertain (`mark_uncertain`).

mod admission;
mod listening;
mod lookup;

use std::pin::pin;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use hookgate_base::fields;
use hookgate_base::judge::{
    Extent, Meaning, ObservedResponse, RequestKind, Verdict, have_same_last_segment, is_login_path,
    judge,
};
use hookgate_config::{Applied, RouteSettings};
use hookgate_idempotency::contract::REPLAYED;
use http::header::{ACCEPT_ENCODING, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use hyper::body::Incoming;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::{Proxy, ProxyResponse, RequestOutcome, SendError, Shared, message, outcome, stream};
use crate::breaker::Failure;
use crate::keys::Claimed;
use crate::outcome::ResponseMeaning;
pub(super) use listening::Reply;

/// How many redirects within the API are followed.
const MAX_REDIRECTS: usize = 5;

pub(super) struct Attempt<'a> {
    pub(super) proxy: &'a Proxy,
    pub(super) shared: &'a Shared,
    pub(super) route: Option<&'a RouteSettings>,
    pub(super) applied: Applied<'a>,
    pub(super) parts: &'a Parts,
    pub(super) body: Bytes,
    /// The values in the path, by names such as `path:id`.
    pub(super) path_values: Vec<(String, String)>,
    /// The query's parameters that are credentials.
    pub(super) parameters: Vec<String>,
    /// The client's key, if that is the only one that the API gets.
    pub(super) own_key: Option<String>,
    /// Whether the key in the request's header is a tool's, which stays the same when the arguments are corrected.
    pub(super) is_tool_key: bool,
}

/// What is known of the attempts before this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Earlier {
    NoEffect,
    MayHaveActed,
    /// A lookup has found nothing, but a router may have answered it.
    NotFound,
}

impl Attempt<'_> {
    /// Fails if the request lacks a field of `lookup` or `put`. Once it is uncertain, that would be too late.
    pub(super) fn check(&self) -> Result<(), String> {
        let template = self
            .route
            .into_iter()
            .flat_map(|route| route.lookup.iter().chain(&route.put));
        template.into_iter().try_for_each(|template| {
            self.fill_url(template, &Uuid::nil().to_string(), &[])
                .map(drop)
        })
    }

    /// Whether the API gets hookgate's key in place of the tool's, so that other content has another key there.
    fn replaces_key(&self, claimed: &Claimed) -> bool {
        self.is_tool_key && !claimed.is_legacy
    }

    /// The value of `{key}`.
    fn key(&self, claimed: &Claimed) -> String {
        let own = self.own_key.clone().filter(|_| !self.replaces_key(claimed));
        own.unwrap_or_else(|| claimed.downstream.to_string())
    }

    /// The URL of a `lookup` or a `put`, with more parameters.
    fn fill_url(&self, template: &str, key: &str, parameters: &[&str]) -> Result<String, String> {
        let path_values = self
            .path_values
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let own: Vec<(&str, &str)> = path_values.chain([("key", key)]).collect();
        let fields = fields::from_request(&self.parts.headers, self.parts.uri.query(), &self.body);
        let mut url = fields::url::fill(&self.proxy.settings.url_of(template)?, &fields, &own)
            .map_err(|error| error.to_string())?;
        for parameter in parameters {
            url.push(if url.contains('?') { '&' } else { '?' });
            url.push_str(parameter);
        }
        Ok(url)
    }

    fn headers(&self, claimed: &Claimed) -> HeaderMap {
        let mut headers = self.parts.headers.clone();
        // A repeat may accept other encodings, and credentials can't be cut out of a compressed response.
        if headers.contains_key(ACCEPT_ENCODING) {
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        let replaced = self
            .replaces_key(claimed)
            .then_some(&self.proxy.settings.key_header.0);
        if let Ok(key) = HeaderValue::from_str(&claimed.downstream.to_string()) {
            for name in self.applied.pass_key.into_iter().chain(replaced) {
                headers.insert(name.clone(), key.clone());
            }
        }
        headers
    }

    fn target(&self, claimed: &Claimed) -> Option<(Method, String)> {
        Some(match self.route.and_then(|route| route.put.as_ref()) {
            Some(put) => (
                Method::PUT,
                self.fill_url(put, &self.key(claimed), self.parts.uri.query().as_slice())
                    .ok()?,
            ),
            None => (self.parts.method.clone(), self.proxy.url(&self.parts.uri)),
        })
    }

    pub(super) async fn send(
        &self,
        claimed: Claimed,
        earlier: Earlier,
        reply: &mut Reply,
    ) -> ProxyResponse {
        let headers = self.headers(&claimed);
        let target = self
            .target(&claimed)
            .filter(|(_, url)| url.parse::<http::Uri>().is_ok());
        let Some((method, url)) = target else {
            claimed.release().await;
            return outcome::too_long();
        };

        let deadline = Instant::now() + self.applied.timeout;
        let sent = {
            let mut sending = pin!(self.follow(method, url, headers, &claimed));
            match timeout_at(deadline, &mut sending).await {
                Ok(sent) => Some(sent),
                Err(_) => self.listen(&claimed, sending, reply).await,
            }
        };
        let Some(sent) = sent else {
            return self.no_response();
        };

        match sent {
            Ok(response) => {
                self.conclude(claimed, earlier, response, deadline, reply)
                    .await
            }
            Err(SendError::Unreachable) => {
                claimed.release().await;
                match earlier {
                    Earlier::NoEffect => outcome::unreachable(),
                    _ => outcome::unsettled(SendError::Unreachable.why(), None),
                }
            }
            Err(SendError::Late) => {
                claimed.release().await;
                outcome::not_now(RequestOutcome::Unavailable, SendError::Late.why())
            }
            Err(error) => {
                self.mark_uncertain(claimed, Failure::Unavailable, error.why())
                    .await;
                self.no_response()
            }
        }
    }

    /// Sends the request, and follows a 307 or 308 within the API. A client that did so itself would come back with
    /// another path, and so with another key and without its approval.
    async fn follow(
        &self,
        method: Method,
        mut url: String,
        headers: HeaderMap,
        claimed: &Claimed,
    ) -> Result<http::Response<Incoming>, SendError> {
        let mut redirected: Option<message::Redirected> = None;
        for hop in 0.. {
            let mut headers = headers.clone();
            let sending = async {
                let body = stream::fenced(self.body.clone(), &mut headers, claimed.fence)
                    .ok_or(SendError::Late)?;
                let request = message::outgoing(method.clone(), &url, headers, body)
                    .ok_or(SendError::Unreachable)?;
                self.proxy.exchange(request).await
            };
            let sent = sending.await;
            let mut response = sent.map_err(|error| {
                if redirected.is_some() {
                    SendError::Broken
                } else {
                    error
                }
            })?;

            match message::moved(
                &response,
                &url,
                &self.proxy.settings.to,
                &self.parts.headers,
            ) {
                // The same path again is the list that shows the work, and would do it once more.
                Some(Ok((next, _))) if next.split('?').next() == url.split('?').next() => {
                    if response.status() == StatusCode::TEMPORARY_REDIRECT || redirected.is_some() {
                        response.extensions_mut().insert(message::Redirected {
                            has_same_last_segment: false,
                        });
                    }
                    return Ok(response);
                }
                Some(Ok((next, path)))
                    if hop < MAX_REDIRECTS && self.may_follow(&method, &path) =>
                {
                    let operation = message::operation(&method, &path);
                    if operation != message::operation(&method, self.parts.uri.path()) {
                        if response.status() == StatusCode::TEMPORARY_REDIRECT
                            && redirected.is_none_or(|it| it.has_same_last_segment)
                        {
                            redirected = Some(message::Redirected {
                                has_same_last_segment: have_same_last_segment(
                                    self.parts.uri.path(),
                                    &path,
                                ),
                            });
                        }
                        claimed
                            .record_redirect(&operation)
                            .await
                            .map_err(|_| SendError::Broken)?;
                    }
                    url = next;
                }
                moved => {
                    if let Some(redirected) = redirected {
                        response.extensions_mut().insert(redirected);
                    }
                    if matches!(moved, Some(Err(_))) {
                        response.extensions_mut().insert(message::ExternalRedirect);
                    }
                    return Ok(response);
                }
            }
        }
        Err(SendError::Broken)
    }

    /// Another route with a key or an approval of its own must see the request, so the client has to go there. And what
    /// a login answers says nothing about the request.
    fn may_follow(&self, method: &Method, path: &str) -> bool {
        if is_login_path(path) && !is_login_path(self.parts.uri.path()) {
            return false;
        }
        let target_route = self.proxy.route(self.proxy.matching(method, path).as_ref());
        target_route.is_none_or(|target_route| {
            self.route
                .is_some_and(|own_route| own_route.name == target_route.name)
                || target_route.key.is_none() && target_route.hold_when.is_none()
        })
    }

    fn judge(
        &self,
        kind: RequestKind<'_>,
        head: &http::response::Parts,
        body: &[u8],
        extent: Extent,
    ) -> Verdict {
        let may_be_from_proxy = self.proxy.upstream.may_be_from_proxy(head.status);
        let observed = ObservedResponse {
            status: head.status.as_u16(),
            headers: &head.headers,
            body,
            extent,
            may_be_from_proxy,
        };
        let verdict = judge(kind, &observed, self.applied.answers);
        if !verdict.is_by_rule && head.extensions.get::<message::ExternalRedirect>().is_some() {
            let why = Some("a redirect out of the API, which the caller may have followed");
            return Verdict {
                meaning: Meaning::Unknown,
                why,
                ..verdict
            };
        }
        head.extensions
            .get::<message::Redirected>()
            .map_or(verdict, |it| {
                verdict.after_307(&observed, it.has_same_last_segment)
            })
    }

    fn judge_call(&self, head: &http::response::Parts, body: &[u8], extent: Extent) -> Verdict {
        let kind = self
            .parts
            .headers
            .get(CONTENT_TYPE)
            .and_then(|kind| kind.to_str().ok());
        let path = &[
            self.proxy.settings.to.path().trim_end_matches('/'),
            self.parts.uri.path(),
        ]
        .concat();
        self.judge(
            RequestKind::Call {
                path,
                is_json: kind.is_some_and(|kind| kind.contains("json")),
            },
            head,
            body,
            extent,
        )
    }

    /// Reads the response to its end, whatever the caller does, and ends the claim.
    async fn conclude(
        &self,
        claimed: Claimed,
        earlier: Earlier,
        response: http::Response<Incoming>,
        deadline: Instant,
        reply: &mut Reply,
    ) -> ProxyResponse {
        let (head, body) = response.into_parts();
        let judged = ResponseMeaning::default();
        let relayed = |body: Body| {
            let mut response = message::relayed(
                Response::from_parts(head.clone(), body),
                &self.proxy.settings.to,
            );
            response.extensions_mut().insert(judged.clone());
            response
        };

        // The caller would take the refusal of a repeat for the order's failure.
        let is_shown = earlier == Earlier::NoEffect || !head.status.is_client_error();
        let read = self.read(&claimed, &head, body, deadline, |body| {
            if is_shown {
                reply.send((RequestOutcome::Streamed, relayed(body)));
            }
        });
        let listening::Read {
            start,
            extent,
            caller,
        } = read.await;

        let verdict = self.judge_call(&head, &start, extent);
        let description = format!(
            "the API answered {}",
            verdict.with_status(head.status.as_u16())
        );
        let mut response = relayed(if extent == Extent::Whole {
            Body::from(start)
        } else {
            stream::unknown_length()
        });
        if verdict.meaning != Meaning::Unknown {
            self.proxy.health.breaker.close();
        }

        let is_final = self
            .is_final_response(&claimed, earlier, &head, &verdict)
            .await;
        let result = if is_final {
            judged.set(verdict.meaning);
            let is_done = verdict.meaning == Meaning::Done;
            (
                RequestOutcome::Sent,
                claimed
                    .finish(response, is_done, self.proxy.settings.max_response.0)
                    .await,
            )
        } else if verdict.meaning == Meaning::Unknown {
            self.mark_uncertain(claimed, Failure::from_status(head.status), &description)
                .await;
            (RequestOutcome::Uncertain, response)
        } else {
            claimed.release().await;
            // A client needs these to sign in again. It would take any other refusal for the order's failure.
            let is_login_challenge =
                head.status.is_redirection() || head.status == StatusCode::UNAUTHORIZED;
            if earlier == Earlier::NoEffect {
                judged.set(Meaning::NotNow);
                // An agent can't follow a redirect.
                let is_tool_call = self.parts.extensions.get::<crate::DerivedKey>().is_some();
                if head.status == StatusCode::NOT_FOUND && verdict.is_from_router()
                    || is_tool_call && head.status == StatusCode::PERMANENT_REDIRECT
                {
                    response.extensions_mut().insert(message::WrongPath);
                }
                (RequestOutcome::Declined, response)
            } else if is_login_challenge {
                (RequestOutcome::Uncertain, response)
            } else {
                let wait = hookgate_base::retry_after(&head.headers, chrono::Utc::now());
                outcome::unsettled(&format!("to a repeat, {description}"), wait)
            }
        };

        caller.end(extent).await;
        if extent == Extent::Cut {
            (result.0, self.no_response().1)
        } else {
            result
        }
    }

    /// Whether the response settles the request. The rejection of a repeat does not show that the first attempt failed.
    async fn is_final_response(
        &self,
        claimed: &Claimed,
        earlier: Earlier,
        head: &http::response::Parts,
        verdict: &Verdict,
    ) -> bool {
        match (verdict.meaning, earlier) {
            (Meaning::Done, _) | (Meaning::Refused, Earlier::NoEffect) => true,
            // This is what an idempotent API has stored for the earlier attempt.
            (Meaning::Refused, _) if head.headers.get(REPLAYED).is_some_and(|it| it == "true") => {
                true
            }
            // A router that is not recognised answers the request as it has answered the lookup.
            (Meaning::Refused, _)
                if head.status == StatusCode::NOT_FOUND && !verdict.is_by_rule =>
            {
                false
            }
            // The API itself has just spoken, so what it does not find now was never made.
            (Meaning::Refused, Earlier::NotFound) => {
                claimed.renew().await && self.finds_nothing(claimed).await
            }
            _ => false,
        }
    }

    /// Whether a retry can resolve the request if it becomes uncertain.
    fn is_resolvable_by_retry(&self) -> bool {
        self.applied.key_ttl.is_some()
            || self
                .route
                .is_some_and(|route| route.lookup.is_some() || route.put.is_some())
    }

    fn no_response(&self) -> ProxyResponse {
        outcome::no_response(RequestOutcome::Uncertain, self.is_resolvable_by_retry())
    }

    fn log_uncertain(&self, claimed: &Claimed, failure: Failure, why: &str) {
        let proxy = self.proxy.name.as_str();
        let route = self.route.map(|route| route.name.as_str());
        let downstream_key = claimed.downstream;
        tracing::warn!(proxy, route, %downstream_key, why, "proxy.uncertain: the request may have taken effect");
        // The repeats of one bad order say nothing about the API.
        if !claimed.is_uncertain() {
            self.count_failure(failure);
        }
    }

    async fn mark_uncertain(&self, claimed: Claimed, failure: Failure, why: &str) {
        self.log_uncertain(&claimed, failure, why);
        claimed.mark_uncertain(why).await;
    }
}
