//! Validates `url_key`, a secret path segment that makes a source's URL hard to guess.

use super::secret::Secret;

const SHORTEST: usize = 16;
const LONGEST: usize = 128;

/// Checks that the key is URL-safe and long enough to resist guessing. The error message never includes the key.
pub(super) fn check(setting: &str, key: Secret) -> Result<Secret, String> {
    let text = key.expose();
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~');
    if !(SHORTEST..=LONGEST).contains(&text.len()) || !text.bytes().all(plain) {
        return Err(format!(
            "`{setting}` ({}) must be {SHORTEST} to {LONGEST} of A-Z, a-z, 0-9, `-`, `.`, `_` and `~`, since it is \
             part of a URL: `openssl rand -hex 16` makes one",
            key.reference()
        ));
    }
    Ok(key)
}
