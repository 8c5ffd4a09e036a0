//! Queries for the table `notices`. A notice records that something happened which an operator may want to check, such
//! as a request being sent again. Only the latest of each kind and subject is kept, and `status` shows the recent ones.
//! The constants are the kinds.

use sqlx::{FromRow, PgConnection};

use crate::sql::sql;

/// A request was sent again on the word of a lookup. The detail is its downstream key.
pub const RESENT: &str = "lookup.resent";
/// A late answer speaks against how its request was settled. The detail says what it was.
pub const LATE_RESPONSE: &str = "proxy.late_answer";
/// A request got 409 because it may be another caller's. The detail is its route, and the names of what differs.
pub const OTHER_CALLER: &str = "proxy.other_caller";
/// Postgres has started while no gateway ran, as it does from a snapshot. The detail says when the last one was seen.
pub const UNWATCHED: &str = "database.unwatched";
/// A webhook has changed between two of repair's looks. The detail says which, and when.
pub const EDITED: &str = "repair.edited";
/// Repair has taken events for the source's, and the provider can't confirm that. The detail says what it assumed.
pub const ASSUMED: &str = "repair.assumed";
/// An event that was recorded late became stale, though it may be the newest of its version. The detail is its delivery.
pub const UNRESOLVED_TIE: &str = "lane.untold_tie";
/// A newer event has replaced a job that was held for a call with an unknown effect. The detail is its delivery.
pub const UNDECIDED: &str = "lane.undecided";
/// A newer event has replaced a job that was to be tried again. The detail is its delivery.
pub const UNFINISHED: &str = "lane.unfinished";
/// Migration 0074 has found keys of an earlier release.
pub const UPGRADED: &str = "proxy.upgraded";
/// A gateway could not write to the database. The detail says when and why.
pub const OUTAGE: &str = "database.outage";
/// During such an outage, a gateway did not buffer all webhooks. The detail says when.
pub const UNBUFFERED: &str = "intake.unbuffered";
/// A source's webhooks have a new API version. The detail names both versions and the fields that disappeared.
pub const API_VERSION: &str = "source.api_version";
/// Public roles can use a table. The detail names the table, and the statement that closes it.
pub const EXPOSED: &str = "table.exposed";
/// A handler's jobs were waiting for a limit. This is not shown, but keeps them from counting as overdue.
pub const LIMITED: &str = "handler.limited";

/// The last of one kind about one forward, proxy or source.
#[derive(Debug, FromRow)]
pub struct Notice {
    pub kind: String,
    pub about: String,
    pub detail: String,
    pub seen_at: chrono::DateTime<chrono::Utc>,
}

/// `detail` is stored in the clear, so it must quote nothing of a request or a response.
pub async fn record(
    conn: &mut PgConnection,
    kind: &str,
    about: &str,
    detail: &str,
) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.notices (kind, about, detail) values ($1, $2, $3)
             on conflict (kind, about) do update set detail = excluded.detail, seen_at = excluded.seen_at";
    sql!(query, kind, about, detail).run(conn).await
}

/// Deletes a notice whose cause is gone.
pub async fn remove(conn: &mut PgConnection, kind: &str, about: &str) -> sqlx::Result<()> {
    let query = "delete from hookgate.notices where kind = $1 and about = $2";
    sql!(query, kind, about).run(conn).await
}

/// Logs and notes [`RESENT`].
pub async fn record_resent(
    conn: &mut PgConnection,
    handler: &str,
    downstream_key: &str,
) -> sqlx::Result<()> {
    tracing::warn!(
        handler,
        downstream_key,
        "lookup.resent: `lookup` found nothing, so the request is sent again"
    );
    record(conn, RESENT, handler, downstream_key).await
}

/// Those of the last day.
pub async fn recent(conn: &mut PgConnection) -> sqlx::Result<Vec<Notice>> {
    let query = "\
         select kind, about, detail, seen_at from hookgate.notices where seen_at > now() - interval '1 day' order by 1, 2";
    sql!(query).all(conn).await
}
