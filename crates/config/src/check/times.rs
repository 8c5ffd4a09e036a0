//! Checks durations that must be longer or shorter than others.

use super::Findings;
use crate::{HandlerPolicy, RetentionClass, Settings, show_duration as show};

pub(super) fn check(config: &Settings, found: &mut Findings) {
    lease(config, found);
    breaker(config, found);
    policy("handler_defaults", &config.handler_defaults, config, found);
    for handler in config.handlers() {
        policy(&handler.section, handler.policy, config, found);
    }
    receipts_outlast_payloads(config, found);
}

fn lease(config: &Settings, found: &mut Findings) {
    let (lease, heartbeat) = (config.worker.lease, config.worker.heartbeat);
    if lease < heartbeat.saturating_mul(3) {
        found.error(
            "worker.lease",
            format!(
                "({}) is shorter than three times `worker.heartbeat` ({}), so a worker that is merely slow would lose \
                 its jobs: raise the lease or shorten the heartbeat",
                show(lease),
                show(heartbeat)
            ),
        );
    }
}

fn breaker(config: &Settings, found: &mut Findings) {
    let (open_for, longest) = (config.breaker.open_for, config.breaker.longest);
    if open_for > longest {
        found.error(
            "breaker.open_for",
            format!(
                "({}) is longer than `breaker.longest` ({}): lower `open_for` or raise `longest`",
                show(open_for),
                show(longest)
            ),
        );
    }
}

fn policy(section: &str, policy: &HandlerPolicy, config: &Settings, found: &mut Findings) {
    let grace = config.server.shutdown_grace;
    // A shutdown does not interrupt a pull worker: its claim is stored in the database.
    if policy.timeout > grace && !section.starts_with("pull.") {
        // A command's timeout is longer by default, and no shutdown should wait that long for one that hangs.
        let is_command = |name: &str| {
            config
                .forwards
                .iter()
                .any(|it| it.name.as_str() == name && it.command.is_some())
        };
        let option = format!("{section}.timeout");
        let why = format!(
            "({}) is longer than `server.shutdown_grace` ({}), so a shutdown can interrupt an attempt and the job \
             will run again: raise the grace period or lower the timeout",
            show(policy.timeout),
            show(grace)
        );
        if section.strip_prefix("forward.").is_some_and(is_command) {
            found.note(&option, why);
        } else {
            found.warning(&option, why);
        }
    }
    if let (Some(horizon), Some(first)) = (policy.give_up_after, policy.retry.first())
        && !horizon.is_zero()
        && horizon < *first
    {
        found.error(
            &format!("{section}.give_up_after"),
            format!(
                "({}) is shorter than the first wait of `{section}.retry` ({}), so nothing would be retried: raise \
                 `give_up_after` or shorten that wait",
                show(horizon),
                show(*first)
            ),
        );
    }
}

/// Checks that receipts (deduplication records) are kept at least as long as payloads. Without its receipt, an event
/// that is replayed or resent could be handled twice.
fn receipts_outlast_payloads(config: &Settings, found: &mut Findings) {
    let receipts = config.retention.receipts;
    for class in RetentionClass::ALL {
        let kept = config.retention.of(class);
        if receipts < kept {
            found.error(
                "retention.receipts",
                format!(
                    "({}) is shorter than `retention.{}` ({}), so a payload could be handled twice after its \
                     deduplication record (receipt) has expired: keep receipts at least as long as payloads",
                    show(receipts),
                    class.as_str(),
                    show(kept)
                ),
            );
        }
    }
}
