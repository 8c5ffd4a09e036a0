//! What operators see and do: the API, its commands, the dashboard, the archive and the background maintenance.
//!
//! Promises:
//!
//! - A change commits together with its audit record.
//! - A plan and its action use the same selection.
//! - A bulk replay, an erasure or a restore survives a crash. Any gateway goes on with it, and no batch is applied
//!   twice.
//! - `status`, the dashboard, alerts and metrics show one list of findings (`attention/`).
//! - Expiry keeps what unfinished jobs need and what a legal hold protects.
//!
//! Each feature is a folder of `features/`. A command passes its files in this order: `cli.rs` → `routes.rs` → `mod.rs`
//! → `sql.rs`. They share the types in `api.rs`.

#![allow(
    missing_docs,
    rustdoc::private_intra_doc_links,
    reason = "most items are public only to the other crates"
)]

#[macro_use(module_path)]
extern crate hookgate_base;

pub mod admin;
pub mod alerts;
pub mod api;
pub mod archive;
mod attention;
pub mod features;
pub mod in_force;
pub mod maintenance;
pub mod sample;
mod sql;
pub mod terminal;
