//! The client's side of SCRAM, for Postgres and Kafka, with the channel binding that sqlx lacks. This module does no I/O.
//! <https://www.rfc-editor.org/rfc/rfc5802#section-3>, <https://www.postgresql.org/docs/current/sasl-authentication.html>
//!
//! The crate `postgres-protocol` has one too, but refuses servers whose `scram_iterations` is above 100,000.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac, pbkdf2};

/// Hashing can't be interrupted, so a server must not ask for minutes of it. Postgres' default is 4,096.
const MAX_ITERATIONS: u32 = 10_000_000;

pub enum Binding {
    /// The client can't bind the login to the connection.
    Unable,
    /// It could, but the server does not offer it. This lets the server notice if somebody removed its offer.
    NotOffered,
    /// It binds the login to the hash of the server's certificate.
    EndPoint(Vec<u8>),
}

/// The hash function that a mechanism is named after.
#[derive(Clone, Copy)]
pub struct Hash(hmac::Algorithm, pbkdf2::Algorithm);

impl Hash {
    pub fn sha256() -> Self {
        Self(hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256)
    }

    pub fn sha512() -> Self {
        Self(hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512)
    }
}

pub struct Scram {
    hash: Hash,
    binding: Binding,
    user: String,
    nonce: String,
}

/// What the server must sign to prove that it knows the password too.
pub struct Expected {
    key: hmac::Key,
    exchange: String,
}

impl Scram {
    pub fn new(hash: Hash, binding: Binding, user: &str, random: [u8; 18]) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        Self {
            hash,
            binding,
            user,
            nonce: STANDARD.encode(random),
        }
    }

    /// The header of the first message, and the data of the binding.
    fn terms(&self) -> (&'static str, &[u8]) {
        match &self.binding {
            Binding::Unable => ("n,,", &[]),
            Binding::NotOffered => ("y,,", &[]),
            Binding::EndPoint(hash) => ("p=tls-server-end-point,,", hash),
        }
    }

    fn introduction(&self) -> String {
        format!("n={},r={}", self.user, self.nonce)
    }

    /// The client's first message.
    pub fn first(&self) -> String {
        let (header, _) = self.terms();
        format!("{header}{}", self.introduction())
    }

    /// The client's last message. `None` if the server's challenge is not valid. Servers differ in whether they
    /// normalise passwords, so that is left to the caller.
    pub fn answer(&self, password: &str, challenge: &[u8]) -> Option<(String, Expected)> {
        let challenge = str::from_utf8(challenge).ok()?;
        let mut parts = challenge.split(',');
        let mut part = |name| parts.next()?.strip_prefix(name);
        let nonce = part("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let salt = STANDARD.decode(part("s=")?).ok()?;
        let iterations = part("i=")?
            .parse::<NonZeroU32>()
            .ok()
            .filter(|count| count.get() <= MAX_ITERATIONS)?;
        let Hash(signing, stretching) = self.hash;
        let mut salted = vec![0; signing.digest_algorithm().output_len()];
        pbkdf2::derive(
            stretching,
            iterations,
            &salt,
            password.as_bytes(),
            &mut salted,
        );

        let key = |bytes: &[u8]| hmac::Key::new(signing, bytes);
        let (header, data) = self.terms();
        let answer = format!(
            "c={},r={nonce}",
            STANDARD.encode([header.as_bytes(), data].concat())
        );
        let exchange = format!("{},{challenge},{answer}", self.introduction());
        let client_key = hmac::sign(&key(&salted), b"Client Key");
        let stored_key = digest::digest(signing.digest_algorithm(), client_key.as_ref());
        let signature = hmac::sign(&key(stored_key.as_ref()), exchange.as_bytes());
        let proof: Vec<u8> = client_key
            .as_ref()
            .iter()
            .zip(signature.as_ref())
            .map(|(a, b)| a ^ b)
            .collect();
        let server_key = key(hmac::sign(&key(&salted), b"Server Key").as_ref());
        Some((
            format!("{answer},p={}", STANDARD.encode(proof)),
            Expected {
                key: server_key,
                exchange,
            },
        ))
    }
}

impl Expected {
    pub fn verify(&self, last: &[u8]) -> bool {
        let signature = last
            .strip_prefix(b"v=")
            .and_then(|signature| STANDARD.decode(signature).ok());
        signature.is_some_and(|signature| {
            hmac::verify(&self.key, self.exchange.as_bytes(), &signature).is_ok()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// <https://www.rfc-editor.org/rfc/rfc7677#section-3>
    #[test]
    fn rfc_7677_example_passes_and_an_invalid_server_message_is_rejected() {
        let scram = Scram {
            nonce: "rOprNGfwEbeRWgbNEkqO".into(),
            ..Scram::new(Hash::sha256(), Binding::Unable, "user", [0; 18])
        };
        let challenge = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let (answer, expected) = scram.answer("pencil", challenge.as_bytes()).unwrap();
        assert!(
            answer.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="),
            "{answer}"
        );
        assert!(expected.verify(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="));
        assert!(
            !expected.verify(b"v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=")
                && !expected.verify(b"v=")
        );
        for wrong in [
            challenge.replace("rOpr", "else"),
            challenge.replace("4096", "0"),
            format!("{challenge}00000"),
        ] {
            assert!(
                scram.answer("pencil", wrong.as_bytes()).is_none(),
                "{wrong}"
            );
        }
    }
}
