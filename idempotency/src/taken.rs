//! The responses for a request whose key an earlier request has already claimed: a replay, or the reason why there is
//! none. They don't depend on where the key is stored, so the hookgate gateway uses them too.

use axum::response::{IntoResponse, Response};

use crate::Problem;
use crate::answer::replayed;
use crate::refusal::mark_replayed;

/// Why a request can't claim its key.
#[derive(Debug)]
pub enum Taken {
    /// The key belongs to a request with other content.
    Reused,
    /// The earlier request has not ended.
    Running,
    /// The earlier request may have taken effect, and its response is not known.
    Uncertain,
    /// The earlier request was answered, and its response is not stored.
    Gone {
        /// The response's header `Location`.
        location: Option<String>,
    },
    /// The stored response, with `Idempotent-Replayed: true`.
    Replay(Response),
}

impl Taken {
    /// A state of the SQL function `claim_keyed` that comes without a response.
    pub fn named(state: &str) -> Self {
        match state {
            "reused" => Self::Reused,
            "running" => Self::Running,
            // A newer release may add states. Treat them as uncertain, so that nothing runs twice.
            _ => Self::Uncertain,
        }
    }

    /// The response that was stored as a `Kept`.
    pub fn kept(status: i16, answer: &[u8]) -> Self {
        replayed(status, answer).map_or(Self::Gone { location: None }, Self::Replay)
    }

    /// A response that was stored in another form.
    pub fn answered(response: impl IntoResponse) -> Self {
        let mut response = response.into_response();
        mark_replayed(&mut response);
        Self::Replay(response)
    }

    /// Compares a request's fingerprint with that of the `first`, as `claim_keyed` does. Another request learns nothing of
    /// the key's state.
    #[must_use]
    pub fn if_same(self, first: &[u8], fingerprint: [u8; 16]) -> Self {
        if first == fingerprint {
            self
        } else {
            Self::Reused
        }
    }
}

impl IntoResponse for Taken {
    fn into_response(self) -> Response {
        let problem = match self {
            Self::Replay(response) => return response,
            Self::Reused => Problem::KeyReused,
            Self::Running => Problem::Running,
            Self::Uncertain => Problem::Uncertain,
            Self::Gone { location } => Problem::AnswerGone { location },
        };
        problem.into_response()
    }
}
