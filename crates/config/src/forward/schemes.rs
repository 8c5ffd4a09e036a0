//! Builds the error message for a forward whose `to` has an unknown or missing URL scheme, and suggests
//! what the user probably meant.

use super::{Form, Rules};

/// Words for a program on this machine, which is no URL.
const PROGRAMS: [&str; 6] = ["command", "cmd", "exec", "shell", "script", "file"];

/// The error for such a `to`. It quotes the scheme at most, because the rest may hold credentials.
pub(super) fn unknown(prefix: &str, to: &str) -> String {
    if to.starts_with(['"', '\'']) {
        return format!("`{prefix}.to` is in quotes, which would be part of the URL: remove them");
    }
    let with_url = Rules::all().filter(|rules| !matches!(rules.form, Form::Implied(_)));
    let known: Vec<&str> = with_url.flat_map(|rules| rules.schemes).copied().collect();
    let is_scheme = |text: &&str| {
        text.len() < 24
            && text
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "+-_:".contains(c))
    };
    let scheme = to
        .split_once("://")
        .map(|(scheme, _)| scheme)
        .filter(is_scheme)
        .map(str::to_ascii_lowercase);
    let (fault, meant) = match &scheme {
        Some(scheme) => {
            let meant = Rules::all()
                .flat_map(|rules| rules.aliases)
                .find(|(_, aliases)| aliases.contains(&scheme.as_str()));
            (
                format!("has the unknown scheme `{scheme}`"),
                meant.map(|(meant, _)| *meant),
            )
        }
        None => ("is not a URL".to_owned(), by_shape(to)),
    };
    let is_program = scheme
        .as_deref()
        .map_or(to.starts_with("./") || to.ends_with(".sh"), |it| {
            PROGRAMS.contains(&it)
        });
    let advice = match meant.filter(|meant| known.contains(meant)) {
        _ if is_program => {
            "to run a program, write command = [\"./program\"] instead of `to`".to_owned()
        }
        Some(meant) => {
            let rules = Rules::for_scheme(meant);
            format!(
                "for {}, begin it with {meant}://, as in {}",
                rules.name,
                with_scheme(rules.example, meant)
            )
        }
        None => format!("write one such as {}", Rules::DEFAULT.example),
    };
    format!(
        "`{prefix}.to` {fault}: {advice}. The schemes are {}",
        known.join(", ")
    )
}

/// Guesses the scheme of an address that has none.
fn by_shape(to: &str) -> Option<&'static str> {
    if to.starts_with("sqs.") {
        return Some("sqs");
    }
    let (_, port) = to.split([',', '/']).next()?.rsplit_once(':')?;
    let known = Rules::all()
        .flat_map(|rules| rules.ports)
        .find(|(_, known)| *known == port)
        .map(|(scheme, _)| *scheme);
    known.or(port.parse::<u16>().ok().map(|_| "http"))
}

fn with_scheme(example: &str, scheme: &str) -> String {
    format!(
        "{scheme}://{}",
        example.split_once("://").map_or(example, |(_, rest)| rest)
    )
}
