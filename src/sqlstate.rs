//! Classifies Postgres errors by SQLSTATE. The mapping is defined only here. This module does no I/O.
//! <https://www.postgresql.org/docs/current/errcodes-appendix.html>

/// The category of a Postgres error. Errors that callers handle in the same way share a category.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorClass {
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
    pub(crate) fn of(error: &sqlx::Error) -> Option<Self> {
        let refusal = error.as_database_error()?;
        Some(match &*refusal.code().unwrap_or_default() {
            // Postgres reports a missing partition as a check_violation without a constraint name.
            "23514" if refusal.constraint().is_none() => Self::NoPartition,
            code => Self::of_code(code),
        })
    }

    fn of_code(code: &str) -> Self {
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
    pub(crate) fn is_outage(self) -> bool {
        matches!(self, Self::Unavailable | Self::Restarting | Self::ReadOnly)
    }

    /// Whether the server would refuse the same statement every time.
    pub(crate) fn is_final(self) -> bool {
        self.is_of_the_value()
            || matches!(self, Self::NoPartition | Self::OtherSession | Self::NoTable | Self::NoRight | Self::Statement)
    }

    /// Whether the error was caused by a value that was passed to the statement.
    pub(crate) fn is_of_the_value(self) -> bool {
        matches!(self, Self::Character | Self::Value | Self::TooLarge)
    }
}

/// Whether the server refused a connection only because it has too many (`too_many_connections`).
pub(crate) fn is_at_connection_limit(error: &sqlx::Error) -> bool {
    error.as_database_error().is_some_and(|refusal| refusal.code().as_deref() == Some("53300"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_code_goes_before_its_class() {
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
            assert_eq!(ErrorClass::of_code(code), expected, "{code}");
        }
    }

    #[test]
    fn an_outage_is_never_final() {
        for code in ["08006", "25006", "53300", "57P01", "58030"] {
            let refusal = ErrorClass::of_code(code);
            assert!(refusal.is_outage() && !refusal.is_final(), "{code}");
        }
    }
}
