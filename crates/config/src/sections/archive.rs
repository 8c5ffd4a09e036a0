//! `[archive]`: the bucket that keeps the days which leave Postgres.

use std::time::Duration;

use super::retention::MAX_RETENTION;
use crate::BucketUrl;
use crate::declare::settings;
use crate::validators::refuse_if;

settings! {
    /// The archive, which keeps deliveries and their attempts in a bucket after their retention in Postgres has ended.
    struct ArchiveSettings {
        /// The bucket and prefix to which each day's data is written before it is deleted from Postgres. Configure
        /// access to the bucket in `[s3]`. If this is not set, expired data is deleted without being archived.
        #[option(example = "s3://hooks/archive")]
        url: Option<BucketUrl>,
        /// How long archived deliveries are kept, counted from the day they were received. The default is forever.
        /// Legal holds extend this period. As with `[retention]`, a shorter period takes effect after a delay.
        #[option(example = "3650d", check = at_most_max_retention)]
        keep: Option<Duration>,
    }
}

fn at_most_max_retention(keep: &Option<Duration>) -> Result<(), String> {
    refuse_if(
        *keep > Some(MAX_RETENTION),
        "is more than a thousand years: remove it to keep the archive for ever",
    )
}
