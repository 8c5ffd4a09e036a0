//! Checks that related counts and sizes are consistent: for example, a batch must fit into the queue.

use super::{Findings, Severity};
use crate::{Settings, show_size as show};

pub(super) fn check(config: &Settings, found: &mut Findings) {
    pooler(config, found);
    replicated(config, found);
    recorder(config, found);
    connections(config, found);
    overload(config, found);
    body("server.max_body", config.server.max_body, config, found);
    for source in config.sources.values() {
        if let Some(max_body) = source.max_body {
            body(
                &format!("source.{}.max_body", source.name),
                max_body,
                config,
                found,
            );
        }
    }
}

fn pooler(config: &Settings, found: &mut Findings) {
    let database = &config.database;
    for remark in database
        .url
        .iter()
        .flat_map(|url| url.remarks(database.pooler))
    {
        found.add(Severity::Warning, "database.url", remark);
    }
    if database.pooler && database.listen {
        found.error(
            "database.listen",
            "and `database.pooler` are both on, but LISTEN needs a dedicated session: set `database.listen` to false, \
             and workers will find jobs by polling (`worker.poll`)",
        );
    }
    if database.pooler && database.url.is_none() {
        found.error(
            "database.pooler",
            "is on and there is no `database.url`: set the URL to the pooler's, or set `database.pooler` to false for \
             hookgate's own Postgres",
        );
    }
}

fn replicated(config: &Settings, found: &mut Findings) {
    if config.database.replicated && config.database.url.is_none() {
        found.error(
            "database.replicated",
            "is on and there is no `database.url`, but hookgate's own Postgres has no standby: set the URL to that of \
             a replicated Postgres, or set `database.replicated` to false",
        );
    }
}

fn recorder(config: &Settings, found: &mut Findings) {
    let recorder = &config.recorder;
    if recorder.batch > recorder.queue {
        found.error(
            "recorder.batch",
            format!(
                "({}) is larger than `recorder.queue` ({}), so a batch could never fill: raise the queue or lower the \
                 batch",
                recorder.batch,
                recorder.queue
            ),
        );
    }
    if recorder.batch_bytes > recorder.queue_bytes {
        found.error(
            "recorder.batch_bytes",
            format!(
                "({}) is larger than `recorder.queue_bytes` ({}), so a batch could never fill: raise the queue or \
                 lower the batch",
                show(recorder.batch_bytes),
                show(recorder.queue_bytes)
            ),
        );
    }
    // Besides `recorder.writers`, one extra writer records large events. Each writer needs a connection.
    if recorder.writers + 1 > config.database.ingest_connections as usize {
        found.warning(
            "recorder.writers",
            format!(
                "({}) plus the extra writer for large events exceed `database.ingest_connections` ({}), so some wait \
                 for a connection: raise the connections or lower the writers",
                recorder.writers,
                config.database.ingest_connections
            ),
        );
    }
}

fn connections(config: &Settings, found: &mut Findings) {
    let (of_one, in_all) = (
        config.server.connections_per_peer,
        config.server.connections,
    );
    if of_one >= in_all {
        found.warning(
            "server.connections_per_peer",
            format!(
                "({of_one}) is not less than `server.connections` ({in_all}), so one address can use all connections: \
                 lower it, and list your proxies in `server.trusted_proxies` to exempt them from the limit"
            ),
        );
    }
}

fn overload(config: &Settings, found: &mut Findings) {
    if config.intake.overload && config.intake.log == crate::IntakeLog::Off {
        found.error(
            "intake.overload",
            "is on and `intake.log` is \"off\", so there is no log to buffer excess requests: remove one of the two",
        );
    }
}

fn body(setting: &str, max_body: usize, config: &Settings, found: &mut Findings) {
    let in_flight = config.server.bytes_in_flight;
    if max_body <= in_flight && max_body.saturating_mul(2) > in_flight {
        found.error(
            setting,
            format!(
                "({}) is more than half of `server.bytes_in_flight` ({}), but a single body may use at most half: \
                 raise `server.bytes_in_flight` or lower `{setting}`",
                show(max_body),
                show(in_flight)
            ),
        );
    }
    let mut holders = vec![
        ("server.bytes_in_flight", in_flight),
        ("recorder.queue_bytes", config.recorder.queue_bytes),
    ];
    if config.intake.has_log() {
        holders.push(("intake.size", config.intake.size));
    }
    for (holder, bytes) in holders.into_iter().filter(|(_, bytes)| max_body > *bytes) {
        found.error(
            setting,
            format!(
                "({}) is larger than `{holder}` ({}), so a body of that size could never be accepted: raise `{holder}` \
                 or lower `{setting}`",
                show(max_body),
                show(bytes)
            ),
        );
    }
}
