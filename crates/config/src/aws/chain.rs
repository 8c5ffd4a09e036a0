//! Chooses where credentials come from. The first source that is set up counts, even if it then fails:
//! <https://docs.aws.amazon.com/sdkref/latest/guide/standardized-credentials.html#credentialProviderChain>.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use reqwest::Url;
use secrecy::SecretString;

use super::{Fallbacks, KeyId, Profile, Variables, Written, endpoint, host};
use crate::{Invalid, Secret};

/// An access key.
#[derive(Debug, Clone)]
pub struct Keys {
    pub id: SecretString,
    pub secret: SecretString,
    pub token: Option<SecretString>,
}

impl Keys {
    /// Takes the id, the secret and the session token, each with the name by which errors call it.
    pub fn from_parts(
        [id, secret, token]: [(Option<&str>, String); 3],
    ) -> Result<Option<Self>, Invalid> {
        let keys = match (id.0, secret.0) {
            (None, None) => return Ok(None),
            (Some(_), None) => {
                return Err(format!(
                    "{} is set and {} is not: set both or neither",
                    id.1, secret.1
                )
                .into());
            }
            (None, Some(_)) => {
                return Err(format!(
                    "{} is set and {} is not: set both or neither",
                    secret.1, id.1
                )
                .into());
            }
            (Some(id), Some(secret)) => Self {
                id: id.into(),
                secret: secret.into(),
                token: token.0.map(Into::into),
            },
        };
        // These two are sent in headers.
        match [id, token]
            .iter()
            .find(|(text, _)| text.is_some_and(|text| !text.chars().all(|c| c.is_ascii_graphic())))
        {
            Some((_, name)) => Err(format!(
                "{name} has a space or a character outside ASCII: copy it again"
            )
            .into()),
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
    WebIdentity {
        role: Role,
        token_file: String,
    },
    Profile(Profile),
    /// A role that is assumed with the credentials of `source`.
    Assumed {
        role: Role,
        source: Box<Self>,
        external_id: Option<String>,
        seconds: Option<u32>,
    },
    /// <https://docs.aws.amazon.com/sdkref/latest/guide/feature-sso-credentials.html>. The URLs replace Amazon's.
    Sso {
        profile: Profile,
        /// The profile's settings for SSO, as a configuration file that has nothing else.
        settings: String,
        home: PathBuf,
        portal: Option<Url>,
        oidc: Option<Url>,
    },
    /// <https://docs.aws.amazon.com/sdkref/latest/guide/feature-process-credentials.html>
    Process {
        profile: Profile,
        command: SecretString,
        variables: Variables,
    },
    /// <https://docs.aws.amazon.com/sdkref/latest/guide/feature-container-credentials.html>
    Container {
        url: Url,
        authorization: Option<Authorization>,
    },
    /// <https://docs.aws.amazon.com/sdkref/latest/guide/feature-imds-credentials.html>
    Instance(Url),
}

/// <https://docs.aws.amazon.com/sdkref/latest/guide/feature-assume-role-credentials.html>
#[derive(Debug, Clone)]
pub struct Role {
    pub arn: String,
    pub session: String,
    pub sts: Url,
}

impl Role {
    fn new(
        arn: &str,
        profile: Option<&Profile>,
        around: &Fallbacks<'_>,
        region: &str,
    ) -> Result<Self, String> {
        let session = around
            .variables
            .get("AWS_ROLE_SESSION_NAME")?
            .or_else(|| profile?.get("role_session_name"));
        let amazon = || endpoint("the region", &format!("https://{}", host("sts", region)));
        Ok(Self {
            arn: arn.to_owned(),
            session: session.unwrap_or("hookgate").to_owned(),
            sts: around.endpoint("sts")?.map_or_else(amazon, Ok)?,
        })
    }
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
            Self::Options { section, .. } => write!(
                f,
                "`{section}.access_key_id` and `{section}.secret_access_key`"
            ),
            Self::Variables(_) => f.write_str("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
            Self::WebIdentity { role, .. } => {
                write!(f, "the web identity for the role {}", role.arn)
            }
            Self::Profile(profile) => write!(f, "{profile}"),
            Self::Assumed { role, source, .. } => {
                write!(f, "the role {} (assumed with {source})", role.arn)
            }
            Self::Sso { profile, .. } => write!(f, "the SSO login of {profile}"),
            Self::Process { profile, .. } => write!(f, "the `credential_process` of {profile}"),
            Self::Container { .. } => f.write_str("the container's role"),
            Self::Instance(_) => f.write_str("the EC2 instance's role"),
        }
    }
}

impl Credentials {
    pub(super) fn choose(
        written: &Written<'_>,
        around: &Fallbacks<'_>,
        region: &str,
    ) -> Result<Self, String> {
        let section = written.section;
        let variables = around.variables;
        let advice = format!(
            "set `{section}.access_key_id` and `{section}.secret_access_key`, or AWS_ACCESS_KEY_ID and \
             AWS_SECRET_ACCESS_KEY"
        );
        if let Some(keys) = Keys::from_parts([
            (
                written.access_key_id.map(KeyId::expose),
                format!("`{section}.access_key_id`"),
            ),
            (
                written.secret_access_key.map(Secret::expose),
                format!("`{section}.secret_access_key`"),
            ),
            (
                written.session_token.map(Secret::expose),
                format!("`{section}.session_token`"),
            ),
        ])? {
            return Ok(Self::Options {
                section: section.to_owned(),
                keys,
            });
        }
        let named = |name: &str| variables.get(name).map(|value| (value, name.to_owned()));
        let keys = [
            named("AWS_ACCESS_KEY_ID")?,
            named("AWS_SECRET_ACCESS_KEY")?,
            named("AWS_SESSION_TOKEN")?,
        ];
        if let Some(keys) = Keys::from_parts(keys)? {
            return Ok(Self::Variables(keys));
        }
        let from_profile = || {
            around
                .profile
                .as_ref()
                .map_or(Ok(None), |it| Self::from_profile(it, around, region, &[]))
        };
        if around
            .profile
            .as_ref()
            .is_some_and(|profile| profile.is_chosen)
            && let Some(chosen) = from_profile()?
        {
            return Ok(chosen);
        }
        if let Some(token_file) = variables.get("AWS_WEB_IDENTITY_TOKEN_FILE")? {
            let role = variables.get("AWS_ROLE_ARN")?;
            let role = role.ok_or(
                "AWS_WEB_IDENTITY_TOKEN_FILE is set and AWS_ROLE_ARN is not: set both or neither",
            )?;
            let role = Role::new(role, around.profile.as_ref(), around, region)?;
            return Ok(Self::WebIdentity {
                role,
                token_file: token_file.to_owned(),
            });
        }
        if let Some(found) = from_profile()? {
            return Ok(found);
        }
        if let Some(container) = Self::container(around)? {
            return Ok(container);
        }
        Self::instance(around)?.ok_or_else(|| {
            format!(
                "`[{section}]` has no credentials, and AWS_EC2_METADATA_DISABLED is on: {advice}"
            )
        })
    }

    /// `above` names the profiles whose roles are assumed with this one's credentials.
    fn from_profile(
        profile: &Profile,
        around: &Fallbacks<'_>,
        region: &str,
        above: &[&str],
    ) -> Result<Option<Self>, String> {
        let arn = profile.get("role_arn");
        // Keys beside a role are only the means to assume it. Beside the others, a login tool has put them there.
        if (arn.is_none() || !above.is_empty()) && profile.keys()?.is_some() {
            return Ok(Some(Self::Profile(profile.clone())));
        }
        if let Some(arn) = arn {
            let role = Role::new(arn, Some(profile), around, region)?;
            if let Some(token_file) = profile.get("web_identity_token_file") {
                return Ok(Some(Self::WebIdentity {
                    role,
                    token_file: token_file.to_owned(),
                }));
            }
            refuse(profile, "mfa_serial")?;
            let seconds = profile.get("duration_seconds").map(|text| {
                let seconds = text.parse().ok().filter(|seconds| (900..=43_200).contains(seconds));
                seconds.ok_or_else(|| {
                    format!("`duration_seconds` of {profile} is not a number from 900 to 43200: correct it")
                })
            });
            return Ok(Some(Self::Assumed {
                role,
                source: Box::new(Self::source_of(profile, around, region, above)?),
                external_id: profile.get("external_id").map(str::to_owned),
                seconds: seconds.transpose()?,
            }));
        }
        if profile
            .get("sso_session")
            .or(profile.get("sso_start_url"))
            .is_some()
        {
            return Self::sso(profile, around).map(Some);
        }
        refuse(profile, "login_session")?;
        Ok(profile
            .get("credential_process")
            .map(|command| Self::Process {
                profile: profile.clone(),
                command: command.into(),
                variables: around.variables.clone(),
            }))
    }

    /// The credentials with which a profile's role is assumed.
    fn source_of(
        profile: &Profile,
        around: &Fallbacks<'_>,
        region: &str,
        above: &[&str],
    ) -> Result<Self, String> {
        if above.contains(&profile.name.as_str()) {
            return Err(format!(
                "`source_profile` of {profile} forms a loop: point it at a profile that has keys"
            ));
        }
        let (setting, found) = match (
            profile.get("source_profile"),
            profile.get("credential_source"),
        ) {
            (Some(name), None) => {
                let above = [above, &[profile.name.as_str()]].concat();
                let source = profile
                    .other(name)
                    .map(|source| Self::from_profile(&source, around, region, &above));
                ("source_profile", source.transpose()?.flatten())
            }
            (None, Some("EcsContainer")) => ("credential_source", Self::container(around)?),
            (None, Some("Ec2InstanceMetadata")) => ("credential_source", Self::instance(around)?),
            // With `Environment`, keys in the variables would have come before the profile.
            (None, Some(_)) => ("credential_source", None),
            _ => {
                return Err(format!(
                    "`role_arn` of {profile} needs `source_profile` or `credential_source`: set one"
                ));
            }
        };
        found.ok_or_else(|| {
            format!(
                "`{setting}` of {profile} leads to no credentials: set them up there, or correct it"
            )
        })
    }

    fn sso(profile: &Profile, around: &Fallbacks<'_>) -> Result<Self, String> {
        let line = |name: &str| match profile.get(name) {
            Some(value) => Ok(format!("{name} = {value}\n")),
            None => Err(format!(
                "{profile} uses SSO and has no `{name}`: run `aws configure sso`"
            )),
        };
        let mut settings = format!(
            "[default]\n{}{}",
            line("sso_account_id")?,
            line("sso_role_name")?
        );
        settings.extend(
            profile
                .get("sso_session")
                .map(|name| format!("sso_session = {name}\n[sso-session {name}]\n")),
        );
        settings.extend([line("sso_start_url")?, line("sso_region")?]);
        let home = around.variables.get("HOME")?;
        Ok(Self::Sso {
            home: home
                .ok_or_else(|| {
                    format!("{profile} uses SSO, whose login is in HOME: set that variable")
                })?
                .into(),
            profile: profile.clone(),
            settings,
            portal: around.endpoint("sso")?,
            oidc: around.endpoint("sso_oidc")?,
        })
    }

    fn instance(around: &Fallbacks<'_>) -> Result<Option<Self>, String> {
        if around.is_on("AWS_EC2_METADATA_DISABLED", "")? {
            return Ok(None);
        }
        let found = around.find(
            &["AWS_EC2_METADATA_SERVICE_ENDPOINT"],
            "ec2_metadata_service_endpoint",
        )?;
        let (text, place) =
            found.unwrap_or_else(|| ("http://169.254.169.254".to_owned(), String::new()));
        Ok(Some(Self::Instance(endpoint(&place, &text)?)))
    }

    fn container(around: &Fallbacks<'_>) -> Result<Option<Self>, String> {
        const RELATIVE: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
        const FULL: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
        let variables = around.variables;
        let (variable, text) = match (variables.get(RELATIVE)?, variables.get(FULL)?) {
            (Some(path), _) => (
                RELATIVE,
                format!("http://169.254.170.2/{}", path.trim_start_matches('/')),
            ),
            (None, Some(url)) => (FULL, url.to_owned()),
            (None, None) => return Ok(None),
        };
        let url = Url::parse(&text).ok().filter(is_trusted_credentials_host).ok_or_else(|| {
            format!("{variable} is neither an https URL nor one of this machine or its container agent: correct it")
        })?;
        let file = variables
            .get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?
            .map(|path| Authorization::File(path.into()));
        let text = variables
            .get("AWS_CONTAINER_AUTHORIZATION_TOKEN")?
            .map(|text| Authorization::Text(text.into()));
        Ok(Some(Self::Container {
            url,
            authorization: file.or(text),
        }))
    }
}

/// Fails if the profile has this setting. Going on to the next source would act as somebody else.
fn refuse(profile: &Profile, setting: &str) -> Result<(), String> {
    profile.get(setting).map_or(Ok(()), |_| {
        Err(format!(
            "{profile} gets its credentials through `{setting}`, which hookgate does not support: set AWS_ACCESS_KEY_ID \
             and AWS_SECRET_ACCESS_KEY; `aws configure export-credentials --format env` prints temporary ones"
        ))
    })
}

/// Without TLS, credentials may come only from this machine, or from the agents of ECS and EKS.
fn is_trusted_credentials_host(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_near = matches!(
        host,
        "localhost" | "169.254.170.2" | "169.254.170.23" | "fd00:ec2::23"
    ) || host
        .parse::<IpAddr>()
        .is_ok_and(|address| address.is_loopback());
    url.scheme() == "https" || url.scheme() == "http" && is_near
}
