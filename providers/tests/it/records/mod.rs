//! Tests which record each event is about.

mod business;
mod development;
mod messaging;
mod payments;
