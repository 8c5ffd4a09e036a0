//! S3 servers on loopback, each with an empty bucket `hooks`: a small one that can misbehave, and the real SeaweedFS.

mod seaweed;
mod server;

pub use seaweed::Seaweed;
pub use server::{Action, Fault, Quirk, Request, S3};
