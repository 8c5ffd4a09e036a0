//! Records events that do not arrive as HTTP requests.

pub(crate) mod builtin_events;
pub mod fetched;
pub mod outbox;
pub mod test_event;
