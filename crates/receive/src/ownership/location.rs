//! Reads and writes the record that names the database to which an intake log or archive belongs. The record is stored
//! with the data, in a bucket or a local folder.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hookgate_net::bucket::{Bucket, BucketError};
use tokio::fs;
use tokio::io::AsyncWriteExt as _;

use super::owner_record::OwnerRecord;

const FILE: &str = "owner.json";
const NEW_FILE: &str = "owner.json.new";
const TIME_LIMIT: Duration = Duration::from_secs(4);

/// Where a record lies.
#[derive(Debug)]
pub enum Location {
    /// An object with this name.
    Bucket(Bucket, String),
    /// A file in the folder of a local intake log, which this process has locked.
    Folder(PathBuf),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Found {
    None,
    Record(OwnerRecord),
    Unreadable,
}

impl Location {
    pub(super) async fn read(&self) -> Result<Found, BucketError> {
        let bytes = match self {
            Self::Bucket(bucket, name) => {
                with_timeout(bucket, bucket.get(name)).await?.map(Vec::from)
            }
            Self::Folder(folder) => match fs::read(folder.join(FILE)).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                read => Some(read.unwrap_or_default()),
            },
        };
        Ok(bytes.map_or(Found::None, |bytes| {
            serde_json::from_slice(&bytes).map_or(Found::Unreadable, Found::Record)
        }))
    }

    pub(super) async fn write(&self, record: &OwnerRecord) -> Result<(), BucketError> {
        let bytes =
            serde_json::to_vec(record).map_err(|error| BucketError::fault(error.to_string()))?;
        match self {
            Self::Bucket(bucket, name) => {
                with_timeout(bucket, bucket.put(name, bytes.into())).await
            }
            Self::Folder(folder) => replace(folder, &bytes).await.map_err(|error| {
                BucketError::fault(format!(
                    "{} can't be written: {error}",
                    folder.join(FILE).display()
                ))
            }),
        }
    }
}

async fn replace(folder: &Path, bytes: &[u8]) -> io::Result<()> {
    let new = folder.join(NEW_FILE);
    let mut file = fs::File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&new)
        .await?;
    file.write_all(bytes).await?;
    file.flush().await?;
    file.sync_all().await?;
    fs::rename(new, folder.join(FILE)).await
}

async fn with_timeout<T>(
    bucket: &Bucket,
    call: impl Future<Output = Result<T, BucketError>>,
) -> Result<T, BucketError> {
    let silent = |_| {
        BucketError::outage(format!(
            "{} has not answered within {TIME_LIMIT:?}",
            bucket.url()
        ))
    };
    tokio::time::timeout(TIME_LIMIT, call)
        .await
        .map_err(silent)?
}
