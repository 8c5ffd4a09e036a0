//! Reports the options of forwards and pull handlers that contradict each other. `deliver/handler/validation.rs` words the same
//! findings for handlers in Rust.

use hookgate_base::condition::Pattern;

use super::Findings;
use crate::{Conflict, HandlerPolicy, OnFailure, Order, Settings, show_duration as show};

pub(super) fn check(config: &Settings, found: &mut Findings) {
    let defaults = &config.handler_defaults;
    conflicts("handler_defaults", defaults, defaults, found);
    for handler in config.handlers() {
        conflicts(&handler.section, handler.policy, defaults, found);
        on_failure_with_latest(&handler.section, handler.policy, found);
    }
    former_names(config, found);
    responders(config, found);
    waits(config, found);
    when_changed(config, found);
    for forward in &config.forwards {
        if forward.batch.is_some() && forward.handler.global_concurrency.is_some() {
            found.error(
                &format!("forward.{}.global_concurrency", forward.name),
                "can't be combined with `batch`: use `concurrency`",
            );
        }
    }
    for pull in config
        .pulls
        .iter()
        .filter(|pull| pull.hold_for.is_some() && pull.hold_when.is_none())
    {
        found.error(
            &format!("pull.{}.hold_for", pull.name),
            "is set, but no job needs approval: add `hold_when`, or remove it",
        );
    }
}

fn former_names(config: &Settings, found: &mut Findings) {
    let forwards = config
        .forwards
        .iter()
        .map(|it| ("forward", &it.name, &it.former_name));
    let pulls = config
        .pulls
        .iter()
        .map(|it| ("pull", &it.name, &it.former_name));
    for (kind, name, former_name) in forwards.chain(pulls) {
        if config
            .handlers()
            .any(|it| Some(it.name) == former_name.as_ref())
        {
            found.error(
                &format!("{kind}.{name}.former_name"),
                "names a handler that is still in the file: remove that handler, or `former_name`",
            );
        }
    }
}

fn conflicts(
    section: &str,
    policy: &HandlerPolicy,
    defaults: &HandlerPolicy,
    found: &mut Findings,
) {
    for conflict in policy.conflicts(defaults) {
        let (option, why) = match conflict {
            Conflict::BurstWithoutRate => (
                "burst",
                format!(
                    "is set and `{section}.rate` is not, but a burst needs a rate limit: add a rate such as \"100/s\" \
                     or remove the burst"
                ),
            ),
            Conflict::BaseAboveCap => (
                "backoff_base",
                format!(
                    "({}) is longer than `{section}.backoff_cap` ({}): lower the base or raise the cap",
                    show(policy.backoff_base),
                    show(policy.backoff_cap)
                ),
            ),
            Conflict::NoEffect("on_failure") if policy.order == Order::Latest => continue,
            Conflict::NoEffect(option) => (
                option,
                format!(
                    "has no effect while `{section}.order` is \"{}\": choose another order or remove it",
                    policy.order.as_str()
                ),
            ),
        };
        found.error(&format!("{section}.{option}"), why);
    }
}

/// With `order = "latest"`, `"skip"` and `"halt"` are errors even if they are inherited, and `"block"` never is.
fn on_failure_with_latest(section: &str, policy: &HandlerPolicy, found: &mut Findings) {
    if policy.order == Order::Latest && policy.on_failure != OnFailure::Block {
        let said = if policy.on_failure == OnFailure::Skip {
            "skip"
        } else {
            "halt"
        };
        found.error(
            &format!("{section}.on_failure"),
            format!(
                "is \"{said}\" and `{section}.order` is \"latest\", which does not support that: a failed job waits \
                 for its retry unless a newer version replaces it; write on_failure = \"block\" or order = \"lane\""
            ),
        );
    }
}

fn waits(config: &Settings, found: &mut Findings) {
    let inherited = config
        .handler_defaults
        .handler
        .waiting(Order::Lane, false)
        .debounce;
    let forwards = config.forwards.iter().map(|it| (&it.handler, it.respond));
    let own = forwards.chain(config.pulls.iter().map(|it| (&it.handler, false)));
    for (handler, (settings, responds)) in config.handlers().zip(own) {
        let written = settings.waiting(Order::Lane, false);
        let waiting = if written.debounce == inherited {
            settings.waiting(handler.policy.order, responds)
        } else {
            written
        };
        if let Some((option, why)) = waiting.fault(handler.policy, responds) {
            found.error(&format!("{}.{option}", handler.section), why);
        }
        let mut sources = config
            .sources
            .values()
            .filter(|source| handler.from.matches(source.name.as_str()));
        let limits = settings.tenant_limits();
        if limits != config.handler_defaults.handler.tenant_limits()
            && !sources.any(|source| {
                source.template || source.tenant.is_some() || source.tenant_from.is_some()
            })
        {
            found.warning(
                &format!("{}.per_tenant", handler.section),
                "has no effect, because none of the handler's sources has tenants: set `tenant_from` on a source",
            );
        }
    }
}

fn when_changed(config: &Settings, found: &mut Findings) {
    for forward in &config.forwards {
        let sends_bundles =
            forward.bundles == crate::Bundles::Unchanged && forward.transform.is_none();
        if sends_bundles && forward.handler.when_changed.is_some() {
            found.error(
                &format!("forward.{}.when_changed", forward.name),
                "can't skip one of a request's events, because `sign = \"none\"` keeps the request unchanged: use another `sign`",
            );
        }
    }

    let forwards = config.forwards.iter().map(|it| {
        (
            &it.handler,
            it.batch.is_some() || it.is_state_table(),
            it.respond,
        )
    });
    let own = forwards.chain(config.pulls.iter().map(|it| (&it.handler, false, false)));
    for (handler, (settings, needs_every_event, responds)) in config.handlers().zip(own) {
        if settings.when_changed.is_none() {
            continue;
        }

        let path = format!("{}.when_changed", handler.section);
        if needs_every_event {
            found.error(
                &path,
                "can't be combined with `batch` or `mode = \"state\"`: remove it",
            );
        } else if handler.policy.order == Order::None || responds {
            found.error(
                &path,
                "needs an object's events in order: remove it, or remove `order = \"none\"` and `respond`",
            );
        }
    }
}

fn responders(config: &Settings, found: &mut Findings) {
    let responders: Vec<_> = config
        .forwards
        .iter()
        .filter(|forward| forward.respond)
        .collect();
    for (index, forward) in responders.iter().enumerate() {
        for other in &responders[..index] {
            if shared_event(
                (&other.from, &other.events),
                (&forward.from, &forward.events),
            )
            .is_some()
            {
                found.error(
                    &format!("forward.{}.respond", other.name),
                    format!(
                        "and `forward.{}.respond` are both true and their events overlap, but a request can have only \
                         one response: narrow the events of one of them, or let only one respond",
                        forward.name
                    ),
                );
            }
        }
        if matches!(forward.policy.order, Order::Lane | Order::Latest) {
            found.error(
                &format!("forward.{}.respond", forward.name),
                format!(
                    "is true and `forward.{}.order` is \"{}\": a job that waits for other jobs would respond too \
                     late, so remove one of the two",
                    forward.name,
                    forward.policy.order.as_str()
                ),
            );
        }
    }
}

/// Whether two handlers, each with its source pattern and event patterns, can get the same event. Returns the first
/// pair of event patterns that overlap.
pub fn shared_event<'p>(
    (from, events): (&Pattern, &'p [Pattern]),
    (other_from, other_events): (&Pattern, &'p [Pattern]),
) -> Option<(&'p Pattern, &'p Pattern)> {
    let mut pairs = events
        .iter()
        .flat_map(|one| other_events.iter().map(move |other| (one, other)));
    pairs.find(|(one, other)| one.overlaps(other) && from.overlaps(other_from))
}
