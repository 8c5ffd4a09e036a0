//! What an endpoint consists of: its name, its tenant, its metadata and its sealed credentials. This module does no I/O.
//!
//! An endpoint is a source that is made at run time from a template in the file.

mod credentials;
mod names;

pub use credentials::{Credentials, Hidden, RepairOptions, TooMany};
pub use names::{EndpointName, check_metadata};

hookgate_base::states! {
    /// Whether an endpoint receives requests. Only an enabled one does.
    enum EndpointState {
        Enabled = "enabled",
        Disabled = "disabled",
        Deleted = "deleted",
    }
}
