//! `[handler_defaults]`: how handlers run. Each `[[forward]]` and `[[pull]]` can override these settings, and a Rust
//! handler sets them in code. The checks here hold for all three.

use std::sync::LazyLock;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::layers::Written;
use super::places::{self, Places, readable};
use super::rules::{Quantity, at_least_one, refuse_if};
use super::secret::Keyring;
use super::tenants::PerTenant;
use super::waiting::Debounce;
use super::{Rate, duration};
use crate::declare::{Group, Read, Reader, Table, checked, options, settings, values};

/// How long a job is retried if neither `attempts` nor `give_up_after` is set. Providers stop retrying once hookgate
/// returns 2xx, so hookgate retries for about as long as they would have.
pub const GIVE_UP_AFTER: Duration = Duration::from_secs(3 * 86_400);

/// The value of `attempts` that means "no limit": only `give_up_after` ends the retries.
pub(crate) const UNBOUNDED: u32 = u32::MAX;

settings! {
    /// How a `[[forward]]` or `[[pull]]` runs if it does not set these options itself. Handlers in Rust set these
    /// options in code.
    struct HandlerDefaults extends HandlerPolicy, handler: HandlerSettings {}
}

settings! {
    /// The options that `HandlerPolicy` lacks. `[handler_defaults]`, each forward and each pull handler have them in
    /// their field `handler`.
    struct HandlerSettings {
        /// How long after an event is recorded its job first runs, up to 14d.
        #[option(default = "0s", reload)]
        delay: Duration,
        /// Lets a key's events wait until it is quiet, and sorts them by version. The handler then gets the newest with
        /// the order `"latest"`, and all with `"lane"`, in one request if it has `batch`.
        #[option(example = { quiet = "10s", longest = "2m" }, reload)]
        debounce: Option<Debounce>,
        /// Limits for each tenant, whether it comes from `tenant_from`, an endpoint or a source's `tenant`.
        #[option(example = { concurrency = 2, rate = "2/s" }, reload)]
        per_tenant: Option<PerTenant>,
    }
}

options! {
    /// The options of `[handler_defaults]`, which each forward and pull handler has too.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields, expecting = "a table of settings")]
    pub struct HandlerPolicy {
        /// The number of failures after which a job is dead. If it is not set, it is the number of delays in `retry`
        /// plus one. Without those, only `give_up_after` limits the retries, and the number is 4294967295. A handler
        /// with its own `retry` does not inherit `attempts`.
        #[option(example = 12, check = at_least_one, reload)]
        #[serde(default = "unbounded")]
        pub attempts: u32 as Attempts,
        /// How long one attempt may take. For a pull handler: how long a worker may keep a claim without asking for
        /// more time.
        #[option(default = "30s", check = allows_an_attempt, reload)]
        #[serde(with = "duration")]
        pub timeout: Duration,
        /// The maximum number of a handler's attempts that run at once in one process. For a pull handler: the maximum
        /// number of jobs in one claim.
        #[option(default = 10, check = at_least_one, reload)]
        pub concurrency: usize,
        /// The rate limit for a handler's attempts, retries included, across all processes and by the database's clock.
        /// With a rate, workers claim one job of a lane at a time.
        #[option(example = "100/s", check = at_least_one, reload)]
        pub rate: Option<Rate>,
        /// How many attempts may start at once after an idle period. It needs `rate`, and defaults to the number that
        /// `rate` allows per second.
        #[option(example = 200, check = at_least_one, reload)]
        pub burst: Option<u32>,
        /// The longest delay after the first failure, at most `backoff_cap`. The delay after failure n is uniformly
        /// random between zero and base × factor^(n-1), limited by the cap.
        #[option(default = "5s", reload)]
        #[serde(with = "duration")]
        pub backoff_base: Duration,
        /// Each further failure multiplies the longest delay by this number, which is at least 1.
        #[option(default = 2, check = at_least_one, reload)]
        pub backoff_factor: u32,
        /// The longest delay, however often the job has failed. It also limits a destination's Retry-After.
        #[option(default = "1h", reload)]
        #[serde(with = "duration")]
        pub backoff_cap: Duration,
        /// Fixed delays to use instead of the backoff, even above `backoff_cap`. Each gets up to 10% jitter. N delays
        /// allow N+1 attempts. If `attempts` is set too, it takes precedence, and the last delay repeats.
        #[option(default = [], example = ["5s", "1m", "10m", "1h"], reload)]
        #[serde(serialize_with = "crate::declare::serialize", deserialize_with = "duration::list")]
        pub retry: Vec<Duration>,
        /// How long after its first failure a job is still retried. If the next retry would come later, the job is
        /// dead. A redrive restarts this period. If it is not set, it is three days, or unlimited if `attempts` or
        /// `retry` is set. With both limits, the first that is reached applies.
        #[option(example = "7d", check = allows_a_retry, reload)]
        #[serde(default, deserialize_with = "duration::optional")]
        #[serde(serialize_with = "crate::declare::serialize", skip_serializing_if = "Option::is_none")]
        pub give_up_after: Option<Duration>,
        /// How long a failing job blocks its lane before the lane continues without it. For `order = "lane"`.
        #[option(default = "15m", reload)]
        #[serde(with = "duration")]
        pub block_for: Duration,
        /// `"none"`: events do not wait for each other. `"lane"`: events with one ordering key run one at a time, in
        /// received order. `"latest"`: only the newest state of an object is handled, and older ones are skipped.
        #[option(default = "none", example = "lane", reload)]
        pub order: Order,
        /// How a lane behaves while its first job fails. `"block"`: it waits for the retry, for at most `block_for`.
        /// `"skip"`: it continues at once, and the job is retried outside it. `"halt"`: it stops until an operator
        /// acts. For `order = "lane"`.
        #[option(default = "block", reload)]
        pub on_failure: OnFailure,
        /// How long a lane that was idle waits before its first job, so that events arriving meanwhile start in the
        /// provider's order. The maximum is 5s. For the orders `"lane"` and `"latest"`.
        #[option(default = "0s", check = short_window, reload)]
        #[serde(with = "duration")]
        pub reorder_window: Duration,
        /// Where this handler reads the ordering key, at most 8 locations. If there is no value at them, the source's
        /// locations are used. For the orders `"lane"` and `"latest"`.
        #[option(example = ["json:/data/object/customer"], check = readable, reload)]
        #[serde(default, deserialize_with = "places::deserialize", skip_serializing_if = "Option::is_none")]
        pub ordering_key: Option<Vec<String>> as Places,
        /// Where this handler reads the version of the event's object, as for `ordering_key`.
        #[option(example = ["json:/data/object/updated"], check = readable, reload)]
        #[serde(default, deserialize_with = "places::deserialize", skip_serializing_if = "Option::is_none")]
        pub version: Option<Vec<String>> as Places,
    }
    finish bounded
}

fn allows_an_attempt(timeout: &Duration) -> Result<(), String> {
    refuse_if(timeout.is_zero(), "is 0, so no attempt could succeed: set a duration above zero")
}

fn allows_a_retry(period: &Option<Duration>) -> Result<(), String> {
    refuse_if(period.is_zero(), "is 0, so nothing would be retried: write `attempts` = 1 for that")
}

fn short_window(window: &Duration) -> Result<(), String> {
    refuse_if(
        *window > Duration::from_secs(5),
        format!("({}) is longer than 5s, and every key would wait that long: shorten it", duration::show(*window)),
    )
}

/// Options of one handler that contradict each other.
pub enum Conflict {
    BurstWithoutRate,
    BaseAboveCap,
    /// The option is set, but the handler's order does not use it.
    NoEffect(&'static str),
}

impl HandlerPolicy {
    /// Fills in the limits on retries that `table` does not set. A handler with its own `retry` list has not inherited
    /// `attempts`; see [`super::layers`].
    fn bounded(self, table: &Table<'_>) -> Self {
        let is_set = if table.path == "handler_defaults" {
            self.attempts != UNBOUNDED
        } else {
            table.entry("attempts").is_some()
        };
        let counted = Some(self.attempts).filter(|attempts| is_set && (*attempts > 0 || self.retry.is_empty()));
        let (attempts, give_up_after) = bounds(counted.or(listed(&self.retry)), self.give_up_after);
        Self { attempts, give_up_after, ..self }
    }
}

#[doc(hidden)]
#[easy_ext::ext(InternalHandlerPolicy)]
pub impl HandlerPolicy {
    /// The declared defaults. A Rust handler starts from these, whatever `[handler_defaults]` says.
    fn defaults() -> &'static Self {
        static DEFAULTS: LazyLock<HandlerPolicy> = LazyLock::new(|| {
            let mut reader = Reader::new(Keyring::EMPTY, Written::default());
            let read = HandlerPolicy::read(&Table::empty(String::new(), HandlerPolicy::declared()), &mut reader);
            read.unwrap_or_else(|_| unreachable!("each declared default has its option's type"))
        });
        &DEFAULTS
    }

    /// Finds options that contradict each other. An option counts as set if it differs from `inherited`.
    fn conflicts(&self, inherited: &Self) -> impl Iterator<Item = Conflict> {
        let is_unordered = self.order == Order::None;
        let has_no_head = self.order != Order::Lane;
        let conflicts = [
            (Conflict::BurstWithoutRate, self.burst.is_some() && self.rate.is_none()),
            (Conflict::BaseAboveCap, self.backoff_base > self.backoff_cap),
            (Conflict::NoEffect("on_failure"), has_no_head && self.on_failure != inherited.on_failure),
            (Conflict::NoEffect("block_for"), has_no_head && self.block_for != inherited.block_for),
            (Conflict::NoEffect("reorder_window"), is_unordered && self.reorder_window != inherited.reorder_window),
            (Conflict::NoEffect("ordering_key"), is_unordered && self.ordering_key != inherited.ordering_key),
            (Conflict::NoEffect("version"), is_unordered && self.version != inherited.version),
        ];
        conflicts.into_iter().filter_map(|(conflict, exists)| exists.then_some(conflict))
    }
}

/// `attempts` as it is written.
struct Attempts(u32);

checked!(Attempts => u32::KIND, from: |_, attempts, _| Ok(Self(attempts)), absent: Self(UNBOUNDED));

values!(Order => "word", OnFailure => "word");

fn unbounded() -> u32 {
    UNBOUNDED
}

/// Returns the attempt limit and the time limit for retries. If neither is set, a job is retried for three days. If
/// only one is set, the other is unlimited.
pub fn bounds(attempts: Option<u32>, give_up_after: Option<Duration>) -> (u32, Option<Duration>) {
    let by_default = attempts.is_none().then_some(GIVE_UP_AFTER);
    (attempts.unwrap_or(UNBOUNDED), give_up_after.or(by_default))
}

/// Returns the number of attempts implied by a list of retry delays: the list's length plus one. `None` if the list is
/// empty.
pub fn listed(retry: &[Duration]) -> Option<u32> {
    (!retry.is_empty()).then(|| u32::try_from(retry.len()).unwrap_or(UNBOUNDED).saturating_add(1))
}

/// Whether a handler's jobs with the same ordering key run one at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Order {
    /// Jobs run independently, in any order.
    None,
    /// Jobs run one at a time, in received order.
    Lane,
    /// Jobs run one at a time. Of the waiting jobs with the same ordering key, only the one with the newest version
    /// runs. The others are skipped.
    Latest,
}

#[doc(hidden)]
#[easy_ext::ext(InternalOrder)]
pub impl Order {
    /// The name used in the configuration, the database and the API.
    fn as_str(&self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Lane => "lane",
            Self::Latest => "latest",
        }
    }
}

/// Whether later jobs in a lane wait, continue or stop when the lane's first job fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnFailure {
    /// The lane waits while the job is retried, for at most `block_for` in total. After that, later jobs run, and the
    /// failed job is retried outside the lane.
    Block,
    /// The lane continues at once, and the job is retried outside it.
    Skip,
    /// The lane stops until an operator acts.
    Halt,
}
