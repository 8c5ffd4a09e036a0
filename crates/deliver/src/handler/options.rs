//! Builds a [`Handler`]: its events, its name, its options, and the code that it runs.

use std::sync::Arc;
use std::time::Duration;

use hookgate_base::condition::Condition;
use hookgate_config::{
    self as config, Fetch, HandlerPolicy, OnFailure, Order, Rate, TenantLimits, Waiting,
};
use hookgate_store::job::Policy;

use super::Run;
use super::definition::{Approval, Handler, HandlerKind};

/// Starts defining a handler for a source's events.
///
/// `from` is a source name, and `events` lists event types. Both may contain the wildcard `*`, which matches any
/// sequence of characters, including dots. All other characters must match exactly.
///
/// ```
/// # use hookgate_deliver::handler as hookgate;
/// # use hookgate::{Context, HandlerError};
/// #[derive(serde::Deserialize)]
/// struct InvoicePaid {
///     amount_paid: i64,
/// }
///
/// async fn credit(event: InvoicePaid, cx: &mut Context) -> Result<(), HandlerError> {
///     println!("{} for attempt {}", event.amount_paid, cx.attempt());
///     Ok(())
/// }
///
/// let handler = hookgate::on("stripe", &["invoice.paid"]).name("credit").attempts(5).run(credit);
/// # assert_eq!(handler.name(), "credit");
/// ```
pub fn on(from: impl Into<String>, events: &[impl AsRef<str>]) -> On {
    On {
        from: from.into(),
        patterns: events
            .iter()
            .map(|pattern| pattern.as_ref().to_owned())
            .collect(),
    }
}

/// The first stage of the handler builder. Call `name` next.
#[derive(Debug, Clone)]
#[must_use = "a handler needs a name and something to run"]
pub struct On {
    from: String,
    patterns: Vec<String>,
}

impl On {
    /// Names the handler: 1 to 64 of `a-z`, `0-9`, `_`, `-`.
    ///
    /// A handler with another name is a new handler, unless it has [`Named::former_name`]. For that reason the name is
    /// explicit, and not derived from a function name that a refactoring might change.
    pub fn name(self, name: impl Into<String>) -> Named {
        Named {
            from: self.from,
            patterns: self.patterns,
            name: name.into(),
            former_name: None,
            options: HandlerPolicy {
                give_up_after: None,
                ..HandlerPolicy::defaults().clone()
            },
            attempts: None,
            hold_for: None,
            waiting: Waiting::default(),
            global_concurrency: None,
            per_tenant: TenantLimits::default(),
            when: Vec::new(),
            when_changed: Vec::new(),
            fetch: Fetch::Never,
            responds: false,
            approval: Approval::None,
        }
    }
}

/// A builder for a handler that has a name. Every option has a default. Finish with [`Named::run`].
#[derive(Debug, Clone)]
#[must_use = "a handler needs something to run"]
pub struct Named {
    name: String,
    former_name: Option<String>,
    from: String,
    patterns: Vec<String>,
    /// `complete` fills in `attempts`, and `give_up_after` if it is not set, because each depends on the other.
    options: HandlerPolicy,
    attempts: Option<u32>,
    hold_for: Option<Duration>,
    waiting: Waiting,
    global_concurrency: Option<u32>,
    per_tenant: TenantLimits,
    when: Vec<Condition>,
    when_changed: Vec<String>,
    fetch: Fetch,
    responds: bool,
    approval: Approval,
}

impl Named {
    /// The name that the handler had before a rename, so that it keeps its jobs, idempotency keys, order and pause.
    pub fn former_name(mut self, name: impl Into<String>) -> Self {
        self.former_name = Some(name.into());
        self
    }

    /// The order in which jobs run. Default [`Order::Object`].
    pub fn order(mut self, order: Order) -> Self {
        self.options.order = order;
        self
    }

    /// Marks a job dead after this many failed attempts. By default the number is unlimited, and the job is retried for
    /// three days, or for the time set with [`Named::give_up_after`].
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = Some(attempts);
        self
    }

    /// The time limit for one attempt. An attempt that takes longer is cancelled and counts as failed. Default 30 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = timeout;
        self
    }

    /// The number of this handler's jobs that one worker process runs at the same time. Default 10.
    pub fn concurrency(mut self, jobs: usize) -> Self {
        self.options.concurrency = jobs;
        self
    }

    /// Limits how many of this handler's jobs start per period, across all processes that share the database. Retries
    /// count towards the limit. The period is a second, a minute or an hour. Default: no limit.
    pub fn rate(mut self, jobs: u32, per: Duration) -> Self {
        self.options.rate = Some(Rate { jobs, per });
        self
    }

    /// The number of jobs that may start at once after an idle period. Requires a rate limit. Default: as many jobs as
    /// the rate allows in one second.
    pub fn burst(mut self, jobs: u32) -> Self {
        self.options.burst = Some(jobs);
        self
    }

    /// Sets the exponential back-off. Each retry delay is random, between zero and an upper bound. The bound starts at
    /// `base` and is multiplied by `factor` after each further failure, up to `cap`. Defaults: `base` 5 s, `factor` 2,
    /// `cap` 1 h.
    pub fn backoff(mut self, base: Duration, factor: u32, cap: Duration) -> Self {
        self.options.backoff_base = base;
        self.options.backoff_factor = factor;
        self.options.backoff_cap = cap;
        self
    }

    /// Replaces the back-off with an explicit list of retry delays. The job gets one retry per entry, and jitter adds
    /// up to 10% to each delay. If you then allow more retries with [`Named::attempts`], the last delay repeats.
    pub fn retry(mut self, waits: &[Duration]) -> Self {
        self.options.retry = waits.to_vec();
        self.attempts = config::listed(waits).or(self.attempts);
        self
    }

    /// How long a job is retried, counted from its first failure. The job is marked dead as soon as its next retry
    /// would fall outside this period. A redrive resets the period. The default is three days, or no time limit if you
    /// set [`Named::attempts`] or [`Named::retry`].
    pub fn give_up_after(mut self, horizon: Duration) -> Self {
        self.options.give_up_after = Some(horizon);
        self
    }

    /// The longest time for which a failing job may delay later jobs with the same ordering key. After that time, the
    /// later jobs go ahead. By default, they wait until the job succeeds, dies or is cancelled.
    pub fn block_for(mut self, limit: Duration) -> Self {
        self.options.block_for = Some(limit);
        self
    }

    /// Chooses what happens to later jobs with the same ordering key when a job fails. Default [`OnFailure::Block`].
    /// This option applies to [`Order::Object`] and [`Order::Lane`].
    pub fn on_failure(mut self, on_failure: OnFailure) -> Self {
        self.options.on_failure = on_failure;
        self
    }

    /// Delays the first job of an idle lane, so that events that arrive during the delay can be sorted into the
    /// provider's order. The default is zero and the maximum is 5 s. This option does not apply to [`Order::None`].
    pub fn reorder_window(mut self, window: Duration) -> Self {
        self.options.reorder_window = window;
        self
    }

    /// Skips an event if its type and these fields, such as `json:/data/object/status`, are the same as in the last event
    /// of its object that the handler processed.
    pub fn when_changed(mut self, fields: &[&str]) -> Self {
        self.when_changed = fields.iter().map(ToString::to_string).collect();
        self
    }

    /// Limits how many jobs run at once, across all processes. It can't be combined with batches. Default: no limit.
    pub fn global_concurrency(mut self, jobs: u32) -> Self {
        self.global_concurrency = Some(jobs);
        self
    }

    /// Limits how many of one tenant's jobs run at once, across all processes. Default: no limit.
    pub fn concurrency_per_tenant(mut self, jobs: u32) -> Self {
        self.per_tenant.concurrency = Some(jobs);
        self
    }

    /// Limits the rate of one tenant's attempts, across all processes. Default: no limit.
    pub fn rate_per_tenant(mut self, jobs: u32, per: Duration) -> Self {
        self.per_tenant.rate = Some(Rate { jobs, per });
        self
    }

    /// Runs each job this long after its event was recorded, at most 14 days. Default zero.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.waiting.delay = delay;
        self
    }

    /// Lets a key's events wait until it has had none for `quiet`, but no longer than `longest`. The handler then gets
    /// the newest with [`Order::Latest`], and otherwise all in the order of their versions.
    pub fn debounce(mut self, quiet: Duration, longest: Duration) -> Self {
        self.waiting.debounce = Some((quiet, longest));
        self
    }

    /// Fetches the event's object from the provider's API just before each attempt, and puts it into the event. For
    /// Stripe it is in `data.object`, for Mollie in `_embedded.entity`, and for other providers in `fetched_object`.
    /// The source needs the option `api`. Default [`Fetch::Never`].
    pub fn fetch(mut self, fetch: Fetch) -> Self {
        self.fetch = fetch;
        self
    }

    /// Overrides where the ordering key is read from. A location is `json:/pointer`, `header:NAME`, `form:FIELD`,
    /// `query:NAME`, or a combination such as `json:/account + json:/id`. In a batch, JSON pointers are relative to the
    /// event's element.
    ///
    /// The first location that has a value is used. If none has a value, the source's ordering key is used.
    pub fn ordering_key(mut self, places: &[impl AsRef<str>]) -> Self {
        self.options.ordering_key = Some(
            places
                .iter()
                .map(|place| place.as_ref().to_owned())
                .collect(),
        );
        self
    }

    /// Overrides where the object's version is read from. Locations are written as in [`Named::ordering_key`]. The
    /// version is either a date or a number that increases with each change to the object.
    pub fn version(mut self, places: &[impl AsRef<str>]) -> Self {
        self.options.version = Some(
            places
                .iter()
                .map(|place| place.as_ref().to_owned())
                .collect(),
        );
        self
    }

    /// Adds a condition that events must meet to reach this handler. If you add several conditions, all must hold.
    /// Events that don't match are recorded as `filtered` and can be replayed. A new condition does not affect events
    /// that are already recorded. By default, the handler gets every event of its types.
    pub fn when(mut self, condition: Condition) -> Self {
        self.when.push(condition);
        self
    }

    /// Lets this handler answer requests with [`Context::respond`](super::Context::respond). If the handler finishes
    /// before the provider's deadline, the sender gets the handler's response. Otherwise the sender gets the source's
    /// usual response, and the job continues.
    ///
    /// A job that waits for other jobs would answer too late. So events whose sender uses the response are not ordered,
    /// and this option can't be combined with [`Order::Lane`] or [`Order::Latest`].
    pub fn respond(mut self) -> Self {
        self.responds = true;
        self
    }

    /// Holds each job until a person approves it. Use this option for effects that can't be undone.
    ///
    /// Held jobs appear in the dashboard and in `hookgate held list`. A person approves or rejects each job and gives a
    /// reason. Until then, later jobs in the same lane wait too. An approval covers retries, but not a forced replay.
    pub fn hold(mut self) -> Self {
        self.approval = Approval::All;
        self
    }

    /// How long a held job waits for approval before it is rejected. Default: no limit.
    pub fn hold_for(mut self, limit: Duration) -> Self {
        self.hold_for = Some(limit);
        self
    }
}

#[doc(hidden)]
#[easy_ext::ext(InternalNamed)]
pub impl Named
where
    Self: Sized,
{
    /// Requires approval for all jobs except commands (requests to a source with `provider = "api"`). A forwarded
    /// command needs approval only after an attempt that may have taken effect.
    fn hold_but_commands(mut self) -> Self {
        self.approval = Approval::ButCommands;
        self
    }

    /// Sets all options from the configuration. If the handler is unordered, the ordering options are ignored.
    /// Validation rejects ordering options that are set directly on an unordered handler, so only inherited defaults
    /// are ignored here.
    fn policy(self, policy: &HandlerPolicy, settings: &config::HandlerSettings) -> Self {
        let mut options = policy.clone();
        if policy.order == Order::None {
            let &HandlerPolicy {
                on_failure,
                reorder_window,
                ..
            } = HandlerPolicy::defaults();
            options = HandlerPolicy {
                on_failure,
                reorder_window,
                ordering_key: None,
                version: None,
                ..options
            };
        }
        Self {
            options,
            waiting: settings.waiting(policy.order, self.responds),
            global_concurrency: settings.global_concurrency,
            per_tenant: settings.tenant_limits(),
            when_changed: settings.when_changed.clone().unwrap_or_default(),
            attempts: Some(policy.attempts),
            ..self
        }
    }

    fn complete(self, kind: HandlerKind, runner: Arc<dyn Run>) -> Handler {
        let mut options = self.options;
        (options.attempts, options.give_up_after) =
            config::bounds(self.attempts, options.give_up_after);
        options.ordering_key.take_if(|places| places.is_empty());
        options.version.take_if(|places| places.is_empty());
        let mut handler = Handler {
            name: self.name.into(),
            former_name: self.former_name,
            kind,
            from: self.from,
            patterns: self.patterns,
            order: options.order,
            policy: Policy {
                ends_deferral: kind == HandlerKind::Forward,
                hold_for: self.hold_for,
                ..Policy::from(&options)
            },
            placement: None,
            timeout: options.timeout,
            concurrency: options.concurrency,
            options,
            waiting: self.waiting,
            global_concurrency: self.global_concurrency,
            per_tenant: self.per_tenant,
            breaker: None,
            when: self.when,
            when_changed: self.when_changed,
            fetch: self.fetch,
            responds: self.responds,
            approval: self.approval,
            hold_when: None,
            per_event: false,
            splits_bundles: false,
            script: None,
            batching: None,
            runner,
        };
        handler.placement = handler.routing().ordering_locations();
        handler
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::handler::{Context, HandlerError, Raw};

    pub(crate) async fn nothing(_: Raw, _: &mut Context) -> Result<(), HandlerError> {
        Ok(())
    }

    pub(crate) fn named(name: &str) -> Named {
        on("stripe", &["invoice.*"]).name(name)
    }

    #[test]
    fn a_plain_definition_is_accepted_with_the_documented_defaults() {
        let handler = named("credit").run(nothing);
        assert_eq!(
            (handler.kind, handler.order),
            (HandlerKind::Rust, Order::Object)
        );
        assert_eq!(
            (handler.timeout, handler.concurrency),
            (Duration::from_secs(30), 10)
        );
        assert_eq!(handler.policy, Policy::default());
    }

    #[test]
    fn a_job_is_tried_for_three_days_unless_its_attempts_are_counted() {
        let (days, hour) = (Duration::from_secs(3 * 86_400), Duration::from_secs(3600));
        let bounds = |options: fn(Named) -> Named| {
            let policy = options(named("credit")).run(nothing).policy;
            (policy.attempts, policy.give_up_after)
        };
        assert_eq!(bounds(|named| named), (u32::MAX, Some(days)));
        assert_eq!(bounds(|named| named.attempts(5)), (5, None));
        assert_eq!(bounds(|named| named.retry(&[Duration::ZERO; 2])), (3, None));
        assert_eq!(
            bounds(|named| named.retry(&[Duration::ZERO]).attempts(9)),
            (9, None)
        );
        assert_eq!(bounds(|named| named.retry(&[])), (u32::MAX, Some(days)));
        assert_eq!(
            bounds(|named| named.give_up_after(Duration::from_secs(3600))),
            (u32::MAX, Some(hour))
        );
        assert_eq!(
            bounds(|named| named.give_up_after(Duration::from_secs(3600)).attempts(5)),
            (5, Some(hour))
        );
    }
}
