//! Compares two configurations before a reload: what changes, and what the operator must be warned of.

pub(crate) mod changes;
mod consequences;
