//! The limits on starting jobs: concurrency (`slots.rs`), rate limits and circuit breakers (`permit.rs`), and the
//! limits for each tenant (`per_tenant.rs`). The other modules support these three.

pub(crate) mod bucket;
pub mod failing_types;
pub(crate) mod per_tenant;
pub(crate) mod permit;
pub(crate) mod probe_choice;
pub(crate) mod slots;
