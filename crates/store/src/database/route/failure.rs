//! The reasons why connecting to Postgres failed. The in-process relay (`relay.rs`) reports them to sqlx as Postgres
//! errors. The SQLSTATE code determines whether sqlx's pool retries.

use std::fmt::Display;
use std::io::{self, ErrorKind};

use hookgate_base::sqlstate::is_network_error;
use sqlx::postgres::PgDatabaseError;

/// `cannot_connect_now`. A pool tries again until its caller's time is up.
const CANNOT_CONNECT_NOW: &str = "57P03";
/// `connection_failure`. A pool reports it at once, but a start waits for it to end.
const CONNECTION_FAILURE: &str = "08006";
/// `sqlclient_unable_to_establish_sqlconnection`. A pool reports it at once, and it ends a start.
const UNABLE_TO_CONNECT: &str = "08001";
/// The codes of the relay's own failures. If tries fail in several ways, the earlier code counts.
const RELAY_CODES: [&str; 3] = [CANNOT_CONNECT_NOW, CONNECTION_FAILURE, UNABLE_TO_CONNECT];

#[derive(Debug)]
pub(super) struct Failure {
    /// An SQLSTATE.
    pub(super) code: String,
    pub(super) text: String,
}

impl Failure {
    /// A failure that a restart or a failover brings about, and that ends with it.
    pub(super) fn transient(text: impl Display) -> Self {
        Self {
            code: CANNOT_CONNECT_NOW.into(),
            text: text.to_string(),
        }
    }

    /// A failure of the network, of a name or of a proxy.
    pub(super) fn network(text: impl Display) -> Self {
        Self {
            code: CONNECTION_FAILURE.into(),
            text: text.to_string(),
        }
    }

    pub(super) fn permanent(text: impl Display) -> Self {
        Self {
            code: UNABLE_TO_CONNECT.into(),
            text: text.to_string(),
        }
    }

    pub(super) fn is_retriable(&self) -> bool {
        self.code == CANNOT_CONNECT_NOW
    }

    pub(super) fn at(self, place: impl Display) -> Self {
        Self {
            text: format!("{place}: {}", self.text),
            ..self
        }
    }

    /// Joins the failures of several tries. The code is a server's refusal if there is one, since it says the most.
    pub(super) fn combine(all: &[Self]) -> Self {
        let telling = all
            .iter()
            .min_by_key(|failure| RELAY_CODES.iter().position(|code| *code == failure.code));
        let mut texts: Vec<_> = all.iter().map(|failure| failure.text.as_str()).collect();
        texts.dedup();
        Self {
            code: telling
                .map_or(UNABLE_TO_CONNECT, |failure| &failure.code)
                .to_owned(),
            text: texts.join("; "),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::ConnectionRefused => Self::transient(error),
            ErrorKind::UnexpectedEof => Self::network("the server closed the connection"),
            _ if is_network_error(&error) => Self::network(error),
            _ => Self::permanent(error),
        }
    }
}

/// The text of an error that only looks like one of Postgres, because the relay made it.
pub fn relay_error_text(error: &sqlx::Error) -> Option<&str> {
    let error = error
        .as_database_error()?
        .try_downcast_ref::<PgDatabaseError>()?;
    RELAY_CODES.contains(&error.code()).then(|| error.message())
}
