//! Tests which record each event is about.

mod development;
mod messaging;
mod payments;
