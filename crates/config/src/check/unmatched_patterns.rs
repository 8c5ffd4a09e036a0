//! Finds a handler's event patterns that match no event of its sources.

use super::{Findings, Problem, Severity};
use crate::Settings;
use crate::events::{Doubt, doubt};
use hookgate_base::condition::Pattern;
use hookgate_base::internal::*;

pub(super) fn check(config: &Settings, found: &mut Findings) {
    for handler in config.handlers() {
        let patterns = handler.events.iter().map(Pattern::as_str);
        found.0.extend(doubts(config, &format!("`{}.events`", handler.section), handler.from, patterns));
    }
}

/// Returns a problem for each pattern that matches no event of the handler's sources. It is a warning if the pattern is
/// certainly wrong, and otherwise a note.
fn doubts<'p>(
    config: &Settings,
    setting: &str,
    from: &Pattern,
    patterns: impl Iterator<Item = &'p str>,
) -> Vec<Problem> {
    let sources = from.among(&config.sources);
    let told = |pattern: &str| {
        let doubts: Option<Vec<Doubt>> = sources.iter().map(|source| doubt(source, pattern)).collect();
        let doubt = doubts?.into_iter().next()?;
        let source = sources.first()?;
        let title = source.provider.title;
        let severity = if doubt == Doubt::Unknown { Severity::Note } else { Severity::Warning };
        let why = match doubt {
            Doubt::Misspelt(meant) => format!("{title} does not send: did you mean \"{meant}\"?"),
            Doubt::TooShort(longer) => format!("matches no event of {title}: write \"{longer}\""),
            Doubt::Impossible(advice) => format!("matches no event of {title}: {advice}"),
            Doubt::Unknown => format!(
                "matches no event of {title} that hookgate knows: check the spelling in the provider's documentation"
            ),
        };
        Some(Problem { severity, sentence: format!("{setting} has \"{pattern}\", which {why}") })
    };
    patterns.filter_map(told).collect()
}

/// Checks a Rust handler's event patterns. Returns a log message for each pattern that matches no event of the
/// handler's sources.
pub fn of_handler(config: &Settings, name: &str, from: &Pattern, patterns: &[String]) -> Vec<Problem> {
    doubts(config, &format!("the handler `{name}`"), from, patterns.iter().map(String::as_str))
}
