//! `[proxy.NAME]` in front of an API whose every response the test writes.

mod answers;
mod callers;
mod configuration;
mod keys;
mod passing;
pub(crate) mod rig;
mod uncertain;
