//! Ends the sessions with a former primary as soon as any new session has found its successor.
//!
//! A frozen server closes nothing, and its kernel still answers keepalives. Each statement on it would wait out its own
//! time limit, which for a handler or for maintenance is long, and each idle connection would fail a check of its own.

use std::sync::Mutex;

use hookgate_base::locked;
use tokio_util::sync::CancellationToken;

#[derive(Default)]
pub(super) struct Primary(Mutex<Term>);

#[derive(Default)]
struct Term {
    /// See [`Session::primary`](super::login::Session::primary).
    server: Option<Vec<u8>>,
    over: CancellationToken,
}

impl Primary {
    /// A token that is cancelled when another primary is found.
    pub(super) fn term(&self) -> CancellationToken {
        locked(&self.0).over.clone()
    }

    /// Notes the server of a new session, if it accepts writes. Returns the session's [`Self::term`].
    pub(super) fn found(&self, server: Option<Vec<u8>>) -> CancellationToken {
        let mut term = locked(&self.0);
        if let Some(server) = server
            && term
                .server
                .replace(server.clone())
                .is_some_and(|former| former != server)
        {
            std::mem::take(&mut term.over).cancel();
            tracing::info!(
                "database.primary_changed: after a failover or a restart, all connections are opened anew"
            );
        }
        term.over.clone()
    }
}
