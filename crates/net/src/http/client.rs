//! Sends the HTTP requests to one server, with a minimal client.
//!
//! The client uses hyper directly, because reqwest gives no access to the underlying connections. hookgate needs that
//! access to report invalid responses, and to read responses that arrive before the request is fully sent. See
//! `wire.rs`. Other clients also resend silently after HTTP/2's GOAWAY or REFUSED_STREAM, but a destination must see at
//! most one request for each attempt.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use hookgate_config::{Connection, Http2};
use http::header::{ACCEPT, HeaderMap, HeaderValue, PROXY_AUTHORIZATION};
use http::uri::Scheme;
use http::{Method, Request, Uri};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use reqwest::Url;

use super::connect::{Connector, Via};
use super::pool::{Pool, ResponseResult};
use crate::{BoxError, Dialer};

/// How long an idle connection is kept. If the server closes a connection just as an attempt reuses it, the attempt
/// fails. So hookgate should close idle connections first. The value is therefore just below the 5 s after which a
/// Node.js server closes them (<https://nodejs.org/api/http.html#serverkeepalivetimeout>).
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// Sends requests to one destination, without following redirects or decompressing responses. Only the configured proxy
/// is used. HTTP_PROXY and NO_PROXY are ignored, so they can't change where payloads go.
pub(super) struct Client {
    pool: Pool,
    /// The proxy that is in use: the connection's own, or that of `[outbound]`.
    pub(super) proxy: Option<Url>,
    /// Whether the proxy reads each request and may answer it itself, as it does without a tunnel.
    pub(super) is_relayed: bool,
    /// Proxy credentials to add to each plain HTTP request. For HTTPS, the connector sends the credentials when it
    /// opens the tunnel.
    pub(super) proxy_auth: Option<HeaderValue>,
}

impl Client {
    /// Builds a client for the destination `to`. The client has no request timeout, so the caller must enforce one.
    pub(super) fn new(
        to: &Uri,
        connection: &Connection,
        idle: Duration,
        dialer: &Dialer,
    ) -> Result<Self, BoxError> {
        let outbound = dialer.outbound.as_deref();
        let mut via = match (
            &connection.proxy,
            outbound.and_then(|it| it.proxy_for(to.host()?)),
        ) {
            (Some(own), _) => Some(Via::new(
                own,
                connection.proxy_auth.as_ref(),
                connection.tls.as_ref(),
                dialer,
            )?),
            (None, Some(shared)) => {
                let login = outbound.and_then(|it| it.proxy_auth.as_ref());
                Some(Via::new(shared, login.map(|login| &login.0), None, dialer)?)
            }
            (None, None) => None,
        };
        let resolver = match outbound.filter(|_| via.is_some()) {
            // A company's proxy usually has a private address.
            Some(outbound) if connection.proxy.is_none() => {
                dialer.resolver.for_proxy(&outbound.allow).with_private()
            }
            Some(outbound) => dialer.resolver.for_proxy(&outbound.allow),
            None => dialer.resolver.clone(),
        };
        let is_secure = to.scheme() == Some(&Scheme::HTTPS);
        // Set up TLS only if needed, so that plain HTTP works on systems without CA certificates.
        let mut tls = is_secure
            .then(|| dialer.tls(connection.tls.as_ref()))
            .transpose()?;
        if let Some(tls) = &mut tls {
            let spoken: &[&[u8]] = match connection.http2 {
                Http2::Auto => &[b"h2", b"http/1.1"],
                Http2::Never => &[b"http/1.1"],
                Http2::PriorKnowledge => &[b"h2"],
            };
            tls.alpn_protocols = spoken.iter().map(|protocol| protocol.to_vec()).collect();
        }
        // A proxy speaks HTTP/1.1, so HTTP/2 needs a tunnel as TLS does.
        via.iter_mut()
            .for_each(|via| via.tunnels = is_secure || connection.http2 == Http2::PriorKnowledge);
        let is_relayed = via.as_ref().is_some_and(|via| !via.tunnels);
        let proxy_auth = via
            .as_ref()
            .filter(|_| is_relayed)
            .and_then(|via| via.auth.clone());
        let proxy = via.as_ref().map(|via| via.url.clone());
        let mut connector = Connector::new(resolver.clone(), tls, via, connection.connect_timeout);
        connector.server_name = dialer.server_name.as_deref().map(Into::into);
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(idle);
        let pool = Pool::new(
            to.clone(),
            builder,
            connection.http2 == Http2::PriorKnowledge,
            connector,
            &resolver,
        );
        Ok(Self {
            pool,
            proxy,
            is_relayed,
            proxy_auth,
        })
    }

    /// Sends one request. hyper retries on another connection only if no byte of the request has been written yet.
    pub(super) async fn request(
        &self,
        method: Method,
        to: Uri,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> ResponseResult {
        headers
            .entry(ACCEPT)
            .or_insert(HeaderValue::from_static("*/*"));
        let mut request = Request::new(Body::from(body));
        *request.method_mut() = method;
        *request.uri_mut() = to;
        *request.headers_mut() = headers;
        self.pass(request).await
    }

    /// Like [`Client::request`], but adds no header that the destination sees, except `host`.
    pub(super) async fn pass(&self, mut request: Request<Body>) -> ResponseResult {
        if let Some(auth) = &self.proxy_auth {
            request
                .headers_mut()
                .insert(PROXY_AUTHORIZATION, auth.clone());
        }
        self.pool.request(request).await
    }
}
