//! `[intake]`: the intake log, which buffers requests until the database can store them.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::config::declare::{options, settings};
use crate::config::size;
use crate::config::value::{Size, values};

settings! {
    /// What happens to verified requests while the database is unreachable. Some providers, such as GitHub, never send
    /// again.
    struct IntakeSettings extends Intake {}
}

options! {
    /// The options of `[intake]`.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields, expecting = "a table of settings")]
    pub struct Intake {
        /// `"off"`: requests are answered 503. `"local"`: they are written to a log on this machine's disk,
        /// acknowledged as `spooled`, and recorded in order when the database is back.
        #[option(default = "off")]
        pub log: IntakeLog,
        /// The folder of the log. Each gateway needs its own. After a restart it continues with what the folder holds.
        #[option(default = "./hookgate-intake")]
        pub folder: PathBuf,
        /// The size limit of the log's content, at least the largest `max_body`. When the log is full, requests get
        /// 503. The file may be up to twice as large.
        #[option(default = "1GB")]
        #[serde(with = "size")]
        pub size: usize as Size,
        /// Whether requests that do not fit into `recorder.queue` go into the log too, so that a burst waits on disk.
        #[option(default = false)]
        pub overload: bool,
    }
}

values!(IntakeLog => "word");

/// Where requests are stored while the database is unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IntakeLog {
    /// Requests are not stored. The sender gets a 503 response.
    Off,
    /// Requests are stored in a file on this machine's disk.
    Local,
}
