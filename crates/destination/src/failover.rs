//! Chooses among a forward's servers: it stays with one until that fails, and then tries the others in turn.

use std::sync::atomic::{AtomicUsize, Ordering};

use hookgate_base::with_causes;
use hookgate_config::{ForwardSettings, show_duration};
use hookgate_net::BoxError;
use reqwest::Url;

/// The position in the list of the server to try first.
#[derive(Default)]
pub(super) struct Failover(AtomicUsize);

impl Failover {
    /// Returns the first connection that `open` makes. Each server gets `connect_timeout`, login included.
    pub(super) async fn connect<'a, T, F>(
        &self,
        forward: &'a ForwardSettings,
        open: impl Fn(&'a Url) -> F,
    ) -> Result<T, BoxError>
    where
        F: Future<Output = Result<T, BoxError>>,
    {
        let servers = forward.servers();
        let limit = forward.connection.connect_timeout;
        let first = self.0.load(Ordering::Relaxed);
        let mut failures = Vec::new();
        for index in (first..first + servers.len()).map(|index| index % servers.len()) {
            // If this attempt's time runs out here, the next one begins with another server.
            self.0.store(index + 1, Ordering::Relaxed);
            let server = &servers[index];
            let why = match tokio::time::timeout(limit, open(server)).await {
                Ok(Ok(connection)) => {
                    self.0.store(index, Ordering::Relaxed);
                    return Ok(connection);
                }
                Ok(Err(error)) => with_causes(&*error),
                Err(_) => format!(
                    "no answer within `connect_timeout` ({})",
                    show_duration(limit)
                ),
            };
            failures.push(if servers.len() == 1 {
                why
            } else {
                format!("{}: {why}", server.authority())
            });
        }
        Err(failures.join("; ").into())
    }

    /// Makes the next connection begin with the following server.
    pub(super) fn move_on(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}
