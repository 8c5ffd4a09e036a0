//! Limits the requests per minute that a fake provider API accepts.

use std::time::{Duration, Instant};

/// The times of the last minute's requests.
#[derive(Default)]
pub(crate) struct Allowance(Vec<Instant>);

impl Allowance {
    /// Counts a request, and says whether it is within the limit.
    pub(crate) fn admits(&mut self, per_minute: usize) -> bool {
        self.0.retain(|at| at.elapsed() < Duration::from_secs(60));
        self.0.push(Instant::now());
        self.0.len() <= per_minute
    }
}
