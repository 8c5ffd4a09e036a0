//! The one statement with which the poller finds out whether any background task may have something to do.

use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_config::builtin_source;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use crate::sql::admin::incidents;
use crate::sql::config::endpoints;
use crate::sql::config::history;
use crate::sql::config::registry::generation_sql;
use crate::sql::queue::unserved;
use crate::sql::requests::outbox;
use crate::sql::sql;

/// Something that a task waits for. A flag may be set although its task then finds nothing to do. It must never be absent
/// while the task would find something, so each condition is wider than the task's own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkFlag {
    /// Any job is ready, running or waiting for its time.
    Jobs,
    Messages,
    /// A handler subscribes to messages.
    MessageSubscribers,
    Replays,
    /// A change of the configuration may have kept events from a handler.
    Rescan,
    Erasures,
    Restores,
    Repairs,
    OpenCalls,
    /// A handler subscribes to alerts, or a stored incident may have to be resolved.
    Alerts,
    UnalertedHolds,
    ExpiredHolds,
    /// Crash recovery may have a claim, a lease or a session to end.
    Rescue,
    /// A handler has gained or lost its workers, or its loss may have to be reported.
    Unserved,
    /// Asks for [`PollResult::endpoints`].
    Endpoints,
}

impl WorkFlag {
    const ALL: [Self; 15] = [
        Self::Jobs,
        Self::Messages,
        Self::MessageSubscribers,
        Self::Replays,
        Self::Rescan,
        Self::Erasures,
        Self::Restores,
        Self::Repairs,
        Self::OpenCalls,
        Self::Alerts,
        Self::UnalertedHolds,
        Self::ExpiredHolds,
        Self::Rescue,
        Self::Unserved,
        Self::Endpoints,
    ];

    fn bit(self) -> i32 {
        1 << self as u32
    }

    /// `$1` is the workers' lease in milliseconds.
    fn condition(self) -> String {
        const CLAIMED_LANE: &str = "exists (select from hookgate.lanes where worker is not null)";
        let running =
            |table| format!("exists (select from hookgate.{table} where state = 'running')");
        let alerts = || incidents::has_subscriber(&format!("'{}'", builtin_source::SOURCE));
        match self {
            Self::Jobs => format!(
                "exists (select from hookgate.jobs where lane is null)
                 or exists (select from hookgate.lanes where state = 'ready') or {CLAIMED_LANE}"
            ),
            Self::Messages => outbox::HAS_MESSAGES.to_owned(),
            Self::MessageSubscribers => outbox::has_subscribers(),
            Self::Replays => running("bulk_replays"),
            Self::Rescan => history::needs_rescan_sql(),
            Self::Erasures => running("erasures"),
            Self::Restores => running("restores"),
            Self::Repairs => "exists (select from hookgate.repair_sources where due_at <= now())".to_owned(),
            Self::OpenCalls => "exists (select from hookgate.open_calls where check_at <= now())".to_owned(),
            Self::Alerts => format!("{} or exists (select from hookgate.open_incidents)", alerts()),
            Self::UnalertedHolds => format!(
                "{} and (exists (select from hookgate.holds where alerted_at is null and decision is null)
                         or exists (select from hookgate.proxy_holds where alerted_at is null and decision is null))",
                alerts()
            ),
            Self::ExpiredHolds => "\
                 exists (select from hookgate.holds where decision is null and expires_at <= now())
                 or exists (select from hookgate.proxy_holds where decision is null and expires_at <= now())
                 or exists (select from hookgate.proxy_keys
                             where began_at is not null and status is null and lease_until <= now())"
                .to_owned(),
            Self::Rescue => format!(
                "exists (select from hookgate.workers
                          where coalesce(leased_until, heartbeat_at + $1 * interval '1 millisecond') < clock_timestamp())
                 or exists (select from hookgate.jobs where worker is not null) or {CLAIMED_LANE}
                 or exists (select from pg_stat_get_activity(null)
                             where wait_event = 'ClientWrite' and backend_xid is not null)"
            ),
            Self::Unserved => format!(
                "exists (select from hookgate.handlers h
                          where (h.unserved_since is null) <> ({})
                             or h.unserved_since is not null and not h.unserved_told and exists (select from hookgate.jobs))",
                unserved::IS_SERVED
            ),
            Self::Endpoints => "false".to_owned(),
        }
    }
}

/// A set of flags.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct WorkFlags(i32);

impl WorkFlags {
    pub(crate) fn with(self, flags: &[WorkFlag]) -> Self {
        Self(flags.iter().fold(self.0, |bits, flag| bits | flag.bit()))
    }

    fn has(self, flag: WorkFlag) -> bool {
        self.0 & flag.bit() != 0
    }
}

/// What one poll has found.
#[derive(Debug, Clone, FromRow)]
pub struct PollResult {
    pub now: DateTime<Utc>,
    pub(crate) may_write: bool,
    /// That of the registry.
    pub generation: i64,
    shown: i32,
    history: Option<String>,
    version: Option<i64>,
}

impl PollResult {
    /// Whether a flag is set. The answer holds only for a flag that was asked for.
    pub fn has_flag(&self, flag: WorkFlag) -> bool {
        WorkFlags(self.shown).has(flag)
    }

    /// The `history` and the `version` of [`endpoints::LastChange`], if [`WorkFlag::Endpoints`] was asked for.
    pub fn endpoints(&self) -> Option<(&str, i64)> {
        self.history.as_deref().zip(self.version)
    }
}

/// Polls for the flags in `asked`. The others cost nothing to run: `case` does not evaluate their subqueries.
///
/// There are only two texts, so that a session keeps their plans. The short one is for the outbox's frequent polls,
/// because behind a pooler each is planned anew.
pub(crate) async fn poll(
    conn: &mut PgConnection,
    requested: WorkFlags,
    lease: Duration,
) -> sqlx::Result<PollResult> {
    let outbox_flags =
        WorkFlags::default().with(&[WorkFlag::Messages, WorkFlag::MessageSubscribers]);
    let included = WorkFlag::ALL
        .into_iter()
        .filter(|flag| requested != outbox_flags || outbox_flags.has(*flag));
    let shown = included.map(|flag| {
        let (bit, condition) = (flag.bit(), flag.condition());
        format!("case when $2 & {bit} = 0 then 0 when {condition} then {bit} else 0 end")
    });
    let query = format!(
        "select clock_timestamp() as now, current_setting('transaction_read_only') = 'off' as may_write,
                (select {generation} from hookgate.registry) as generation, {shown} as shown,
                case when $3 then (select {history} from hookgate.endpoint_changes) end as history,
                case when $3 then (select version from hookgate.endpoint_changes) end as version",
        shown = shown.collect::<Vec<_>>().join(" + "),
        generation = generation_sql!(),
        history = endpoints::HISTORY
    );
    sql!(
        AssertSqlSafe(query),
        lease.as_millis() as f64,
        requested.0,
        requested.has(WorkFlag::Endpoints)
    )
    .one(conn)
    .await
}
