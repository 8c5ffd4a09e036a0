//! `[handler_defaults]`: how handlers run. Each `[[forward]]` and `[[pull]]` can override these settings, and a Rust
//! handler sets them in code. The checks here hold for all three.

use std::sync::LazyLock;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Rate;
use super::delay::Debounce;
use super::layers::Written;
use super::secret::Keyring;
use super::tenants::PerTenant;
use super::validators::{Quantity, at_least_one, refuse_if};
use super::values::duration;
use super::values::locations::{self, Locations, readable};
use crate::declare::{Group, Read, Reader, Table, checked, options, settings, values};

/// How long a job is retried if neither `attempts` nor `give_up_after` is set. Providers stop retrying once hookgate
/// returns 2xx, so hookgate retries for about as long as they would have.
pub const GIVE_UP_AFTER: Duration = Duration::from_secs(3 * 86_400);

/// The value of `attempts` that means "no limit": only `give_up_after` ends the retries.
pub(crate) const UNBOUNDED: u32 = u32::MAX;

settings! {
    /// Defaults for every `[[forward]]` and `[[pull]]`, each of which can override them. Rust handlers set these
    /// options in code.
    struct HandlerDefaults extends HandlerPolicy, handler: HandlerSettings {}
}

settings! {
    /// The options for delays, fetching and shared limits. `[handler_defaults]`, each forward and each pull handler have
    /// them in their field `handler`.
    struct HandlerSettings {
        /// The delay between recording an event and its first attempt, up to 14d.
        #[option(default = "0s", reload)]
        delay: Duration,
        /// Whether to fetch the event's object from the provider's API just before each attempt. The default is
        /// `"never"`. `"when_needed"` fetches it if the event is thin, ambiguous or out of order, and `"always"`
        /// fetches it for every event. The source needs the option `api`.
        #[option(example = "when_needed", reload)]
        fetch: Option<Fetch>,
        /// Delays events until no more arrive for their ordering key, and sorts them by version. With
        /// `order = "latest"`, the handler then gets only the newest event. Otherwise it gets all of them, in a
        /// single request if it has `batch`.
        #[option(example = { quiet = "10s", longest = "2m" }, reload)]
        debounce: Option<Debounce>,
        /// The maximum number of attempts that a handler runs concurrently across all processes and pull workers. It
        /// can't be combined with `batch`.
        #[option(example = 20, check = at_least_one, reload)]
        global_concurrency: Option<u32>,
        /// Limits for each tenant, whether it comes from `tenant_from`, an endpoint or a source's `tenant`.
        #[option(example = { concurrency = 2, rate = "2/s" }, reload)]
        per_tenant: Option<PerTenant>,
        /// Skips an event if its type and these fields are the same as in the last event of its object that the handler
        /// processed.
        #[option(example = ["json:/data/object/status"], check = names_fields, reload)]
        when_changed: Option<Vec<String>>,
    }
}

fn names_fields(fields: &Option<Vec<String>>) -> Result<(), String> {
    let Some(fields) = fields else { return Ok(()) };
    refuse_if(
        fields.is_empty(),
        "is an empty list: name a field or leave it out",
    )?;
    fields.iter().try_for_each(|field| {
        hookgate_base::fields::parse(field)
            .map(drop)
            .map_err(|error| format!("cannot be read: {error}"))
    })
}

options! {
    /// The options of `[handler_defaults]`, which each forward and pull handler has too.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields, expecting = "a table of settings")]
    pub struct HandlerPolicy {
        /// The maximum number of attempts, after which a failing job is dead. If `retry` is set, the default is its
        /// number of delays plus one. Otherwise the default is effectively unlimited (4294967295), and only
        /// `give_up_after` limits retries. A handler that sets its own `retry` does not inherit `attempts`.
        #[option(example = 12, check = at_least_one, reload)]
        #[serde(default = "unbounded")]
        pub attempts: u32 as Attempts,
        /// How long one attempt may take. For a pull handler, it is how long a worker may keep a claim without
        /// extending it.
        #[option(default = "30s", check = allows_an_attempt, reload)]
        #[serde(with = "duration")]
        pub timeout: Duration,
        /// The maximum number of attempts that a handler runs concurrently in each process. For a pull handler, it is
        /// the maximum number of jobs in one claim.
        #[option(default = 10, check = at_least_one, reload)]
        pub concurrency: usize,
        /// The rate limit for a handler's attempts, including retries. It is shared by all processes, and measured with
        /// the database's clock. If it is set, workers claim only one job from a lane at a time.
        #[option(example = "100/s", check = at_least_one, reload)]
        pub rate: Option<Rate>,
        /// How many attempts may start at once after an idle period. It requires `rate`, and defaults to the number
        /// that `rate` allows per second.
        #[option(example = 200, check = at_least_one, reload)]
        pub burst: Option<u32>,
        /// The maximum delay before the first retry. It can't exceed `backoff_cap`. Retries use exponential backoff
        /// with full jitter: the delay after failure n is random between zero and base × factor^(n-1), limited by the
        /// cap.
        #[option(default = "5s", reload)]
        #[serde(with = "duration")]
        pub backoff_base: Duration,
        /// The factor by which the maximum delay grows after each failure. It must be at least 1.
        #[option(default = 2, check = at_least_one, reload)]
        pub backoff_factor: u32,
        /// The upper limit for the delay between retries. It also limits a destination's Retry-After.
        #[option(default = "1h", reload)]
        #[serde(with = "duration")]
        pub backoff_cap: Duration,
        /// A fixed retry schedule to use instead of exponential backoff. Delays may exceed `backoff_cap`, and each gets
        /// up to 10% jitter. N delays allow N+1 attempts. If `attempts` is set too, it takes precedence, and the last
        /// delay repeats.
        #[option(default = [], example = ["5s", "1m", "10m", "1h"], reload)]
        #[serde(serialize_with = "crate::declare::serialize", deserialize_with = "duration::list")]
        pub retry: Vec<Duration>,
        /// How long after its first failure a job is still retried. If the next retry would come later, the job is
        /// dead. A replay restarts this period. The default is three days, or unlimited if `attempts` or `retry` is
        /// set. Outages do not count towards three days. If there is both a time limit and an attempt limit, the job is
        /// dead as soon as it reaches either.
        #[option(example = "7d", check = allows_a_retry, reload)]
        #[serde(default, deserialize_with = "duration::optional")]
        #[serde(serialize_with = "crate::declare::serialize", skip_serializing_if = "Option::is_none")]
        pub give_up_after: Option<Duration>,
        /// How long a failing job may block later events. After that, they overtake it when it has failed once more. By
        /// default, they wait until it succeeds, dies or is cancelled.
        /// Applies if `order` is `"object"` or `"lane"`.
        #[option(example = "15m", reload)]
        #[serde(default, deserialize_with = "duration::optional")]
        #[serde(serialize_with = "crate::declare::serialize", skip_serializing_if = "Option::is_none")]
        pub block_for: Option<Duration>,
        /// How events are ordered. With `"object"`, the events of one record run one at a time, oldest version first.
        /// With `"lane"`, events with the same ordering key run one at a time, in the order they were received. With
        /// `"latest"`, only the newest state of an object is handled, and older ones are skipped. With `"none"`, events
        /// do not wait for each other.
        #[option(default = "object", example = "lane", reload)]
        pub order: Order,
        /// What a lane does when its first job fails. `"block"` waits for the retries. `"skip"` continues immediately,
        /// and retries the job outside the lane. `"halt"` stops the lane until an operator intervenes. Applies if
        /// `order` is `"object"` or `"lane"`.
        #[option(default = "block", reload)]
        pub on_failure: OnFailure,
        /// How long an idle lane waits before it starts a new job, so that events that arrive during this time can be
        /// sorted into the provider's order. The maximum is 5s. Applies unless `order` is `"none"`.
        #[option(default = "0s", check = short_window, reload)]
        #[serde(with = "duration")]
        pub reorder_window: Duration,
        /// Where this handler reads the ordering key, as up to 8 locations. If none of them has a value, the source's
        /// locations are used. Applies unless `order` is `"none"`.
        #[option(example = ["json:/data/object/customer"], check = readable, reload)]
        #[serde(default, deserialize_with = "locations::deserialize", skip_serializing_if = "Option::is_none")]
        pub ordering_key: Option<Vec<String>> as Locations,
        /// Where this handler reads the version of the event's object. The same rules apply as for `ordering_key`.
        #[option(example = ["json:/data/object/updated"], check = readable, reload)]
        #[serde(default, deserialize_with = "locations::deserialize", skip_serializing_if = "Option::is_none")]
        pub version: Option<Vec<String>> as Locations,
    }
    finish bounded
}

fn allows_an_attempt(timeout: &Duration) -> Result<(), String> {
    refuse_if(
        timeout.is_zero(),
        "is 0, so no attempt could succeed: set a duration above zero",
    )
}

fn allows_a_retry(period: &Option<Duration>) -> Result<(), String> {
    refuse_if(
        period.is_zero(),
        "is 0, so nothing would be retried: write `attempts` = 1 for that",
    )
}

fn short_window(window: &Duration) -> Result<(), String> {
    refuse_if(
        *window > Duration::from_secs(5),
        format!(
            "({}) is longer than 5s, and every key would wait that long: shorten it",
            duration::show(*window)
        ),
    )
}

/// An option of [`HandlerPolicy`] that fails its `check`. A text is the rest of a sentence that begins with the option.
#[derive(Debug, PartialEq, Eq)]
pub enum PolicyFault {
    ZeroAttempts,
    ZeroTimeout,
    ZeroConcurrency,
    ZeroRate,
    ZeroBurst,
    ZeroBackoffFactor,
    ZeroGiveUpAfter,
    LongReorderWindow,
    OrderingKey(String),
    Version(String),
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
        let counted = Some(self.attempts)
            .filter(|attempts| is_set && (*attempts > 0 || self.retry.is_empty()));
        let (attempts, give_up_after) = bounds(counted.or(listed(&self.retry)), self.give_up_after);
        Self {
            attempts,
            give_up_after,
            ..self
        }
    }
}

impl HandlerPolicy {
    /// The declared defaults. A Rust handler starts from these, whatever `[handler_defaults]` says.
    pub fn defaults() -> &'static Self {
        static DEFAULTS: LazyLock<HandlerPolicy> = LazyLock::new(|| {
            let mut reader = Reader::new(Keyring::EMPTY, Written::default());
            let read = HandlerPolicy::read(
                &Table::empty(String::new(), HandlerPolicy::declared()),
                &mut reader,
            );
            read.unwrap_or_else(|_| unreachable!("each declared default has its option's type"))
        });
        &DEFAULTS
    }

    /// Runs the `check` of each option, for a Rust handler, whose errors have a kind. An option that gets a `check`
    /// needs a line here too.
    pub fn validate(&self) -> Result<(), PolicyFault> {
        at_least_one(&self.attempts).map_err(|_| PolicyFault::ZeroAttempts)?;
        allows_an_attempt(&self.timeout).map_err(|_| PolicyFault::ZeroTimeout)?;
        at_least_one(&self.concurrency).map_err(|_| PolicyFault::ZeroConcurrency)?;
        at_least_one(&self.rate).map_err(|_| PolicyFault::ZeroRate)?;
        at_least_one(&self.burst).map_err(|_| PolicyFault::ZeroBurst)?;
        at_least_one(&self.backoff_factor).map_err(|_| PolicyFault::ZeroBackoffFactor)?;
        allows_a_retry(&self.give_up_after).map_err(|_| PolicyFault::ZeroGiveUpAfter)?;
        short_window(&self.reorder_window).map_err(|_| PolicyFault::LongReorderWindow)?;
        readable(&self.ordering_key).map_err(PolicyFault::OrderingKey)?;
        readable(&self.version).map_err(PolicyFault::Version)
    }

    /// Finds options that contradict each other. An option counts as set if it differs from `inherited`.
    pub fn conflicts(&self, inherited: &Self) -> impl Iterator<Item = Conflict> {
        let is_unordered = self.order == Order::None;
        let has_no_head = matches!(self.order, Order::None | Order::Latest);
        let conflicts = [
            (
                Conflict::BurstWithoutRate,
                self.burst.is_some() && self.rate.is_none(),
            ),
            (Conflict::BaseAboveCap, self.backoff_base > self.backoff_cap),
            (
                Conflict::NoEffect("on_failure"),
                has_no_head && self.on_failure != inherited.on_failure,
            ),
            (
                Conflict::NoEffect("block_for"),
                has_no_head && self.block_for != inherited.block_for,
            ),
            (
                Conflict::NoEffect("reorder_window"),
                is_unordered && self.reorder_window != inherited.reorder_window,
            ),
            (
                Conflict::NoEffect("ordering_key"),
                is_unordered && self.ordering_key != inherited.ordering_key,
            ),
            (
                Conflict::NoEffect("version"),
                is_unordered && self.version != inherited.version,
            ),
        ];
        conflicts
            .into_iter()
            .filter_map(|(conflict, exists)| exists.then_some(conflict))
    }
}

/// `attempts` as it is written.
struct Attempts(u32);

checked!(Attempts => u32::KIND, from: |_, attempts, _| Ok(Self(attempts)), absent: Self(UNBOUNDED));

values!(Order => "word", OnFailure => "word", Fetch => "word");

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
    (!retry.is_empty()).then(|| {
        u32::try_from(retry.len())
            .unwrap_or(UNBOUNDED)
            .saturating_add(1)
    })
}

/// Which of a handler's jobs run one at a time, and in what order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Order {
    /// Jobs run independently, in any order.
    None,
    /// The jobs of one record run one at a time, oldest version first. Jobs without a record run independently, and so
    /// do jobs whose response the sender waits for. This is the default.
    Object,
    /// Jobs with the same ordering key run one at a time, in received order.
    Lane,
    /// Jobs run one at a time. Of the waiting jobs with the same ordering key, only the one with the newest version
    /// runs. The others are skipped.
    Latest,
}

#[doc(hidden)]
impl Order {
    /// The name used in the configuration, the database and the API.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Object => "object",
            Self::Lane => "lane",
            Self::Latest => "latest",
        }
    }
}

/// When hookgate fetches an event's object from the provider's API before it runs a handler.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Fetch {
    /// The handler gets each event as it was received.
    #[default]
    Never,
    /// The object is fetched if the event does not contain it, or if the event is ambiguous or out of order.
    WhenNeeded,
    /// The object is fetched for every event.
    Always,
}

/// Whether later jobs in a lane wait, continue or stop when the lane's first job fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnFailure {
    /// The lane waits while the job is retried. If `block_for` is set, later jobs pass it after that time.
    Block,
    /// The lane continues at once, and the job is retried outside it.
    Skip,
    /// The lane stops until an operator acts.
    Halt,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rust_handler_and_the_file_reject_the_same_values() {
        let defaults = serde_json::to_value(HandlerPolicy::defaults()).unwrap();
        let extreme_values = serde_json::json!([0, "0s", "365d", "0/s", []]);
        let mut rejected = 0;

        for option in HandlerPolicy::declared() {
            for value in extreme_values.as_array().unwrap() {
                let mut options = defaults.clone();
                options[option.name] = value.clone();
                // Skip the values of another type.
                let Ok(policy) = serde_json::from_value::<HandlerPolicy>(options) else {
                    continue;
                };

                let is_valid = policy.faults().is_empty();
                assert_eq!(
                    policy.validate().is_ok(),
                    is_valid,
                    "{} = {value}",
                    option.name
                );
                rejected += usize::from(!is_valid);
            }
        }
        assert!(rejected >= 7, "only {rejected} values were rejected");
    }
}
