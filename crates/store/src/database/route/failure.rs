//! Why no session came about. sqlx learns it as an error of Postgres, whose code tells its pools whether to try again.

use std::fmt::Display;
use std::io::{self, ErrorKind};

use hookgate_base::sqlstate::is_network_error;
use sqlx::postgres::PgDatabaseError;

/// `cannot_connect_now`. A pool tries again until its caller's time is up.
const NOT_NOW: &str = "57P03";
/// `connection_failure`. A pool reports it at once, but a start waits for it to end.
const NO_WAY: &str = "08006";
/// `sqlclient_unable_to_establish_sqlconnection`. A pool reports it at once, and it ends a start.
const UNABLE: &str = "08001";
/// The codes of the relay's own failures. If tries fail in several ways, the earlier code counts.
const OWN: [&str; 3] = [NOT_NOW, NO_WAY, UNABLE];

#[derive(Debug)]
pub(super) struct Failure {
    /// An SQLSTATE.
    pub(super) code: String,
    pub(super) text: String,
}

impl Failure {
    /// A failure that a restart or a failover brings about, and that ends with it.
    pub(super) fn passing(text: impl Display) -> Self {
        Self {
            code: NOT_NOW.into(),
            text: text.to_string(),
        }
    }

    /// A failure of the network, of a name or of a proxy.
    pub(super) fn no_way(text: impl Display) -> Self {
        Self {
            code: NO_WAY.into(),
            text: text.to_string(),
        }
    }

    pub(super) fn lasting(text: impl Display) -> Self {
        Self {
            code: UNABLE.into(),
            text: text.to_string(),
        }
    }

    pub(super) fn is_passing(&self) -> bool {
        self.code == NOT_NOW
    }

    pub(super) fn at(self, place: impl Display) -> Self {
        Self {
            text: format!("{place}: {}", self.text),
            ..self
        }
    }

    /// Joins the failures of several tries. The code is a server's refusal if there is one, since it says the most.
    pub(super) fn of_all(all: &[Self]) -> Self {
        let telling = all
            .iter()
            .min_by_key(|failure| OWN.iter().position(|code| *code == failure.code));
        let mut texts: Vec<_> = all.iter().map(|failure| failure.text.as_str()).collect();
        texts.dedup();
        Self {
            code: telling.map_or(UNABLE, |failure| &failure.code).to_owned(),
            text: texts.join("; "),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::ConnectionRefused => Self::passing(error),
            ErrorKind::UnexpectedEof => Self::no_way("the server closed the connection"),
            _ if is_network_error(&error) => Self::no_way(error),
            _ => Self::lasting(error),
        }
    }
}

/// The text of an error that only looks like one of Postgres, because the relay made it.
pub fn of_relay(error: &sqlx::Error) -> Option<&str> {
    let error = error
        .as_database_error()?
        .try_downcast_ref::<PgDatabaseError>()?;
    OWN.contains(&error.code()).then(|| error.message())
}
