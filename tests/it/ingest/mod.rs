//! The integration tests of the way in: what is verified, recorded and answered.

mod clock;
mod commands;
mod faults;
mod filters;
mod pairing;
mod publishing;
mod receive;
mod record;
mod respond;
