//! Tests endpoints, which are made at run time from a template.

mod changing;
mod fairness;
mod programs;
mod secrecy;
mod serving;
pub(crate) mod support;
