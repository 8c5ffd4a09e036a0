//! Says what to do about a server's certificate that is refused. This module does no I/O.

use std::error::Error;

use rustls::CertificateError as Fault;

use crate::cause;

const REISSUE: &str = "issue it again with the host in `subjectAltName`, as with `openssl x509 -req -extfile FILE` and the \
                       line `subjectAltName=DNS:HOST` in FILE";

/// Continues "the certificate …", if that is the cause of `error`. `option` is the table that holds `ca`.
pub fn remedy(error: &(dyn Error + 'static), option: &str) -> Option<String> {
    let rustls::Error::InvalidCertificate(fault) = cause(error)? else {
        return None;
    };
    let is = |known| matches!(fault, Fault::Other(other) if other.0.downcast_ref::<webpki::Error>() == Some(&known));
    Some(match fault {
        Fault::UnknownIssuer => {
            format!("is signed by an unknown authority: if it is your own, name its certificate in `{option}.ca`")
        }
        Fault::BadSignature => {
            format!(
                "is not signed by the key of its authority: if that was made anew, put the new one in `{option}.ca`"
            )
        }
        Fault::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            format!("has only a common name, which does not count: {REISSUE}")
        }
        Fault::NotValidForName | Fault::NotValidForNameContext { .. } => {
            "is for another name: connect by that name, or write it in a forward's `tls.server_name`".to_owned()
        }
        Fault::Expired | Fault::ExpiredContext { .. } | Fault::NotValidYet | Fault::NotValidYetContext { .. } => {
            "is not valid at this time: issue a new one, or correct this machine's clock".to_owned()
        }
        Fault::InvalidPurpose | Fault::InvalidPurposeContext { .. } => {
            "is not for servers: issue it again with `extendedKeyUsage=serverAuth`".to_owned()
        }
        _ if is(webpki::Error::UnsupportedCertVersion) => format!("is of version 1, which names no host: {REISSUE}"),
        _ if is(webpki::Error::CaUsedAsEndEntity) => {
            format!("is that of an authority: name it in `{option}.ca`, or issue one with `basicConstraints=CA:FALSE`")
        }
        _ => "can't be used: issue a new one with SHA-256, and a key of P-256 or at least 2,048 bits of RSA".to_owned(),
    })
}

/// An error of a handshake with a broker, and its remedy if there is one.
pub fn explained(error: &(dyn Error + 'static)) -> String {
    match remedy(error, "tls") {
        Some(remedy) => format!("its certificate {remedy} ({error})"),
        None => hookgate_base::with_causes(error),
    }
}
