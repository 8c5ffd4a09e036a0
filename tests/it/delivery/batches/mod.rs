//! Tests batches of events. Each event has a receipt, and a job for each Rust handler. A forward gets the whole request
//! once.

mod elements;
mod forwards;
mod identity;
mod large;
