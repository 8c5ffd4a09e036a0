//! Tracks the webhooks that are registered at a provider, to know which of its events a source should have received.
//!
//! One account can have webhooks for production, staging and other services, and people edit them. So an event without a
//! receipt is not always a lost event.
//!
//! `poll` lists the webhooks, adds them to the `history` and builds a `snapshot`. `owners` and `endpoint` match their
//! URLs with sources, and `report` tells operators of problems.
//! `attribution` uses the history to decide whether an event was addressed to the source.

pub(crate) mod attribution;
pub mod endpoint;
pub mod history;
pub(crate) mod owners;
mod poll;
mod report;
pub(crate) mod snapshot;
mod table_events;
