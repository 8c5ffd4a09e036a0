//! Keeps a forward's connections, and replaces them all when the destination's name has moved.

use std::sync::Arc;

use axum::body::Body;
use hookgate_base::outbound::{Renewable, Resolver};
use http::{Request, Uri};
use hyper_util::client::legacy::{self, ResponseFuture};

use super::connect::Connector;

pub(super) struct Pool {
    to: Uri,
    builder: legacy::Builder,
    connections: Arc<Renewable<Connections>>,
}

struct Connections {
    client: legacy::Client<Connector, Body>,
    connector: Connector,
}

impl Connections {
    fn new(builder: &legacy::Builder, connector: Connector) -> Self {
        Self { client: builder.build(connector.clone()), connector }
    }
}

impl Pool {
    pub(super) fn new(to: Uri, builder: legacy::Builder, connector: Connector, resolver: &Resolver) -> Self {
        Self { to, connections: Renewable::new(Connections::new(&builder, connector), resolver), builder }
    }

    pub(super) fn request(&self, request: Request<Body>) -> ResponseFuture {
        let current = self.connections.current();
        self.connections.check_if_due(|| {
            let to = self.to.clone();
            let builder = self.builder.clone();
            let connector = current.connector.clone();
            async move { connector.is_outdated(&to).await.then(|| Connections::new(&builder, connector.anew())) }
        });
        current.client.request(request)
    }
}
