//! How handlers run: `[handler_defaults]`, which every `[[forward]]` can override.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Rate, duration, places};

/// How long a job is retried if neither `attempts` nor `give_up_after` is set. Providers retry for about as long, but
/// they stopped when hookgate answered 2xx.
pub(crate) const GIVE_UP_AFTER: Duration = Duration::from_secs(3 * 86_400);

/// The value of `attempts` that means "no limit": only `give_up_after` ends the retries.
pub(crate) const UNBOUNDED: u32 = u32::MAX;

/// `[handler_defaults]`: how a handler runs if it does not set these options itself.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table of settings")]
pub struct HandlerPolicy {
    /// Failures after which a job is dead. If this is not set, a list of waits in `retry` allows one attempt more than
    /// it has waits. Without a list it is `u32::MAX`, and `give_up_after` limits the time.
    #[serde(default = "unbounded", skip_serializing_if = "is_unbounded")]
    pub attempts: u32,
    /// How long one attempt may take.
    #[serde(with = "duration")]
    pub timeout: Duration,
    /// Most attempts of this handler running at once in one process.
    pub concurrency: usize,
    /// Most attempts started per period, over all processes. `None`: no limit.
    pub rate: Option<Rate>,
    /// Most attempts started at once after a quiet time. `None`: as many as the rate allows in a second.
    pub burst: Option<u32>,
    /// The longest delay after the first failure. The actual delay is random, between zero and this limit.
    #[serde(with = "duration")]
    pub backoff_base: Duration,
    /// The factor by which the longest delay grows with each further failure.
    pub backoff_factor: u32,
    /// The longest delay after any number of failures. It also limits a destination's Retry-After.
    #[serde(with = "duration")]
    pub backoff_cap: Duration,
    /// The waits between attempts, instead of the back-off. The last one repeats while `attempts` allows more.
    #[serde(with = "duration::list")]
    pub retry: Vec<Duration>,
    /// How long after its first failure a job is still retried. Three days if neither this nor `attempts` nor `retry`
    /// is set.
    #[serde(default, with = "duration::optional", skip_serializing_if = "Option::is_none")]
    pub give_up_after: Option<Duration>,
    /// How long a failing job at the head of its lane may block the lane.
    #[serde(with = "duration")]
    pub block_for: Duration,
    /// Whether events of one ordering key wait for each other.
    pub order: Order,
    /// How a lane behaves while its first job fails.
    pub on_failure: OnFailure,
    /// How long a lane that was idle waits before its first job, so that events can still be put into the provider's
    /// order.
    #[serde(with = "duration")]
    pub reorder_window: Duration,
    /// Locations of the ordering key, as written. `None`: the source's.
    #[serde(default, with = "places", skip_serializing_if = "Option::is_none")]
    pub ordering_key: Option<Vec<String>>,
    /// Locations of the version. `None`: the source's.
    #[serde(default, with = "places", skip_serializing_if = "Option::is_none")]
    pub version: Option<Vec<String>>,
}

fn unbounded() -> u32 {
    UNBOUNDED
}

fn is_unbounded(attempts: &u32) -> bool {
    *attempts == UNBOUNDED
}

/// The limits for attempts and time. Without `attempts` a job is retried for three days, unless `give_up_after` is set.
/// With `attempts` alone, the time is not limited.
pub(crate) fn bounds(attempts: Option<u32>, give_up_after: Option<Duration>) -> (u32, Option<Duration>) {
    let by_default = attempts.is_none().then_some(GIVE_UP_AFTER);
    (attempts.unwrap_or(UNBOUNDED), give_up_after.or(by_default))
}

/// The number of attempts that a list of waits allows.
pub(crate) fn listed(retry: &[Duration]) -> Option<u32> {
    (!retry.is_empty()).then(|| u32::try_from(retry.len()).unwrap_or(UNBOUNDED).saturating_add(1))
}

/// The limits that a section of the configuration sets. A list of waits determines the number of attempts, so a section
/// with a list does not inherit a number ([`super::sheet`]).
pub(super) fn written(
    attempts: Option<u32>,
    retry: &[Duration],
    give_up_after: Option<Duration>,
) -> (u32, Option<Duration>) {
    let counted = attempts.filter(|attempts| *attempts > 0 || retry.is_empty());
    bounds(counted.or(listed(retry)), give_up_after)
}

/// Whether a handler's jobs with one ordering key wait for each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Order {
    /// Jobs run independently, in any order.
    None,
    /// Jobs run one at a time, in received order.
    Lane,
    /// Jobs run one at a time, and only the newest version. Older versions are skipped.
    Latest,
}

impl Order {
    /// The name used in the configuration, the database and the API.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Lane => "lane",
            Self::Latest => "latest",
        }
    }
}

/// How a lane behaves while its first job fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnFailure {
    /// The lane waits for the job's retry, for at most `block_for` in all. Then it continues, and the job is retried
    /// outside it.
    Block,
    /// The lane continues at once, and the job is retried outside it.
    Skip,
    /// The lane stops until an operator acts.
    Halt,
}

/// The longest reorder window.
pub(crate) const LONGEST_WINDOW: Duration = Duration::from_secs(5);
