//! The sections that are written once, each in a file. [`declare`](super::declare) says how to add an option.

pub(super) mod archive;
pub(super) mod breaker;
pub(crate) mod database;
pub(super) mod intake;
pub(super) mod log;
pub(super) mod operator;
pub(super) mod outbound;
pub(super) mod quarantine;
pub(super) mod recorder;
pub(super) mod registry;
pub(super) mod retention;
pub(super) mod s3;
pub(crate) mod secrets;
pub(super) mod server;
pub(crate) mod server_tls;
pub(super) mod sign_in;
pub(crate) mod traces;
pub(super) mod worker;
