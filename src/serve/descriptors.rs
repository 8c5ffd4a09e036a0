//! Limits connections to the file descriptors that this process may have.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The number of file descriptors reserved for database connections, files and outgoing requests.
const OTHERS: u64 = 256;

/// Caps `connections` to fit the process's file descriptor limit. First raises the soft limit to the hard limit,
/// because many systems default to 1024 but allow far more.
pub(super) fn enough_for(connections: usize) -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = current != maximum && setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_ok();
    let limit = if raised { maximum } else { current };
    // An unlimited number of descriptors is reported as `None`.
    let Some(limit) = limit else { return connections };
    let possible = usize::try_from(limit.saturating_sub(OTHERS).max(1)).unwrap_or(usize::MAX);
    if possible < connections {
        tracing::warn!(
            possible,
            "listener.few_descriptors: `server.connections` is {connections} and this process may open {limit} files; raise \
             its limit (`ulimit -n`, LimitNOFILE)"
        );
    }
    connections.min(possible)
}
