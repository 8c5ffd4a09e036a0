//! Whole objects under a prefix of an S3 bucket, for the intake log and the archive.
//!
//! A call is repeated at most once, and may take a minute if the store hangs. Callers set their own deadlines.

mod error;
mod examine;
mod listing;
mod ownership;
mod probe;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::aws::AmazonS3Builder;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, RetryConfig};
use reqwest::Url;

use crate::Dialer;
use crate::aws::{self, Transport};
pub use error::BucketError;
use error::{Action, BucketLabel};
use hookgate_base::outbound::Resolver;
use hookgate_base::with_causes;
use hookgate_config::{BucketUrl, OutboundSettings, S3Settings};
pub use ownership::{OWNER_RECORD, OwnershipStatus};
pub use probe::Probe;

/// The time limit for one request with its answer.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How many objects are deleted at once. Not every store can delete several with one request.
const MAX_CONCURRENT_DELETES: usize = 16;

/// A prefix of a bucket. All names are relative to it, and have `/` between their parts.
#[derive(Clone)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    place: Arc<BucketLabel>,
    guard: Option<ownership::Guard>,
}

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub name: String,
    pub size: u64,
    /// By the store's clock, which may count whole seconds.
    pub modified: DateTime<Utc>,
}

impl Bucket {
    /// Opens no connection.
    pub fn open(
        url: &BucketUrl,
        settings: &S3Settings,
        outbound: &OutboundSettings,
    ) -> Result<Self, BucketError> {
        let unusable =
            |why: String| BucketError::fault(format!("the bucket {url} can't be used: {why}"));
        let access = settings.access().map_err(|why| unusable(why.into()))?;
        let address = settings
            .address(&access, url)
            .map_err(|why| unusable(why.into()))?;
        let server = Url::parse(&address)
            .map_err(|error| unusable(format!("{address} is not a URL: {error}")))?;
        let dialer =
            Dialer::new(outbound, Resolver::for_operator_urls(&outbound.allow, None)).for_aws();
        let transport = Transport::new(&server, access.authorities.as_ref(), TIMEOUT, &dialer)
            .map_err(|error| unusable(with_causes(&error)))?;
        let mut builder = AmazonS3Builder::new();
        // The type of these keys is not exported.
        let encryption = [
            ("aws_server_side_encryption", &settings.encryption),
            ("aws_sse_kms_key_id", &settings.kms_key),
        ];
        for (key, value) in encryption
            .into_iter()
            .filter_map(|(key, value)| Some((key, value.as_ref()?)))
        {
            builder = builder.with_config(
                key.parse()
                    .map_err(|_| unusable(format!("{key} is not supported")))?,
                value,
            );
        }
        let store = builder
            .with_bucket_name(url.name())
            .with_region(&access.region)
            // With this, the endpoint is taken as it is.
            .with_virtual_hosted_style_request(true)
            .with_endpoint(&address)
            .with_credentials(aws::provider(&access, &dialer))
            .with_http_connector(transport.amending(listing::amend))
            // The transport does the retrying.
            .with_retry(RetryConfig {
                max_retries: 0,
                ..RetryConfig::default()
            })
            .with_disable_bulk_delete(true)
            .build()
            .map_err(|error| unusable(error.to_string()))?;
        let place = BucketLabel {
            url: url.clone(),
            address,
            region: access.region,
            signer: access.credentials.to_string(),
            asks_for_encryption: settings.encryption.is_some(),
        };
        Ok(Self {
            store: Arc::new(store),
            place: Arc::new(place),
            guard: None,
        })
    }

    #[cfg(test)]
    pub(crate) fn in_memory() -> Self {
        let url = "s3://hooks/memory".parse().unwrap();
        let place = BucketLabel {
            url,
            address: "memory".to_owned(),
            region: String::new(),
            signer: String::new(),
            asks_for_encryption: false,
        };
        Self {
            store: Arc::new(object_store::memory::InMemory::new()),
            place: Arc::new(place),
            guard: None,
        }
    }

    pub fn url(&self) -> &BucketUrl {
        &self.place.url
    }

    /// Writes or replaces an object. After an error it may have been written all the same, even later.
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<(), BucketError> {
        self.permit(name, true).await?;
        let put = self.store.put(&self.path(name)?, bytes.into()).await;
        put.map(drop)
            .map_err(|error| self.place.explain(Action::Put, &error))
    }

    /// Reads a whole object into memory.
    pub async fn get(&self, name: &str) -> Result<Option<Bytes>, BucketError> {
        Ok(self.get_with_version(name).await?.map(|(bytes, _)| bytes))
    }

    async fn get_with_version(
        &self,
        name: &str,
    ) -> Result<Option<(Bytes, Option<String>)>, BucketError> {
        let path = self.path(name)?;
        let read = async {
            let mut object = self.store.get(&path).await?;
            let version = object.meta.version.take();
            Ok((object.bytes().await?, version))
        };
        match read.await {
            Ok(found) => Ok(Some(found)),
            Err(error) if error::is_missing(&error) => Ok(None),
            Err(error) => Err(self.place.explain(Action::Get, &error)),
        }
    }

    /// Deletes objects in any order. A missing one is no error. After an error, some may be gone.
    pub async fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        let each: Vec<_> = names.iter().map(|name| self.delete_one(name)).collect();
        stream::iter(each)
            .buffer_unordered(MAX_CONCURRENT_DELETES)
            .try_collect()
            .await
    }

    async fn delete_one(&self, name: &str) -> Result<(), BucketError> {
        self.permit(name, false).await?;
        match self.store.delete(&self.path(name)?).await {
            Err(error) if !error::is_missing(&error) => {
                Err(self.place.explain(Action::Delete, &error))
            }
            _ => Ok(()),
        }
    }

    /// Lists the objects in `folder` and below it, or all if it is empty. `after` is a whole name, like those returned.
    /// Pages are fetched as the stream is read, so a listing is no snapshot.
    ///
    /// The objects of one folder come in name order. Between folders, SeaweedFS puts `a/b` before `a-b/c`.
    pub fn list(
        &self,
        folder: &str,
        after: Option<&str>,
    ) -> BoxStream<'static, Result<Listed, BucketError>> {
        let is_shown = |name: &str| !examine::is_probe(name) && !name.starts_with(OWNER_RECORD);
        self.list_all(folder, after)
            .try_filter(move |it| std::future::ready(is_shown(&it.name)))
            .boxed()
    }

    fn list_all(
        &self,
        folder: &str,
        after: Option<&str>,
    ) -> BoxStream<'static, Result<Listed, BucketError>> {
        let objects = match (
            self.path(folder),
            after.map(|name| self.path(name)).transpose(),
        ) {
            (Ok(folder), Ok(None)) => self.store.list(Some(&folder)),
            (Ok(folder), Ok(Some(after))) => self.store.list_with_offset(Some(&folder), &after),
            (Err(error), _) | (_, Err(error)) => return stream::iter([Err(error)]).boxed(),
        };
        let place = Arc::clone(&self.place);
        let listed = objects.map(move |object| {
            let object = object.map_err(|error| place.explain(Action::List, &error))?;
            let whole: &str = object.location.as_ref();
            let name = whole
                .strip_prefix(place.url.prefix())
                .unwrap_or(whole)
                .trim_start_matches('/');
            Ok(Listed {
                name: name.to_owned(),
                size: object.size,
                modified: object.last_modified,
            })
        });
        listed.boxed()
    }

    fn path(&self, name: &str) -> Result<Path, BucketError> {
        let url = self.url();
        Path::parse(format!("{}/{name}", url.prefix())).map_err(|_| {
            BucketError::fault(format!("{name:?} can't be the name of an object in {url}"))
        })
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bucket({})", self.url())
    }
}
