//! The statements that only receiving needs. They follow the rules of `hookgate_store::sql`.

pub(crate) mod api_versions;
pub mod calls;
pub mod commands;
pub(crate) mod copies;
pub(crate) mod intake;
pub mod pairing;
pub(crate) mod released;
pub mod secret_uses;
