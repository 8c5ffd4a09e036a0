//! `[s3]`: how to reach the store that holds the buckets of `intake.url` and `archive.url`.

use reqwest::Url;

use crate::aws::{self, Access, KeyId, Variables, Written};
use crate::declare::{NoOptions, checked, settings, shown};
use crate::{BucketUrl, Invalid, Secret};

settings! {
    /// Access to the buckets in `intake.url` and `archive.url`. Options that are not set here are read from the
    /// standard AWS environment variables and shared configuration files. Without access keys, hookgate uses the IAM
    /// role of its pod, container or instance.
    struct S3Settings extends NoOptions, variables: Variables {
        /// The URL of an S3-compatible store, without the bucket's name. If it is not set, `AWS_ENDPOINT_URL_S3` or
        /// `AWS_ENDPOINT_URL` applies.
        #[option(example = "http://127.0.0.1:8333")]
        endpoint: Option<Endpoint>,
        /// The buckets' region. If it is not set, `AWS_REGION`, `AWS_DEFAULT_REGION` or the profile's region applies,
        /// or else `us-east-1`.
        #[option(example = "eu-central-1")]
        region: Option<String>,
        /// The id of an access key. It may also be written as a plain string.
        #[option(example = { env = "S3_ACCESS_KEY_ID" })]
        access_key_id: Option<KeyId>,
        /// The secret access key that belongs to `access_key_id`.
        #[option(example = { env = "S3_SECRET_ACCESS_KEY" })]
        secret_access_key: Option<Secret>,
        /// Whether to put the bucket's name in the host name (virtual-hosted style), which some stores require.
        /// Otherwise it is part of the path.
        #[option(default = false)]
        virtual_hosted: bool,
        /// The CA certificates to trust for the store instead of the system's, in PEM format. The default is
        /// `AWS_CA_BUNDLE`.
        #[option(example = { file = "/run/secrets/ledger_ca.crt" })]
        ca: Option<Secret>,
        /// The value of the `x-amz-server-side-encryption` header, if the bucket's policy requires it: `"AES256"`,
        /// `"aws:kms"` or `"aws:kms:dsse"`. If it is not set, the bucket's default encryption applies.
        #[option(example = "aws:kms", check = (|kind| match kind.as_deref() {
            None | Some("AES256" | "aws:kms" | "aws:kms:dsse") => Ok(()),
            Some(_) => Err("is no kind of encryption: use \"AES256\", \"aws:kms\" or \"aws:kms:dsse\"".into()),
        }))]
        encryption: Option<String>,
        /// The id or ARN of the KMS key for `encryption`, exactly as it appears in the bucket's policy.
        #[option(example = "arn:aws:kms:eu-central-1:111122223333:key/hooks")]
        kms_key: Option<String>,
    }
}

impl S3Settings {
    /// Completes the options from AWS's variables and shared files.
    pub fn access(&self) -> Result<Access, Invalid> {
        let written = Written {
            section: "s3",
            endpoint: self.endpoint.as_ref().map(|endpoint| &endpoint.0),
            region: self.region.as_deref(),
            access_key_id: self.access_key_id.as_ref(),
            secret_access_key: self.secret_access_key.as_ref(),
            session_token: None,
            ca: self.ca.as_ref(),
        };
        Access::choose(&written, &self.variables)
    }

    /// A warning if the store may keep what was deleted, which no call of S3's API tells:
    /// <https://docs.cloud.google.com/storage/docs/soft-delete>.
    pub fn keeps_deleted(access: &Access) -> Option<&'static str> {
        access.endpoint.as_ref()?.domain()?.trim_end_matches('.').ends_with(".googleapis.com").then_some(
            "Google Cloud Storage keeps deleted objects for seven days by default, so erased payloads can be restored \
             from it for that long. hookgate can't see this setting: turn the bucket's soft delete off",
        )
    }

    /// The URL below which a bucket's objects are, without a slash at its end:
    /// <https://docs.aws.amazon.com/AmazonS3/latest/userguide/VirtualHosting.html>.
    pub fn address(&self, access: &Access, bucket: &BucketUrl) -> Result<String, Invalid> {
        let name = bucket.name();
        let Some(endpoint) = &access.endpoint else {
            let host = aws::host("s3", &access.region);
            // Amazon's certificates match no name with dots in front of the host.
            let is_label = !name.contains(['.', '_']);
            return Ok(if is_label {
                format!("https://{name}.{host}")
            } else {
                format!("https://{host}/{name}")
            });
        };
        let text = endpoint.as_str().trim_end_matches('/');
        let in_host = endpoint
            .domain()
            .and_then(|host| host.strip_prefix(name)?.strip_prefix('.'));
        if endpoint.path().trim_end_matches('/').rsplit('/').next() == Some(name)
            || in_host.is_some_and(|rest| rest.starts_with("s3.") || rest.starts_with("s3-"))
        {
            return Err(format!(
                "`s3.endpoint` ({text}) has the bucket's name in it: remove \"{name}\" there"
            )
            .into());
        }
        match (self.virtual_hosted, endpoint.domain()) {
            (false, _) => Ok(format!("{text}/{name}")),
            (true, Some(_)) => Ok(text.replacen("://", &format!("://{name}."), 1)),
            (true, None) => Err(format!(
                "`s3.virtual_hosted` is on and `s3.endpoint` ({text}) is an IP address, in front of which no name can \
                 go: turn it off, or name the host"
            )
            .into()),
        }
    }
}

#[derive(Debug, Clone)]
pub struct Endpoint(Url);

checked!(Endpoint => "URL", from: |key, text: String, _| aws::endpoint(&format!("`{key}`"), &text).map(Self));
shown!(Endpoint, |it| it.0.as_str().trim_end_matches('/'));
