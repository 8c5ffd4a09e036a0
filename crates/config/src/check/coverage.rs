//! Warns about sources where one captured request lets an attacker forge or replay requests.

use hookgate_providers::Warning;

use super::{Findings, Severity};
use crate::{Settings, SourceSettings};

pub(super) fn check(config: &Settings, found: &mut Findings) {
    open_headers(config, found);
    let is_signed = |source: &&SourceSettings| {
        source.enabled && !source.provider.takes_commands() && !source.provider.is_plain_token()
    };
    for source in config.sources.values().filter(is_signed) {
        let warnings = source.provider.warnings();
        if !warnings.contains(&Warning::BodyNotSigned) {
            continue;
        }
        // Quote the provider's most severe warning in the message. That warning is first in the list.
        let Some(worst) = warnings.first() else {
            continue;
        };
        found.add(
            Severity::Warning,
            &format!("source.{}", source.name),
            format!(
                "`source.{}`: {} does not sign the body (body_not_signed). {worst} `hookgate providers show {}` says \
                 what is protected",
                source.name,
                source.provider.title,
                source.provider.name
            ),
        );
    }
}

/// Reports sources whose signature covers the body but not the event's id or type. Adds one note listing the sources
/// with unsigned ids, and another for those with unsigned types.
fn open_headers(config: &Settings, found: &mut Findings) {
    let mut note = |warning: Warning, consequence: &str| {
        let sources = config
            .sources
            .values()
            .filter(|source| source.enabled && source.provider.covers.body);
        let open = sources.filter(|source| source.provider.warnings().contains(&warning));
        let open: Vec<String> = open
            .map(|source| format!("`source.{}`", source.name))
            .collect();
        if !open.is_empty() {
            found.add(
                Severity::Note,
                "source",
                format!("{}: {consequence}", open.join(", ")),
            );
        }
    };
    note(
        Warning::IdNotSigned,
        "the delivery id is not signed, so anyone who captures a request can resend it under another id. Such a \
         delivery is linked to the first; `replay_guard = \"park\"` keeps it from the handlers",
    );
    note(
        Warning::EventTypeNotSigned,
        "the event type is not signed, so anyone who captures a request can resend it with another type: check the \
         body in your handlers, too",
    );
}
