//! Keeps a forward's connections, and replaces them all when the destination's name has moved.

use std::sync::Arc;

use axum::body::Body;
use hookgate_base::outbound::{Renewable, Resolver};
use http::{Extensions, Request, Response, Uri};
use hyper::body::Incoming;
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};

use super::connect::Connector;
use crate::Reset;

pub(super) type ResponseResult = Result<Response<Incoming>, legacy::Error>;

pub(super) struct Pool {
    to: Uri,
    builder: legacy::Builder,
    is_http2: bool,
    connections: Arc<Renewable<Connections>>,
}

struct Connections {
    client: legacy::Client<Connector, Body>,
    connector: Connector,
}

impl Connections {
    fn new(builder: &legacy::Builder, connector: Connector) -> Self {
        Self {
            client: builder.build(connector.clone()),
            connector,
        }
    }
}

impl Pool {
    pub(super) fn new(
        to: Uri,
        mut builder: legacy::Builder,
        is_http2: bool,
        connector: Connector,
        resolver: &Resolver,
    ) -> Self {
        builder.http2_only(is_http2);
        Self {
            to,
            is_http2,
            connections: Renewable::new(Connections::new(&builder, connector), resolver),
            builder,
        }
    }

    pub(super) async fn request(&self, mut request: Request<Body>) -> ResponseResult {
        let current = self.connections.current();
        self.connections.check_if_due(|| {
            let to = self.to.clone();
            let builder = self.builder.clone();
            let connector = current.connector.clone();
            async move {
                connector
                    .is_outdated(&to)
                    .await
                    .then(|| Connections::new(&builder, connector.fresh_copy()))
            }
        });
        let connection = Some(capture_connection(&mut request));
        let mut answer = current.client.request(request);
        // It is dropped first, while no other request can have the connection.
        let mut awaited = ResetOnDrop {
            connection,
            is_http2: self.is_http2,
        };
        let answered = (&mut answer).await;
        awaited.connection.take();
        answered
    }
}

/// Gives up a request's connection if the request is dropped before its answer.
struct ResetOnDrop {
    connection: Option<CaptureConnection>,
    is_http2: bool,
}

impl Drop for ResetOnDrop {
    fn drop(&mut self) {
        let Some(captured) = self
            .connection
            .as_ref()
            .map(CaptureConnection::connection_metadata)
        else {
            return;
        };
        let Some(connection) = &*captured else { return };
        connection.poison();
        let mut extras = Extensions::new();
        connection.get_extras(&mut extras);
        let reset = extras.remove::<Reset>().unwrap_or_default();
        // One slow answer must not make the effects of the connection's other requests uncertain.
        if self.is_http2 || connection.is_negotiated_h2() {
            reset.at_first_loss()
        } else {
            reset.now()
        }
    }
}
