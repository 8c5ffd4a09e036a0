//! The place that a new secret goes to: a variable of the env file, or a file of its own.

use std::fmt;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use hookgate_client::{Failure, Invocation};
use hookgate_config::{OneSource, Reference, env_file};
use hookgate_providers::MAX_SECRETS;

use super::super::block::variable_for;
use super::super::files::refuse_utf16;
use super::draft::Draft;
use super::rewrite::{self, PRIVATE, Rewrites};

/// It is longer than a secret, so storing that needs no more room on the disk.
const RESERVED: &str = "`hookgate init --register` puts the endpoint's secret here. If it is still blank, run that again.";

pub(super) struct Slot {
    pub(super) file: PathBuf,
    /// `None` if the whole file is the secret.
    pub(super) variable: Option<String>,
}

impl Slot {
    /// The first of the source's secrets that is blank.
    pub(super) fn blank(loaded: &OneSource, env_file: &Path) -> Option<Self> {
        loaded.blanks.iter().find_map(|blank| match blank {
            Reference::Env(variable) => Some(Self {
                file: env_file.to_owned(),
                variable: Some(variable.clone()),
            }),
            Reference::File(file) => Some(Self {
                file: file.clone(),
                variable: None,
            }),
            Reference::Literal => None,
        })
    }

    /// Adds a variable to the source's `secrets`. None of those is overwritten: another endpoint may sign with it.
    pub(super) fn added(
        invocation: &Invocation,
        draft: &mut Draft<'_>,
        loaded: &OneSource,
        env_file: &Path,
    ) -> Result<Self, Failure> {
        let setting = format!("source.{}.secrets", loaded.source.name);
        if loaded.secrets.len() >= MAX_SECRETS {
            return Err(Failure::no(format!(
                "`{setting}` already has the maximum number of secrets"
            ))
            .advise("remove the oldest"));
        }
        let usual = variable_for(loaded.source.name.as_str());
        let is_free = |name: &String| {
            invocation
                .needed_variable(name)
                .is_ok_and(|value| value.is_none_or(str::is_empty))
        };
        let mut names = [usual.clone()]
            .into_iter()
            .chain((2..).map(|number: u32| format!("{usual}_{number}")));
        let variable = names
            .find(|name| is_free(name) && !draft.mentions(name))
            .unwrap_or_default();
        draft.add_secret(&variable)?;
        Self::blank(&draft.load()?, env_file).ok_or_else(|| {
            Failure::no(format!("a variable overrides `{setting}`, so a secret that is added to the file is not used"))
                .advise(format!("add {{ env = \"{variable}\" }} there, and run this again"))
        })
    }

    /// Makes sure that a secret can be stored here.
    pub(super) fn reserve(&self, rewrites: &mut Rewrites) -> Result<(), Failure> {
        self.write("", Some(RESERVED), rewrites)
    }

    pub(super) fn store(&self, secret: &str, rewrites: &mut Rewrites) -> Result<(), Failure> {
        self.write(secret, None, rewrites)
    }

    fn write(
        &self,
        value: &str,
        comment: Option<&str>,
        rewrites: &mut Rewrites,
    ) -> Result<(), Failure> {
        let Some(variable) = &self.variable else {
            return rewrites.write(&self.file, format!("{value}\n").into_bytes(), PRIVATE);
        };
        let before = rewrite::read(&self.file)?.unwrap_or_default();
        refuse_utf16(&self.file, &before, variable)?;
        let after = env_file::filled(&before, variable, value, comment).ok_or_else(|| {
            Failure::no(format!(
                "{variable} can't be added to {} so that it is read back",
                self.file.display()
            ))
            .advise("look for a quote that is not closed")
        })?;
        rewrites.write(&self.file, after, PRIVATE)
    }

    /// Makes the file private if every user of this machine can read it, and returns a note on that. A file that only
    /// its group can read is meant to be so.
    pub(super) fn protect(&self) -> Option<String> {
        let mode = std::fs::metadata(&self.file).ok()?.permissions().mode() & 0o777;
        let file = self.file.display();
        (mode & 0o004 != 0).then(|| {
            match std::fs::set_permissions(&self.file, Permissions::from_mode(PRIVATE)) {
                Ok(()) => {
                    format!("{file} had the mode {mode:o}, and now only its owner can read it")
                }
                Err(error) => format!(
                    "every user of this machine can read {file}, and `chmod 600` failed: {error}"
                ),
            }
        })
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.variable {
            Some(variable) => write!(f, "{variable} in {}", self.file.display()),
            None => write!(f, "the file {}", self.file.display()),
        }
    }
}
