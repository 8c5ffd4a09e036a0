//! Outgoing connections: the dialer, the HTTP client, AWS's credentials and S3 buckets.

#![allow(missing_docs, reason = "most items are public only to the other crates")]

#[allow(unused_imports, reason = "for whatever logs here later")]
#[macro_use(module_path)]
extern crate hookgate_base;

pub mod aws;
pub mod bucket;
pub mod dialer;
pub mod failure;
pub mod http;
pub mod masking;
