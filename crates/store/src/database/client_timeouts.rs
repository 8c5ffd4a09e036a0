//! Limits how long to wait for the database, and recognises connections that can't be used any more.
//!
//! If the database host disappears, server-side timeouts do not help: neither a response nor an error arrives. So the
//! client needs its own timeout. When that timeout expires, the connection returns to its pool. The pool checks the
//! connection, and closes it if the server still does not respond.

use std::io;
use std::time::Duration;

use hookgate_base::sqlstate::ErrorClass;
use sqlx::PgConnection;

use super::Unreplicated;
use crate::sql::system::session;

/// Waits for `exchange`, or returns an I/O error after the timeout `within`. After a timeout, the database may or may
/// not have executed the statement.
pub async fn with_timeout<T, E: From<sqlx::Error>>(
    within: Duration,
    exchange: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    tokio::time::timeout(within, exchange)
        .await
        .unwrap_or_else(|_| {
            let text = format!("the database did not answer within {within:?}");
            Err(sqlx::Error::Io(io::Error::new(io::ErrorKind::TimedOut, text)).into())
        })
}

/// Runs a quick query that checks for background work, with a short timeout. These queries share a pool with
/// heartbeats. If the database's host vanished, hanging queries with a long timeout would occupy all of that pool's
/// connections.
pub async fn with_poll_timeout<T>(query: impl Future<Output = sqlx::Result<T>>) -> sqlx::Result<T> {
    with_timeout(Duration::from_secs(4), query).await
}

/// Whether the connection has no open transaction and its server accepts writes. After a failover, connections to the
/// old primary can stay open, although that server is now read-only. Without this check, the pool would keep using them
/// and never connect to the new primary.
pub async fn is_connection_usable(
    connection: &mut PgConnection,
    within: Duration,
) -> sqlx::Result<bool> {
    with_timeout(within, session::is_usable(connection)).await
}

/// Whether a connection with this error must be closed instead of going back to its pool.
pub fn breaks_connection(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Io(_))
        || ErrorClass::from_error(error) == Some(ErrorClass::ReadOnly)
        || Unreplicated::from_error(error).is_some_and(|fault| fault.is_of_the_session)
}
