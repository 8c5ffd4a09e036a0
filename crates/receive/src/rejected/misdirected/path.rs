//! Splits and redacts the path of a misdirected request. This module does no I/O.
//!
//! An application's old webhook route often contains a token, and a token can look like any word. So only known words
//! are shown to operators.

use hookgate_config::is_near;

/// How many parts of a path are read, and how long one that is shown may be, in bytes and in words.
const MAX_SEGMENTS: usize = 8;
const MAX_SEGMENT_BYTES: usize = 64;
const MAX_SEGMENT_WORDS: usize = 3;
const SEPARATORS: [char; 3] = ['-', '_', '.'];

const COMMON_WORDS: &str = "\
    account accounts admin api app apps backend billing bot call callback callbacks chat checkout ci connect deploy dev email \
    endpoint endpoints event events external functions gateway git handle handler handlers hook hookgate hooks in inbound \
    incoming index ingest integration integrations internal ipn legacy listener live mail mcp message messages new \
    notification notifications notify old order orders path pay payload payment payments php post prod production public push \
    receive receiver route service services shop sms staging status store subscription subscriptions test v0 v1 v2 v3 v4 voice \
    web webhook webhooks wh";

/// The first parts of a path that could be names.
pub(super) fn segments(path: &str) -> Vec<&str> {
    path.split('/')
        .take(MAX_SEGMENTS + 1)
        .filter(|part| (1..=4 * MAX_SEGMENT_BYTES).contains(&part.len()))
        .collect()
}

/// Replaces each segment of the path with `***`, unless it is safe to show.
pub(super) fn redact(
    path: &str,
    sources: &[String],
    provider: &str,
    is_url_key: impl Fn(&str) -> bool,
) -> String {
    let mut names: Vec<&str> = sources.iter().map(String::as_str).collect();
    names.push(provider);

    let mut segments = path.split('/');
    let mut redacted = Vec::new();
    for segment in segments.by_ref().take(MAX_SEGMENTS + 1) {
        let is_safe = segment.is_empty() || (!is_url_key(segment) && is_known(segment, &names));
        redacted.push(if is_safe { segment } else { "***" });
    }

    if segments.next().is_some() {
        redacted.push("***");
    }
    redacted.join("/")
}

/// Whether the segment consists of a few known words, or is one of `names` with a typo.
fn is_known(segment: &str, names: &[&str]) -> bool {
    let is_plain = segment.len() <= MAX_SEGMENT_BYTES
        && segment
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || SEPARATORS.contains(&c));
    if !is_plain {
        return false;
    }

    let segment = segment.to_ascii_lowercase();
    let has_only_known_words = segment.split(SEPARATORS).count() <= MAX_SEGMENT_WORDS
        && segment
            .split(SEPARATORS)
            .all(|word| is_known_word(word, names));
    has_only_known_words || is_near(&segment, names)
}

fn is_known_word(word: &str, names: &[&str]) -> bool {
    let words_in_names = names.iter().flat_map(|name| name.split(SEPARATORS));
    COMMON_WORDS
        .split(' ')
        .chain(words_in_names)
        .any(|known| known == word)
}
