//! Builds the source's endpoint from `repair.endpoint` and `repair.events`, for credentials that are not allowed to list
//! the provider's endpoints.

use hookgate_config::RepairSettings;

use crate::api::Endpoint;
use crate::api::client::{ApiError, ErrorKind};

/// The endpoint that the options describe. A list of what was sent to the endpoint needs no `events`.
pub(crate) fn described(repair: &RepairSettings, has_own_list: bool) -> Option<Endpoint> {
    let events = (!repair.events.is_empty())
        .then(|| repair.events.iter().map(ToString::to_string).collect());
    let id = repair
        .endpoint
        .as_deref()
        .filter(|_| has_own_list || events.is_some())?;
    Some(Endpoint {
        id: id.to_owned(),
        events,
        ..Endpoint::default()
    })
}

/// Adds the way out to the refusal of a list of endpoints.
pub(crate) fn or_set(error: ApiError, options: &str) -> ApiError {
    match error.kind() {
        kind @ (ErrorKind::Forbidden | ErrorKind::NotFound) => {
            ApiError::new(kind, format!("{error}, or set {options}"))
        }
        _ => error,
    }
}
