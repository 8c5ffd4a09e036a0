//! Logs in to a broker with SASL. <https://kafka.apache.org/protocol#sasl_handshake>

use hookgate_base::scram::{Binding, Hash, Scram};
use hookgate_config::Sasl;
use tokio::time::Instant;

use super::connection::{Connection, Lost};
use super::protocol::{SaslAuthenticate, SaslHandshake, code};

/// The part of a login's lifetime for which its connection is used.
const PART: f64 = 0.8;

/// Errors never quote the broker's own words, which could repeat what it was sent.
pub(super) async fn log_in(connection: &mut Connection, sasl: Sasl, user: &str, password: &str) -> Result<(), String> {
    let (mechanism, hash) = match sasl {
        Sasl::Plain => ("PLAIN", None),
        Sasl::ScramSha256 => ("SCRAM-SHA-256", Some(Hash::sha256())),
        Sasl::ScramSha512 => ("SCRAM-SHA-512", Some(Hash::sha512())),
    };
    choose(connection, mechanism).await?;
    let Some(hash) = hash else {
        // <https://www.rfc-editor.org/rfc/rfc4616#section-2>
        return say(connection, mechanism, &format!("\0{user}\0{password}")).await.map(drop);
    };
    let scram = Scram::new(hash, Binding::Unable, user, rand::random());
    let challenge = say(connection, mechanism, &scram.first()).await?;
    // Kafka does not normalise passwords: see `ScramFormatter` in its source.
    let password = password.to_owned();
    // Thousands of hashes would hold up other tasks.
    let hashed = tokio::task::spawn_blocking(move || scram.answer(&password, &challenge)).await;
    let (answer, expected) = hashed.ok().flatten().ok_or("its SCRAM challenge is malformed")?;
    if expected.is_met_by(&say(connection, mechanism, &answer).await?) {
        Ok(())
    } else {
        Err("it does not know the password, so it is not the right broker: check the host".to_owned())
    }
}

async fn choose(connection: &mut Connection, mechanism: &'static str) -> Result<(), String> {
    const NO_LOGIN: &str = "it takes no login on this port: use its SASL port, or remove `sasl` and `auth`";
    if !connection.takes::<SaslHandshake>() {
        return Err(NO_LOGIN.to_owned());
    }
    match connection.ask(&SaslHandshake(mechanism)).await.map_err(Lost::why)? {
        (code::NONE, _) => Ok(()),
        (code::UNSUPPORTED_SASL_MECHANISM, offered) => {
            Err(format!("it does not offer {mechanism}, but {}: change `sasl`", offered.join(", ").escape_debug()))
        }
        (code::ILLEGAL_SASL_STATE, _) => Err(NO_LOGIN.to_owned()),
        (error, _) => Err(format!("it refused {mechanism} with Kafka's error {error}: see its log")),
    }
}

/// Sends one message of the mechanism, and returns the broker's reply.
async fn say(connection: &mut Connection, mechanism: &str, message: &str) -> Result<Vec<u8>, String> {
    let began = Instant::now();
    let asked = connection.ask(&SaslAuthenticate(message)).await;
    let answer = asked.map_err(|lost| format!("the login failed, because {}: check `auth`", lost.why()))?;
    if answer.error != code::NONE {
        return Err(format!(
            "authentication failed, as the user or the password is wrong for {mechanism}: check `auth` and `sasl`"
        ));
    }
    connection.expires = answer.lifetime.and_then(|lifetime| began.checked_add(lifetime.mul_f64(PART)));
    Ok(answer.reply)
}
