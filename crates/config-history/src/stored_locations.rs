//! The text format in which the history of the configuration stores and hashes locations, such as a
//! source's `ordering_key`. An example is `[Json("/id"), Form("id")]`.
//!
//! The text is only compared, never parsed. It must not change: after an upgrade, another text would
//! look like another setting, and the source's lanes would forget their versions.

use hookgate_providers::Locate;
use hookgate_providers::locate::Condition;

pub(super) fn encode_list(locations: &[Locate]) -> String {
    list(locations.iter().map(encode))
}

fn encode(location: &Locate) -> String {
    match *location {
        Locate::Header(name) => format!("Header({})", quote(name)),
        Locate::Family(name) => format!("Family({})", quote(name)),
        Locate::Pair(header, key) => format!("Pair({}, {})", quote(header), quote(key)),
        Locate::Json(pointer) => format!("Json({})", quote(pointer)),
        Locate::Root(pointer) => format!("Root({})", quote(pointer)),
        Locate::IfPresent(pointer, text) => {
            format!("IfPresent({}, {})", quote(pointer), quote(text))
        }
        Locate::Form(field) => format!("Form({})", quote(field)),
        Locate::Query(name) => format!("Query({})", quote(name)),
        Locate::Lit(text) => format!("Lit({})", quote(text)),
        Locate::Join(separator, parts) => {
            format!("Join({}, {})", quote(separator), encode_list(parts))
        }
        Locate::Digest(inner) => format!("Digest({})", encode(inner)),
        Locate::If(condition, inner) => {
            format!("If({}, {})", encode_condition(condition), encode(inner))
        }
        Locate::Occasion(header, objects) => {
            format!("Occasion({}, {})", quote(header), encode_list(objects))
        }
        Locate::First(choices) => format!("First({})", encode_list(choices)),
        Locate::Before(separator, inner) => {
            format!("Before({}, {})", quote(separator), encode(inner))
        }
        // The enum is non-exhaustive. Give a new variant its own line before a file can use it.
        _ => location.to_string(),
    }
}

fn encode_condition(condition: &Condition) -> String {
    match condition {
        Condition::Has(at) => format!("Has({})", encode(at)),
        Condition::OneOf(at, texts) => format!(
            "OneOf({}, {})",
            encode(at),
            list(texts.iter().copied().map(quote))
        ),
        Condition::IsNot(at, text) => format!("IsNot({}, {})", encode(at), quote(text)),
        Condition::Begins(at, text) => format!("Begins({}, {})", encode(at), quote(text)),
        Condition::Differs(at, other) => format!("Differs({}, {})", encode(at), encode(other)),
        _ => condition.to_string(),
    }
}

fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(", "))
}

/// Writes text as a Rust string literal.
fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '\'' => quoted.push(character),
            _ => quoted.extend(character.escape_debug()),
        }
    }
    quoted.push('"');
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable() {
        let locations = ["header:X-Id + query:v", "form:a", "json:/\"é'\\\te\u{301}"]
            .map(|text| Locate::parse(text).unwrap());
        assert_eq!(
            encode_list(&locations),
            r#"[Join("|", [Header("x-id"), Query("v")]), Form("a"), Json("/\"é'\\\te\u{301}")]"#
        );
        assert_eq!(encode_list(&[]), "[]");
    }

    /// Earlier releases stored the `Debug` output. If that changes, replace it here with its former text.
    #[test]
    fn stored_location_format_matches_earlier_releases() {
        let mut locations = vec![
            Locate::parse("slack:organization").unwrap(),
            Locate::Json("/\"é'\\\te\u{301}"),
        ];
        for provider in hookgate_providers::ALL {
            locations
                .extend([provider.event_type, provider.ordering_key, provider.version].concat());
        }

        for location in locations {
            assert_eq!(encode(&location), format!("{location:?}"));
        }
    }
}
