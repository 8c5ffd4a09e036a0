//! The error for a violated invariant, and a helper that waits until a condition holds.

use std::fmt;
use std::time::{Duration, Instant};

/// The seven invariants of docs/contributing/reliability/operations.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    Kept,
    Reached,
    OneKey,
    Uncertain,
    Plan,
    Order,
    Said,
}

#[derive(Debug, Clone)]
pub(crate) struct Fault {
    /// Two faults of one kind count as the same, so shrinking does not drift from one fault to another.
    pub(crate) kind: (Rule, &'static str),
    detail: String,
}

pub(crate) type Checked<T = ()> = Result<T, Fault>;

impl Rule {
    pub(crate) fn broken(self, what: &'static str, detail: impl fmt::Display) -> Fault {
        Fault {
            kind: (self, what),
            detail: detail.to_string(),
        }
    }

    /// Fails with `what` if `wrong`.
    pub(crate) fn forbid(
        self,
        wrong: bool,
        what: &'static str,
        detail: impl fmt::Display,
    ) -> Checked {
        if wrong {
            Err(self.broken(what, detail))
        } else {
            Ok(())
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let detail = self.detail.split_whitespace().collect::<Vec<_>>().join(" ");
        write!(f, "{:?}: {}: {detail:.2000}", self.kind.0, self.kind.1)
    }
}

/// Repeats `check` until it passes, and returns its last fault if it never does.
pub(crate) fn eventually<T>(
    patience: Duration,
    mut check: impl FnMut() -> Checked<T>,
) -> Checked<T> {
    let began = Instant::now();
    loop {
        let is_last = began.elapsed() > patience;
        match check() {
            Err(_) if !is_last => {}
            result => return result,
        }
        std::thread::sleep(
            (began.elapsed() / 8).clamp(Duration::from_millis(10), Duration::from_millis(500)),
        );
    }
}
