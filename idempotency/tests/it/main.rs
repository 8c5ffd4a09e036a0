//! Tests the behaviour that `docs/IDEMPOTENCY.md` specifies, against a real Postgres server.

mod effect;
mod inbox;
mod readme;
mod support;
mod time;
mod transaction;
mod waiting;
