//! Logs in to a broker with SASL. <https://kafka.apache.org/protocol#sasl_handshake>

use bytes::Bytes;
use hookgate_base::scram::{Binding, Hash, Scram};
use hookgate_config::{ForwardSettings, Login, Sasl};
use tokio::time::Instant;

use super::connection::{Connection, RequestError};
use super::protocol::{Code, SaslAuthenticate, SaslHandshake};
use crate::http::Credentials;

/// The part of a login's lifetime for which its connection is used.
const SESSION_LIFETIME_FRACTION: f64 = 0.8;

/// Errors never quote the broker's own words, which could repeat what it was sent.
pub(super) async fn log_in(
    connection: &mut Connection,
    forward: &ForwardSettings,
    credentials: &Credentials,
) -> Result<(), String> {
    let (mechanism, hash) = match forward.sasl {
        None => return Ok(()),
        Some(Sasl::Plain) => ("PLAIN", None),
        Some(Sasl::ScramSha256) => ("SCRAM-SHA-256", Some(Hash::sha256())),
        Some(Sasl::ScramSha512) => ("SCRAM-SHA-512", Some(Hash::sha512())),
        // <https://docs.aws.amazon.com/msk/latest/developerguide/configure-clients-for-iam-access-control.html>
        Some(Sasl::OAuthBearer | Sasl::MskIam) => ("OAUTHBEARER", None),
    };
    choose(connection, mechanism).await?;
    let token = match forward.login() {
        Some(Login::Password { user, password }) => {
            return log_in_with_password(connection, mechanism, hash, &user, password).await;
        }
        Some(Login::Token(token)) => token,
        None => credentials
            .token(
                forward
                    .connection
                    .connect_timeout
                    .mul_f64(SESSION_LIFETIME_FRACTION),
            )
            .await?
            .ok_or("`auth` is missing")?,
    };

    // <https://www.rfc-editor.org/rfc/rfc7628#section-3.1>. A reply that is not empty is a refusal.
    let extensions = forward
        .sasl_extensions
        .iter()
        .flat_map(|all| &all.0)
        .flat_map(|(name, value)| [name, "=", value, "\x01"]);
    let message = format!(
        "n,,\x01auth=Bearer {token}\x01{}\x01",
        extensions.collect::<String>()
    );
    if sasl_step(connection, &message)
        .await?
        .is_none_or(|reply| !reply.is_empty())
    {
        return Err(format!(
            "it refused the token: {}",
            credentials.token_refused(&token)
        ));
    }
    credentials.accepted();
    Ok(())
}

/// Logs in with a password.
async fn log_in_with_password(
    connection: &mut Connection,
    mechanism: &str,
    hash: Option<Hash>,
    user: &str,
    password: String,
) -> Result<(), String> {
    let wrong = || {
        format!(
            "authentication failed, as the user or the password is wrong for {mechanism}: check `auth` and `sasl`"
        )
    };
    let Some(hash) = hash else {
        // <https://www.rfc-editor.org/rfc/rfc4616#section-2>
        return sasl_step(connection, &format!("\0{user}\0{password}"))
            .await?
            .map(drop)
            .ok_or_else(wrong);
    };

    let scram = Scram::new(hash, Binding::Unable, user, rand::random());
    let challenge = sasl_step(connection, &scram.first())
        .await?
        .ok_or_else(wrong)?;

    // Kafka does not normalise passwords: see `ScramFormatter` in its source.
    // Thousands of hashes would hold up other tasks.
    let hashed = tokio::task::spawn_blocking(move || scram.answer(&password, &challenge)).await;
    let (answer, expected) = hashed
        .ok()
        .flatten()
        .ok_or("its SCRAM challenge is malformed")?;
    if expected.verify(&sasl_step(connection, &answer).await?.ok_or_else(wrong)?) {
        Ok(())
    } else {
        Err(
            "it does not know the password, so it is not the right broker: check the host"
                .to_owned(),
        )
    }
}

async fn choose(connection: &mut Connection, mechanism: &'static str) -> Result<(), String> {
    const NO_LOGIN: &str =
        "it takes no login on this port: use its SASL port, or remove `sasl` and `auth`";
    if !connection.takes::<SaslHandshake>() {
        return Err(NO_LOGIN.to_owned());
    }
    match connection
        .call(&SaslHandshake(mechanism))
        .await
        .map_err(RequestError::why)?
    {
        (None, _) => Ok(()),
        (Some(Code::UnsupportedSaslMechanism), offered) => Err(format!(
            "it does not offer {mechanism}, but {}: change `sasl`",
            offered.join(", ").escape_debug()
        )),
        (Some(Code::IllegalSaslState), _) => Err(NO_LOGIN.to_owned()),
        (Some(error), _) => Err(format!(
            "it refused {mechanism} with Kafka's error {error}: see its log"
        )),
    }
}

/// Sends one message of the mechanism, and returns the broker's reply unless that is an error.
async fn sasl_step(connection: &mut Connection, message: &str) -> Result<Option<Bytes>, String> {
    let began = Instant::now();
    let asked = connection.call(&SaslAuthenticate(message)).await;
    let answer =
        asked.map_err(|lost| format!("the login failed, because {}: check `auth`", lost.why()))?;
    let Some(answer) = answer else {
        return Ok(None);
    };
    connection.expires = answer
        .lifetime
        .and_then(|lifetime| began.checked_add(lifetime.mul_f64(SESSION_LIFETIME_FRACTION)));
    Ok(Some(answer.reply))
}
