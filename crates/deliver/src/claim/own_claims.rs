//! Tracks the claims that this process is working on. If the database assigns any other claim to this worker, that
//! claim is orphaned. That happens when the response to a COMMIT is lost, or a task exits without ending its claim.

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use hookgate_base::locked;
use hookgate_store::sql::ClaimTarget;
use tokio::sync::Notify;

/// A claim number, and one lane or job that was claimed under that number. `None` stands for every lane and job with
/// that number. It is used while the claim transaction is still running, and its lanes and jobs are not known yet.
type NumberedClaim = (i64, Option<ClaimTarget>);

/// The lanes and jobs that this process is working on.
#[derive(Debug, Default)]
pub(crate) struct OwnClaims {
    next: AtomicI64,
    in_use: Mutex<HashSet<NumberedClaim>>,
    unstarted: Mutex<VecDeque<NumberedClaim>>,
    /// Asks for a sweep before the next heartbeat.
    pub(crate) unconfirmed: Notify,
}

/// A claim that is forgotten counts as one whose job may have run.
const MAX_UNSTARTED_CLAIMS: usize = 10_000;

impl OwnClaims {
    /// Allocates the number that all claims of one transaction share. Keep the returned guard until each of those
    /// claims has its own guard from `register`. Otherwise `unclaim::sweep` could end the new claims.
    pub(crate) fn begin(self: &Arc<Self>) -> (i64, InUse) {
        let n = self.next.fetch_add(1, Ordering::Relaxed);
        (n, self.register(n, None))
    }

    pub(crate) fn register(self: &Arc<Self>, n: i64, target: Option<ClaimTarget>) -> InUse {
        locked(&self.in_use).insert((n, target));
        InUse((n, target), Arc::clone(self))
    }

    /// Records that the job which the database may have as running under this claim has not started, and never will.
    pub(crate) fn record_unstarted(&self, n: i64, target: Option<ClaimTarget>) {
        let mut unstarted = locked(&self.unstarted);
        unstarted.push_back((n, target));
        if unstarted.len() > MAX_UNSTARTED_CLAIMS {
            unstarted.pop_front();
        }
    }

    /// The claims with the number `n` may have committed, or may still do so. `unclaim::sweep` then finds them.
    pub(crate) fn record_unconfirmed(&self, n: i64) {
        self.record_unstarted(n, None);
        self.unconfirmed.notify_one();
    }

    /// Watches the statement or transaction that claims under the number `n`. Drop the result before that claim's [`InUse`].
    pub(crate) fn awaiting(self: &Arc<Self>, n: i64) -> Unconfirmed {
        Unconfirmed(Some(n), Arc::clone(self))
    }

    pub(crate) fn has_unstarted(&self) -> bool {
        !locked(&self.unstarted).is_empty()
    }

    pub(crate) fn is_unstarted(&self, n: i64, target: ClaimTarget) -> bool {
        let unstarted = locked(&self.unstarted);
        unstarted.contains(&(n, None)) || unstarted.contains(&(n, Some(target)))
    }

    /// Whether a task holds this lane or job under claim number `n`, or the claim transaction `n` is still running.
    /// Once the result is false, it stays false.
    pub(crate) fn contains(&self, n: i64, target: ClaimTarget) -> bool {
        let in_use = locked(&self.in_use);
        in_use.contains(&(n, None)) || in_use.contains(&(n, Some(target)))
    }
}

/// Marks a claim as in use until dropped, which also happens if the task panics.
#[derive(Debug)]
pub(crate) struct InUse(NumberedClaim, Arc<OwnClaims>);

impl Drop for InUse {
    fn drop(&mut self) {
        locked(&self.1.in_use).remove(&self.0);
    }
}

/// Claims whose commit is awaited. An error or a timeout drops this, which notes them as unconfirmed.
pub(crate) struct Unconfirmed(Option<i64>, Arc<OwnClaims>);

impl Unconfirmed {
    /// Call this once the result is known, and before any of the jobs starts.
    pub(crate) fn settle(mut self) {
        self.0 = None;
    }
}

impl Drop for Unconfirmed {
    fn drop(&mut self) {
        if let Some(n) = self.0 {
            self.1.record_unconfirmed(n);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_is_in_use_until_its_own_task_is_gone() {
        let own = Arc::new(OwnClaims::default());
        let ((n, transaction), [one, other]) =
            (own.begin(), [1, 2].map(|n| ClaimTarget::Lane([n; 16])));
        assert_ne!(n, own.begin().0);
        assert!(own.contains(n, one), "the transaction may have claimed it");
        let (first, second) = (own.register(n, Some(one)), own.register(n, Some(other)));
        drop(transaction);
        let panicking = std::thread::spawn(move || {
            let _guard = first;
            panic!("as a task may");
        });
        panicking.join().expect_err("a panic");
        assert!(!own.contains(n, one) && own.contains(n, other));
        drop(second);
        assert!(!own.contains(n, other) && locked(&own.in_use).is_empty());
    }
}
