//! `sink`: the HTTP server that receives the requests of forward handlers. It counts each request and responds with 204
//! at once. Handler number N posts to `/N`.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use crate::BoxError;
use crate::tally::{Expected, Tally};

/// The entry point of the `sink` subprocess. Prints the listening address, then progress lines. On SIGTERM, prints the
/// job statistics.
pub(crate) async fn run(expected: &Expected) -> Result<(), BoxError> {
    let tally = Arc::new(Tally::new(*expected));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let shared = Arc::clone(&tally);
    let serving = tokio::spawn(serve(listener, move |handler, headers: &HeaderMap| {
        shared.starts(handler, headers)
    }));
    tally.report(&address.to_string()).await?;
    serving.abort();
    println!("{}", serde_json::to_string(&tally.books())?);
    Ok(())
}

/// Calls `count` with the handler's number and the headers of each request.
pub(crate) async fn serve(
    listener: TcpListener,
    count: impl Fn(usize, &HeaderMap) + Clone + Send + 'static,
) {
    while let Ok((stream, _)) = listener.accept().await {
        let _ = stream.set_nodelay(true);
        let count = count.clone();
        let service = service_fn(move |request| answer(request, count.clone()));
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn answer(
    request: Request<Incoming>,
    count: impl Fn(usize, &HeaderMap),
) -> Result<Response<Empty<Bytes>>, Infallible> {
    let handler = request
        .uri()
        .path()
        .trim_start_matches('/')
        .parse()
        .unwrap_or_default();
    let (head, body) = request.into_parts();
    // Reads the whole body before counting the request, as every server would.
    let read = body.collect().await.is_ok();
    if read {
        count(handler, &head.headers);
    }
    let mut response = Response::new(Empty::new());
    *response.status_mut() = if read {
        StatusCode::NO_CONTENT
    } else {
        StatusCode::BAD_REQUEST
    };
    Ok(response)
}
