//! Classifies Postgres errors by SQLSTATE. The mapping is defined only here. This module does no I/O.
//! <https://www.postgresql.org/docs/current/errcodes-appendix.html>

use std::io;

/// PgBouncer has one SQLSTATE for all its errors. These words tell that it lacks a server or a free connection.
/// <https://github.com/pgbouncer/pgbouncer/blob/master/src/objects.c>, and `client.c` and `janitor.c` beside it
const POOLER_HAS_NO_SERVER: [&str; 8] = [
    "server login has been failing",
    "cannot connect to server",
    "connect failed",
    "server conn crashed",
    "client_login_timeout",
    "query_wait_timeout",
    "shutting down",
    "is disabled",
];

/// The SQLSTATEs and words with which poolers refuse a client because they are full.
const POOLER_IS_FULL: [(&str, &str); 5] = [
    // PgBouncer, at `max_client_conn`.
    ("08P01", "no more connections allowed"),
    // PgBouncer, at its limit for a database or a user: <https://github.com/pgbouncer/pgbouncer/blob/master/src/client.c>
    ("08P01", "client connections exceeded"),
    // Supavisor, with `(EMAXCONN)` or `(EMAXCONNSESSION)`:
    // <https://github.com/supabase/supavisor/blob/main/lib/supavisor/errors/max_connections_error.ex>
    ("XX000", "(EMAXCONN"),
    // Supavisor before it had error codes: <https://github.com/supabase/supavisor/pull/841>
    ("XX000", "MaxClientsInSessionMode"),
    ("XX000", "Max client connections reached"),
];

const TOO_MANY_CONNECTIONS: &str = "53300";
const DISK_FULL: &str = "53100";

/// Returns the SQLSTATE that Postgres itself would have used. That differs from `code` if a pooler is full.
pub fn standard_code<'a>(code: &'a str, message: &str) -> &'a str {
    let is_full = POOLER_IS_FULL
        .iter()
        .any(|(pooler_code, words)| code == *pooler_code && message.contains(words));
    if is_full { TOO_MANY_CONNECTIONS } else { code }
}

fn has_code(error: &sqlx::Error, code: &str) -> bool {
    error.as_database_error().is_some_and(|refusal| {
        standard_code(&refusal.code().unwrap_or_default(), refusal.message()) == code
    })
}

/// The category of a Postgres error. Errors that callers handle in the same way share a category.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorClass {
    /// The connection failed, or the server lacks a resource such as memory, connections or disk space.
    Unavailable,
    /// The server is starting, is shutting down or has crashed.
    Restarting,
    /// The server is a standby.
    ReadOnly,
    /// The session's transaction can't continue.
    Transaction,
    /// A deadlock or a serialization failure. An immediate retry may work.
    Conflict,
    /// A lock was not obtained in time. An immediate retry would wait again.
    Locked,
    /// A database object is not in the state that the statement needs, perhaps because another session changed the
    /// object.
    OtherState,
    /// The statement took too long, or somebody cancelled it.
    Canceled,
    /// No partition exists for the row.
    NoPartition,
    /// A value contains a character that the database's encoding can't represent.
    Character,
    /// An invalid value or a violated constraint. The server's text quotes the value.
    Value,
    /// The value is too large for a row, an index or a document.
    TooLarge,
    /// A trigger or function raised the error. The message may contain arbitrary data.
    Raised,
    /// A prepared statement is missing or already exists, because a pooler switched to another server session.
    OtherSession,
    /// The database role's password is wrong.
    Password,
    /// The table does not exist.
    NoTable,
    /// The database role lacks a required privilege.
    NoRight,
    /// The statement is invalid for some other reason, such as a syntax error.
    Statement,
    /// Any other SQLSTATE.
    Other,
}

impl ErrorClass {
    /// Classifies an error by its SQLSTATE. Returns `None` if the error did not come from Postgres.
    pub fn from_error(error: &sqlx::Error) -> Option<Self> {
        let refusal = error.as_database_error()?;
        Some(match &*refusal.code().unwrap_or_default() {
            // Postgres reports a missing partition as a check_violation without a constraint name.
            "23514" if refusal.constraint().is_none() => Self::NoPartition,
            code => Self::from_code(standard_code(code, refusal.message())),
        })
    }

    fn from_code(code: &str) -> Self {
        match code {
            // Postgres also reports a NUL character in JSON as 22P05 (untranslatable_character).
            "22021" | "22P05" => Self::Character,
            "25006" => Self::ReadOnly,
            "26000" | "42P05" => Self::OtherSession,
            "28P01" => Self::Password,
            "42501" => Self::NoRight,
            "42P01" => Self::NoTable,
            "55P03" => Self::Locked,
            "57014" => Self::Canceled,
            _ => match code.get(..2).unwrap_or_default() {
                "08" | "53" | "58" => Self::Unavailable,
                "22" | "23" => Self::Value,
                "25" => Self::Transaction,
                "40" => Self::Conflict,
                "42" => Self::Statement,
                "54" => Self::TooLarge,
                "55" => Self::OtherState,
                "57" => Self::Restarting,
                "P0" => Self::Raised,
                _ => Self::Other,
            },
        }
    }

    /// Whether the error is an outage that affects all of the server's clients.
    pub fn is_outage(self) -> bool {
        matches!(self, Self::Unavailable | Self::Restarting | Self::ReadOnly)
    }

    /// Whether the server would refuse the same statement every time.
    pub fn is_final(self) -> bool {
        self.is_caused_by_value()
            || matches!(
                self,
                Self::NoPartition
                    | Self::OtherSession
                    | Self::NoTable
                    | Self::NoRight
                    | Self::Statement
            )
    }

    /// Whether the error was caused by a value that was passed to the statement.
    pub fn is_caused_by_value(self) -> bool {
        matches!(self, Self::Character | Self::Value | Self::TooLarge)
    }
}

/// Whether the server or its pooler refused a connection only because it has too many.
pub fn is_at_connection_limit(error: &sqlx::Error) -> bool {
    has_code(error, TOO_MANY_CONNECTIONS)
}

pub fn is_disk_full(error: &sqlx::Error) -> bool {
    has_code(error, DISK_FULL)
}

/// Whether no unique index fits the statement's `on conflict` (`invalid_column_reference`).
pub fn lacks_unique_key(error: &sqlx::Error) -> bool {
    has_code(error, "42P10")
}

/// Whether the server refused a connection for its user, password or database.
pub fn is_login_refused(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(|refusal| refusal.code());
    code.is_some_and(|code| code.starts_with("28") || code == "3D000")
}

/// Whether the error may end by itself: the server is away, read-only, out of resources or too busy.
pub fn is_transient_error(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Io(error) => is_network_error(error),
        sqlx::Error::PoolTimedOut => true,
        // This is how sqlx reports a connection that was closed before its first byte, as by a proxy without a server.
        sqlx::Error::Protocol(text) => text.contains("SSLRequest: 0x00"),
        sqlx::Error::Database(refusal) => {
            is_transient_rejection(&refusal.code().unwrap_or_default(), refusal.message())
        }
        _ => false,
    }
}

fn is_transient_rejection(code: &str, message: &str) -> bool {
    match standard_code(code, message) {
        // The client gave up, as it does for a certificate that it can't trust.
        "08001" => false,
        "08P01" => POOLER_HAS_NO_SERVER
            .iter()
            .any(|words| message.contains(words)),
        // A database with `allow_connections = false`.
        "55000" => true,
        code => {
            let class = ErrorClass::from_code(code);
            class.is_outage()
                || matches!(
                    class,
                    ErrorClass::Conflict | ErrorClass::Locked | ErrorClass::Canceled
                )
        }
    }
}

/// Whether a connection failed for want of a way to the server. That includes a name that does not resolve, whose error
/// has no kind of its own.
pub fn is_network_error(error: &io::Error) -> bool {
    !matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specific_sqlstate_takes_precedence_over_its_class() {
        let table = [
            ("22021", ErrorClass::Character),
            ("22P05", ErrorClass::Character),
            ("22P02", ErrorClass::Value),
            ("23505", ErrorClass::Value),
            ("25006", ErrorClass::ReadOnly),
            ("25P02", ErrorClass::Transaction),
            ("42601", ErrorClass::Statement),
            ("42P01", ErrorClass::NoTable),
            ("55000", ErrorClass::OtherState),
            ("55P03", ErrorClass::Locked),
            ("57014", ErrorClass::Canceled),
            ("57P03", ErrorClass::Restarting),
            ("", ErrorClass::Other),
            ("XX000", ErrorClass::Other),
        ];
        for (code, expected) in table {
            assert_eq!(ErrorClass::from_code(code), expected, "{code}");
        }
    }

    #[test]
    fn authentication_and_configuration_errors_are_not_transient() {
        let pooler = |message| is_transient_rejection("08P01", message);
        assert!(
            pooler("no more connections allowed (max_client_conn)")
                && pooler("client_login_timeout (server down)")
        );
        assert!(!pooler("SASL authentication failed") && !pooler("no such database: app"));
        assert!(!pooler(
            "unsupported startup parameter in options: lock_timeout"
        ));
        assert!(
            ["57P03", "53300", "25006", "08006", "55000"]
                .iter()
                .all(|code| is_transient_rejection(code, ""))
        );
        assert!(
            !["28P01", "28000", "3D000", "08001", "42501"]
                .iter()
                .any(|code| is_transient_rejection(code, ""))
        );
    }

    #[test]
    fn outage_sqlstates_are_not_permanent_errors() {
        for code in ["08006", "25006", "53300", "57P01", "58030"] {
            let refusal = ErrorClass::from_code(code);
            assert!(refusal.is_outage() && !refusal.is_final(), "{code}");
        }
    }
}
