//! The reasons why `database.replicated` is not satisfied, such as a missing or lagging standby. They are reported as
//! database errors, so that every caller handles them like any other outage.

use std::borrow::Cow;
use std::error::Error;
use std::fmt;
use std::time::Duration;

use sqlx::error::{DatabaseError, ErrorKind};

/// `system_error`, which `sqlstate.rs` counts as an outage.
const CODE: &str = "58000";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Unreplicated {
    /// The cause and the remedy.
    text: String,
    /// Whether a new session may be free of the fault.
    pub(in crate::database) is_of_the_session: bool,
    /// Whether a commit would wait until the fault ends. No statement timeout limits that wait.
    pub(super) holds_commits: bool,
}

impl Unreplicated {
    pub fn from_error(error: &sqlx::Error) -> Option<&Self> {
        error.as_database_error()?.try_downcast_ref()
    }

    fn new(cause: impl fmt::Display) -> Self {
        Self {
            text: format!("`database.replicated` is on, but {cause}"),
            is_of_the_session: false,
            holds_commits: false,
        }
    }

    fn holding_commits(cause: String) -> Self {
        Self {
            holds_commits: true,
            ..Self::new(cause)
        }
    }

    pub(super) fn not_waiting(synchronous_commit: &str) -> Self {
        let cause = format!(
            "`synchronous_commit` is `{synchronous_commit}`: set it to `on`, also for the role, the database and in \
             `database.url`"
        );
        Self {
            is_of_the_session: true,
            ..Self::new(cause)
        }
    }

    pub(super) fn unnamed() -> Self {
        Self::new(
            "`synchronous_standby_names` is empty: name the standbys there, or have the failover manager do so",
        )
    }

    pub(super) fn too_few(connected: usize, needed: usize, names: &str) -> Self {
        Self::holding_commits(format!(
            "too few synchronous standbys are connected ({connected} of {needed}, for `synchronous_standby_names` = \
             {names:?}): start a standby"
        ))
    }

    pub(super) fn hidden(role: &str) -> Self {
        Self::new(format!(
            "the role {role} can't see how far the standbys have got: run `grant pg_read_all_stats to {role}`, or give \
             each standby a replication slot"
        ))
    }

    pub(super) fn behind(lag: Duration) -> Self {
        Self::holding_commits(format!(
            "the synchronous standbys have not confirmed a commit within {lag:?}: check their disks and their network"
        ))
    }
}

impl DatabaseError for Unreplicated {
    fn message(&self) -> &str {
        &self.text
    }

    fn code(&self) -> Option<Cow<'_, str>> {
        Some(CODE.into())
    }

    fn as_error(&self) -> &(dyn Error + Send + Sync + 'static) {
        self
    }

    fn as_error_mut(&mut self) -> &mut (dyn Error + Send + Sync + 'static) {
        self
    }

    fn into_error(self: Box<Self>) -> Box<dyn Error + Send + Sync + 'static> {
        self
    }

    fn kind(&self) -> ErrorKind {
        ErrorKind::Other
    }
}
