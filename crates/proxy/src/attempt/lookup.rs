//! Resolves an uncertain request by asking the API, with a GET of the route's `lookup`, whether it took effect.
//!
//! If the result exists, it becomes the key's response. If it is still missing after `lookup_wait`, the request is sent
//! again. In every other case the key stays uncertain.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use hookgate_base::judge::{Extent, Meaning, RequestKind};
use hookgate_base::{fields, lookup_wait};
use hookgate_config::KeyField;
use hookgate_idempotency::contract::REPLAYED;
use hookgate_net::http::response::gather;
use http::header::{CACHE_CONTROL, WWW_AUTHENTICATE};
use http::{HeaderValue, Method, StatusCode};
use percent_encoding::percent_decode_str;
use tokio::time::Instant;

use super::{Attempt, Earlier, Reply};
use crate::keys::Claimed;
use crate::outcome::{Challenge, ResponseMeaning};
use crate::{DerivedKey, ProxyResponse, RequestOutcome, message, outcome};

enum LookupResult {
    Found(Response),
    Missing,
    /// The lookup proved nothing, for the given reason. After a 401, this includes the `WWW-Authenticate` headers.
    Unclear(String, Option<Challenge>),
}

impl Attempt<'_> {
    /// Runs the lookup, and sends the request again if the earlier attempt had no effect. `ago` is the time since that
    /// attempt ended, or `None` if its connection is still open.
    pub(crate) async fn look_up(
        &self,
        mut claimed: Claimed,
        ago: Option<Duration>,
        reply: &mut Reply,
    ) -> ProxyResponse {
        let response = match (self.run_lookup(&claimed).await, ago) {
            (LookupResult::Found(found), _) => {
                let mut response = claimed
                    .finish(found, true, self.proxy.settings.max_response.0)
                    .await;
                response
                    .headers_mut()
                    .insert(REPLAYED, HeaderValue::from_static("true"));
                response
                    .extensions_mut()
                    .insert(ResponseMeaning::known(Meaning::Done));
                return (RequestOutcome::Found, response);
            }
            (LookupResult::Missing, None) => outcome::still_open(),
            (LookupResult::Missing, Some(ago)) => {
                match lookup_wait::left(self.applied.lookup_wait, ago.as_secs_f64()) {
                    None => {
                        if self.prepare_resend(&mut claimed).await {
                            return self.send(claimed, Earlier::NotFound, reply).await;
                        }
                        outcome::unsettled("this gateway was held up while it asked `lookup`", None)
                    }
                    wait => outcome::unsettled(
                        "`lookup` finds nothing, but the API may still be working on it",
                        wait,
                    ),
                }
            }
            (LookupResult::Unclear(why, challenge), _) => {
                let proxy = self.proxy.name.as_str();
                tracing::warn!(
                    proxy,
                    why,
                    "proxy.lookup_failed: the request stays uncertain"
                );
                let mut response = outcome::unsettled(&why, None);
                // A client renews its token only after a 401.
                for value in challenge.iter().flat_map(|challenge| &challenge.0) {
                    *response.1.status_mut() = StatusCode::UNAUTHORIZED;
                    response
                        .1
                        .headers_mut()
                        .append(WWW_AUTHENTICATE, value.clone());
                }
                challenge.map(|challenge| response.1.extensions_mut().insert(challenge));
                response
            }
        };

        claimed.release().await;
        response
    }

    /// Renews the lease and records the resend for operators. Returns whether both succeeded.
    async fn prepare_resend(&self, claimed: &mut Claimed) -> bool {
        let keys = &self.shared.keys;
        let proxy = self.proxy.name.as_str();
        claimed.renew_before_send().await && keys.record_resend(proxy, claimed.downstream).await
    }

    pub(super) async fn finds_nothing(&self, claimed: &Claimed) -> bool {
        matches!(self.run_lookup(claimed).await, LookupResult::Missing)
    }

    /// Whether the lookup reads the resource that the request changes, which exists either way. An example is
    /// `/plans/7` for a POST to `/plans/7/cancel`.
    fn reads_changed_resource(&self, lookup: &str) -> bool {
        let url = self.proxy.url(&self.parts.uri);
        let rest = url.split('?').next().and_then(|url| {
            url.trim_end_matches('/')
                .strip_prefix(lookup.trim_end_matches('/'))
        });
        rest.is_some_and(|rest| {
            rest.starts_with('/')
                || rest.is_empty() && matches!(self.parts.method, Method::DELETE | Method::PATCH)
        })
    }

    /// Whether each value of a derived key is in the lookup's URL, its headers or its result. For example, if the key
    /// is an order and an item, a lookup by order alone may find the refund for a different item.
    fn has_whole_key(&self, url: &str, found: &[u8]) -> bool {
        let all = fields::from_request(&self.parts.headers, self.parts.uri.query(), &self.body);
        let value = |field: &KeyField| match field {
            KeyField::Other(field) => fields::text(&all, field).ok().map(String::from),
            KeyField::Path(name) => self
                .path_values
                .iter()
                .find(|it| it.0 == format!("path:{name}"))
                .map(|it| it.1.clone()),
        };
        let values: Vec<String> = match self.route.and_then(|route| route.key.as_ref()) {
            Some(key) => key.iter().filter_map(value).collect(),
            None => self
                .parts
                .extensions
                .get::<DerivedKey>()
                .map(|it| it.0.clone())
                .unwrap_or_default(),
        };

        // Search the path and query, which follow the URL's third slash, and the response. Only whole words count, so
        // that `7` does not match `17`.
        let target =
            percent_decode_str(url.splitn(4, '/').last().unwrap_or(url)).decode_utf8_lossy();
        let text = format!("{target} {}", String::from_utf8_lossy(found));
        let is_word = |(at, word): (usize, &str)| {
            !text[..at].ends_with(char::is_alphanumeric)
                && !text[at + word.len()..].starts_with(char::is_alphanumeric)
        };
        values.iter().all(|value| {
            text.match_indices(value.as_str()).any(is_word)
                || self.parts.headers.values().any(|it| it == value)
        })
    }

    async fn run_lookup(&self, claimed: &Claimed) -> LookupResult {
        self.try_lookup(claimed)
            .await
            .unwrap_or_else(|why| LookupResult::Unclear(why, None))
    }

    async fn try_lookup(&self, claimed: &Claimed) -> Result<LookupResult, String> {
        let template = self
            .route
            .and_then(|route| route.lookup.as_deref())
            .ok_or("the route has no `lookup`")?;
        let parameters: Vec<&str> = self.parameters.iter().map(String::as_str).collect();
        let url = self.fill_url(template, &self.key(claimed), &parameters)?;

        let mut headers = self.headers(claimed);
        // These describe the request's body or method, or would change the form of the result.
        let is_unfit = |name: &str| {
            ["content-", "if-", "x-http-method", "x-method-"]
                .iter()
                .any(|start| name.starts_with(start))
                || name == "range"
        };
        for name in self
            .parts
            .headers
            .keys()
            .filter(|name| is_unfit(name.as_str()))
        {
            headers.remove(name);
        }
        // A cache in between must not answer with an earlier 404.
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));

        let request = message::outgoing(Method::GET, &url, headers, Body::empty())
            .ok_or("`lookup` is too long")?;
        let deadline = Instant::now() + self.applied.timeout;
        let sent = self.proxy.send(request, self.applied.timeout).await;
        let (head, mut rest) = sent
            .map_err(|silence| format!("`lookup`: {}", silence.why()))?
            .into_parts();
        let mut body = Vec::new();
        let extent = gather(
            &mut rest,
            &mut body,
            self.proxy.settings.max_response.0,
            deadline,
        )
        .await;
        let extent = extent.unwrap_or(Extent::Cut);
        let verdict = self.judge(RequestKind::Lookup, &head, &body, extent);

        // What was found counts only if it must be the result of this request.
        let is_by_downstream_key =
            template.contains("{key}") && self.key(claimed) == claimed.downstream.to_string();
        if verdict.meaning == Meaning::Done && claimed.was_freed_before && !is_by_downstream_key {
            return Err(
                "`lookup` may have found what an earlier request with this key made".to_owned(),
            );
        }
        if verdict.meaning == Meaning::Done
            && !verdict.is_by_rule
            && self.reads_changed_resource(&url)
        {
            return Err(
                "`lookup` finds what the request changes, whether or not it did: say in `answers` what is `found`"
                    .into(),
            );
        }
        if verdict.meaning == Meaning::Done
            && !verdict.is_by_rule
            && !template.contains("{key}")
            && !self.has_whole_key(&url, &body)
        {
            return Err(
                "`lookup` lacks a part of the key, so it may have found what another request made: add that part, \
                        or say in `answers` what is `found`"
                    .into(),
            );
        }

        Ok(match verdict.meaning {
            Meaning::Done if extent == Extent::Whole => {
                LookupResult::Found(Response::from_parts(head, Body::from(body)))
            }
            Meaning::Done => {
                LookupResult::Found(Response::from_parts(head, crate::stream::unknown_length()))
            }
            Meaning::Refused => LookupResult::Missing,
            _ => {
                let challenge = (head.status == StatusCode::UNAUTHORIZED).then(|| {
                    Challenge(
                        head.headers
                            .get_all(WWW_AUTHENTICATE)
                            .iter()
                            .cloned()
                            .collect(),
                    )
                });
                LookupResult::Unclear(
                    format!(
                        "`lookup` answered {}",
                        verdict.with_status(head.status.as_u16())
                    ),
                    challenge,
                )
            }
        })
    }
}
