//! SHA-256 and its HMAC for whole bodies.
//!
//! On a processor without SHA instructions, `sha2` falls back to portable code, while `ring` has vector code:
//! <https://docs.rs/ring/0.17.14/src/ring/digest/sha2/sha2_32.rs.html>. So the feature `ring` selects it. The results
//! are the same.

use std::borrow::Cow;

#[cfg(not(feature = "ring"))]
use sha2::Digest;

/// A hash in progress.
pub(crate) struct Sha256(
    #[cfg(feature = "ring")] ring::digest::Context,
    #[cfg(not(feature = "ring"))] sha2::Sha256,
);

impl Sha256 {
    pub(crate) fn digest(bytes: &[u8]) -> [u8; 32] {
        let mut hash = Self::new();
        hash.update(bytes);
        hash.finish()
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }
}

#[cfg(feature = "ring")]
impl Sha256 {
    pub(crate) fn new() -> Self {
        Self(ring::digest::Context::new(&ring::digest::SHA256))
    }

    pub(crate) fn finish(self) -> [u8; 32] {
        array(self.0.finish().as_ref())
    }
}

#[cfg(not(feature = "ring"))]
impl Sha256 {
    pub(crate) fn new() -> Self {
        Self(sha2::Sha256::new())
    }

    pub(crate) fn finish(self) -> [u8; 32] {
        self.0.finalize().into()
    }
}

/// The HMAC of a message that is long enough to gain from `ring`. `ring` does not wipe a prepared key, so none is kept,
/// and each message costs two more blocks.
#[cfg(feature = "ring")]
pub(crate) fn long_hmac(key: &[u8], message: &[Cow<'_, [u8]>]) -> Option<[u8; 32]> {
    use ring::hmac::{Context, HMAC_SHA256, Key};
    const LONG: usize = 512;

    if message.iter().map(|part| part.len()).sum::<usize>() < LONG {
        return None;
    }
    let mut mac = Context::with_key(&Key::new(HMAC_SHA256, key));
    message.iter().for_each(|part| mac.update(part));
    Some(array(mac.sign().as_ref()))
}

#[cfg(not(feature = "ring"))]
pub(crate) fn long_hmac(_key: &[u8], _message: &[Cow<'_, [u8]>]) -> Option<[u8; 32]> {
    None
}

#[cfg(feature = "ring")]
fn array(hash: &[u8]) -> [u8; 32] {
    let mut array = [0; 32];
    array.copy_from_slice(hash);
    array
}

#[cfg(all(test, feature = "ring"))]
mod tests {
    use hmac::{Hmac, KeyInit, Mac};
    use sha2::Digest;

    use super::*;

    #[test]
    fn both_libraries_agree_around_the_ends_of_blocks_and_for_keys_of_any_length() {
        let bytes: Vec<u8> = (0..700_u32).map(|n| (n % 251) as u8).collect();
        for length in 0..bytes.len() {
            let (message, key) = (&bytes[..length], &bytes[..length % 131]);
            assert_eq!(
                Sha256::digest(message)[..],
                sha2::Sha256::digest(message)[..],
                "{length}"
            );

            let mut mac = Hmac::<sha2::Sha256>::new_from_slice(key).unwrap();
            mac.update(message);
            let expected = (length >= 512).then(|| array(&mac.finalize().into_bytes()));
            let (first, second) = message.split_at(length / 3);
            assert_eq!(
                long_hmac(key, &[first.into(), second.into()]),
                expected,
                "{length}"
            );
        }
    }
}
