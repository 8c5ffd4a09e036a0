//! Defines the CLI's exit codes and its error type, which can include advice for the user.

use std::fmt;
use std::process::ExitCode;

use hookgate_admin::sample::error::SampleError;
use hookgate_config::ConfigError;

/// The exit codes of the commands. Scripts rely on these numbers, so they never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    Done = 0,
    No = 1,
    Usage = 2,
    Unreachable = 3,
    NotAllowed = 4,
    NotFound = 5,
}

impl Exit {
    pub const ALL: [Exit; 6] = [
        Self::Done,
        Self::No,
        Self::Usage,
        Self::Unreachable,
        Self::NotAllowed,
        Self::NotFound,
    ];

    pub fn code(self) -> u8 {
        self as u8
    }

    pub fn meaning(self) -> &'static str {
        match self {
            Self::Done => "success",
            Self::No => {
                "failure: a request or the configuration was rejected, or a check did not pass"
            }
            Self::Usage => "the command line is invalid, or the probe's scenario can't be run",
            Self::Unreachable => "the gateway or the database cannot be reached",
            Self::NotAllowed => "the gateway denied access (401, 403)",
            Self::NotFound => "the requested item was not found (404)",
        }
    }

    /// Formats the table of exit codes for `--help`.
    pub fn table() -> String {
        Self::ALL
            .iter()
            .fold(String::from("Exit codes:\n"), |table, exit| {
                table + &format!("  {}  {}\n", exit.code(), exit.meaning())
            })
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        exit.code().into()
    }
}

/// Why a command failed: what is wrong, and what to do about it.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    pub exit: Exit,
    pub(super) sentence: String,
    pub(super) advice: Option<String>,
}

impl Failure {
    pub fn new(exit: Exit, sentence: impl Into<String>) -> Self {
        Self {
            exit,
            sentence: sentence.into(),
            advice: None,
        }
    }

    pub fn no(sentence: impl Into<String>) -> Self {
        Self::new(Exit::No, sentence)
    }

    pub fn usage(sentence: impl Into<String>) -> Self {
        Self::new(Exit::Usage, sentence)
    }

    /// What is wrong, without the advice.
    pub fn sentence(&self) -> &str {
        &self.sentence
    }

    /// Adds advice on how to fix the failure. The advice is printed on a separate line.
    #[must_use]
    pub fn advise(mut self, advice: impl Into<String>) -> Self {
        self.advice = Some(advice.into());
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error: {}", self.sentence)?;
        self.advice
            .iter()
            .try_for_each(|advice| write!(f, "\n  → {advice}"))
    }
}

/// Adds no advice, because configuration errors already say what to change.
impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        let sentences: Vec<String> = error.sentences().collect();
        Self::no(format!(
            "the configuration is invalid:\n  {}",
            sentences.join("\n  ")
        ))
    }
}

impl From<SampleError> for Failure {
    fn from(error: SampleError) -> Self {
        let exit = if error.is_usage_error {
            Exit::Usage
        } else {
            Exit::No
        };
        Self {
            exit,
            sentence: error.message,
            advice: error.advice,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_are_0_to_5_and_all_appear_in_the_table() {
        let codes: Vec<u8> = Exit::ALL.iter().map(|exit| exit.code()).collect();
        assert_eq!(codes, [0, 1, 2, 3, 4, 5]);
        let table = Exit::table();
        assert!(
            Exit::ALL.iter().all(|exit| table.contains(exit.meaning())),
            "{table}"
        );
    }

    #[test]
    fn failure_prints_the_error_followed_by_advice() {
        let failure = Failure::no("the port is taken").advise("choose another");
        assert_eq!(
            failure.to_string(),
            "error: the port is taken\n  → choose another"
        );
    }
}
