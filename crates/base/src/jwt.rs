//! The key that signs JSON Web Tokens with RS256: <https://www.rfc-editor.org/rfc/rfc7518#section-3.3>. The tokens
//! themselves are read, verified and written by `hookgate-providers`. This module does no I/O.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use serde_json::{Value, json};

pub use hookgate_providers::scheme::jwt::token::{Token, Unverified};

#[derive(Debug, Clone, Copy, thiserror::Error)]
pub enum KeyError {
    #[error("`private_key` has a passphrase: remove it with `openssl rsa -in KEY -out PLAIN`")]
    Encrypted,
    #[error(
        "`private_key` is not an RSA private key in PEM: use the whole .pem file, as it was downloaded"
    )]
    NotRsa,
}

pub struct Key(RsaKeyPair);

impl Key {
    /// Reads PKCS#1 and PKCS#8. In an environment variable, the line breaks are often spaces or `\n`, or all is in
    /// base64.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let pem = decoded(text)
            .and_then(|pem| String::from_utf8(pem).ok())
            .unwrap_or_else(|| text.to_owned());
        if pem.contains("ENCRYPTED") {
            return Err(KeyError::Encrypted);
        }
        let body = pem
            .split("-----")
            .skip_while(|part| !part.ends_with("PRIVATE KEY"))
            .nth(1);
        let der = body.and_then(decoded).ok_or(KeyError::NotRsa)?;
        RsaKeyPair::from_der(&der)
            .or_else(|_| RsaKeyPair::from_pkcs8(&der))
            .map(Self)
            .map_err(|_| KeyError::NotRsa)
    }

    pub fn sign(&self, claims: &Value) -> Result<String, KeyError> {
        Token::write(&json!({ "alg": "RS256", "typ": "JWT" }), claims, |signed| {
            let mut signature = vec![0; self.0.public().modulus_len()];
            self.0
                .sign(
                    &RSA_PKCS1_SHA256,
                    &SystemRandom::new(),
                    signed,
                    &mut signature,
                )
                .map_err(|_| KeyError::NotRsa)?;
            Ok(signature)
        })
    }
}

fn decoded(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD
        .decode(
            text.replace("\\n", "")
                .replace("\\r", "")
                .split_whitespace()
                .collect::<String>(),
        )
        .ok()
}
