//! Reduces an HTML page to the text that a person would read. This module does no I/O.

use hookgate_base::judge::is_web_page;
use hookgate_base::readable;
use html5gum::{DefaultEmitter, Token, Tokenizer};

/// Elements whose content is not the page's text.
const HIDDEN_ELEMENTS: [&str; 6] = ["title", "style", "script", "noscript", "template", "svg"];
/// Elements that may stand inside a word.
const INLINE: [&str; 7] = ["a", "b", "code", "em", "i", "span", "strong"];

/// Whether a body is a page, or a part of one.
pub(super) fn is_markup(body: &[u8]) -> bool {
    is_web_page(body)
        || ["<pre", "<div", "<p>"]
            .iter()
            .any(|tag| body.trim_ascii_start().starts_with(tag.as_bytes()))
}

/// The page's text on one line, after its title unless the text repeats that. The page may be cut off anywhere.
pub(super) fn text(page: &[u8]) -> String {
    let page = readable(page);
    let mut emitter = DefaultEmitter::default();
    emitter.naively_switch_states(true);
    let (mut title, mut body, mut data) = (Vec::new(), Vec::new(), Vec::new());
    let mut inside = None;
    for token in Tokenizer::new_with_emitter(&*page, emitter).flatten() {
        let (name, opens) = match token {
            Token::StartTag(tag) => (tag.name, !tag.self_closing),
            Token::EndTag(tag) => (tag.name, false),
            Token::String(text) => {
                match inside {
                    None => body.extend_from_slice(&text.value),
                    Some("title") => title.extend_from_slice(&text.value),
                    // A page that scripts would draw, such as that of Next.js, has its error as JSON.
                    Some("script") if text.value.starts_with(b"{\"") => {
                        data.extend_from_slice(&text.value)
                    }
                    Some(_) => {}
                }
                continue;
            }
            _ => continue,
        };
        let name = String::from_utf8_lossy(&name);
        inside = match inside {
            None => HIDDEN_ELEMENTS
                .into_iter()
                .find(|unseen| opens && *unseen == name),
            Some(open) => (opens || open != name).then_some(open),
        };
        if !INLINE.contains(&&*name) {
            body.push(b' ');
        }
    }
    let [title, body, data] = [title, body, data].map(|text| {
        String::from_utf8_lossy(&text)
            .trim_start_matches('\u{feff}')
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    });
    let body = if body.is_empty() { data } else { body };
    let text = match (title.as_str(), body.as_str()) {
        ("", "") => "(a web page without text)".to_owned(),
        (_, "") => title,
        _ if body.contains(&title) => body,
        _ => format!("{title}: {body}"),
    };
    // Nobody must take the text for a page again.
    if is_markup(text.as_bytes()) {
        format!("\"{text}\"")
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::text;

    #[test]
    fn html_page_is_reduced_to_its_readable_text() {
        for (page, expected) in [
            (
                "<!DOCTYPE html><title>Error</title><pre>TypeError: &#39;&lt;b&gt;&#39;<br> &nbsp; &nbsp;at app.js:3</pre>",
                "TypeError: '<b>' at app.js:3",
            ),
            (
                "<html><title>Oops</title><style>a>b{}</style><script>'<p>x'</script><!-- y --><h1>No</h1>",
                "Oops: No",
            ),
            ("<br />\n<b>Fatal error</b>: 1 < 2", "Fatal error: 1 < 2"),
            (
                "<html><svg><title>Logo</title></svg><svg/><td>a</td><td>b",
                "a b",
            ),
            ("<html><title>Down</title><style>cut {", "Down"),
            (
                r#"<html><script>{"err":"TypeError"}</script>"#,
                r#"{"err":"TypeError"}"#,
            ),
            ("<html>&lt;html&gt;", r#""<html>""#),
            ("<html><div id='root'></div>", "(a web page without text)"),
        ] {
            assert_eq!(text(page.as_bytes()), expected);
        }
        assert_eq!(text(b"<p>ung\xfcltig &euro;"), "ungültig €");
    }
}
