//! Adds events to a stream of Redis or Valkey.
//!
//! Guarantees:
//!
//! - An event is done when the server has added it, which is before the server writes to its disk or its replicas.
//! - If the user may run scripts, a retry within `key_ttl` adds nothing.
//! - A message that is too large has no effect on the others in flight.
//! - Only the servers in `to` are ever connected to, whatever a cluster's redirection names.
//!
//! Following `MOVED` would send the login to an address that the server chose. Trying the servers in `to` finds the
//! same node. A script discards repeats, because `XADD … IDMP` needs Redis 8.6, and by default remembers only 100 ids
//! for 100 seconds.

pub(super) mod client;
mod entry;
mod link;
