//! Masks the values of environment variables, so that they appear in no output.

use std::fmt;

/// Marks the end of a truncated excerpt.
const ELLIPSIS: &str = "…";
/// The maximum number of characters of a response that are quoted in a message.
const MAX_EXCERPT_CHARS: usize = 300;

/// The names and values of the environment variables that a scenario uses through `${NAME}`. The values are masked in
/// all output.
#[derive(Clone, Default)]
pub(crate) struct Secrets(Vec<(String, String)>);

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.0.iter().map(|(name, _)| name))
            .finish()
    }
}

impl Secrets {
    pub(crate) fn add(&mut self, name: &str, value: &str) {
        let mut forms = vec![value.to_owned()];
        // Also mask the JSON-escaped form, in case the service echoes the secret in a JSON response.
        let quoted = serde_json::Value::from(value).to_string();
        forms.push(quoted[1..quoted.len() - 1].to_owned());
        forms.dedup();
        self.0
            .extend(forms.into_iter().map(|form| (name.to_owned(), form)));
        // Replace longer values first. If a value contains a shorter one, masking the shorter one first would leave the
        // rest of the longer one visible.
        self.0
            .sort_by_key(|(_, value)| std::cmp::Reverse(value.len()));
    }

    /// Replaces each secret value in the text with `${NAME}`.
    pub(crate) fn hide(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, (name, value)| {
            text.replace(value, &format!("${{{name}}}"))
        })
    }

    /// Returns the beginning of an untrusted text, on one line. Secrets are masked before the text is truncated, so
    /// that no partial secret remains.
    pub(crate) fn excerpt(&self, text: &[u8]) -> String {
        let text = self.hide(&String::from_utf8_lossy(text));
        let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
        match line.char_indices().nth(MAX_EXCERPT_CHARS) {
            Some((end, _)) => format!("{}{ELLIPSIS}", &line[..end]),
            None => line,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Secrets;

    #[test]
    fn secrets_are_masked_in_excerpts_even_when_truncated() {
        let mut secrets = Secrets::default();
        secrets.add("SHORT", "tok");
        secrets.add("LONG", "a\"token\"");
        assert_eq!(
            secrets.excerpt(br#"{"got": "a\"token\"", "or":  tok}"#),
            r#"{"got": "${LONG}", "or": ${SHORT}}"#
        );
        assert!(!format!("{secrets:?}").contains("tok"));
        let cut = secrets.excerpt(format!("{}a\"token\"", "x".repeat(298)).as_bytes());
        assert!(cut.ends_with("x${…"), "{cut}");
    }
}
