//! The error for a sample request that can't be built. Both the API and the command line report it.

use std::fmt;

/// Why a sample request can't be built or signed, and what to do about it.
#[derive(Debug, PartialEq, Eq)]
pub struct SampleError {
    pub message: String,
    pub advice: Option<String>,
    /// Whether the caller's arguments are wrong. The command line has a separate exit code for that.
    pub is_usage_error: bool,
}

impl SampleError {
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            advice: None,
            is_usage_error: false,
        }
    }

    pub(super) fn usage(message: String) -> Self {
        Self {
            is_usage_error: true,
            ..Self::new(message)
        }
    }

    pub(super) fn with_advice(self, advice: String) -> Self {
        Self {
            advice: Some(advice),
            ..self
        }
    }
}

impl fmt::Display for SampleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.advice {
            Some(advice) => write!(f, "{}; {advice}", self.message),
            None => f.write_str(&self.message),
        }
    }
}
