//! Configures, checks and resets Postgres sessions and transactions. Nothing here reads or writes a table.

use std::time::Duration;

use futures_util::StreamExt;
use sqlx::{AssertSqlSafe, Either, Executor, FromRow, PgConnection, PgPool, Row};

use crate::sql::{Statement, sql};

/// Planner settings that make hookgate's own statements use the indexes they were written for.
///
/// The planner's statistics for a queue table are always out of date. With 100,000 rows, claiming jobs took 100 ms with
/// a hash join and 0.4 ms with an index. Also, a plan made for empty tables kept using sequential scans after a burst
/// had filled the tables.
///
/// If a query needs a disabled plan node, such as a sort, the plan gets a huge cost, which triggers JIT compilation.
/// Compiling took hundreds of milliseconds for every claim, so JIT is off.
/// <https://www.postgresql.org/docs/current/jit-decision.html>
pub const BY_INDEX: [(&str, &str); 6] = [
    ("enable_seqscan", "off"),
    ("enable_hashjoin", "off"),
    ("enable_mergejoin", "off"),
    ("enable_bitmapscan", "off"),
    ("enable_sort", "off"),
    ("jit", "off"),
];

/// Planner settings for worker sessions: [`BY_INDEX`] plus generic plans, so that each statement is planned only once.
/// Otherwise Postgres would replan statements with array parameters every time, which takes longer than executing them.
/// Don't use these settings for partitioned tables: a generic plan locks all partitions.
pub(crate) const GENERIC_PLANS_BY_INDEX: [(&str, &str); 7] = [
    BY_INDEX[0],
    BY_INDEX[1],
    BY_INDEX[2],
    BY_INDEX[3],
    BY_INDEX[4],
    BY_INDEX[5],
    ("plan_cache_mode", "force_generic_plan"),
];

/// Applies [`BY_INDEX`] to the rest of this transaction, for sessions without these settings.
pub async fn plan_by_index(conn: &mut PgConnection) -> sqlx::Result<()> {
    let (names, values): (Vec<&str>, Vec<&str>) = BY_INDEX.into_iter().unzip();
    let query = "select set_config(name, value, true) from unnest($1::text[], $2::text[]) as setting(name, value)";
    sql!(query, names, values).run(conn).await
}

/// Undoes [`plan_by_index`], but leaves JIT off. The index of search terms can only be read with a bitmap scan.
pub async fn plan_by_cost(conn: &mut PgConnection) -> sqlx::Result<()> {
    let names = BY_INDEX.map(|(name, _)| name);
    let query =
        "select set_config(name, 'on', true) from unnest($1::text[]) as name where name <> 'jit'";
    sql!(query, names.as_slice()).run(conn).await
}

/// Sends a notification on a channel, in a transaction of its own. NOTIFY takes a global lock at commit. If
/// transactions that write data used NOTIFY, they could commit only one at a time.
pub(crate) async fn notify(pool: &PgPool, channel: &str, payload: &str) -> sqlx::Result<()> {
    let mut conn = crate::database::acquire(pool).await?;
    sql!("select pg_notify($1, $2)", channel, payload)
        .run(&mut conn)
        .await?;
    // A standby would have refused the statement.
    crate::database::release_unchecked(conn);
    Ok(())
}

/// SQL that makes commits wait for the disk if they would not, in this transaction only or else in the session. Every other
/// value of `synchronous_commit` waits at least for that, and stays.
/// <https://www.postgresql.org/docs/current/runtime-config-wal.html#GUC-SYNCHRONOUS-COMMIT>
pub(crate) fn durable_commits_sql(is_local: bool) -> String {
    format!(
        "select set_config('synchronous_commit', 'on', {is_local}) where current_setting('synchronous_commit') = 'off'"
    )
}

pub(crate) async fn make_commits_durable(conn: &mut PgConnection) -> sqlx::Result<()> {
    let statement = sqlx::raw_sql(AssertSqlSafe(durable_commits_sql(false)));
    conn.execute(statement).await.map(drop)
}

/// SQL that returns true if the server accepts writes and the session has no open transaction. An open transaction is
/// detected by comparing timestamps: in the simple query protocol, `transaction_timestamp()` equals
/// `statement_timestamp()` only in a transaction's first message.
/// <https://www.postgresql.org/docs/current/functions-datetime.html#FUNCTIONS-DATETIME-CURRENT>
pub(crate) const IS_USABLE: &str = "select current_setting('transaction_read_only') = 'off' and transaction_timestamp() = statement_timestamp()";

/// Whether this session's server accepts writes.
pub async fn may_write(conn: &mut PgConnection) -> sqlx::Result<bool> {
    Ok(setting(conn, "transaction_read_only").await? == "off")
}

/// The value of a setting, as `show` writes it. Nothing is prepared, so this works behind any pooler.
pub(crate) async fn setting(conn: &mut PgConnection, name: &'static str) -> sqlx::Result<String> {
    sqlx::raw_sql(AssertSqlSafe(format!("show {name}")))
        .fetch_one(conn)
        .await?
        .try_get(0)
}

/// Whether a pool may hand out this connection. See [`IS_USABLE`].
pub(crate) async fn is_usable(conn: &mut PgConnection) -> sqlx::Result<bool> {
    sqlx::raw_sql(IS_USABLE).fetch_one(conn).await?.try_get(0)
}

/// SQL that resets the session's settings, temporary tables and advisory locks, and returns the same as [`IS_USABLE`].
/// Avoids `discard all`, because that command would also drop the prepared statements. `reset all` does not reset the
/// session's user and role.
fn reset_sql() -> String {
    format!(
        "reset session authorization; reset role; reset all; discard temp; {}; {IS_USABLE}, pg_advisory_unlock_all()",
        durable_commits_sql(false)
    )
}

/// Resets the session with [`reset_sql`], and returns the same as [`is_usable`].
pub(crate) async fn reset(conn: &mut PgConnection) -> sqlx::Result<bool> {
    let mut rows = sqlx::raw_sql(AssertSqlSafe(reset_sql()))
        .fetch_all(conn)
        .await?;
    rows.pop().ok_or(sqlx::Error::RowNotFound)?.try_get(0)
}

/// Runs `statements`, which start with BEGIN, without sqlx's knowledge.
pub(crate) async fn begin(conn: &mut PgConnection, statements: String) -> sqlx::Result<()> {
    conn.execute(sqlx::raw_sql(AssertSqlSafe(statements)))
        .await
        .map(drop)
}

/// What became of [`commit_after`].
#[derive(Debug)]
pub(crate) enum Commit {
    /// The transaction is committed. For the flag, see [`is_usable`].
    Done { is_usable: bool },
    /// Postgres refused the statement with the index `step`. The commit has the index after the last.
    Refused { step: usize, error: sqlx::Error },
}

/// Runs `steps`, which are one statement each, commits without sqlx's knowledge, resets the session if `forgets` is
/// set, and checks it. All this is one message, of which Postgres skips the rest after an error.
/// <https://www.postgresql.org/docs/current/protocol-flow.html#PROTOCOL-FLOW-MULTI-STATEMENT>
pub(crate) async fn commit_after(
    conn: &mut PgConnection,
    steps: &[String],
    forgets: bool,
) -> sqlx::Result<Commit> {
    let check = if forgets {
        reset_sql()
    } else {
        IS_USABLE.to_owned()
    };
    let message = steps
        .iter()
        .map(String::as_str)
        .chain(["commit", &check])
        .collect::<Vec<_>>()
        .join("; ");
    let mut answers = conn.fetch_many(sqlx::raw_sql(AssertSqlSafe(message)));
    let mut step = 0;
    let mut last_row = None;
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(Either::Left(_)) => step += 1,
            Ok(Either::Right(row)) => last_row = Some(row),
            Err(_) if step > steps.len() => return Ok(Commit::Done { is_usable: false }),
            Err(error @ sqlx::Error::Database(_)) => return Ok(Commit::Refused { step, error }),
            Err(error) => return Err(error),
        }
    }
    Ok(Commit::Done {
        is_usable: last_row.is_some_and(|row| row.try_get(0).unwrap_or(false)),
    })
}

/// Ends sessions that hold row locks while their client has stopped reading a statement's result. Affects only sessions
/// whose `application_name` is in `names`, and whose statement began more than `after` ago. Returns how many it ended.
///
/// Postgres keeps a statement's locks until it has sent the whole result. If the client is frozen and the result does
/// not fit into the socket's buffer, the session waits in the state `ClientWrite`. No Postgres timeout ends that wait.
/// <https://www.postgresql.org/docs/current/monitoring-stats.html#WAIT-EVENT-CLIENT-TABLE>
pub async fn end_blocked(
    conn: &mut PgConnection,
    names: &[String],
    after: Duration,
) -> sqlx::Result<usize> {
    let query = "\
         select pg_terminate_backend(pid) from pg_stat_activity
          where datname = current_database() and usename = session_user
            and application_name = any($1)
            and wait_event = 'ClientWrite' and backend_xid is not null and query_start < now() - $2";
    Ok(sql!(query, names, after).rows(conn).await?.len())
}

/// Limits the duration of each statement in this transaction. The setting ends with the transaction, so this also works
/// behind a pooler. JIT is turned off too, because compiling a long query can take more time than the limit.
pub async fn set_statement_timeout(conn: &mut PgConnection, longest: Duration) -> sqlx::Result<()> {
    sql!(
        "select set_config('statement_timeout', $1, true), set_config('jit', 'off', true)",
        format!("{}ms", longest.as_millis())
    )
    .run(conn)
    .await
}

/// Counts how many more connections the limits of the server, the database and the role allow. Every role may read these
/// columns of other users' sessions. Background processes have no database or no user.
/// <https://www.postgresql.org/docs/current/runtime-config-connection.html#GUC-MAX-CONNECTIONS>
pub(crate) fn free_connections() -> Statement {
    let query = "\
         select least(current_setting('max_connections')::int - count(*)
                          - (select sum(setting::int) from pg_settings where name like '%reserved_connections'),
                      (select nullif(datconnlimit, -1) from pg_database where datname = current_database())
                          - count(*) filter (where datname = current_database()),
                      (select nullif(rolconnlimit, -1) from pg_roles where rolname = session_user)
                          - count(*) filter (where usename = session_user))
           from pg_stat_activity where datid is not null and usesysid is not null";
    sql!(query)
}

/// The oldest open snapshot of this database, which keeps vacuum from removing dead rows.
#[derive(Debug, Clone, PartialEq, FromRow)]
pub struct OldestSnapshot {
    /// Identifies the session or prepared transaction. The query text is omitted, because it may contain sensitive
    /// data.
    pub holder: String,
    pub seconds: f64,
}

/// Finds the session or prepared transaction with the oldest snapshot. Other users' sessions are visible only with the
/// role `pg_read_all_stats`.
pub async fn oldest_snapshot(conn: &mut PgConnection) -> sqlx::Result<Option<OldestSnapshot>> {
    let query = "\
         select holder, extract(epoch from clock_timestamp() - since)::float8 as seconds
           from (select format('session %s, user %s, application %s', pid, usename, application_name),
                        xact_start
                   from pg_stat_activity
                  where datname = current_database() and pid <> pg_backend_pid() and xact_start is not null
                    and (backend_xmin is not null or backend_xid is not null) and backend_type <> 'autovacuum worker'
                  union all
                 select format('prepared transaction %s, user %s', gid, owner), prepared
                   from pg_prepared_xacts where database = current_database()) as open(holder, since)
          order by since limit 1";
    sql!(query).optional(conn).await
}
