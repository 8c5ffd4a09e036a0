//! Chooses where credentials come from. The first source that is set up counts, even if it then fails:
//! <https://docs.aws.amazon.com/sdkref/latest/guide/standardized-credentials.html#credentialProviderChain>.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use reqwest::Url;
use secrecy::SecretString;

use super::{KeyId, Profile, Surroundings, Written, endpoint, host};
use crate::Secret;

/// An access key.
#[derive(Debug, Clone)]
pub struct Keys {
    pub id: SecretString,
    pub secret: SecretString,
    pub token: Option<SecretString>,
}

impl Keys {
    /// Takes the id, the secret and the session token, each with the name by which errors call it.
    pub fn of([id, secret, token]: [(Option<&str>, String); 3]) -> Result<Option<Self>, String> {
        let keys = match (id.0, secret.0) {
            (None, None) => return Ok(None),
            (Some(_), None) => return Err(format!("{} is set and {} is not: set both or neither", id.1, secret.1)),
            (None, Some(_)) => return Err(format!("{} is set and {} is not: set both or neither", secret.1, id.1)),
            (Some(id), Some(secret)) => Self { id: id.into(), secret: secret.into(), token: token.0.map(Into::into) },
        };
        // These two are sent in headers.
        match [id, token].iter().find(|(text, _)| text.is_some_and(|text| !text.chars().all(|c| c.is_ascii_graphic())))
        {
            Some((_, name)) => Err(format!("{name} has a space or a character outside ASCII: copy it again")),
            None => Ok(Some(keys)),
        }
    }
}

/// Where credentials come from. `Display` names the place.
#[derive(Debug, Clone)]
pub enum Credentials {
    Options {
        section: String,
        keys: Keys,
    },
    Variables(Keys),
    /// <https://docs.aws.amazon.com/sdkref/latest/guide/feature-assume-role-credentials.html>
    WebIdentity {
        role: String,
        token_file: String,
        session: String,
        sts: Url,
    },
    Profile(Profile),
    /// <https://docs.aws.amazon.com/sdkref/latest/guide/feature-container-credentials.html>
    Container {
        url: Url,
        authorization: Option<Authorization>,
    },
    /// <https://docs.aws.amazon.com/sdkref/latest/guide/feature-imds-credentials.html>
    Instance(Url),
}

/// The value of the header `Authorization` for a container's agent.
#[derive(Debug, Clone)]
pub enum Authorization {
    File(PathBuf),
    Text(SecretString),
}

impl fmt::Display for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Options { section, .. } => write!(f, "`{section}.access_key_id` and `{section}.secret_access_key`"),
            Self::Variables(_) => f.write_str("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
            Self::WebIdentity { role, .. } => write!(f, "the web identity for the role {role}"),
            Self::Profile(profile) => write!(f, "{profile}"),
            Self::Container { .. } => f.write_str("the container's role"),
            Self::Instance(_) => f.write_str("the EC2 instance's role"),
        }
    }
}

/// The settings by which a profile gets credentials in a way that hookgate lacks. Going on to the next source would
/// act as somebody else.
const UNSUPPORTED: [&str; 5] = ["role_arn", "sso_session", "sso_start_url", "login_session", "credential_process"];

impl Credentials {
    pub(super) fn choose(written: &Written<'_>, around: &Surroundings<'_>, region: &str) -> Result<Self, String> {
        let section = written.section;
        let variables = around.variables;
        let advice = format!(
            "set `{section}.access_key_id` and `{section}.secret_access_key`, or AWS_ACCESS_KEY_ID and \
             AWS_SECRET_ACCESS_KEY"
        );
        if let Some(keys) = Keys::of([
            (written.access_key_id.map(KeyId::expose), format!("`{section}.access_key_id`")),
            (written.secret_access_key.map(Secret::expose), format!("`{section}.secret_access_key`")),
            (written.session_token.map(Secret::expose), format!("`{section}.session_token`")),
        ])? {
            return Ok(Self::Options { section: section.to_owned(), keys });
        }
        let named = |name: &str| variables.get(name).map(|value| (value, name.to_owned()));
        let keys = [named("AWS_ACCESS_KEY_ID")?, named("AWS_SECRET_ACCESS_KEY")?, named("AWS_SESSION_TOKEN")?];
        if let Some(keys) = Keys::of(keys)? {
            return Ok(Self::Variables(keys));
        }
        let of_profile =
            || around.profile.as_ref().map_or(Ok(None), |it| Self::of_profile(it, around, region, &advice));
        if around.profile.as_ref().is_some_and(|profile| profile.is_chosen)
            && let Some(chosen) = of_profile()?
        {
            return Ok(chosen);
        }
        if let Some(token_file) = variables.get("AWS_WEB_IDENTITY_TOKEN_FILE")? {
            let role = variables.get("AWS_ROLE_ARN")?;
            let role = role.ok_or("AWS_WEB_IDENTITY_TOKEN_FILE is set and AWS_ROLE_ARN is not: set both or neither")?;
            return Self::web_identity(role, token_file, around, region);
        }
        if let Some(found) = of_profile()? {
            return Ok(found);
        }
        if let Some(container) = Self::container(around)? {
            return Ok(container);
        }
        if around.is_on("AWS_EC2_METADATA_DISABLED", "")? {
            return Err(format!("`[{section}]` has no credentials, and AWS_EC2_METADATA_DISABLED is on: {advice}"));
        }
        let found = around.find(&["AWS_EC2_METADATA_SERVICE_ENDPOINT"], "ec2_metadata_service_endpoint")?;
        let (text, place) = found.unwrap_or_else(|| ("http://169.254.169.254".to_owned(), String::new()));
        endpoint(&place, &text).map(Self::Instance)
    }

    fn of_profile(
        profile: &Profile,
        around: &Surroundings<'_>,
        region: &str,
        advice: &str,
    ) -> Result<Option<Self>, String> {
        if let Some((role, token_file)) = profile.get("role_arn").zip(profile.get("web_identity_token_file")) {
            return Self::web_identity(role, token_file, around, region).map(Some);
        }
        // Keys beside a role are only the means to assume it. Beside the others, a login tool has put them there.
        if profile.get("role_arn").is_none() && profile.keys()?.is_some() {
            return Ok(Some(Self::Profile(profile.clone())));
        }
        match UNSUPPORTED.into_iter().find(|setting| profile.get(setting).is_some()) {
            Some(setting) => Err(format!(
                "{profile} gets its credentials through `{setting}`, which hookgate does not support: {advice}; \
                 `aws configure export-credentials --format env` prints temporary ones"
            )),
            None => Ok(None),
        }
    }

    fn web_identity(role: &str, token_file: &str, around: &Surroundings<'_>, region: &str) -> Result<Self, String> {
        let session = around.find(&["AWS_ROLE_SESSION_NAME"], "role_session_name")?;
        let amazon = || endpoint("the region", &format!("https://{}", host("sts", region)));
        Ok(Self::WebIdentity {
            role: role.to_owned(),
            token_file: token_file.to_owned(),
            session: session.map_or_else(|| "hookgate".to_owned(), |(name, _)| name),
            sts: around.endpoint("sts")?.map_or_else(amazon, Ok)?,
        })
    }

    fn container(around: &Surroundings<'_>) -> Result<Option<Self>, String> {
        const RELATIVE: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
        const FULL: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
        let variables = around.variables;
        let (variable, text) = match (variables.get(RELATIVE)?, variables.get(FULL)?) {
            (Some(path), _) => (RELATIVE, format!("http://169.254.170.2/{}", path.trim_start_matches('/'))),
            (None, Some(url)) => (FULL, url.to_owned()),
            (None, None) => return Ok(None),
        };
        let url = Url::parse(&text).ok().filter(may_hand_out_credentials).ok_or_else(|| {
            format!("{variable} is neither an https URL nor one of this machine or its container agent: correct it")
        })?;
        let file =
            variables.get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?.map(|path| Authorization::File(path.into()));
        let text = variables.get("AWS_CONTAINER_AUTHORIZATION_TOKEN")?.map(|text| Authorization::Text(text.into()));
        Ok(Some(Self::Container { url, authorization: file.or(text) }))
    }
}

/// Without TLS, credentials may come only from this machine, or from the agents of ECS and EKS.
fn may_hand_out_credentials(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_near = matches!(host, "localhost" | "169.254.170.2" | "169.254.170.23" | "fd00:ec2::23")
        || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    url.scheme() == "https" || url.scheme() == "http" && is_near
}
