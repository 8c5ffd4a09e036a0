//! What operators see and do: the API, its commands, the dashboard and the background maintenance.

#![allow(missing_docs, reason = "most items are public only to the other crates")]

#[macro_use(module_path)]
extern crate hookgate_base;

pub mod admin;
pub mod api;
pub mod archive;
mod attention;
pub mod features;
pub mod in_force;
pub mod maintenance;
mod sql;
pub mod terminal;
