//! Asks one source for credentials. `reqsign` speaks the protocols. Its own chain is not used, because that goes on to
//! the next identity when a source fails, and can't tell `check` which source it will take.

use std::process::Stdio;
use std::sync::Mutex;
use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_base::{locked, with_causes};
use hookgate_config::aws::{Access, Authorization, Credentials, Keys, Variables};
use http::{Method, header};
use object_store::aws::AwsCredential;
use object_store::client::HttpRequestBody;
use reqsign_aws_v4::{
    AssumeRoleCredentialProvider, AssumeRoleWithWebIdentityCredentialProvider, Credential,
    IMDSv2CredentialProvider, RequestSigner, SSOCredentialProvider, StaticCredentialProvider,
};
use reqsign_core::{ProvideCredential, Signer, StaticEnv};
use reqwest::Url;
use secrecy::ExposeSecret;
use serde::Deserialize;

use super::credentials::{NoCredentials, RENEW_AFTER};
use super::library::{Files, Http, SSO_CONFIG};
use super::transport::printable;
use super::{Failure, Transport};
use crate::http::caller::request;
use crate::{BoxError, Dialer, cause};

/// The time limit for a request to a service that hands out credentials.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The same for an instance's metadata service. It is near, or not there at all.
const INSTANCE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a `credential_process` may run. Some wait for a person.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(60);

/// Credentials, and when they expire.
type Expiring = (AwsCredential, DateTime<Utc>);

#[derive(Debug)]
pub(super) struct CredentialFetcher {
    pub(super) access: Access,
    pub(super) dialer: Dialer,
    /// It and its clones remember a login that they have refreshed.
    pub(super) sso: Mutex<SSOCredentialProvider>,
}

impl CredentialFetcher {
    pub(super) async fn ask(&self, from: &Credentials) -> Result<Expiring, NoCredentials> {
        self.fetch(from)
            .await
            .map_err(|error| match error.downcast::<NoCredentials>() {
                Ok(of_source) => *of_source,
                Err(error) => explain(from, &*error),
            })
    }

    async fn fetch(&self, from: &Credentials) -> Result<Expiring, BoxError> {
        let Access {
            region,
            authorities,
            ..
        } = &self.access;
        let mut http = Http::new(self.dialer.clone(), authorities.clone(), TIMEOUT);
        let provided = match from {
            Credentials::Options { keys, .. } | Credentials::Variables(keys) => {
                return Ok(lasting(keys, None));
            }
            Credentials::Profile(profile) => {
                return Ok(lasting(
                    &profile.current_keys()?,
                    Some(Utc::now() + RENEW_AFTER * 2),
                ));
            }
            Credentials::Container { url, authorization } => {
                let transport =
                    Transport::new(url, authorities.as_ref(), TIMEOUT, &Dialer::direct())?;
                return fetch_from_agent(&transport, url, authorization.as_ref()).await;
            }
            Credentials::Instance(url) => {
                http = Http::new(Dialer::direct(), authorities.clone(), INSTANCE_TIMEOUT);
                let provider = IMDSv2CredentialProvider::new().with_endpoint(below(url, ""));
                provider.provide_credential(&http.context()).await
            }
            Credentials::WebIdentity { role, token_file } => {
                let provider = AssumeRoleWithWebIdentityCredentialProvider::with_config(
                    role.arn.clone(),
                    token_file.into(),
                )
                .with_role_session_name(role.session.clone())
                .with_sts_endpoint(role.sts.as_str());
                provider.provide_credential(&http.context()).await
            }
            Credentials::Assumed {
                role,
                source,
                external_id,
                seconds,
            } => {
                let (source, _) = Box::pin(self.ask(source)).await?;
                let mut keys = StaticCredentialProvider::new(&source.key_id, &source.secret_key);
                if let Some(token) = &source.token {
                    keys = keys.with_session_token(token);
                }
                let signer = Signer::new(http.context(), keys, RequestSigner::new("sts", region));
                let mut provider = AssumeRoleCredentialProvider::new(role.arn.clone(), signer)
                    .with_role_session_name(role.session.clone())
                    .with_duration_seconds(seconds.unwrap_or(3600))
                    .with_region(region.clone())
                    .with_sts_endpoint(role.sts.as_str());
                if let Some(id) = external_id {
                    provider = provider.with_external_id(id.clone());
                }
                provider.provide_credential(&http.context()).await
            }
            Credentials::Sso {
                settings,
                home,
                portal,
                oidc,
                ..
            } => {
                http.refresh_at = oidc.as_ref().map(|oidc| below(oidc, "/token"));
                let mut provider = locked(&self.sso).clone();
                if let Some(portal) = portal {
                    provider = provider.with_endpoint(below(portal, "/federation/credentials"));
                }
                let envs = [("AWS_CONFIG_FILE".to_owned(), SSO_CONFIG.to_owned())].into();
                let context = http.context().with_env(StaticEnv {
                    home_dir: Some(home.clone()),
                    envs,
                });
                let provided = provider
                    .provide_credential(&context.with_file_read(Files(Some(settings.clone()))))
                    .await;
                // It would keep a withdrawn login until that expires, and so miss a new one.
                provided.inspect_err(|_| *locked(&self.sso) = SSOCredentialProvider::new())
            }
            Credentials::Process {
                command, variables, ..
            } => {
                return fetch_from_program(command.expose_secret(), variables).await;
            }
        };
        let provided = provided.map_err(|error| {
            http.failure()
                .map_or_else(|| BoxError::from(error), BoxError::from)
        })?;
        let Credential {
            access_key_id,
            secret_access_key,
            session_token,
            expires_in,
        } = provided.ok_or(NONE)?;
        let expires = expires_in.map(|time| time.as_system_time().into());
        validate_credentials(
            &access_key_id,
            &secret_access_key,
            session_token.as_deref(),
            expires,
        )
    }
}

const NONE: &str = "its answer holds none";

fn explain(from: &Credentials, error: &(dyn std::error::Error + 'static)) -> NoCredentials {
    let failure = cause::<Failure>(error);
    let mut why = failure.map_or_else(|| with_causes(error), ToString::to_string);
    let is_retriable = failure.is_some_and(Failure::is_retriable);
    // The instance is the last resort, so its silence most likely means that this machine is none.
    let is_unset = !is_retriable || matches!(failure, Some(Failure::Unreachable(_)));
    match (from, failure) {
        (Credentials::Instance(_), _) if is_unset => {
            let text = format!(
                "no keys are set, and no EC2 instance's role was found ({why}): set `access_key_id` and \
                 `secret_access_key`, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the machine a role"
            );
            return NoCredentials {
                text,
                is_retriable: false,
            };
        }
        (Credentials::Sso { .. }, Some(Failure::Refused { .. })) if !is_retriable => {
            why.push_str(": run `aws sso login`, and check `sso_account_id` and `sso_role_name`");
        }
        _ => {}
    }
    NoCredentials {
        text: format!("{from} gave no credentials: {why}"),
        is_retriable,
    }
}

fn below(endpoint: &Url, path: &str) -> String {
    format!("{}{path}", endpoint.as_str().trim_end_matches('/'))
}

fn lasting(keys: &Keys, until: Option<DateTime<Utc>>) -> Expiring {
    let credential = AwsCredential {
        key_id: keys.id.expose_secret().to_owned(),
        secret_key: keys.secret.expose_secret().to_owned(),
        token: keys
            .token
            .as_ref()
            .map(|token| token.expose_secret().to_owned()),
    };
    (credential, until.unwrap_or(DateTime::<Utc>::MAX_UTC))
}

/// Checks what a source has answered.
fn validate_credentials(
    id: &str,
    secret: &str,
    token: Option<&str>,
    until: Option<DateTime<Utc>>,
) -> Result<Expiring, BoxError> {
    if id.is_empty() || secret.is_empty() {
        return Err(NONE.into());
    }
    let parts = [Some(id), Some(secret), token.filter(|it| !it.is_empty())]
        .map(|part| (part, "its answer".to_owned()));
    Ok(lasting(&Keys::from_parts(parts)?.ok_or(NONE)?, until))
}

/// What a container's agent answers, or a program prints.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    access_key_id: String,
    secret_access_key: String,
    token: Option<String>,
    session_token: Option<String>,
    expiration: Option<DateTime<Utc>>,
}

impl Answer {
    /// Drops serde's message, which could quote a secret.
    fn read(json: &[u8]) -> Option<Result<Expiring, BoxError>> {
        let answer: Self = serde_json::from_slice(json).ok()?;
        let token = answer.token.or(answer.session_token);
        Some(validate_credentials(
            &answer.access_key_id,
            &answer.secret_access_key,
            token.as_deref(),
            answer.expiration,
        ))
    }
}

/// `reqsign` knows no single quotes, which AWS's own command line does, and takes an expiry that it can't read for none:
/// <https://github.com/boto/botocore/blob/develop/botocore/compat.py>, `compat_shell_split`.
async fn fetch_from_program(command: &str, variables: &Variables) -> Result<Expiring, BoxError> {
    let words = shlex::split(command).unwrap_or_default();
    let (program, arguments) = words
        .split_first()
        .ok_or("it has a quote that is not closed")?;
    let mut command = tokio::process::Command::new(program);
    let running = command
        .args(arguments)
        .envs(variables.each())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = (tokio::time::timeout(PROCESS_TIMEOUT, running).await)
        .map_err(|_| format!("{program} did not end within a minute"))?
        .map_err(|error| format!("{program} can't be started: {error}"))?;
    if !output.status.success() {
        let said = printable(
            &String::from_utf8_lossy(&output.stderr)
                .trim()
                .replace('\n', " "),
        );
        return Err(format!(
            "{program} failed with status {}: {said}",
            output.status.code().unwrap_or(-1)
        )
        .into());
    }
    let wanted =
        "JSON object with AccessKeyId and SecretAccessKey, or an Expiration without a zone";
    Answer::read(&output.stdout).ok_or_else(|| format!("{program} printed no {wanted}"))?
}

/// `reqsign` refuses an agent's answer without a token or an expiry.
async fn fetch_from_agent(
    transport: &Transport,
    url: &Url,
    authorization: Option<&Authorization>,
) -> Result<Expiring, BoxError> {
    let mut request = request(Method::GET, url);
    if let Some(authorization) = authorization {
        let text = match authorization {
            Authorization::Text(text) => text.expose_secret().to_owned(),
            Authorization::File(path) => {
                (tokio::fs::read_to_string(path).await).map_err(|error| {
                    format!("its token in {} cannot be read: {error}", path.display())
                })?
            }
        };
        request = request.header(header::AUTHORIZATION, text.trim());
    }
    let request = request.body(HttpRequestBody::empty())?;
    let response = transport.send(&request).await?;
    Answer::read(response.body()).ok_or(NONE)?
}
