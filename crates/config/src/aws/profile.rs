//! Reads a profile from AWS's shared files: <https://docs.aws.amazon.com/sdkref/latest/guide/file-format.html>.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use secrecy::{ExposeSecret, SecretString};
use sha2::{Digest, Sha256};

use super::{Keys, Variables};
use crate::{Invalid, encoding};

type Section = BTreeMap<String, SecretString>;

/// A profile's settings from both files. A setting that is nested under `s3` is named like `s3.endpoint_url`.
#[derive(Debug, Clone)]
pub struct Profile {
    pub(super) name: String,
    /// Whether a variable names the profile.
    pub(super) is_chosen: bool,
    config: Option<PathBuf>,
    credentials: Option<PathBuf>,
    settings: Section,
}

impl Profile {
    /// The profile that `AWS_PROFILE` names, which must exist, or else the default profile if there is one.
    pub(super) fn find(variables: &Variables) -> Result<Option<Self>, String> {
        let chosen = variables
            .get("AWS_PROFILE")?
            .or(variables.get("AWS_DEFAULT_PROFILE")?);
        let mut profile = Self {
            name: chosen.unwrap_or("default").to_owned(),
            is_chosen: chosen.is_some(),
            config: file(variables, "AWS_CONFIG_FILE", "config")?,
            credentials: file(variables, "AWS_SHARED_CREDENTIALS_FILE", "credentials")?,
            settings: Section::new(),
        };
        match profile.read() {
            Some(settings) => profile.settings = settings,
            None if profile.name == "default" => return Ok(None),
            None => {
                let files = [&profile.config, &profile.credentials]
                    .into_iter()
                    .flatten();
                let files: Vec<String> = files.map(|path| path.display().to_string()).collect();
                let files = if files.is_empty() {
                    "any file, since HOME is not set".into()
                } else {
                    files.join(" or ")
                };
                return Err(format!(
                    "AWS_PROFILE names {profile}, which can't be read from {files}: add it, or unset that"
                ));
            }
        }
        Ok(Some(profile))
    }

    /// Another profile of the same files.
    pub(super) fn other(&self, name: &str) -> Option<Self> {
        let other = Self {
            name: name.to_owned(),
            ..self.clone()
        };
        Some(Self {
            settings: other.read()?,
            ..other
        })
    }

    pub(super) fn get(&self, setting: &str) -> Option<&str> {
        self.settings
            .get(setting)
            .map(ExposeSecret::expose_secret)
            .filter(|value| !value.is_empty())
    }

    pub(super) fn keys(&self) -> Result<Option<Keys>, Invalid> {
        let names = [
            "aws_access_key_id",
            "aws_secret_access_key",
            "aws_session_token",
        ];
        Keys::from_parts(names.map(|name| (self.get(name), format!("`{name}` of {self}"))))
    }

    /// Reads the keys anew, because tools replace temporary keys in the files.
    pub fn current_keys(&self) -> Result<Keys, Invalid> {
        let current = Self {
            settings: self.read().unwrap_or_default(),
            ..self.clone()
        };
        current
            .keys()?
            .ok_or_else(|| format!("{self} no longer has access keys: add them again").into())
    }

    fn read(&self) -> Option<Section> {
        let (mut config, mut credentials) = (
            sections(self.config.as_deref()),
            sections(self.credentials.as_deref()),
        );
        let name = &self.name;
        let in_config = config.remove(&format!("profile {name}"));
        let in_config =
            in_config.or_else(|| config.remove("default").filter(|_| name == "default"));
        let mut settings = [in_config, credentials.remove(name)]
            .into_iter()
            .flatten()
            .reduce(|mut first, second| {
                first.extend(second);
                first
            })?;
        for (setting, kind) in [("services", "services"), ("sso_session", "sso-session")] {
            let header = settings
                .get(setting)
                .map(|name| format!("{kind} {}", name.expose_secret()));
            settings.extend(
                header
                    .and_then(|header| config.remove(&header))
                    .unwrap_or_default(),
            );
        }
        Some(settings)
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the AWS profile {:?}", self.name)
    }
}

/// A hash of each of the two files that can be read.
pub(crate) fn shared_files(variables: &Variables) -> impl Iterator<Item = Vec<u8>> {
    let paths = [
        file(variables, "AWS_CONFIG_FILE", "config"),
        file(variables, "AWS_SHARED_CREDENTIALS_FILE", "credentials"),
    ];
    paths
        .into_iter()
        .filter_map(|path| Some(Sha256::digest(std::fs::read(path.ok()??).ok()?).to_vec()))
}

/// <https://docs.aws.amazon.com/sdkref/latest/guide/file-location.html>. A file may be missing. One that a variable
/// names must be readable if it exists, while the home folder may belong to another user.
fn file(variables: &Variables, variable: &str, name: &str) -> Result<Option<PathBuf>, String> {
    let home = variables.get("HOME")?.map(Path::new);
    let Some(named) = variables.get(variable)? else {
        return Ok(home.map(|home| home.join(".aws").join(name)));
    };
    let path = named
        .strip_prefix("~/")
        .zip(home)
        .map_or_else(|| named.into(), |(rest, home)| home.join(rest));
    match std::fs::read(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(format!(
            "{variable} names the file {}, which cannot be read: {error}",
            path.display()
        )),
        _ => Ok(Some(path)),
    }
}

/// A file's sections by their headers.
fn sections(path: Option<&Path>) -> BTreeMap<String, Section> {
    let text = encoding::decode(
        &path
            .and_then(|path| std::fs::read(path).ok())
            .unwrap_or_default(),
    );
    let mut sections: BTreeMap<String, Section> = BTreeMap::new();
    let mut header = String::new();
    // The setting without a value under which the following lines are nested, with its indentation.
    let mut parent: Option<(String, usize)> = None;
    for whole in text.trim_start_matches('\u{feff}').lines() {
        let line = without_comment(whole).trim();
        if let Some((inside, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            header = inside
                .replace(['"', '\''], "")
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" ");
            sections.entry(header.clone()).or_default();
            parent = None;
        } else if let Some((key, value)) = line.split_once('=') {
            let mut key = key.trim().to_ascii_lowercase();
            let value = value.trim();
            let indentation = whole.len() - whole.trim_start().len();
            match &parent {
                Some((outer, depth)) if indentation > *depth => key = format!("{outer}.{key}"),
                _ => parent = value.is_empty().then(|| (key.clone(), indentation)),
            }
            sections
                .entry(header.clone())
                .or_default()
                .insert(key, value.into());
        }
    }
    sections
}

/// A comment begins with `#` or `;`, at the start of a line or after a space.
fn without_comment(line: &str) -> &str {
    let begins = |at: &usize| *at == 0 || line[..*at].ends_with([' ', '\t']);
    line.match_indices(['#', ';'])
        .map(|(at, _)| at)
        .find(begins)
        .map_or(line, |at| &line[..at])
}
