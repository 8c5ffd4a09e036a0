//! Evaluates handlers' filters and ordering keys, for new and for stored requests.

pub mod matching;
pub mod stored_keys;
