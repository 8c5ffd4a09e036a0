//! Rejects writes and deletes in a bucket that belongs to another database, as when staging is given production's
//! bucket. `receive/ownership/` determines the owner, and publishes the result as an [`OwnershipStatus`].

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::{Bucket, BucketError, examine};

/// The beginning of the names of the objects that say whose the others are. [`Bucket::list`] never shows them.
pub const OWNER_RECORD: &str = "_hookgate-owner";
/// How long a change waits for a bucket that could not be asked whose it is.
const OWNERSHIP_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a store belongs to this process's database.
#[derive(Debug, Clone)]
pub enum OwnershipStatus {
    /// It is not known yet. The error is why the bucket could not be asked.
    Unknown(Option<BucketError>),
    Own,
    /// The text says whose it is.
    Foreign(Arc<str>),
}

#[derive(Debug, Clone)]
pub(super) struct Guard {
    standing: watch::Receiver<OwnershipStatus>,
    /// Whether writes go ahead while the standing is unknown.
    is_log: bool,
}

impl Bucket {
    /// The same bucket, in which objects are written and deleted only if `standing` allows it.
    pub fn guarded(self, standing: watch::Receiver<OwnershipStatus>) -> Self {
        Self {
            guard: Some(Guard {
                standing,
                is_log: false,
            }),
            ..self
        }
    }

    /// Like [`Self::guarded`], for an intake log. It takes requests also before its database has ever answered.
    pub fn guarded_log(self, standing: watch::Receiver<OwnershipStatus>) -> Self {
        Self {
            guard: Some(Guard {
                standing,
                is_log: true,
            }),
            ..self
        }
    }

    /// The same bucket, with the guard of `other`.
    pub fn guarded_like(self, other: &Self) -> Self {
        Self {
            guard: other.guard.clone(),
            ..self
        }
    }

    pub fn is_own(&self) -> bool {
        self.guard
            .as_ref()
            .is_none_or(|guard| matches!(*guard.standing.borrow(), OwnershipStatus::Own))
    }

    /// Waits until it is known whether `name` may be changed.
    pub(super) async fn permit(&self, name: &str, is_write: bool) -> Result<(), BucketError> {
        let Some(Guard { standing, is_log }) =
            self.guard.as_ref().filter(|_| !examine::is_probe(name))
        else {
            return Ok(());
        };
        let mut standing = standing.clone();
        let mut has_waited = false;
        loop {
            match &*standing.borrow() {
                OwnershipStatus::Own => return Ok(()),
                OwnershipStatus::Unknown(_) if *is_log && is_write => return Ok(()),
                OwnershipStatus::Unknown(Some(error)) if has_waited => return Err(error.clone()),
                OwnershipStatus::Unknown(_) => {}
                OwnershipStatus::Foreign(sentence) => {
                    return Err(BucketError::fault(format!(
                        "{sentence}; `hookgate status` says what to do"
                    )));
                }
            }
            let known =
                standing.wait_for(|standing| !matches!(standing, OwnershipStatus::Unknown(_)));
            if let Ok(Err(_)) = tokio::time::timeout(OWNERSHIP_TIMEOUT, known).await {
                return Err(BucketError::outage("the gateway is stopping".to_owned()));
            }
            has_waited = true;
        }
    }
}
