//! Remembers the nodes of a cluster that redirections have named:
//! <https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/#moved-redirection>.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};

use hookgate_base::locked;
use hookgate_base::outbound::is_address;
use hookgate_config::ForwardSettings;
use hookgate_net::{BoxError, Dialer};
use reqwest::Url;

use super::link::Link;
use crate::shared_connection::ConnectionCache;

/// A script can name any number of streams. One that is forgotten costs a redirection.
const MAX_CACHED_STREAMS: usize = 16_384;
const MAX_NODES: usize = 16;

pub(super) struct Node {
    server: Url,
    pub(super) link: ConnectionCache<Link>,
}

impl Node {
    /// A hosted cluster may name its nodes by address, while their certificate has only the name in `to`.
    pub(super) async fn connect(
        &self,
        forward: &ForwardSettings,
        dialer: &Dialer,
    ) -> Result<Link, BoxError> {
        let may_be_misnamed = self.server.scheme() == "rediss"
            && dialer.server_name.is_none()
            && self.server.host_str().is_some_and(is_address);
        match Link::connect(&self.server, forward, dialer).await {
            Err(error) if may_be_misnamed => Link::connect(
                &self.server,
                forward,
                &dialer.expecting(forward.to.host_str()),
            )
            .await
            .map_err(|_| error),
            linked => linked,
        }
    }
}

/// The node of each stream that the server in `to` does not have.
#[derive(Default)]
pub(super) struct StreamNodes {
    streams: Mutex<HashMap<String, Arc<Node>>>,
    /// The nodes that were named last, in case those in `to` are gone.
    seen: Mutex<VecDeque<Url>>,
}

impl StreamNodes {
    pub(super) fn get(&self, stream: &str) -> Option<Arc<Node>> {
        locked(&self.streams).get(stream).cloned()
    }

    /// Assigns the stream to a known node, as a fallback if the servers in `to` are unavailable. `learn` moves that
    /// node to the back of the list, so repeated calls try each node in turn.
    pub(super) fn any(&self, stream: &str, dialer: &Dialer) -> Option<Arc<Node>> {
        let server = locked(&self.seen).front()?.clone();
        Some(self.learn(stream, server, dialer))
    }

    /// Records that `server` has the stream, and returns its node. Streams on the same server share a connection.
    pub(super) fn learn(&self, stream: &str, server: Url, dialer: &Dialer) -> Arc<Node> {
        let mut seen = locked(&self.seen);
        seen.retain(|known| *known != server);
        seen.push_back(server.clone());
        if seen.len() > MAX_NODES {
            seen.pop_front();
        }

        let mut stream_nodes = locked(&self.streams);
        let node = stream_nodes
            .values()
            .find(|node| node.server == server)
            .cloned()
            .unwrap_or_else(|| {
                let shown = format!("{server}, the cluster's node for this stream");
                Arc::new(Node {
                    link: ConnectionCache::for_servers(
                        std::slice::from_ref(&server),
                        shown,
                        dialer,
                    ),
                    server,
                })
            });
        if stream_nodes.len() >= MAX_CACHED_STREAMS {
            stream_nodes.clear();
        }
        stream_nodes.insert(stream.to_owned(), Arc::clone(&node));
        node
    }

    pub(super) fn forget(&self, node: &Arc<Node>) {
        locked(&self.streams).retain(|_, home| !Arc::ptr_eq(home, node));
    }
}

/// The server in "MOVED 3999 10.0.0.2:6381". An empty host is that of the server which answered.
pub(super) fn moved_to(error_reply: &str, from: &Url) -> Option<Url> {
    let (host, port) = error_reply
        .strip_prefix("MOVED ")?
        .split_once(' ')?
        .1
        .rsplit_once(':')?;
    let mut server = from.clone();
    match host.parse() {
        Ok(address) => server.set_ip_host(address).ok()?,
        Err(_) if host.is_empty() => {}
        Err(_) => server.set_host(Some(host)).ok()?,
    }
    server.set_port(Some(port.parse().ok()?)).ok()?;
    Some(server)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moved_redirect_accepts_a_host_an_address_or_only_a_port() {
        let read = |text| {
            moved_to(text, &"rediss://seed:1".parse().unwrap())
                .map(String::from)
                .unwrap_or_default()
        };
        assert_eq!(
            [
                "MOVED 1 a.b:2",
                "MOVED 1 ::1:2",
                "MOVED 1 :2",
                "MOVED 1 ?:2",
                "ASK 1 a:2"
            ]
            .map(read),
            [
                "rediss://a.b:2",
                "rediss://[::1]:2",
                "rediss://seed:2",
                "",
                ""
            ]
        );
    }
}
