//! Builds error messages, with advice, for forwarded requests that got no response. This module does no I/O.
//!
//! All these errors are retryable, because DNS, server and certificate problems may be temporary.

use std::error::Error;
use std::io;

use hookgate_base::outbound::Unexpected;
use http::Extensions;
use hyper_util::client::legacy;
use reqwest::Url;
use rustls::CertificateError;

use super::echoed_secrets::MaskedSecrets;
use super::endpoint::{Endpoint, Wording};
use super::response::Excerpt;
use super::wire::ResponsePrefix;
use crate::cause;

type DynError = dyn Error + 'static;

/// Builds the error message for an attempt's record. With `secrets`, it ends with a quote of what the destination sent,
/// in which they are masked. Without them, it quotes nothing.
pub(super) fn attempt_error(
    error: &legacy::Error,
    endpoint: &Endpoint,
    secrets: Option<&MaskedSecrets>,
) -> String {
    let host = format!(
        "{}{}",
        host_and_port(&endpoint.url),
        through(endpoint.client.proxy.as_ref())
    );
    let chain: Vec<&DynError> =
        std::iter::successors(error.source(), |error: &&DynError| (*error).source()).collect();
    if let Some(unexpected) = chain
        .iter()
        .find_map(|error| error.downcast_ref::<Unexpected>())
    {
        return format!("{host} was not called, since its name {unexpected}");
    }
    let heard = received_bytes(error);
    let mut told = advice(error, &chain, &host, &heard, endpoint);
    // The last error of the chain is the cause. The errors around it only say things like "error sending request".
    if let Some(cause) = chain.last() {
        told.push_str(&format!(" ({cause})"));
    }
    if let Some(secrets) = secrets
        && !heard.is_empty()
    {
        let mut excerpt = Excerpt::default();
        let _ = excerpt.take(&heard);
        excerpt.end();
        told.push_str(&format!(". It sent: {}", excerpt.without(secrets).text()));
    }
    told
}

/// The path and the query are omitted, because they may contain tokens.
fn host_and_port(url: &Url) -> String {
    match (url.host_str(), url.port_or_known_default()) {
        (Some(host), Some(port)) => format!("{host}:{port}"),
        (host, _) => host.unwrap_or("nobody").to_owned(),
    }
}

/// What a message adds if a proxy is in use.
pub(super) fn through(proxy: Option<&Url>) -> String {
    proxy
        .map(|proxy| format!(" (through the proxy {})", host_and_port(proxy)))
        .unwrap_or_default()
}

/// The first bytes that the destination sent instead of a complete answer.
fn received_bytes(error: &legacy::Error) -> Vec<u8> {
    let mut extensions = Extensions::new();
    if let Some(connected) = error.connect_info() {
        connected.get_extras(&mut extensions);
    }
    let heard = extensions
        .get::<ResponsePrefix>()
        .map(ResponsePrefix::bytes)
        .unwrap_or_default();
    // Omit HTTP/2 frames from the excerpt: they are binary, and may belong to other requests.
    let is_http1 = error
        .source()
        .and_then(|error| error.downcast_ref::<hyper::Error>())
        .is_some_and(hyper::Error::is_parse);
    if is_http2(&heard) && !is_http1 {
        Vec::new()
    } else {
        heard
    }
}

/// Whether the bytes begin with a SETTINGS frame on stream 0, which every HTTP/2 server sends first.
fn is_http2(heard: &[u8]) -> bool {
    matches!(heard, [0, 0, _, 4, _, 0, 0, 0, 0, ..])
}

/// Returns a configuration hint if the destination's first bytes look like TLS or HTTP/2. Otherwise returns an empty
/// string.
fn other_protocol(heard: &[u8], Wording { url, secure, .. }: &Wording) -> String {
    match heard {
        // A TLS alert (0x15) or handshake (0x16) record, followed by the major version 3.
        [0x15 | 0x16, 3, ..] => {
            format!("; the destination uses TLS: `{url}` may have to begin with {secure}")
        }
        _ if is_http2(heard) => {
            "; the destination uses HTTP/2: set `http2 = \"prior-knowledge\"`".to_owned()
        }
        _ => String::new(),
    }
}

/// Says what went wrong with `host`, and what to check.
fn advice(
    error: &legacy::Error,
    chain: &[&DynError],
    host: &str,
    heard: &[u8],
    endpoint: &Endpoint,
) -> String {
    let Wording {
        url,
        plain,
        tls: option,
        ..
    } = endpoint.wording;
    let tls = cause::<rustls::Error>(error);
    let is_io = |kind| {
        chain.iter().any(|error| {
            error
                .downcast_ref::<io::Error>()
                .is_some_and(|io| io.kind() == kind)
        })
    };
    // Only the text can be checked of a TLS error that the `h2` crate has converted, and of the errors of hyper-util's
    // connector, whose types are not exported.
    let says = |text| chain.iter().any(|error| error.to_string().contains(text));
    if let Some(remedy) = crate::certificate::remedy(error, option) {
        let is_unknown = matches!(
            tls,
            Some(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer
            ))
        );
        format!(
            "the certificate of {host} {remedy}{}",
            if is_unknown {
                endpoint.wording.public_authority
            } else {
                ""
            }
        )
    } else if says("received fatal alert: CertificateRequired") {
        format!(
            "{host} requires a client certificate: set `{option}.client_cert` and `{option}.client_key`"
        )
    } else if matches!(tls, Some(rustls::Error::InvalidMessage(_))) {
        format!(
            "TLS with {host} failed: if that port has no TLS, `{url}` has to begin with {plain}"
        )
    } else if tls.is_some() {
        format!("TLS with {host} failed")
    } else if !error.is_connect() {
        unanswered(chain, host, heard, endpoint)
    } else if is_io(io::ErrorKind::TimedOut) {
        format!(
            "{host} could not be reached within `connect_timeout`: is it up, and does the firewall allow the connection?"
        )
    } else if says("dns error") {
        format!(
            "the name of {host} could not be resolved: is `{url}` right, and does DNS answer here?"
        )
    } else if is_io(io::ErrorKind::ConnectionRefused) && endpoint.client.proxy.is_some() {
        format!(
            "{host} could not be reached: is the proxy running, and is the port in `proxy` right?"
        )
    } else if is_io(io::ErrorKind::ConnectionRefused) {
        format!(
            "nothing is listening at {host}: is the destination running, and is the port in `{url}` right?"
        )
    } else {
        format!("{host} could not be reached")
    }
}

/// Says why no answer could be read from a connection that was made.
fn unanswered(chain: &[&DynError], host: &str, heard: &[u8], endpoint: &Endpoint) -> String {
    let Wording { tls, doubt, .. } = endpoint.wording;
    match chain
        .iter()
        .find_map(|error| error.downcast_ref::<hyper::Error>())
    {
        Some(error) if error.is_parse_too_large() => {
            format!(
                "{host} answered with a head of more than 400 kB or 100 headers, which is not read{doubt}"
            )
        }
        Some(error) if error.is_parse() => {
            format!(
                "{host} did not answer in valid HTTP{doubt}{}",
                other_protocol(heard, endpoint.wording)
            )
        }
        _ if chain
            .iter()
            .any(|error| error.to_string().contains(crate::socket::ABANDONED)) =>
        {
            format!(
                "hookgate reset the connection to {host}, because another request was stuck on it{doubt}"
            )
        }
        _ if !heard.is_empty() => {
            format!("the connection to {host} broke before its answer was complete{doubt}")
        }
        _ => {
            let why = format!("the connection to {host} broke before an answer came{doubt}");
            // In TLS 1.3, the client finishes the handshake before the server checks the client certificate. If that
            // check fails, the client may see the connection close before it reads the server's alert. So a missing
            // certificate can look like a broken connection.
            let hint = format!(
                "; if it requires a client certificate, set `{tls}.client_cert` and `{tls}.client_key`"
            );
            let is_identified = endpoint
                .connection
                .tls
                .as_ref()
                .is_some_and(|tls| tls.client_cert.is_some());
            if endpoint.url.scheme() == "https" && !is_identified {
                why + &hint
            } else {
                why
            }
        }
    }
}
