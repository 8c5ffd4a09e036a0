//! Tests receiving webhooks: verification, recording and the response.

mod clock;
mod commands;
mod faults;
mod filters;
mod pairing;
mod publishing;
mod receive;
mod record;
mod respond;
