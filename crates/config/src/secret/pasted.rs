//! Finds secrets that were pasted with something around them, such as quotes. This module does no I/O.
//!
//! Without this check such a secret would be accepted, and every signature made with it would be wrong. ASCII white
//! space at either end is checked later, once the provider is known. See
//! [`hookgate_providers::Provider::check_secret`].

use crate::encoding::{INVISIBLE, JOINERS};

const QUOTES: [(char, char); 5] = [
    ('"', '"'),
    ('\'', '\''),
    ('`', '`'),
    ('\u{201c}', '\u{201d}'),
    ('\u{2018}', '\u{2019}'),
];

/// Says what is wrong with the secret and what to do. The text never holds a part of the secret. `variable` is the
/// environment variable that the secret came from.
pub fn fault(secret: &str, variable: Option<&str>) -> Option<&'static str> {
    let at_ends = |is: fn(char) -> bool| secret.starts_with(is) || secret.ends_with(is);
    if secret.contains("-----BEGIN ") {
        return None;
    }
    if secret.contains(INVISIBLE) || at_ends(|c| JOINERS.contains(&c)) {
        return Some(
            "holds an invisible character (a byte order mark or a zero-width space), which would be part of the secret: \
             copy the secret again as plain text",
        );
    }
    if at_ends(|c| c.is_whitespace() && !c.is_ascii()) {
        return Some(
            "begins or ends with a no-break space or other white space, which would be part of the secret: remove it",
        );
    }
    let trimmed = secret.trim();
    if QUOTES.iter().any(|(open, close)| {
        trimmed.len() > 1 && trimmed.starts_with(*open) && trimmed.ends_with(*close)
    }) {
        return Some(
            "is in quotes, which would be part of the secret: remove them (`docker --env-file` passes quotes on)",
        );
    }
    if is_assignment(trimmed, variable) {
        return Some(
            "begins with the name of a variable and `=`: keep only the value after the `=`",
        );
    }
    // https://dotenvx.com/encryption
    if trimmed
        .strip_prefix("encrypted:")
        .is_some_and(|ciphertext| ciphertext.len() >= 64)
    {
        return Some(
            "is encrypted, and hookgate does not decrypt it: leave out `--env-file`, and start hookgate through the \
             tool that does, as in `dotenvx run -- hookgate dev`",
        );
    }
    is_reference(trimmed).then_some(
        "is an unexpanded variable reference, such as ${NAME}: put the secret itself there, or have your deployment \
         replace it",
    )
}

/// Whether the secret is a whole assignment, `GITHUB_SECRET=…`, with or without `export`. A value must follow the `=`,
/// so the `=` padding at the end of a base64 secret does not match.
fn is_assignment(secret: &str, variable: Option<&str>) -> bool {
    let line = secret.strip_prefix("export ").unwrap_or(secret);
    let Some((name, value)) = line.split_once('=') else {
        return false;
    };
    let looks_so = name.contains('_') && is_variable(name);
    !value.trim_start_matches('=').is_empty() && (variable == Some(name) || looks_so)
}

/// Whether the secret is a placeholder: `${NAME}`, `$NAME`, `$(command)`, `{{ name }}`, `%NAME%`, `<your secret>`, or
/// 1Password's `op://…`.
fn is_reference(secret: &str) -> bool {
    let between = |open: &str, close: &str| {
        secret
            .strip_prefix(open)
            .and_then(|rest| rest.strip_suffix(close))
            .filter(|inner| !inner.is_empty())
    };
    let plain = |inner: &str| {
        inner
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || " _-.:/'\"".contains(c))
    };
    between("${", "}").is_some()
        || between("$(", ")").is_some()
        || between("{{", "}}").is_some()
        || between("<", ">").is_some_and(plain)
        || between("%", "%").is_some_and(is_variable)
        || secret
            .strip_prefix('$')
            .is_some_and(|name| name.contains('_') && is_variable(name))
        || secret.starts_with("op://")
}

/// Whether a `${name}` or `$NAME` stands anywhere in the text.
pub(crate) fn has_reference(text: &str) -> bool {
    text.split('$')
        .skip(1)
        .any(|after| match after.strip_prefix('{') {
            Some(inside) => {
                inside.starts_with(|c: char| c.is_ascii_alphabetic()) && inside.contains('}')
            }
            None => after
                .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
                .next()
                .is_some_and(is_variable),
        })
}

/// Whether this is written as names of environment variables usually are.
pub(crate) fn is_variable(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
    name.starts_with(|c: char| c.is_ascii_uppercase() || c == '_') && name.chars().all(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_paste_mistakes_in_secrets_are_detected() {
        let table = [
            ("\"hunter2\"", "quotes"),
            ("'hunter2'", "quotes"),
            ("\u{201c}hunter2\u{201d}", "quotes"),
            ("''", "quotes"),
            ("hunter2\u{a0}", "no-break space"),
            ("\u{3000}hunter2", "white space"),
            ("hunter2\u{200b}", "invisible"),
            ("\u{feff}hunter2", "invisible"),
            ("hun\u{ad}ter2", "invisible"),
            ("GITHUB_SECRET=hunter2", "name of a variable"),
            ("export GITHUB_SECRET=hunter2", "name of a variable"),
            ("S=hunter2", "name of a variable"),
            ("${GITHUB_SECRET}", "reference"),
            ("${{ secrets.GITHUB }}", "reference"),
            ("$GITHUB_SECRET", "reference"),
            ("{{ github_secret }}", "reference"),
            ("<your secret>", "reference"),
            ("op://vault/github/secret", "reference"),
            (
                "encrypted:Bhunter2hunter2hunter2hunter2hunter2hunter2hunter2hunter2hunter2hunter2=",
                "dotenvx run",
            ),
        ];
        for (secret, said) in table {
            let found = fault(secret, Some("S")).unwrap_or_default();
            assert!(
                found.contains(said) && !found.contains("hunter2"),
                "{secret}: {found}"
            );
        }
    }

    #[test]
    fn valid_secret_with_unusual_characters_is_not_flagged() {
        for secret in [
            "It's a Secret to Everybody",
            "p4$$w0rd",
            "a\"b",
            "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
            "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=",
            "ABCD==",
            "user:pass=word",
            "encrypted:password",
            "T=x",
            "$ecret",
            "$SECRET",
            "fa\u{200d}mily",
            "<>",
            "\"",
            "-----BEGIN PUBLIC KEY-----\nabc=\n-----END PUBLIC KEY-----",
        ] {
            assert_eq!(fault(secret, Some("S")), None, "{secret}");
        }
    }
}
