//! Gets credentials from the chosen source, and renews them before they expire.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use futures_util::future::BoxFuture;
use http::{HeaderValue, Request, header};
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, AwsCredentialProvider};
use object_store::client::HttpRequestBody;
use reqwest::Url;
use secrecy::ExposeSecret;
use serde::Deserialize;

use super::{Failure, Transport, cause};
use hookgate_base::error::with_causes;
use hookgate_base::lock::locked;
use hookgate_config::aws::{Access, Authorization, Credentials, Keys, Profile};

/// The time limit for a request to a service that hands out credentials.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The same for an instance's metadata service. It is near, or not there at all.
const INSTANCE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long credentials are used before their source is asked again.
const RENEW_AFTER: TimeDelta = TimeDelta::seconds(60);

/// Why there are no credentials. The text says what to do.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct NoCredentials {
    text: String,
    /// Whether the source is merely away.
    pub(crate) is_passing: bool,
}

/// Credentials for a client of `object_store`.
pub(crate) fn provider(access: &Access) -> Result<AwsCredentialProvider, String> {
    Ok(Arc::new(Provider(renewing(access)?)))
}

/// Asks nobody until the first request is signed.
pub(super) fn renewing(access: &Access) -> Result<Arc<Renewing>, String> {
    let transport = |url: &Url, timeout| Transport::new(url.as_str(), access.authorities.as_deref(), timeout);
    let from = access.credentials.clone();
    let asker = match &from {
        Credentials::Options { keys, .. } | Credentials::Variables(keys) => Asker::Fixed(credential(keys)),
        Credentials::Profile(profile) => Asker::Files(profile.clone()),
        Credentials::Container { url, authorization } => {
            Asker::Agent(transport(url, TIMEOUT)?, url.clone(), authorization.clone())
        }
        Credentials::WebIdentity { role, token_file, session, sts } => {
            let builder = AmazonS3Builder::new()
                .with_config(Key::RoleArn, role)
                .with_config(Key::WebIdentityTokenFile, token_file)
                .with_config(Key::RoleSessionName, session)
                .with_config(Key::StsEndpoint, sts.as_str());
            Asker::of_library(builder, transport(sts, TIMEOUT)?)?
        }
        Credentials::Instance(url) => {
            let builder = AmazonS3Builder::new().with_metadata_endpoint(url.as_str().trim_end_matches('/'));
            Asker::of_library(builder, transport(url, INSTANCE_TIMEOUT)?)?
        }
    };
    Ok(Arc::new(Renewing { from, asker, held: Mutex::new(None) }))
}

#[derive(Debug)]
enum Asker {
    Fixed(Arc<AwsCredential>),
    Files(Profile),
    Agent(Transport, Url, Option<Authorization>),
    /// `object_store` renews these five minutes before they expire.
    Library(AwsCredentialProvider),
}

impl Asker {
    /// `object_store` gives its providers away only as part of a client.
    fn of_library(builder: AmazonS3Builder, transport: Transport) -> Result<Self, String> {
        let builder =
            builder.with_bucket_name("none").with_http_connector(transport).with_retry(Transport::no_retries());
        Ok(Self::Library(Arc::clone(builder.build().map_err(|error| error.to_string())?.credentials())))
    }
}

#[derive(Debug, Clone)]
struct Held {
    credential: Arc<AwsCredential>,
    renew_at: DateTime<Utc>,
    expires: DateTime<Utc>,
}

#[derive(Debug)]
pub(super) struct Renewing {
    pub(super) from: Credentials,
    asker: Asker,
    held: Mutex<Option<Held>>,
}

type Cause = Box<dyn std::error::Error + Send + Sync>;

impl Renewing {
    /// While credentials are valid, new ones are fetched in the background, so that no request waits for their source.
    pub(super) async fn current(self: &Arc<Self>) -> Result<Arc<AwsCredential>, NoCredentials> {
        let now = Utc::now();
        if let Some(held) = locked(&self.held).as_mut().filter(|held| now < held.expires) {
            if held.renew_at <= now {
                held.renew_at = now + RENEW_AFTER;
                let renewing = Arc::clone(self);
                // A failure is reported once the credentials have expired.
                tokio::spawn(async move { renewing.renew().await.is_ok() });
            }
            return Ok(Arc::clone(&held.credential));
        }
        // The task goes on if the caller's deadline is shorter than the source takes.
        let renewing = Arc::clone(self);
        let renewed = tokio::spawn(async move { renewing.renew().await }).await;
        renewed.unwrap_or_else(|error| Err(NoCredentials { text: error.to_string(), is_passing: true }))
    }

    /// Makes the next request ask the source again.
    pub(super) fn forget(&self) {
        *locked(&self.held) = None;
    }

    async fn renew(&self) -> Result<Arc<AwsCredential>, NoCredentials> {
        let now = Utc::now();
        let asked = match &self.asker {
            Asker::Fixed(credential) => Ok((Arc::clone(credential), DateTime::<Utc>::MAX_UTC)),
            Asker::Files(profile) => {
                profile.current_keys().map(|keys| (credential(&keys), now + RENEW_AFTER * 2)).map_err(Cause::from)
            }
            Asker::Agent(transport, url, authorization) => ask_agent(transport, url, authorization.as_ref()).await,
            Asker::Library(library) => {
                library.get_credential().await.map(|it| (it, now + RENEW_AFTER * 4)).map_err(Cause::from)
            }
        };
        let (credential, expires) = asked.map_err(|error| self.explain(&*error))?;
        *locked(&self.held) = Some(Held { credential: Arc::clone(&credential), renew_at: now + RENEW_AFTER, expires });
        Ok(credential)
    }

    fn explain(&self, error: &(dyn std::error::Error + 'static)) -> NoCredentials {
        let failure = cause::<Failure>(error);
        let why = failure.map_or_else(|| with_causes(error), ToString::to_string);
        let is_passing = failure.is_some_and(Failure::is_passing);
        // The instance is the last resort, so its silence most likely means that this machine is none.
        let is_unset = !is_passing || matches!(failure, Some(Failure::Unreachable(_)));
        if matches!(self.from, Credentials::Instance(_)) && is_unset {
            let text = format!(
                "no keys are set, and no EC2 instance's role was found ({why}): set `access_key_id` and \
                 `secret_access_key`, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the machine a role"
            );
            return NoCredentials { text, is_passing: false };
        }
        NoCredentials { text: format!("{} gave no credentials: {why}", self.from), is_passing }
    }
}

#[derive(Debug)]
struct Provider(Arc<Renewing>);

impl CredentialProvider for Provider {
    type Credential = AwsCredential;

    fn get_credential<'own, 'call>(&'own self) -> BoxFuture<'call, object_store::Result<Arc<AwsCredential>>>
    where
        'own: 'call,
    {
        let wrapped = |error: NoCredentials| object_store::Error::Generic { store: "AWS", source: error.into() };
        Box::pin(async move { self.0.current().await.map_err(wrapped) })
    }
}

fn credential(keys: &Keys) -> Arc<AwsCredential> {
    Arc::new(AwsCredential {
        key_id: keys.id.expose_secret().to_owned(),
        secret_key: keys.secret.expose_secret().to_owned(),
        token: keys.token.as_ref().map(|token| token.expose_secret().to_owned()),
    })
}

/// `object_store` knows only two of the ways in which a container's agent is set up.
async fn ask_agent(
    transport: &Transport,
    url: &Url,
    authorization: Option<&Authorization>,
) -> Result<(Arc<AwsCredential>, DateTime<Utc>), Cause> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Answer {
        access_key_id: String,
        secret_access_key: String,
        token: Option<String>,
        expiration: Option<DateTime<Utc>>,
    }
    let mut request = Request::get(url.as_str()).body(HttpRequestBody::empty())?;
    if let Some(authorization) = authorization {
        let text = match authorization {
            Authorization::Text(text) => text.expose_secret().to_owned(),
            Authorization::File(path) => (tokio::fs::read_to_string(path).await)
                .map_err(|error| format!("its token in {} cannot be read: {error}", path.display()))?,
        };
        request.headers_mut().insert(header::AUTHORIZATION, HeaderValue::from_str(text.trim())?);
    }
    let response = transport.send(&request).await?;
    // serde's message could quote a secret.
    let answer: Answer = serde_json::from_slice(response.body()).map_err(|_| "its answer holds none")?;
    let parts = [Some(&answer.access_key_id), Some(&answer.secret_access_key), answer.token.as_ref()];
    let keys = Keys::of(parts.map(|part| (part.map(String::as_str), "its answer".to_owned())))?;
    Ok((credential(&keys.ok_or("its answer holds none")?), answer.expiration.unwrap_or(DateTime::<Utc>::MAX_UTC)))
}
