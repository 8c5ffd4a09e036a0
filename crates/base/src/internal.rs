//! Methods of `hookgate`'s public types that are only for its own crates. They are in traits, which `hookgate` does not
//! export, so users neither see them nor can call them.

pub use crate::InternalError;
pub use crate::condition::InternalCondition;
pub use crate::condition::pattern::InternalPattern;
pub use crate::outbound::network::InternalNetwork;
