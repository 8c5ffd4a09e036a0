//! Tests endpoints, which are made at run time from a template.

pub(crate) mod support;
