//! Text templates with placeholders, such as `{key}`.

use std::fmt;

/// A text with placeholders. `Display` prints the placeholders unexpanded.
#[derive(Debug, Clone, Default)]
pub(crate) struct Template(Vec<Part>);

#[derive(Debug, Clone)]
enum Part {
    Text(String),
    Placeholder(String),
}

impl Template {
    /// Parses the placeholders whose names are `known`. All other braces are literal text, because JSON and GraphQL use
    /// braces too.
    pub(crate) fn new(text: &str, known: impl Fn(&str) -> bool) -> Self {
        let mut template = Self::default();
        let mut plain = String::new();
        let mut rest = text;
        while let Some(open) = rest.find('{') {
            let inner = &rest[open + 1..];
            let name = inner
                .find(['{', '}'])
                .filter(|end| inner[*end..].starts_with('}'))
                .map(|end| &inner[..end]);
            match name.filter(|name| known(name)) {
                Some(name) => {
                    plain.push_str(&rest[..open]);
                    template.push(std::mem::take(&mut plain));
                    template.0.push(Part::Placeholder(name.to_owned()));
                    rest = &inner[name.len() + 1..];
                }
                None => {
                    plain.push_str(&rest[..=open]);
                    rest = inner;
                }
            }
        }
        plain.push_str(rest);
        template.push(plain);
        template
    }

    /// Appends literal text, without parsing placeholders in it.
    pub(crate) fn push(&mut self, text: String) {
        self.0.push(Part::Text(text));
    }

    pub(crate) fn append(&mut self, mut other: Self) {
        self.0.append(&mut other.0);
    }

    /// Returns whether the template has a placeholder with this name.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0
            .iter()
            .any(|part| matches!(part, Part::Placeholder(place) if place == name))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0
            .iter()
            .all(|part| matches!(part, Part::Text(text) if text.is_empty()))
    }

    /// Replaces each placeholder with `value(name)`.
    pub(crate) fn fill(&self, value: impl Fn(&str) -> String) -> String {
        let part = |part: &Part| match part {
            Part::Text(text) => text.clone(),
            Part::Placeholder(name) => value(name),
        };
        self.0.iter().map(part).collect()
    }
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.fill(|name| format!("{{{name}}}")))
    }
}

#[cfg(test)]
mod tests {
    use super::Template;

    #[test]
    fn only_known_placeholders_are_filled_and_values_are_not_expanded_again() {
        let fill =
            |text: &str| Template::new(text, |name| name == "key").fill(|_| "{key}".to_owned());
        assert_eq!(fill("a{key}b{key}"), "a{key}b{key}");
        let template =
            |text: &str| Template::new(text, |name| name == "key").fill(|_| "K".to_owned());
        for (text, filled) in [
            ("", ""),
            ("{key}", "K"),
            (r#"{"a":{"b":"{key}"}}"#, r#"{"a":{"b":"K"}}"#),
            ("{ orders { id } } {id} {key", "{ orders { id } } {id} {key"),
            ("{{key}}", "{K}"),
            ("é{key}é{", "éKé{"),
        ] {
            assert_eq!(template(text), filled, "{text}");
        }
    }
}
