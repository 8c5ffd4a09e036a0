//! The request bodies that a sender takes turns with.
//!
//! The real ones are GitHub's, as Octokit's contributors collected them in the npm package `@octokit/webhooks-examples`
//! (MIT licence, <https://github.com/octokit/webhooks>). They are installed when a benchmark needs them.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use crate::peers::Peers;
use crate::{BoxError, documents};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Payloads {
    /// 200 generated bodies of 2 kB.
    Generated,
    /// GitHub's examples, of 10 kB on average.
    Real,
}

/// A body, and its value of the header `x-github-event`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Payload {
    pub(crate) event: String,
    pub(crate) body: String,
}

impl Payload {
    pub(crate) fn from_issue(body: String) -> Self {
        Self {
            event: "issues".to_owned(),
            body,
        }
    }
}

impl Payloads {
    /// The value of `--payloads`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Generated => "generated",
            Self::Real => "real",
        }
    }

    /// Installs the bodies if they are missing. No two are equal.
    pub(crate) async fn all(self) -> Result<Vec<Payload>, BoxError> {
        match self {
            Self::Generated => Ok(documents::all()
                .into_iter()
                .map(Payload::from_issue)
                .collect()),
            Self::Real => examples(&std::fs::read_to_string(
                Peers::folder()?.examples().await?,
            )?),
        }
    }
}

/// Reads the package's index. It leaves out pings, which a gateway answers and does not record.
fn examples(index: &str) -> Result<Vec<Payload>, BoxError> {
    #[derive(Deserialize)]
    struct Webhook {
        name: String,
        examples: Vec<Value>,
    }
    let mut events = BTreeMap::new();
    for webhook in serde_json::from_str::<Vec<Webhook>>(index)?
        .into_iter()
        .filter(|webhook| webhook.name != "ping")
    {
        events.extend(
            webhook
                .examples
                .iter()
                .map(|example| (example.to_string(), webhook.name.clone())),
        );
    }
    Ok(events
        .into_iter()
        .map(|(body, event)| Payload { event, body })
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_are_minified_and_deduplicated_and_exclude_pings() {
        let index = r#"[{"name": "ping", "examples": [{"zen": 1}]}, {"name": "push", "examples": [{"a": 1}, {"a": 1}]}]"#;
        assert_eq!(
            examples(index).unwrap(),
            [Payload {
                event: "push".to_owned(),
                body: r#"{"a":1}"#.to_owned()
            }]
        );
    }
}
