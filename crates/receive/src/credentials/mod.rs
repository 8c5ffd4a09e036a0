//! Provides the secrets and public keys that verify requests.

pub mod pairing_handshake;
pub mod pairing_window;
pub mod public_keys;
pub mod secret_usage;
pub(crate) mod secrets;
