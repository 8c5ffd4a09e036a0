//! Detects that a host name no longer resolves to the addresses in use, for example after a failover.
//!
//! A name is resolved only for a new connection, and steady traffic keeps old connections open. So long-lived clients
//! repeat the lookup in the background, and replace their connections if the addresses have changed.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::Instant;

use super::Resolver;
use crate::locked;

/// The pause between two checks. It leaves most of a minute for a slow lookup, or for a second try after a failed one.
pub const RECHECK: Duration = Duration::from_secs(15);

impl Resolver {
    /// The pause between two calls of [`Resolver::has_moved`].
    pub fn recheck(&self) -> Duration {
        self.names.as_ref().map_or(RECHECK, |names| names.recheck)
    }

    /// Whether `host` has lost one of the addresses in `used`. False if there is no answer, so that connections that
    /// work outlast a failure of DNS. A new address that is not allowed counts too: the next connection reports it.
    pub async fn has_moved(&self, host: &str, used: &[IpAddr]) -> bool {
        if used.is_empty() || is_address(host) {
            return false;
        }
        let found = self.look_up(host).await.unwrap_or_default();
        let is_found = |used: &IpAddr| {
            found
                .iter()
                .any(|found| found.ip().to_canonical() == used.to_canonical())
        };
        !found.is_empty() && !used.iter().all(is_found)
    }
}

/// Whether the host of a URL is an IP address, and not a name.
pub fn is_address(host: &str) -> bool {
    host.starts_with('[') || host.parse::<IpAddr>().is_ok()
}

/// A client with its connections, which a check in the background may replace. Requests in flight end on their old
/// connection, which closes afterwards.
pub struct Renewable<T> {
    current: ArcSwap<T>,
    recheck: Duration,
    /// When the next check is due. `None` while one runs.
    due: Mutex<Option<Instant>>,
}

impl<T: Send + Sync + 'static> Renewable<T> {
    pub fn new(first: T, resolver: &Resolver) -> Arc<Self> {
        let recheck = resolver.recheck();
        Arc::new(Self {
            current: ArcSwap::from_pointee(first),
            recheck,
            due: Mutex::new(Some(Instant::now() + recheck)),
        })
    }

    pub fn current(&self) -> Arc<T> {
        self.current.load_full()
    }

    /// Starts `check` if one is due, and does not wait for it. It returns the replacement, if one is needed.
    pub fn check_if_due<F>(self: &Arc<Self>, check: impl FnOnce() -> F)
    where
        F: Future<Output = Option<T>> + Send + 'static,
    {
        if locked(&self.due)
            .take_if(|due| *due <= Instant::now())
            .is_none()
        {
            return;
        }
        let this = Arc::clone(self);
        let check = check();
        tokio::spawn(async move {
            if let Some(new) = check.await {
                this.current.store(Arc::new(new));
            }
            *locked(&this.due) = Some(Instant::now() + this.recheck);
        });
    }
}
