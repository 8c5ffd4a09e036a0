//! `[archive]`: the bucket that keeps the days which leave Postgres.

use std::time::Duration;

use super::retention::LONGEST;
use crate::BucketUrl;
use crate::declare::settings;
use crate::rules::refuse_if;

settings! {
    /// The archive, which keeps deliveries and their attempts in a bucket after their retention in Postgres has ended.
    struct ArchiveSettings {
        /// The bucket and prefix to which each day is written before it leaves Postgres. `[s3]` says how to reach it.
        /// If it is not set, expired days are deleted.
        #[option(example = "s3://hooks/archive")]
        url: Option<BucketUrl>,
        /// How long archived days are kept, counted from the day on which they were received. Legal holds keep them
        /// longer. A shorter time is announced first, like a shorter retention. If it is not set, they are kept for
        /// ever.
        #[option(example = "3650d", check = within_the_calendar)]
        keep: Option<Duration>,
    }
}

fn within_the_calendar(keep: &Option<Duration>) -> Result<(), String> {
    refuse_if(*keep > Some(LONGEST), "is more than a thousand years: remove it to keep the archive for ever")
}
