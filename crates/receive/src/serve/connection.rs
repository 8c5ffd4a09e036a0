//! Serves one connection: performs the TLS handshake, enforces timeouts, rejects ambiguous HTTP, and passes each
//! request to the router.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::response::{IntoResponse, Response};
use hookgate_config as config;
use http::{HeaderValue, Request, StatusCode, Version, header};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::net::TcpStream;
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

use super::connection_limits::ConnectionSlot;
use super::count_closed;
use super::framing::Framing;
use super::progress::{ActiveRequest, Phase, Progress};
use super::socket::{ClientConnection, Socket};
use super::timed_stream::TimedStream;
use super::tls::Certificates;

/// The maximum number of headers in a request. Providers and proxies send a few dozen.
const MAX_HEADERS: usize = 256;
/// The maximum number of concurrent requests on one HTTP/2 connection.
const MAX_STREAMS: u32 = 100;
/// How long a shutdown waits for the request of a client that has just connected.
const WAIT_FOR_REQUEST: Duration = Duration::from_secs(1);

/// The HTTP server of one listener. All of its connections share it.
pub(super) struct Server {
    http: auto::Builder<TokioExecutor>,
    tls: Option<TlsAcceptor>,
    router: Router,
    settings: config::ServerSettings,
    stop: CancellationToken,
    abort: CancellationToken,
}

impl Server {
    pub(super) fn new(
        router: Router,
        settings: &config::ServerSettings,
        certificates: Option<Arc<Certificates>>,
        stop: CancellationToken,
    ) -> Self {
        let mut http = auto::Builder::new(TokioExecutor::new());

        // Disable hyper's timeout for reading headers, because it would also close idle connections.
        // `timeout_or_eviction` enforces separate timeouts for the two cases instead.
        http.http1()
            .timer(TokioTimer::new())
            .header_read_timeout(None);
        http.http1()
            .max_headers(MAX_HEADERS)
            .max_buf_size(settings.max_head);

        // Allow half-closed connections. Some senders close their sending side after the request, and still wait for
        // the response.
        http.http1().half_close(true);

        http.http2()
            .timer(TokioTimer::new())
            .max_header_list_size(u32::try_from(settings.max_head).unwrap_or(u32::MAX))
            .max_concurrent_streams(MAX_STREAMS)
            // Send pings, and close the connection if no reply comes. This catches clients that have disconnected, and
            // clients that never finish sending their headers. Neither kind replies to a ping.
            .keep_alive_interval(settings.header_timeout)
            .keep_alive_timeout(settings.header_timeout);

        let tls = certificates.map(|certificates| certificates.acceptor());
        Self {
            http,
            tls,
            router,
            settings: settings.clone(),
            stop,
            abort: CancellationToken::new(),
        }
    }

    /// Closes all connections, without waiting for their requests.
    pub(super) fn abort_connections(&self) {
        self.abort.cancel();
    }

    /// Serves a new connection in a task of its own.
    ///
    /// This function is not `async`, so that the server is compiled in this crate. The crate that calls `serve` is
    /// compiled with less optimisation.
    pub(super) fn spawn_connection(
        self: Arc<Self>,
        tasks: &TaskTracker,
        stream: TcpStream,
        peer: SocketAddr,
        slot: ConnectionSlot,
    ) {
        tasks.spawn(self.run(stream, peer, slot));
    }

    /// Serves requests on one connection until either side closes the connection or the gateway stops.
    async fn run(self: Arc<Self>, stream: TcpStream, peer: SocketAddr, slot: ConnectionSlot) {
        let progress = Arc::new(Progress::default());
        let close = self.stop.child_token();
        // Polling a token takes its lock, so each connection has its own.
        let abort = self.abort.child_token();
        tokio::select! {
            // Polled in this order, so that a finished response is sent before a timeout closes the connection, and so
            // that the timeout sees each change of the connection's phase.
            biased;
            () = self.serve_http(stream, peer, &progress, &close) => {}
            reason = self.timeout_or_eviction(&progress, &slot, &close) => count_closed(reason),
            () = abort.cancelled() => {}
        }
    }

    /// Performs the TLS handshake if there is one, and runs hyper on the connection. Cancelling `close` shuts the
    /// connection down gracefully.
    async fn serve_http(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        progress: &Arc<Progress>,
        close: &CancellationToken,
    ) {
        let (stream, client) = Socket::new(stream);
        let io = match &self.tls {
            None => Either::Left(stream),
            Some(tls) => match tls.accept(stream).await {
                Ok(stream) => Either::Right(stream),
                Err(error) => {
                    tracing::debug!(%error, "connection.no_tls");
                    return count_closed("no_tls");
                }
            },
        };

        let timed_stream = TimedStream::new(io, Arc::clone(progress), self.settings.stall_timeout);
        let service = hyper::service::service_fn(|request| {
            self.respond(peer, &client, progress.begin_request(&request), request)
        });
        let connection = self
            .http
            .serve_connection(TokioIo::new(timed_stream), service);
        tokio::pin!(connection);

        let closing = async {
            close.cancelled().await;
            // hyper would close a new connection at once, although its request is on the way or not read yet.
            if progress.is_reading_headers() {
                sleep(WAIT_FOR_REQUEST).await;
            }
        };
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = closing => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };

        // Log at debug level, because senders often drop their connections.
        if let Err(error) = ended {
            tracing::debug!(error, "connection.ended");
        }
    }

    /// Completes when the client has been inactive for too long, or the connection is evicted to make room for another.
    /// Returns the reason as a metric label. On an idle timeout, a graceful shutdown is tried first.
    async fn timeout_or_eviction(
        &self,
        progress: &Progress,
        slot: &ConnectionSlot,
        close: &CancellationToken,
    ) -> &'static str {
        loop {
            let (phase, changed) = progress.watch_phase();
            let (time_limit, reason) = match phase {
                Phase::ReadingHeaders => (self.settings.header_timeout, "slow_head"),
                Phase::Idle => (self.settings.keep_alive, "idle"),
                Phase::Busy(_) => {
                    changed.await;
                    continue;
                }
            };

            let _idle = slot.mark_idle();
            tokio::select! {
                biased;
                () = changed => {}
                () = slot.evicted() => return "crowded_out",
                () = sleep(time_limit) => {
                    if phase == Phase::ReadingHeaders || close.is_cancelled() {
                        return reason;
                    }
                    close.cancel();
                }
            }
        }
    }

    /// Passes a request to the router, unless its headers are unacceptable.
    fn respond(
        &self,
        peer: SocketAddr,
        client: &ClientConnection,
        active: ActiveRequest,
        request: Request<Incoming>,
    ) -> impl Future<Output = Result<Response, Infallible>> + Send + use<> {
        let version = request.version();
        let rejection = self.rejection_status(&active.framing, &request);

        let mut request = request.map(|body| Body::new(active.track_body(body)));
        request.extensions_mut().insert(ConnectInfo(peer));
        request.extensions_mut().insert(client.clone());
        let is_stopping = self.stop.is_cancelled();
        let routed = self.router.clone().oneshot(request);

        async move {
            let mut response = match rejection {
                Some(status) => status.into_response(),
                None => routed.await?,
            };

            // If part of an HTTP/1 request's body is unread, close the connection. Otherwise that part would be read as
            // the next request. During a shutdown, this tells the client not to send another one.
            if version < Version::HTTP_2 && (active.has_unread_body() || is_stopping) {
                response
                    .headers_mut()
                    .insert(header::CONNECTION, HeaderValue::from_static("close"));
            }

            Ok(keep_active_while_streaming(response, active))
        }
    }

    /// Returns an error status if the request's headers are too large, or if a proxy in front of hookgate could have
    /// parsed the request differently (request smuggling).
    fn rejection_status(
        &self,
        framing: &Framing,
        request: &Request<Incoming>,
    ) -> Option<StatusCode> {
        if is_ambiguous(framing, request) {
            count_closed("ambiguous");
            return Some(StatusCode::BAD_REQUEST);
        }

        // Enforce the header size limit again. hyper checks it only between reads, so it misses oversized headers that
        // arrive in a single read.
        (framing.size() > self.settings.max_head)
            .then_some(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE)
    }
}

/// Moves `active` into the response's body if that is streamed. The request then counts as running until the body ends.
fn keep_active_while_streaming(response: Response, active: ActiveRequest) -> Response {
    let is_streamed = response.body().size_hint().exact().is_none();
    if !is_streamed {
        return response;
    }

    response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _ = &active;
            frame
        }))
    })
}

/// Whether servers could disagree about the request's host, or about where its body ends.
fn is_ambiguous(framing: &Framing, request: &Request<Incoming>) -> bool {
    let headers = request.headers();
    let has_multiple_hosts = headers.get_all(header::HOST).iter().nth(1).is_some();

    let mut encodings = headers.get_all(header::TRANSFER_ENCODING).iter();
    let is_chunked = match (encodings.next(), encodings.next()) {
        (None, _) => false,
        (Some(only), None) if only.as_bytes().eq_ignore_ascii_case(b"chunked") => true,
        // Servers disagree about any other encoding, and about several.
        _ => return true,
    };

    has_multiple_hosts || framing.has_ambiguous_length(request.method().as_str(), is_chunked)
}
