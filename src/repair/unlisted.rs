//! Takes `repair.endpoint` and `repair.events` at their word, where the credentials may not list the endpoints.

use super::api::Endpoint;
use super::client::{ApiError, ErrorKind};
use crate::config::RepairSettings;

/// A URL whose parts are hidden, which every source takes for its own.
const ANY_URL: &str = "{base}/in/{source}";

/// The endpoint that the options describe. Without its id, one refusal could replace an endpoint that is known.
pub(super) struct Unlisted {
    endpoint: Option<Endpoint>,
    has_own_list: bool,
}

impl Unlisted {
    /// A list of what was sent to the endpoint needs no `events`.
    pub(super) fn of(repair: &RepairSettings, has_own_list: bool) -> Self {
        let events = (!repair.events.is_empty()).then(|| repair.events.iter().map(ToString::to_string).collect());
        let id = repair.endpoint.as_deref().filter(|_| has_own_list || events.is_some());
        let endpoint = id.map(|id| Endpoint {
            id: id.to_owned(),
            url: ANY_URL.into(),
            events,
            has_own_list,
            ..Endpoint::default()
        });
        Self { endpoint, has_own_list }
    }

    /// Stands in for a list that was refused.
    pub(super) fn unless(&self, listed: Result<Vec<Endpoint>, ApiError>) -> Result<Vec<Endpoint>, ApiError> {
        match listed {
            Err(error) if matches!(error.kind(), ErrorKind::Forbidden | ErrorKind::NotFound) => {
                let events = if self.has_own_list { "" } else { " and `repair.events`" };
                let advised = || ApiError::new(error.kind(), format!("{error}, or set `repair.endpoint`{events}"));
                self.endpoint.clone().map(|endpoint| vec![endpoint]).ok_or_else(advised)
            }
            listed => listed,
        }
    }
}
