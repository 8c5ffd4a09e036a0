//! Lets operators see rejected requests, and recover the ones that should have been accepted.

pub mod corrected_secrets;
mod duplicates;
pub mod erased_requests;
pub mod log;
pub mod misdirected;
pub mod quarantine;
pub mod release;
pub(crate) mod sender;
