//! The configuration as it is stored in the database, and the processes that run with it.

pub mod configuration;
pub mod endpoints;
pub mod former_names;
pub mod handler_identity;
pub mod history;
pub mod processes;
pub mod registry;
pub mod renames;
pub mod replacements;
pub mod scripts;
pub mod source_gaps;
pub mod sources;
