//! AWS's environment variables, kept from the moment at which the configuration was loaded.

use std::collections::BTreeMap;

use secrecy::{ExposeSecret, SecretString};
use serde::Serialize;

use crate::declare::{Fault, Group, OptionSpec, Read, ReadError, Reader, SecretValues, Table};
use crate::env_file;

/// Every variable that is read: <https://docs.aws.amazon.com/sdkref/latest/guide/settings-reference.html#EVarSettings>.
const NAMES: [&str; 26] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_CA_BUNDLE",
    "AWS_CONFIG_FILE",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_DEFAULT_PROFILE",
    "AWS_DEFAULT_REGION",
    "AWS_EC2_METADATA_DISABLED",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_S3",
    "AWS_ENDPOINT_URL_SSO",
    "AWS_ENDPOINT_URL_SSO_OIDC",
    "AWS_ENDPOINT_URL_STS",
    "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS",
    "AWS_PROFILE",
    "AWS_REGION",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "HOME",
];

/// The variables that are set, each with its value or with the reason why its line of the env file can't be read.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Variables {
    #[serde(skip)]
    set: BTreeMap<&'static str, Result<SecretString, String>>,
}

impl Variables {
    /// A blank variable is not set.
    pub fn from_env(env: &BTreeMap<String, String>) -> Self {
        let value = |name| {
            let text = env_file::variable(env, name)
                .map(|text| text.map(str::trim).filter(|text| !text.is_empty()));
            Some((
                name,
                text.transpose()?
                    .map(SecretString::from)
                    .map_err(|error| error.to_string()),
            ))
        };
        Self {
            set: NAMES.into_iter().filter_map(value).collect(),
        }
    }

    /// Those that are set and can be read.
    pub fn each(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.set
            .iter()
            .filter_map(|(name, value)| Some((*name, value.as_ref().ok()?.expose_secret())))
    }

    pub(super) fn get(&self, name: &str) -> Result<Option<&str>, String> {
        debug_assert!(NAMES.contains(&name), "{name} is missing from NAMES");
        self.set
            .get(name)
            .map(|value| {
                value
                    .as_ref()
                    .map(ExposeSecret::expose_secret)
                    .map_err(Clone::clone)
            })
            .transpose()
    }
}

/// Reads nothing. The variables may be meant for a handler or another program, so they count only once the whole
/// configuration is known to need them.
impl Read for Variables {
    fn read(_: &Table<'_>, _: &mut Reader<'_>) -> Result<Self, ReadError> {
        Ok(Self::default())
    }
}

impl Group for Variables {
    fn declared() -> Vec<OptionSpec> {
        Vec::new()
    }

    fn faults(&self) -> Vec<Fault> {
        Vec::new()
    }

    /// Lets a reload notice a change in the env file.
    fn secret_values(&self) -> SecretValues {
        let each = self.set.iter().filter(|(name, _)| name.starts_with("AWS_"));
        each.map(|(name, value)| {
            (
                *name,
                value
                    .iter()
                    .map(|text| text.expose_secret().into())
                    .collect(),
            )
        })
        .collect()
    }
}
