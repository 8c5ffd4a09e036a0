//! Finds a handler's event patterns that match no event of its sources.

use super::{Findings, Problem, Severity};
use crate::config::events::{Doubt, doubt};
use crate::config::{Pattern, Settings};

pub(super) fn check(config: &Settings, found: &mut Findings) {
    for handler in config.handlers() {
        let patterns: Vec<&str> = handler.events.iter().map(Pattern::as_str).collect();
        for (is_certain, sentence) in doubts(config, &format!("`{}.events`", handler.section), handler.from, &patterns)
        {
            if is_certain { found.warning(sentence) } else { found.note(sentence) }
        }
    }
}

/// Returns a message for each pattern that matches no event of the handler's sources. The flag beside the message is
/// true if the pattern is certainly wrong.
fn doubts(config: &Settings, setting: &str, from: &Pattern, patterns: &[&str]) -> Vec<(bool, String)> {
    let sources: Vec<_> = config.sources.values().filter(|source| from.matches(source.name.as_str())).collect();
    let told = |pattern: &&str| {
        let doubts: Option<Vec<Doubt>> = sources.iter().map(|source| doubt(source, pattern)).collect();
        let (doubt, source) = (doubts?.into_iter().next()?, sources.first()?);
        let title = source.provider.title;
        Some(match doubt {
            Doubt::Misspelt(meant) => {
                (true, format!("{setting} has \"{pattern}\", which {title} does not send: did you mean \"{meant}\"?"))
            }
            Doubt::TooShort(longer) => {
                (true, format!("{setting} has \"{pattern}\", which matches no event of {title}: write \"{longer}\""))
            }
            Doubt::Impossible(advice) => {
                (true, format!("{setting} has \"{pattern}\", which matches no event of {title}: {advice}"))
            }
            Doubt::Unknown => (
                false,
                format!(
                    "{setting} has \"{pattern}\", which matches no event of {title} that hookgate knows: check the \
                     spelling in the provider's documentation"
                ),
            ),
        })
    };
    patterns.iter().filter_map(told).collect()
}

/// Checks a Rust handler's event patterns. Returns a log message for each pattern that matches no event of the
/// handler's sources.
pub(crate) fn of_handler(config: &Settings, name: &str, from: &Pattern, patterns: &[String]) -> Vec<Problem> {
    let patterns: Vec<&str> = patterns.iter().map(String::as_str).collect();
    let all = doubts(config, &format!("the handler `{name}`"), from, &patterns);
    let severity = |is_certain| if is_certain { Severity::Warning } else { Severity::Note };
    all.into_iter().map(|(is_certain, sentence)| Problem { severity: severity(is_certain), sentence }).collect()
}
