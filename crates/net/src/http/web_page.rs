//! Reduces an HTML page to the text that a person would read. This module does no I/O.

use html5gum::{DefaultEmitter, Token, Tokenizer};

/// Elements whose content is not the page's text.
const UNSEEN: [&str; 6] = ["title", "style", "script", "noscript", "template", "svg"];
/// Elements that may stand inside a word.
const INLINE: [&str; 7] = ["a", "b", "code", "em", "i", "span", "strong"];

/// The page's text on one line, after its title unless the text repeats that. The page may be cut off anywhere.
pub(super) fn text(page: &[u8]) -> String {
    let mut emitter = DefaultEmitter::default();
    emitter.naively_switch_states(true);
    let (mut title, mut body) = (Vec::new(), Vec::new());
    let mut inside = None;
    for token in Tokenizer::new_with_emitter(page, emitter).flatten() {
        let (name, opens) = match token {
            Token::StartTag(tag) => (tag.name, !tag.self_closing),
            Token::EndTag(tag) => (tag.name, false),
            Token::String(text) => {
                match inside {
                    None => body.extend_from_slice(&text.value),
                    Some("title") => title.extend_from_slice(&text.value),
                    Some(_) => {}
                }
                continue;
            }
            _ => continue,
        };
        let name = String::from_utf8_lossy(&name);
        inside = match inside {
            None => UNSEEN.into_iter().find(|unseen| opens && *unseen == name),
            Some(open) => (opens || open != name).then_some(open),
        };
        if !INLINE.contains(&&*name) {
            body.push(b' ');
        }
    }
    let [title, body] = [title, body].map(|text| {
        String::from_utf8_lossy(&text).trim_start_matches('\u{feff}').split_whitespace().collect::<Vec<_>>().join(" ")
    });
    match (title.as_str(), body.as_str()) {
        ("", "") => "(a web page without text)".to_owned(),
        (_, "") => title,
        _ if body.contains(&title) => body,
        _ => format!("{title}: {body}"),
    }
}

#[cfg(test)]
mod tests {
    use super::text;

    #[test]
    fn a_page_is_what_a_person_reads() {
        for (page, expected) in [
            (
                "<!DOCTYPE html><title>Error</title><pre>TypeError: &#39;&lt;b&gt;&#39;<br> &nbsp; &nbsp;at app.js:3</pre>",
                "TypeError: '<b>' at app.js:3",
            ),
            ("<html><title>Oops</title><style>a>b{}</style><script>'<p>x'</script><!-- y --><h1>No</h1>", "Oops: No"),
            ("<br />\n<b>Fatal error</b>: 1 < 2", "Fatal error: 1 < 2"),
            ("<html><svg><title>Logo</title></svg><svg/><td>a</td><td>b", "a b"),
            ("<html><title>Down</title><style>cut {", "Down"),
            ("<html><div id='root'></div>", "(a web page without text)"),
        ] {
            assert_eq!(text(page.as_bytes()), expected);
        }
    }
}
