//! What all of hookgate's crates share. It depends on none of the others.

#![allow(missing_docs, reason = "most items are public only to the other crates")]

#[macro_use]
pub mod log_target;

pub mod answers;
pub mod batcher;
pub mod condition;
pub mod error;
pub mod fields;
pub mod git_ignore;
pub mod headers;
pub mod hops;
pub mod internal;
pub mod jwt;
pub mod lock;
pub mod lookup_wait;
pub mod outbound;
pub mod percent;
pub mod retry_after;
pub mod scram;
pub mod sealing;
pub mod sqlstate;
pub mod startup;
pub mod states;
pub mod text;
pub mod unpack;
