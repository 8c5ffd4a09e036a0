//! Builds error messages, with advice, for forwarded requests that got no response. This module does no I/O.
//!
//! All these errors are retryable, because DNS, server and certificate problems may be temporary.

use std::error::Error;
use std::io;

use http::Extensions;
use hyper_util::client::legacy;
use reqwest::Url;
use rustls::{AlertDescription, CertificateError};

use super::echoed_secrets::Secrets;
use super::response::Excerpt;
use super::wire::Heard;
use crate::config::Forward;
use crate::outbound::Unexpected;

/// Builds the error message for an attempt's record. `secrets` are masked in any text quoted from the destination.
pub(super) fn attempt_error(error: &legacy::Error, forward: &Forward, secrets: &Secrets) -> String {
    let host = called(&forward.to, forward.connection.proxy.as_ref());
    let chain: Vec<&(dyn Error + 'static)> =
        std::iter::successors(error.source(), |error: &&(dyn Error + 'static)| (*error).source()).collect();
    if let Some(unexpected) = chain.iter().find_map(|error| error.downcast_ref::<Unexpected>()) {
        return format!("{host} was not called, since its name {unexpected}");
    }
    let heard = received_bytes(error);
    let why = match kind(error, &chain) {
        Trouble::Name => format!("the name of {host} could not be resolved: is `to` right, and does DNS answer here?"),
        Trouble::Refused => {
            format!("nothing listens at {host}: is the destination running, and is the port in `to` right?")
        }
        Trouble::Silent => format!(
            "{host} could not be reached within `connect_timeout`: is it up, and does the firewall allow the \
             connection?"
        ),
        Trouble::UnknownAuthority => format!(
            "the certificate of {host} is signed by an unknown authority: if it is your own, name its certificate in `tls.ca`"
        ),
        Trouble::WantsCertificate => {
            format!("{host} requires a client certificate: set `tls.client_cert` and `tls.client_key`")
        }
        Trouble::Tls => format!("TLS with {host} failed"),
        Trouble::Unreachable => format!("{host} could not be reached"),
        Trouble::LargeHead => {
            format!("{host} answered with a head of more than 400 kB or 100 headers, which is not read; {UNKNOWN}")
        }
        Trouble::NoHttp => format!("{host} did not answer in valid HTTP; {UNKNOWN}{}", other_protocol(&heard)),
        Trouble::Broken if !heard.is_empty() => {
            format!("the connection to {host} broke before its answer was complete; {UNKNOWN}")
        }
        Trouble::Broken => {
            let why = format!("the connection to {host} broke before an answer came; {UNKNOWN}");
            // In TLS 1.3, the client finishes the handshake before the server checks the client certificate. If that
            // check fails, the client may see the connection close before it reads the server's alert. So a missing
            // certificate can look like a broken connection.
            let hint = "; if it requires a client certificate, set `tls.client_cert` and `tls.client_key`";
            let is_identified = forward.connection.tls.as_ref().is_some_and(|tls| tls.client_cert.is_some());
            if forward.to.scheme() == "https" && !is_identified { why + hint } else { why }
        }
    };
    let mut told = why;
    // The last error of the chain is the cause. The errors around it only say things like "error sending request".
    if let Some(cause) = chain.last() {
        told.push_str(&format!(" ({cause})"));
    }
    if !heard.is_empty() {
        let mut excerpt = Excerpt::default();
        let _ = excerpt.take(&heard);
        excerpt.end();
        told.push_str(&format!(". It sent: {}", excerpt.without(secrets).text()));
    }
    told
}

const UNKNOWN: &str = "whether the destination handled it is not known";

/// Formats the hosts of the destination and the proxy. Paths and queries are omitted, because they may contain tokens.
fn called(to: &Url, proxy: Option<&Url>) -> String {
    let host = |url: &Url| match (url.host_str(), url.port_or_known_default()) {
        (Some(host), Some(port)) => format!("{host}:{port}"),
        (host, _) => host.unwrap_or("nobody").to_owned(),
    };
    match proxy {
        Some(proxy) => format!("{} (through the proxy {})", host(to), host(proxy)),
        None => host(to),
    }
}

/// The first bytes that the destination sent instead of a complete answer.
fn received_bytes(error: &legacy::Error) -> Vec<u8> {
    let mut extensions = Extensions::new();
    if let Some(connected) = error.connect_info() {
        connected.get_extras(&mut extensions);
    }
    let heard = extensions.get::<Heard>().map(Heard::bytes).unwrap_or_default();
    // Omit HTTP/2 frames from the excerpt: they are binary, and may belong to other requests.
    let is_http1 =
        error.source().and_then(|error| error.downcast_ref::<hyper::Error>()).is_some_and(hyper::Error::is_parse);
    if is_http2(&heard) && !is_http1 { Vec::new() } else { heard }
}

/// Whether the bytes begin with a SETTINGS frame on stream 0, which every HTTP/2 server sends first.
fn is_http2(heard: &[u8]) -> bool {
    matches!(heard, [0, 0, _, 4, _, 0, 0, 0, 0, ..])
}

/// Returns a configuration hint if the destination's first bytes look like TLS or HTTP/2. Otherwise returns an empty
/// string.
fn other_protocol(heard: &[u8]) -> &'static str {
    match heard {
        // A TLS alert (0x15) or handshake (0x16) record, followed by the major version 3.
        [0x15 | 0x16, 3, ..] => "; the destination uses TLS: `to` may have to begin with https://",
        _ if is_http2(heard) => "; the destination uses HTTP/2: set `http2 = \"prior-knowledge\"`",
        _ => "",
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trouble {
    Name,
    Refused,
    Silent,
    UnknownAuthority,
    WantsCertificate,
    Tls,
    Unreachable,
    LargeHead,
    NoHttp,
    Broken,
}

fn kind(error: &legacy::Error, chain: &[&(dyn Error + 'static)]) -> Trouble {
    if let Some(tls) = chain.iter().find_map(|error| tls_error(*error)) {
        return match tls {
            rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => Trouble::UnknownAuthority,
            rustls::Error::AlertReceived(AlertDescription::CertificateRequired) => Trouble::WantsCertificate,
            _ => Trouble::Tls,
        };
    }
    // On HTTP/2, the `h2` crate converts a TLS error to a string, so only the text can be checked.
    if chain.iter().any(|error| error.to_string().ends_with("received fatal alert: CertificateRequired")) {
        return Trouble::WantsCertificate;
    }
    if !error.is_connect() {
        return match chain.iter().find_map(|error| error.downcast_ref::<hyper::Error>()) {
            Some(error) if error.is_parse_too_large() => Trouble::LargeHead,
            Some(error) if error.is_parse() => Trouble::NoHttp,
            _ => Trouble::Broken,
        };
    }
    let is_io = |kind| {
        move |error: &&(dyn Error + 'static)| {
            error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == kind)
        }
    };
    if chain.iter().any(is_io(io::ErrorKind::TimedOut)) {
        return Trouble::Silent;
    }
    // hyper-util's connector does not export its error types, so only the text can be checked.
    if chain.iter().any(|error| error.to_string().starts_with("dns error")) {
        return Trouble::Name;
    }
    if chain.iter().any(is_io(io::ErrorKind::ConnectionRefused)) { Trouble::Refused } else { Trouble::Unreachable }
}

/// Finds the rustls error inside nested I/O errors. This needs `get_ref`, because `io::Error::source` skips the wrapped
/// error.
fn tls_error<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e rustls::Error> {
    error.downcast_ref().or_else(|| tls_error(error.downcast_ref::<io::Error>()?.get_ref()?))
}
