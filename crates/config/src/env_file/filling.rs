//! Gives a blank or missing variable of an env file a value. This module does no I/O.

use super::{Env, add, assignment};

/// Returns the file with `value` in the variable's blank line, or else in a new last line. Every other byte is kept.
/// Returns `None` if the result would not be read as that value.
pub fn filled(file: &[u8], name: &str, value: &str, comment: Option<&str>) -> Option<Vec<u8>> {
    // `docker run --env-file` keeps quotes, so there are none unless they are needed.
    let is_plain = !value.is_empty()
        && value
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_-+/=.".contains(c));
    let mut written = if is_plain {
        value.to_owned()
    } else {
        format!("'{}'", value.replace('\'', r"'\''"))
    };
    written.extend(comment.map(|comment| format!(" # {comment}")));

    let mut start = 0;
    let mut candidates = vec![appended(file, &format!("{name}={written}"))];
    for line in file.split(|byte| matches!(byte, b'\n' | b'\r')) {
        let end = start + line.len();
        if let Some((assigned, old)) = str::from_utf8(line).ok().and_then(assignment)
            && assigned == name
            && value_in(line, name).is_some_and(|value| value.trim().is_empty())
        {
            // In `NAME: value`, the space belongs to the colon.
            let space: &[u8] = if file[..end - old.len()].ends_with(b":") {
                b" "
            } else {
                b""
            };
            candidates.push(
                [
                    &file[..end - old.len()],
                    space,
                    written.as_bytes(),
                    &file[end..],
                ]
                .concat(),
            );
        }
        start = end + 1;
    }
    candidates
        .into_iter()
        .rev()
        .find(|candidate| value_in(candidate, name).as_deref() == Some(value))
}

fn appended(file: &[u8], line: &str) -> Vec<u8> {
    let has = |end: &&str| file.windows(end.len()).any(|bytes| bytes == end.as_bytes());
    let end = ["\r\n", "\n", "\r"].into_iter().find(has).unwrap_or("\n");
    let gap = if matches!(file.last(), None | Some(b'\n' | b'\r')) {
        ""
    } else {
        end
    };
    [file, format!("{gap}{line}{end}").as_bytes()].concat()
}

fn value_in(file: &[u8], name: &str) -> Option<String> {
    let mut env = Env::new();
    add(&mut env, "", file);
    env.remove(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filling_a_variable_leaves_the_rest_of_the_env_file_unchanged() {
        for (before, after) in [
            ("", "S=v\n"),
            ("A=1", "A=1\nS=v\n"),
            ("A=1\r\n", "A=1\r\nS=v\r\n"),
            ("A=1\rS=\rB=2\r", "A=1\rS=v\rB=2\r"),
            (
                "# from the provider\nS=''\nB=2\n",
                "# from the provider\nS=v\nB=2\n",
            ),
            (
                "\u{feff}export S=\"\"\r\nS2=\r\n",
                "\u{feff}export S=v\r\nS2=\r\n",
            ),
            ("S: ''", "S: v"),
            ("S=old\nS=\n", "S=old\nS=v\n"),
            ("#S=\n", "#S=\nS=v\n"),
            ("A='\nS=\n'\n", "A='\nS=\n'\nS=v\n"),
        ] {
            let filled = filled(before.as_bytes(), "S", "v", None).unwrap();
            assert_eq!(String::from_utf8(filled).unwrap(), after, "{before:?}");
        }
    }

    #[test]
    fn filled_value_with_special_characters_round_trips() {
        for value in ["", "a b", "$HOME", "it's", "a\nB=2", "#"] {
            let filled = filled(b"S=\n", "S", value, Some("a comment")).unwrap();
            assert_eq!(value_in(&filled, "S").as_deref(), Some(value));
        }
    }
}
