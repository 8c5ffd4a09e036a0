//! Queries for the history of the configuration, the table `config_revisions`.
//!
//! A wrong setting can keep events from a handler. To find those events after a rollback, hookgate
//! stores a *revision* for each value that such a setting has had:
//!
//! | setting | what it decides | module |
//! | --- | --- | --- |
//! | filter | which events a handler takes | [`filters`] |
//! | extraction rule | where a source finds an event's type, key and version | [`extraction`] |
//! | skip rule | which jobs end without running, because of an order or a script | [`skip_rules`] |
//!
//! A filter changes for all processes at once. The rules can differ between processes, so each
//! process lists the hashes of its revisions in the table `processes`. Two open revisions of the
//! same setting *conflict*. A revision is *orphaned* once no running process uses it, while one uses
//! a conflicting revision, its *successor*.
//!
//! [`crate::rollback`] decides which periods must be scanned, and [`gaps`] has the scan's queries.

pub mod extraction;
pub mod filters;
pub mod first_handlers;
pub mod gaps;
pub mod skip_rules;

use std::time::Duration;

use hookgate_base::states;
use sqlx::PgConnection;
use uuid::Uuid;

use super::processes::{RUNNING, has_config_hash};
use crate::sql::sql;

states! {
    /// The kinds of revision that a process reports. All but the first are skip rules.
    enum RevisionKind {
        /// Where a source finds types, ordering keys and versions.
        Extraction = "extraction",
        /// A handler's active `order`, with its own key and version.
        Order = "order",
        /// The script that a worker has for a handler.
        Script = "script",
        /// A source's ordering key and version, by which `order = "latest"` skips events.
        Source = "source",
    }
}

/// A revision that a process uses.
#[derive(Debug)]
pub struct Revision {
    pub config_hash: i64,
    pub kind: RevisionKind,
    /// The name of the source or handler.
    pub name: String,
    pub rule: Rule,
    /// For how long it may have been in use.
    pub age: Duration,
}

/// The settings of a [`Revision`].
#[derive(Debug)]
pub enum Rule {
    Extraction(ExtractionRule),
    Skip(SkipRule),
}

/// Where a source finds ordering keys and versions. An empty text stands for the provider's default.
#[derive(Debug)]
pub struct ExtractionRule {
    pub provider: &'static str,
    pub keys: String,
    pub versions: String,
    /// Whether the source sets `ordering_key`, even to its provider's default.
    pub has_own_key: bool,
}

/// A setting that can end a job without running it.
#[derive(Debug)]
pub struct SkipRule {
    /// Equal for rules that skip the same events.
    pub rule_hash: i64,
    pub script: Option<Uuid>,
    pub release: i64,
}

impl Revision {
    fn extraction_rule(&self) -> Option<&ExtractionRule> {
        match &self.rule {
            Rule::Extraction(rule) => Some(rule),
            Rule::Skip(_) => None,
        }
    }

    fn skip_rule(&self) -> Option<&SkipRule> {
        match &self.rule {
            Rule::Skip(rule) => Some(rule),
            Rule::Extraction(_) => None,
        }
    }
}

/// Stores the revisions that a process uses, and reopens those that had ended. The process's row in
/// `processes` must already list their hashes, or they would count as orphaned.
pub async fn record(conn: &mut PgConnection, revisions: &[Revision]) -> sqlx::Result<()> {
    // Rows are locked in a fixed order, so that two processes can't deadlock.
    let query = "\
         with own as materialized (
             select *, clock_timestamp() - age * interval '1 second' as began_at
               from unnest($1::bigint[], $2::text[], $3::text[], $4::float8[], $5::text[], $6::text[], $7::text[], $8::bool[],
                           $9::bigint[], $10::uuid[], $11::bigint[])
                    as w(config_hash, kind, name, age, provider, keys, versions, has_own_key, rule_hash, script, release)
         ), changed as materialized (
             select own.* from hookgate.config_revisions stored join own using (config_hash)
              where stored.is_closed
                 or stored.ended_at is not null and stored.has_conflict
                 -- These two columns are not part of the hash.
                 or stored.release <> own.release
                 or stored.ended_at is null and stored.has_own_key <> own.has_own_key
              order by own.kind <> 'extraction', config_hash
                for update of stored
         ), reopened as (
             update hookgate.config_revisions stored
                set began_at = case when stored.is_closed then changed.began_at else stored.began_at end,
                    is_closed = false, ended_at = null, cursor = default,
                    release = changed.release, has_own_key = changed.has_own_key
               from changed where changed.config_hash = stored.config_hash
         )
         insert into hookgate.config_revisions
                (config_hash, kind, name, began_at, provider, keys, versions, has_own_key, rule_hash, script, release)
         select config_hash, kind, name, began_at, provider, keys, versions, has_own_key, rule_hash, script, release
           from own order by kind <> 'extraction', config_hash
             on conflict do nothing";
    sql!(query)
        .bind_column(revisions, |it| it.config_hash)
        .bind_column(revisions, |it| it.kind.as_str())
        .bind_column(revisions, |it| it.name.as_str())
        .bind_column(revisions, |it| it.age.as_secs_f64())
        .bind_column(revisions, |it| Some(it.extraction_rule()?.provider))
        .bind_column(revisions, |it| Some(it.extraction_rule()?.keys.as_str()))
        .bind_column(revisions, |it| {
            Some(it.extraction_rule()?.versions.as_str())
        })
        .bind_column(revisions, |it| {
            it.extraction_rule().is_some_and(|rule| rule.has_own_key)
        })
        .bind_column(revisions, |it| Some(it.skip_rule()?.rule_hash))
        .bind_column(revisions, |it| it.skip_rule()?.script)
        .bind_column(revisions, |it| Some(it.skip_rule()?.release))
        .run(&mut *conn)
        .await?;

    refresh_conflicts(conn).await
}

/// Updates `has_conflict`. The flag lets the poller look for orphans without reading every revision.
async fn refresh_conflicts(conn: &mut PgConnection) -> sqlx::Result<()> {
    let query = "\
         with conflicting as (
             select kind, name from hookgate.config_revisions where not is_closed group by kind, name having count(*) > 1
         )
         update hookgate.config_revisions set has_conflict = not has_conflict
          where id in (select id from hookgate.config_revisions
                        where has_conflict <> (not is_closed and (kind, name) in (select kind, name from conflicting))
                          for update skip locked)";
    sql!(query).run(conn).await
}

/// SQL `from` and `where` clauses: each `orphan`, with its `successor` in the processes that meet
/// the SQL condition `processes`.
///
/// An extraction rule counts as used while an intake log may hold requests that it was applied to.
///
/// The SQL function `hookgate.work_flags` repeats this condition for the flag `Rescan`.
fn orphans_sql(processes: &str) -> String {
    format!(
        "from hookgate.config_revisions orphan
         join hookgate.config_revisions successor
           on successor.has_conflict and (successor.kind, successor.name) = (orphan.kind, orphan.name)
        where orphan.has_conflict and not {orphan_is_used} and {successor_is_used}
          and (orphan.kind <> 'extraction'
               or not exists (select from hookgate.processes where {RUNNING} and holds_requests and intake_log <> 'off'))",
        orphan_is_used = has_config_hash("true", "orphan.config_hash"),
        successor_is_used = has_config_hash(processes, "successor.config_hash"),
    )
}
