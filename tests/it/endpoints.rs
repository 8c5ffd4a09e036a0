//! Tests endpoints, which are made at run time from a template.

mod support;
