//! Tracks the claims that this process is working on. If the database assigns any other claim to this worker, that
//! claim is a stray. Strays arise when the response to a COMMIT is lost, or a task exits without releasing its claim.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::store::Held;

/// Tracks the lanes and jobs that this process is working on, grouped by claim number.
#[derive(Debug, Default)]
pub(crate) struct Live {
    next: AtomicI64,
    in_use: Mutex<HashMap<i64, Use>>,
}

#[derive(Debug, Default)]
struct Use {
    /// Whether the claim transaction is still running, so that the claimed lanes and jobs are not known yet.
    looks: bool,
    held: Vec<Held>,
}

impl Live {
    /// Allocates the number that all claims of one transaction share. The number is registered before the commit, so
    /// that the cleanup of orphaned claims can't release the new claims by mistake.
    pub(crate) fn number(self: &Arc<Self>) -> Number {
        let n = self.next.fetch_add(1, Ordering::Relaxed);
        self.locked().insert(n, Use { looks: true, held: Vec::new() });
        Number { n, live: Arc::clone(self) }
    }

    /// Whether a task holds this lane or job under claim number `n`, or the claim transaction `n` is still running.
    /// Once the result is false, it stays false.
    pub(crate) fn has(&self, n: i64, held: &Held) -> bool {
        self.locked().get(&n).is_some_and(|it| it.looks || it.held.contains(held))
    }

    fn end(&self, n: i64, change: impl FnOnce(&mut Use)) {
        let mut in_use = self.locked();
        if let Some(it) = in_use.get_mut(&n) {
            change(it);
            if !it.looks && it.held.is_empty() {
                in_use.remove(&n);
            }
        }
    }

    fn locked(&self) -> MutexGuard<'_, HashMap<i64, Use>> {
        self.in_use.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The number of a claim transaction that is still running.
#[derive(Debug)]
pub(crate) struct Number {
    n: i64,
    live: Arc<Live>,
}

impl Number {
    pub(crate) fn get(&self) -> i64 {
        self.n
    }

    /// Keeps the claim on `held` marked as in use after this `Number` is dropped.
    pub(crate) fn hold(&self, held: Held) -> Hold {
        self.live.locked().entry(self.n).or_default().held.push(held);
        Hold { n: self.n, held, live: Arc::clone(&self.live) }
    }
}

impl Drop for Number {
    fn drop(&mut self) {
        self.live.end(self.n, |it| it.looks = false);
    }
}

/// Marks a claim as in use until dropped, which also happens if the task panics.
#[derive(Debug)]
pub(crate) struct Hold {
    n: i64,
    held: Held,
    live: Arc<Live>,
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.live.end(self.n, |it| it.held.retain(|held| *held != self.held));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_look_claims_is_live_until_its_own_task_is_gone() {
        let live = Arc::new(Live::default());
        let (look, [one, other]) = (live.number(), [1, 2].map(|n| Held::Lane([n; 16])));
        let n = look.get();
        assert_ne!(n, live.number().get());
        assert!(live.has(n, &one), "which the look may have claimed");
        let (first, second) = (look.hold(one), look.hold(other));
        drop(look);
        let panicking = std::thread::spawn(move || {
            let _held = first;
            panic!("as a task may");
        });
        panicking.join().expect_err("a panic");
        assert!(!live.has(n, &one) && live.has(n, &other), "each for itself");
        drop(second);
        assert!(!live.has(n, &other) && live.locked().is_empty());
    }
}
