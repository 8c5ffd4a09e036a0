//! `[intake]`: the intake log, which buffers requests until the database can store them.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::BucketUrl;
use crate::declare::{Size, options, values};
use crate::values::data_folder::IntakeFolder;
use crate::values::size;

options! {
    /// What happens to verified requests while the database is unavailable.
    #[derive(Debug, Clone, Serialize)]
    pub struct IntakeSettings {
        /// With `"local"`, requests are written to a log on this machine's disk, acknowledged as `spooled`, and
        /// recorded in order once the database is available. With `"s3"`, the log is kept in the bucket at `url` and
        /// shared by all gateways. `"s3"` requires `secrets.sealing_key`. With `"off"`, requests get 503. `"auto"` is
        /// `"local"` for a disk that may be lost: senders that are expected to retry get 503 as well, and the gateway
        /// starts even if `folder` can't be used.
        #[option(default = "auto")]
        pub log: IntakeLog,
        /// The directory of a local log. Each gateway needs its own. Requests that are still in the log after a restart
        /// are recorded then. A relative path is resolved like `database.data`. In the container image, the default
        /// is `/var/lib/hookgate-intake`.
        #[option(default = "./hookgate-intake")]
        pub folder: PathBuf as IntakeFolder,
        /// The size limit of the log's content, at least the largest `max_body`. When the log is full, requests get
        /// 503. Webhooks that get 503 anyway are buffered only until it is half full. The file may be up to twice as
        /// large.
        #[option(default = "1GB")]
        #[serde(with = "size")]
        pub size: usize as Size,
        /// Whether requests are also written to the log when `recorder.queue` is full, so that a burst is buffered
        /// instead of rejected.
        #[option(default = false)]
        pub overload: bool,
        /// For `"s3"`: the bucket and prefix of the log. Use the same value for all gateways that share a database.
        /// Configure access to the bucket in `[s3]`.
        #[option(example = "s3://hooks/intake")]
        #[serde(serialize_with = "crate::declare::serialize")]
        pub url: Option<BucketUrl>,
    }
}

impl IntakeSettings {
    /// Whether there is a log that acknowledges the webhooks of all providers.
    pub fn has_log(&self) -> bool {
        matches!(self.log, IntakeLog::Local | IntakeLog::S3)
    }

    /// The bucket, if the log is in one.
    pub fn bucket(&self) -> Option<&BucketUrl> {
        self.url.as_ref().filter(|_| self.log == IntakeLog::S3)
    }
}

values!(IntakeLog => "word");

/// Where requests are stored while the database is unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IntakeLog {
    /// Like `Local`, but senders that are expected to retry get 503 as well.
    Auto,
    /// Requests are not stored. The sender gets a 503 response.
    Off,
    /// Requests are stored in a file on this machine's disk.
    Local,
    /// Requests are stored in a bucket that all gateways share.
    S3,
}
