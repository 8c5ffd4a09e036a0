//! Stored requests: their payloads, deduplication records and responses, the quarantine and the outbox.

pub mod answers;
pub mod data_keys;
pub mod deliveries;
pub mod missing;
pub mod outbox;
pub mod receipts;
pub mod refusals;
pub mod repeats;
pub mod request_events;
pub mod tenants;
