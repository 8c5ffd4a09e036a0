//! Gives jobs to external workers, and takes their results.

pub mod routes;
