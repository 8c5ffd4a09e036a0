//! Masks secrets in what a destination says or prints. An operator who can read that is not necessarily allowed to see
//! the secrets. This module does no I/O.

/// The minimum length of a secret to mask. Shorter secrets would often match unrelated text.
const MIN_SECRET_BYTES: usize = 4;
const MASK: &[u8] = b"***";

/// The secrets to mask. They are sorted longest first, since one secret may be part of another.
pub struct MaskedSecrets(Vec<Vec<u8>>);

impl MaskedSecrets {
    pub fn new(mut secrets: Vec<Vec<u8>>) -> Self {
        secrets.retain(|secret| secret.len() >= MIN_SECRET_BYTES);
        secrets.sort_unstable_by_key(|secret| std::cmp::Reverse(secret.len()));
        Self(secrets)
    }

    /// Replaces each secret with `***`. A partial secret at the end of truncated text is masked too.
    pub fn mask(&self, text: &[u8]) -> Vec<u8> {
        let (mut masked, rest) = self.mask_partial(text);
        masked.extend_from_slice(if rest.len() >= MIN_SECRET_BYTES {
            MASK
        } else {
            rest
        });
        masked
    }

    /// Masks a text that goes on. Also returns its end, unmasked, if a secret may begin there.
    pub fn mask_partial<'t>(&self, text: &'t [u8]) -> (Vec<u8>, &'t [u8]) {
        let mut masked = Vec::with_capacity(text.len());
        let mut is_first_byte = [false; 256];
        self.0
            .iter()
            .for_each(|secret| is_first_byte[usize::from(secret[0])] = true);
        let mut rest = text;
        loop {
            let plain = rest
                .iter()
                .position(|byte| is_first_byte[usize::from(*byte)])
                .unwrap_or(rest.len());
            masked.extend_from_slice(&rest[..plain]);
            rest = &rest[plain..];
            let Some((first, others)) = rest.split_first() else {
                return (masked, rest);
            };
            match self
                .0
                .iter()
                .find(|secret| rest.starts_with(secret) || secret.starts_with(rest))
            {
                Some(secret) if secret.len() > rest.len() => return (masked, rest),
                Some(secret) => {
                    masked.extend_from_slice(MASK);
                    rest = &rest[secret.len()..];
                }
                None => {
                    masked.push(*first);
                    rest = others;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_masked_wherever_the_text_is_split() {
        let secrets = MaskedSecrets::new(vec![
            b"ssecret".to_vec(),
            b"ssecret-too".to_vec(),
            b"a".to_vec(),
        ]);
        let text = b"a sssecret, ssecret-too and ss";
        for cut in 0..text.len() {
            let (mut masked, rest) = secrets.mask_partial(&text[..cut]);
            masked.extend(secrets.mask(&[rest, &text[cut..]].concat()));
            assert_eq!(masked, b"a s***, *** and ss", "{cut}");
        }
    }
}
