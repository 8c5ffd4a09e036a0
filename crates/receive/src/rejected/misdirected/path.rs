//! Reads a stray's path, and writes it without anything that may be a secret. This module does no I/O.
//!
//! A former route often has a token in it, and a token can look like any word. So only words that are known are shown.

use hookgate_config::is_near;

/// How many parts of a path are read, and how long one that is shown may be, in bytes and in words.
const PARTS: usize = 8;
const LONGEST: usize = 64;
const WORDS: usize = 3;

const USUAL: &str = "\
    account accounts admin api app apps backend billing bot call callback callbacks chat checkout ci connect deploy dev email \
    endpoint endpoints event events external functions gateway git handle handler handlers hook hookgate hooks in inbound \
    incoming index ingest integration integrations internal ipn legacy listener live mail mcp message messages new \
    notification notifications notify old order orders path pay payload payment payments php post prod production public push \
    receive receiver route service services shop sms staging status store subscription subscriptions test v0 v1 v2 v3 v4 voice \
    web webhook webhooks wh";

/// The first parts of a path that could be names.
pub(super) fn words(path: &str) -> Vec<&str> {
    path.split('/')
        .take(PARTS + 1)
        .filter(|part| (1..=4 * LONGEST).contains(&part.len()))
        .collect()
}

/// The path with `***` for each part that is not made of usual words, the provider's name and the names in `sources`. A
/// slip in one of those names is shown too.
pub(super) fn shown(
    path: &str,
    sources: &[String],
    provider: &str,
    is_key: impl Fn(&str) -> bool,
) -> String {
    const BETWEEN: [char; 3] = ['-', '_', '.'];
    let names: Vec<&str> = sources
        .iter()
        .map(String::as_str)
        .chain([provider])
        .collect();
    let is_word = |word: &str| {
        USUAL
            .split(' ')
            .chain(names.iter().flat_map(|name| name.split(BETWEEN)))
            .any(|known| known == word)
    };
    let is_harmless = |part: &str| {
        let is_plain = part.len() <= LONGEST
            && part
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || BETWEEN.contains(&c));
        is_plain && !is_key(part) && {
            let part = part.to_ascii_lowercase();
            part.split(BETWEEN).count() <= WORDS && part.split(BETWEEN).all(is_word)
                || is_near(&part, &names)
        }
    };
    let mut parts = path.split('/');
    let first = parts.by_ref().take(PARTS + 1).map(|part| {
        if part.is_empty() || is_harmless(part) {
            part
        } else {
            "***"
        }
    });
    let first = first.collect::<Vec<_>>().join("/");
    if parts.next().is_some() {
        first + "/***"
    } else {
        first
    }
}
