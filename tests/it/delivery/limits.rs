//! Tests the limits on starting jobs: rate limits across gateways, fair sharing of a handler's concurrency, and circuit
//! breakers.

mod backlog;
mod breakers;
mod dependencies;
mod fair_shares;
mod mock_destination;
mod operators;
mod pauses;
mod rates;
