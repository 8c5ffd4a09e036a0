//! Logs in on an open connection, in the ways that the connection string allows.
//! <https://www.postgresql.org/docs/current/protocol-flow.html#PROTOCOL-FLOW-START-UP>
//!
//! Each message after the first has a one-byte tag. The server sends `R` (authentication request), `N` (notice), `D`
//! (data row) and `Z` (ready for query). The client sends `p` (password or SASL response), `Q` (query) and `X`
//! (terminate).

use hookgate_base::scram::{Binding, Hash, Scram};
use hookgate_config::protection::{Preference, Protection};
use hookgate_config::target::{Host, Target};
use md5::{Digest, Md5};
use secrecy::{ExposeSecret, SecretString};

use super::certificate::channel_binding_hash;
use super::failure::Failure;
use super::transport::Channel;
use super::wire::{self, Stream};

/// Version 3.0 of the protocol.
const VERSION: &str = "\0\x03\0\0";

// The server's requests during a login.
const OK: u32 = 0;
const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

const SCRAM: &str = "SCRAM-SHA-256";
const SCRAM_BOUND: &str = "SCRAM-SHA-256-PLUS";

const CHANNEL_BINDING_ERROR: &str = "`channel_binding=require` needs TLS and a SCRAM password with channel binding, which this server \
                       or pooler does not offer: change that, or use `sslmode=verify-full` instead";

/// A session that is ready for a query.
pub(super) struct Session {
    pub(super) stream: Box<dyn Stream>,
    /// The server's messages from the end of the login on, for sqlx.
    pub(super) welcome: Vec<u8>,
    /// If the server accepts writes, the time of its start. That tells it from other servers, even behind one address.
    pub(super) primary: Option<Vec<u8>>,
}

pub(super) async fn log_in(
    target: &Target,
    host: &Host,
    mut channel: Channel,
    startup: &[(String, String)],
) -> Result<Session, Failure> {
    let parameters = startup.iter().fold(String::new(), |all, (name, value)| {
        all + name + "\0" + value + "\0"
    });
    let first = format!("{VERSION}user\0{}\0{parameters}\0", target.user);
    wire::send(
        &mut *channel.stream,
        &wire::length_prefixed(first.as_bytes()),
    )
    .await?;

    authenticate(target, host, &mut channel).await?;
    if target.protection.must_identify && !channel.tls.is_some_and(|tls| tls.has_identified) {
        return Err(Failure::permanent(
            "`sslcertmode=require` needs `sslcert`, and a server that asks for it (`ssl_ca_file`)",
        ));
    }

    let mut session = Session {
        stream: channel.stream,
        welcome: wire::message(b'R', &OK.to_be_bytes()),
        primary: None,
    };
    loop {
        let (tag, body) = wire::receive(&mut *session.stream).await?;
        session.welcome.extend(wire::message(tag, &body));
        if tag == b'Z' {
            break;
        }
    }

    session.primary = primary(&mut *session.stream).await?;
    if target.seeks_primary && session.primary.is_none() {
        wire::send(&mut *session.stream, &wire::message(b'X', &[])).await?;
        return Err(Failure::transient(
            "the server is read-only, and hookgate needs the primary",
        ));
    }
    Ok(session)
}

async fn authenticate(target: &Target, host: &Host, channel: &mut Channel) -> Result<(), Failure> {
    let (asked, data) = request(&mut *channel.stream).await?;
    let mechanisms = wire::strings(&data);
    let method = match asked {
        OK => "none",
        CLEARTEXT => "password",
        MD5 => "md5",
        SASL if mechanisms.iter().any(|name| name.starts_with(SCRAM)) => "scram-sha-256",
        _ => {
            return Err(Failure::permanent(
                "the server asks for GSSAPI, SSPI or OAuth: let this user in by password or certificate in pg_hba.conf",
            ));
        }
    };

    // Check that the connection string allows this method before the password is sent in any form.
    let protection = &target.protection;
    if protection
        .methods
        .as_ref()
        .is_some_and(|allowed| !allowed.contains(&method))
    {
        return Err(Failure::permanent(format!(
            "the server's way to log in is `{method}`, which `require_auth` rules out"
        )));
    }
    if protection.channel_binding == Preference::Require && asked != SASL {
        return Err(Failure::permanent(CHANNEL_BINDING_ERROR));
    }
    if asked == OK {
        return Ok(());
    }

    let password = target
        .password(host)
        .map_err(|why| Failure::permanent(format!("the server asks for a password: {why}")))?;
    if asked == SASL {
        authenticate_scram(protection, channel, &mechanisms, password).await?;
    } else {
        // For MD5, Postgres expects `md5(md5(password + user) + salt)`. The request's data is the salt.
        let md5 =
            |a: &str, b: &[u8]| hex::encode(Md5::new().chain_update(a).chain_update(b).finalize());
        let answer = match asked {
            MD5 => format!(
                "md5{}\0",
                md5(
                    &md5(password.expose_secret(), target.user.as_bytes()),
                    &data
                )
            ),
            _ => format!("{}\0", password.expose_secret()),
        };
        wire::send(
            &mut *channel.stream,
            &wire::message(b'p', answer.as_bytes()),
        )
        .await?;
    }
    expect(&mut *channel.stream, OK).await.map(drop)
}

/// Both sides prove by SCRAM that they know the password.
async fn authenticate_scram(
    protection: &Protection,
    channel: &mut Channel,
    offered: &[String],
    password: SecretString,
) -> Result<(), Failure> {
    let tls = channel
        .tls
        .as_ref()
        .filter(|_| protection.channel_binding != Preference::Disable);
    let binding = match tls.and_then(|tls| channel_binding_hash(&tls.certificate)) {
        Some(hash) if offered.iter().any(|name| name == SCRAM_BOUND) => Binding::EndPoint(hash),
        _ if protection.channel_binding == Preference::Require => {
            return Err(Failure::permanent(CHANNEL_BINDING_ERROR));
        }
        Some(_) => Binding::NotOffered,
        None => Binding::Unable,
    };
    let mechanism = if matches!(binding, Binding::EndPoint(_)) {
        SCRAM_BOUND
    } else {
        SCRAM
    };

    // The SCRAM user name is empty, because Postgres takes the user from the startup message.
    let stream = &mut *channel.stream;
    let scram = Scram::new(Hash::sha256(), binding, "", rand::random());
    let first = scram.first();
    let body = [
        mechanism.as_bytes(),
        b"\0",
        &wire::length(first.len()),
        first.as_bytes(),
    ]
    .concat();
    wire::send(stream, &wire::message(b'p', &body)).await?;

    let challenge = expect(stream, SASL_CONTINUE).await?;
    // Thousands of hashes would hold up other tasks.
    let hashing = tokio::task::spawn_blocking(move || {
        // Postgres takes a password that can't be normalised as it is.
        let password = password.expose_secret();
        scram.answer(
            &stringprep::saslprep(password).unwrap_or(password.into()),
            &challenge,
        )
    });
    let (answer, expected) = hashing
        .await
        .map_err(Failure::permanent)?
        .ok_or_else(unexpected_message)?;
    wire::send(stream, &wire::message(b'p', answer.as_bytes())).await?;
    if !expected.verify(&expect(stream, SASL_FINAL).await?) {
        return Err(Failure::permanent(
            "the server does not know the password, so it is not the right one: check the host",
        ));
    }
    Ok(())
}

/// Reads the server's next authentication request, and returns its code (such as `SASL`) and its data.
async fn request(server: &mut dyn Stream) -> Result<(u32, Vec<u8>), Failure> {
    loop {
        let (tag, body) = wire::receive(server).await?;
        match (tag, body.split_first_chunk()) {
            (b'R', Some((kind, data))) => return Ok((u32::from_be_bytes(*kind), data.to_vec())),
            // Some proxies send a notice while they wake their server.
            (b'N', _) => {}
            _ => return Err(Failure::permanent(wire::NO_POSTGRES)),
        }
    }
}

async fn expect(server: &mut dyn Stream, expected: u32) -> Result<Vec<u8>, Failure> {
    let (kind, data) = request(server).await?;
    if kind == expected {
        Ok(data)
    } else {
        Err(unexpected_message())
    }
}

fn unexpected_message() -> Failure {
    Failure::permanent("the server does not keep to the steps of the login")
}

/// Finds [`Session::primary`]. Asks by a query, because a pooler repeats what some earlier server reported at its login.
async fn primary(server: &mut dyn Stream) -> Result<Option<Vec<u8>>, Failure> {
    let query =
        b"select extract(epoch from pg_postmaster_start_time()) where current_setting('transaction_read_only') = 'off'\0";
    wire::send(server, &wire::message(b'Q', query)).await?;
    let mut started = None;
    loop {
        match wire::receive(server).await? {
            (b'D', row) => started = Some(row),
            (b'Z', _) => return Ok(started),
            _ => {}
        }
    }
}
