//! Why the archive could not be read or written.

use hookgate_base::sqlstate::ErrorClass;
use hookgate_net::bucket::BucketError;
use hookgate_store::database::without_rows;

/// No variant shows a payload.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("{url} has not answered within {seconds} s")]
    TimedOut { url: String, seconds: u64 },
    #[error("{}", without_rows(.0))]
    Database(#[from] sqlx::Error),
    #[error(
        "{name} is missing from {url}: if the database is from a backup, run `hookgate archive adopt`, which finds a \
         newer version; otherwise put the object back"
    )]
    Missing { url: String, name: String },
    #[error("the archive's {name} is damaged, because {why}: put back a sound copy")]
    Damaged { name: String, why: String },
    #[error(
        "{url} does not return {name} as it was just written: use a store that shows every finished write"
    )]
    ReadBackMismatch { url: String, name: String },
    #[error(
        "the archive's {name} has format {format}, which this release can't read: use a newer hookgate"
    )]
    UnsupportedFormat { name: String, format: u32 },
    #[error(
        "the archive lists objects at `{0}`, which is no bucket's URL: correct hookgate.archive_objects.url"
    )]
    Url(String),
    #[error("an object can't be compressed or decompressed: {0}")]
    Codec(#[from] std::io::Error),
}

impl ArchiveError {
    /// Whether the bucket or the database is away, so that the error may pass by itself.
    pub fn is_outage(&self) -> bool {
        match self {
            Self::Bucket(error) => error.is_outage(),
            Self::TimedOut { .. } => true,
            Self::Database(error) => {
                ErrorClass::from_error(error).is_none_or(|class| class.is_outage())
            }
            _ => false,
        }
    }
}
