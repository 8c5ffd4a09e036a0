//! Takes one HTTP request from its path to its response. This is the first half of the main path.
//!
//! Each step calls the next: `lookup` → `admit` → `verify` → `accept`. Any step can end in `reject`.

mod accept;
mod admit;
pub(crate) mod forwarded;
pub(crate) mod handshake;
mod lookup;
mod reject;
pub(crate) mod verify;
