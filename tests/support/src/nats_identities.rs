//! Makes what `nsc` makes: NKeys, and the JWTs of an operator, an account and a user.
//! <https://docs.nats.io/running-a-nats-service/nats_admin/security/jwt>

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

/// An Ed25519 key, and the letter that tells its role.
pub struct Identity {
    role: u8,
    seed: [u8; 32],
}

const OPERATOR: Identity = Identity {
    role: b'O',
    seed: [1; 32],
};
const SYSTEM: Identity = Identity {
    role: b'A',
    seed: [2; 32],
};
const ACCOUNT: Identity = Identity {
    role: b'A',
    seed: [3; 32],
};

impl Identity {
    pub fn user() -> Self {
        Self {
            role: b'U',
            seed: [4; 32],
        }
    }

    fn pair(&self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&self.seed).unwrap()
    }

    pub fn public(&self) -> String {
        encoded(
            &[
                &[(self.role - b'A') << 3][..],
                self.pair().public_key().as_ref(),
            ]
            .concat(),
        )
    }

    pub fn seed(&self) -> String {
        let role = self.role - b'A';
        encoded(
            &[
                &[((b'S' - b'A') << 3) | (role >> 2), role << 6][..],
                &self.seed[..],
            ]
            .concat(),
        )
    }

    /// A JWT in which this identity vouches for another.
    fn issue(&self, to: &Self, mut claims: Value) -> String {
        claims["version"] = json!(2);
        let claims = json!({ "jti": "1", "iat": 1_700_000_000, "iss": self.public(), "sub": to.public(), "nats": claims });
        let parts = [json!({ "typ": "JWT", "alg": "ed25519-nkey" }), claims];
        let signed = parts
            .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        format!(
            "{signed}.{}",
            BASE64_URL_SAFE_NO_PAD.encode(self.pair().sign(signed.as_bytes()))
        )
    }
}

/// Base32 of the bytes and their CRC-16/XMODEM.
fn encoded(bytes: &[u8]) -> String {
    let shift = |crc: u16, _| {
        if crc & 0x8000 == 0 {
            crc << 1
        } else {
            (crc << 1) ^ 0x1021
        }
    };
    let crc = bytes.iter().fold(0, |crc, byte| {
        (0..8).fold(crc ^ (u16::from(*byte) << 8), shift)
    });
    let bytes = [bytes, &crc.to_le_bytes()[..]].concat();
    let bits: Vec<u8> = bytes
        .iter()
        .flat_map(|byte| (0..8).rev().map(move |bit| (byte >> bit) & 1))
        .collect();
    let digit = |bits: &[u8]| {
        bits.iter()
            .fold(0, |digit, bit| (digit << 1) | usize::from(*bit))
            << (5 - bits.len())
    };
    bits.chunks(5)
        .map(|bits| char::from(b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"[digit(bits)]))
        .collect()
}

/// The settings of a server that trusts the operator, and knows an account with JetStream.
pub fn operator_mode() -> String {
    let limits = json!({ "subs": -1, "data": -1, "payload": -1, "imports": -1, "exports": -1, "wildcards": true,
                         "conn": -1, "leaf": -1, "mem_storage": -1, "disk_storage": -1, "streams": -1, "consumer": -1 });
    let operator = OPERATOR.issue(&OPERATOR, json!({ "type": "operator" }));
    let system = OPERATOR.issue(&SYSTEM, json!({ "type": "account" }));
    let account = OPERATOR.issue(&ACCOUNT, json!({ "type": "account", "limits": limits }));
    let (system_key, account_key) = (SYSTEM.public(), ACCOUNT.public());
    format!(
        "operator: {operator}\nsystem_account: {system_key}\nresolver: MEMORY\n\
         resolver_preload: {{\n{system_key}: {system}\n{account_key}: {account}\n}}\n"
    )
}

/// The credentials file of the account's user.
pub fn credentials() -> String {
    let user = Identity::user();
    let jwt = ACCOUNT.issue(
        &user,
        json!({ "type": "user", "subs": -1, "data": -1, "payload": -1 }),
    );
    format!(
        "-----BEGIN NATS USER JWT-----\n{jwt}\n------END NATS USER JWT------\n\n\
         -----BEGIN USER NKEY SEED-----\n{}\n------END USER NKEY SEED------\n",
        user.seed()
    )
}
