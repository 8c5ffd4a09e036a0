//! Limits the number of connections, in total and for each peer. At the limit, a new connection evicts the connection
//! that has been idle longest, so idle connections can't block new clients.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use hookgate_base::locked;
use hookgate_base::outbound::Network;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio_util::sync::CancellationToken;

use super::Peer;

/// The number of file descriptors reserved for database connections, files and outgoing requests.
const RESERVED_DESCRIPTORS: u64 = 256;

/// The connection slots of one listener.
#[derive(Debug)]
pub(super) struct ConnectionSlots {
    max_total: usize,
    max_per_peer: usize,
    /// Trusted proxies are exempt from the limit for one peer, since they carry the requests of many senders.
    trusted: Vec<Network>,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    taken: usize,
    per_peer: HashMap<Peer, usize>,
    /// The idle connections, with the longest idle first.
    waiting: BTreeMap<u64, WaitingConnection>,
    next: u64,
}

#[derive(Debug, Clone)]
struct WaitingConnection {
    peer: Option<Peer>,
    eviction: CancellationToken,
}

/// The slot that one connection occupies.
#[derive(Debug)]
pub(super) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    held: WaitingConnection,
}

/// While this guard exists, the connection counts as idle and may be evicted.
#[derive(Debug)]
pub(super) struct IdleGuard<'p> {
    slot: &'p ConnectionSlot,
    number: u64,
}

impl ConnectionSlots {
    pub(super) fn new(max_total: usize, max_per_peer: usize, trusted: Vec<Network>) -> Self {
        Self {
            max_total,
            max_per_peer,
            trusted,
            inner: Mutex::default(),
        }
    }

    /// Fails if a limit is reached and no idle connection can be evicted. The error is the reason as a metric label.
    pub(super) fn take(self: &Arc<Self>, address: IpAddr) -> Result<ConnectionSlot, &'static str> {
        let trusted = self.trusted.iter().any(|network| network.contains(address));
        let peer = (!trusted).then(|| Peer::from(address));
        let mut inner = locked(&self.inner);
        let per_peer = peer
            .and_then(|peer| inner.per_peer.get(&peer))
            .copied()
            .unwrap_or_default();
        if per_peer >= self.max_per_peer && !inner.evict_idle(|waiting| waiting.peer == peer) {
            return Err("crowded_peer");
        }

        if inner.taken >= self.max_total && !inner.evict_idle(|_| true) {
            return Err("crowded");
        }
        inner.taken += 1;
        if let Some(peer) = peer {
            *inner.per_peer.entry(peer).or_default() += 1;
        }
        Ok(ConnectionSlot {
            slots: Arc::clone(self),
            held: WaitingConnection {
                peer,
                eviction: CancellationToken::new(),
            },
        })
    }
}

impl Inner {
    /// Evicts the longest-idle connection that matches `of`. Returns `false` if there is none.
    fn evict_idle(&mut self, of: impl Fn(&WaitingConnection) -> bool) -> bool {
        let Some((_, idle)) = self.waiting.extract_if(.., |_, waiting| of(waiting)).next() else {
            return false;
        };
        idle.eviction.cancel();
        self.free(idle.peer);
        true
    }

    fn free(&mut self, peer: Option<Peer>) {
        self.taken -= 1;
        if let Some(peer) = peer
            && let Some(per_peer) = self.per_peer.get_mut(&peer)
        {
            *per_peer -= 1;
            if *per_peer == 0 {
                self.per_peer.remove(&peer);
            }
        }
    }
}

impl ConnectionSlot {
    /// Marks this connection as idle until the guard is dropped. The connection that has been idle longest is evicted
    /// first.
    pub(super) fn wait(&self) -> IdleGuard<'_> {
        let mut inner = locked(&self.slots.inner);
        let number = inner.next;
        inner.next += 1;
        // Skip a connection that was already evicted: evicting it again would free no slot.
        if !self.held.eviction.is_cancelled() {
            inner.waiting.insert(number, self.held.clone());
        }
        IdleGuard { slot: self, number }
    }

    /// Completes when this connection is evicted to make room for another.
    pub(super) async fn evicted(&self) {
        self.held.eviction.cancelled().await;
    }
}

impl Drop for IdleGuard<'_> {
    fn drop(&mut self) {
        locked(&self.slot.slots.inner).waiting.remove(&self.number);
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut inner = locked(&self.slots.inner);
        if !self.held.eviction.is_cancelled() {
            inner.free(self.held.peer);
        }
    }
}

/// Caps `connections` to fit the process's file descriptor limit. First raises the soft limit to the hard limit,
/// because many systems default to 1024 but allow far more.
pub(super) fn cap_to_descriptor_limit(connections: usize) -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = current != maximum
        && setrlimit(
            Resource::Nofile,
            Rlimit {
                current: maximum,
                maximum,
            },
        )
        .is_ok();
    let limit = if raised { maximum } else { current };

    // An unlimited number of descriptors is reported as `None`.
    let Some(limit) = limit else {
        return connections;
    };

    let possible =
        usize::try_from(limit.saturating_sub(RESERVED_DESCRIPTORS).max(1)).unwrap_or(usize::MAX);
    if possible < connections {
        tracing::warn!(
            possible,
            "listener.few_descriptors: `server.connections` is {connections} and this process may open {limit} files; raise \
             its limit (`ulimit -n`, LimitNOFILE)"
        );
    }
    connections.min(possible)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
    const OTHER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2));
    const PROXY: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn slots(max_total: usize, max_per_peer: usize) -> Arc<ConnectionSlots> {
        Arc::new(ConnectionSlots::new(
            max_total,
            max_per_peer,
            vec!["10.0.0.0/8".parse().unwrap()],
        ))
    }

    fn is_evicted(slot: &ConnectionSlot) -> bool {
        slot.held.eviction.is_cancelled()
    }

    #[test]
    fn longest_idle_connection_is_evicted_but_an_active_one_is_not() {
        let slots = slots(3, 3);
        let [busy, first, second] = [ONE, OTHER, ONE].map(|address| slots.take(address).unwrap());
        assert_eq!(slots.take(OTHER).unwrap_err(), "crowded", "nobody waits");
        let (second_waits, _first_waits) = (second.wait(), first.wait());
        let fourth = slots.take(OTHER).unwrap();
        assert_eq!(
            [is_evicted(&busy), is_evicted(&first), is_evicted(&second)],
            [false, false, true]
        );
        drop((second_waits, fourth));
        drop(second);
        let _fifth = slots.take(OTHER).unwrap();
        assert!(
            !is_evicted(&first),
            "there was a free slot, and an evicted connection does not free a second one"
        );
        assert_eq!(locked(&slots.inner).taken, 3);
    }

    #[test]
    fn peer_at_its_limit_evicts_only_its_own_connections() {
        let slots = slots(10, 2);
        let other = slots.take(OTHER).unwrap();
        let _other_waits = other.wait();
        let [first, _second] = [ONE, ONE].map(|address| slots.take(address).unwrap());
        assert_eq!(slots.take(ONE).unwrap_err(), "crowded_peer");
        let _first_waits = first.wait();
        let _third = slots.take(ONE).unwrap();
        assert!(is_evicted(&first) && !is_evicted(&other));
        let proxied: Vec<_> = (0..5).map(|_| slots.take(PROXY).unwrap()).collect();
        assert_eq!(proxied.len(), 5, "a trusted proxy is not one sender");
    }

    #[test]
    fn closed_connections_leave_no_state() {
        let slots = slots(2, 2);
        drop([ONE, OTHER].map(|address| slots.take(address).unwrap()));
        let inner = locked(&slots.inner);
        assert!(inner.taken == 0 && inner.per_peer.is_empty() && inner.waiting.is_empty());
    }
}
