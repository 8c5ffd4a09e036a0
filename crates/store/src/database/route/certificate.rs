//! Judges a server's certificate as libpq does.
//! <https://www.postgresql.org/docs/current/libpq-ssl.html#LIBQ-SSL-CERTIFICATES>
//!
//! rustls does the work, but it keeps to the rules of the web. These refuse what Postgres' manual makes: certificates
//! of version 1, a self-signed certificate that calls itself an authority, and a host name only in the Common Name.
//! They are accepted here, but only on the word of the authorities in `sslrootcert`, never of public ones.
//! <https://www.postgresql.org/docs/current/ssl-tcp.html#SSL-CERTIFICATE-CREATION>

use std::net::IpAddr;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use sha2::{Digest, Sha256, Sha384, Sha512};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{AnyRef, Decode, Encode};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints, SubjectAltName,
};
use x509_cert::{Certificate, Version};

/// The most authorities between a certificate of version 1 and its root.
const MAX_CHAIN_LENGTH: u8 = 4;

/// Whom a server's certificate must come from.
#[derive(Debug)]
pub(super) struct Trust {
    pub(super) standard: Arc<WebPkiServerVerifier>,
    /// The certificates of `sslrootcert`. Empty if public authorities are trusted.
    pub(super) own: Vec<CertificateDer<'static>>,
    pub(super) has_revocations: bool,
}

#[derive(Debug)]
pub(super) struct Verifier {
    /// `None` accepts any certificate. The server must still have its key, which channel binding relies on.
    pub(super) trust: Option<Trust>,
    pub(super) checks_name: bool,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        use CertificateError::{NotValidForName, NotValidForNameContext};
        let Some(trust) = &self.trust else {
            return Ok(ServerCertVerified::assertion());
        };
        match trust
            .standard
            .verify_server_cert(leaf, intermediates, name, ocsp, now)
        {
            Ok(verified) => return Ok(verified),
            // rustls compares the name last, so the chain is good.
            Err(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {}
            Err(refusal) => self.verify_by_hand(trust, leaf, intermediates, now, refusal)?,
        }
        if !self.checks_name {
            return Ok(ServerCertVerified::assertion());
        }
        // Nothing here applies an authority's limits on names, so under such a one only rustls' verdict counts.
        let is_free = |der| parse(der).is_ok_and(|authority| !has::<NameConstraints>(&authority));
        let is_lenient =
            !trust.own.is_empty() && trust.own.iter().chain(intermediates).all(is_free);
        let host = name.to_str();
        let names = names(&parse(leaf)?, name);
        if is_lenient && names.iter().any(|pattern| matches(pattern, name)) {
            return Ok(ServerCertVerified::assertion());
        }
        Err(Error::General(format!(
            "the server's certificate is for {names:?}, and has no subjectAltName {host}: connect by a name that it has \
             (`hostaddr` can give the address), or use `sslmode=verify-ca` with `sslrootcert`"
        )))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(leaf).is_ok() {
            return rustls::crypto::verify_tls12_signature(message, leaf, signed, &self.algorithms);
        }
        let leaf = parse(leaf)?;
        let of_scheme = self
            .algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| algorithms.iter());
        let is_valid =
            algorithms.any(|algorithm| has_signed(&leaf, *algorithm, message, signed.signature()));
        is_valid
            .then(HandshakeSignatureValid::assertion)
            .ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(leaf).is_ok() {
            return rustls::crypto::verify_tls13_signature(message, leaf, signed, &self.algorithms);
        }
        let key = parse(leaf)?
            .tbs_certificate()
            .subject_public_key_info()
            .to_der();
        let key = key.map_err(|_| CertificateError::BadEncoding)?;
        rustls::crypto::verify_tls13_signature_with_raw_key(
            message,
            &key.into(),
            signed,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl Verifier {
    /// Accepts a certificate that is itself in `sslrootcert`, or one of version 1 whose chain leads there. For all
    /// others, rustls' `refusal` stands.
    fn verify_by_hand(
        &self,
        trust: &Trust,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        refusal: Error,
    ) -> Result<(), Error> {
        let Ok(leaf) = parse(der) else {
            return Err(refusal);
        };
        let is_self_signed = leaf.tbs_certificate().issuer() == leaf.tbs_certificate().subject();
        let is_pinned = is_self_signed && trust.own.iter().any(|own| own.as_ref() == der.as_ref());
        if !is_pinned && leaf.tbs_certificate().version() != Version::V1 {
            return Err(if is_self_signed {
                CertificateError::UnknownIssuer.into()
            } else {
                refusal
            });
        }
        if trust.has_revocations {
            return Err(Error::General(
                "`sslcrl` can't be applied to a self-signed certificate or one of version 1: issue the server one with a \
                 subjectAltName"
                    .into(),
            ));
        }
        if !is_current(&leaf, now) {
            return Err(CertificateError::Expired.into());
        }
        if is_pinned {
            return Ok(());
        }
        let mut child = leaf;
        for below in 0..=MAX_CHAIN_LENGTH {
            let issuer_among = |candidates: &[CertificateDer<'_>], is_root| {
                let mut candidates = candidates.iter().filter_map(|der| parse(der).ok());
                candidates.find(|it| {
                    is_current(it, now)
                        && may_issue(it, is_root, below)
                        && self.has_issued(it, &child)
                })
            };
            if issuer_among(&trust.own, true).is_some() {
                return Ok(());
            }
            child = issuer_among(intermediates, false).ok_or(CertificateError::UnknownIssuer)?;
        }
        Err(CertificateError::UnknownIssuer.into())
    }

    fn has_issued(&self, issuer: &Certificate, child: &Certificate) -> bool {
        let signed = child.tbs_certificate();
        let (Ok(message), Some(signature)) = (signed.to_der(), child.signature().as_bytes()) else {
            return false;
        };
        let mut algorithms = self
            .algorithms
            .all
            .iter()
            .filter(|it| is_named(signed.signature(), &it.signature_alg_id()));
        signed.issuer() == issuer.tbs_certificate().subject()
            && algorithms.any(|algorithm| has_signed(issuer, *algorithm, &message, signature))
    }
}

fn parse(der: &CertificateDer<'_>) -> Result<Certificate, Error> {
    Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding.into())
}

fn has<T: AssociatedOid>(certificate: &Certificate) -> bool {
    certificate
        .tbs_certificate()
        .extensions()
        .into_iter()
        .flatten()
        .any(|extension| extension.extn_id == T::OID)
}

fn is_current(certificate: &Certificate, now: UnixTime) -> bool {
    let validity = certificate.tbs_certificate().validity();
    (validity.not_before.to_unix_duration().as_secs()
        ..=validity.not_after.to_unix_duration().as_secs())
        .contains(&now.as_secs())
}

/// Whether the certificate is an authority's that may have `below` others under it. One with limits that are not
/// checked here is not.
fn may_issue(certificate: &Certificate, is_root: bool, below: u8) -> bool {
    let fields = certificate.tbs_certificate();
    let is_authority = match fields.get_extension::<BasicConstraints>() {
        Ok(Some((_, basic))) => {
            basic.ca && basic.path_len_constraint.is_none_or(|most| below <= most)
        }
        _ => is_root && fields.version() == Version::V1,
    };
    let mut critical = fields
        .extensions()
        .into_iter()
        .flatten()
        .filter(|extension| extension.critical);
    is_authority
        && fields
            .get_extension::<KeyUsage>()
            .is_ok_and(|usage| usage.is_none_or(|(_, usage)| usage.key_cert_sign()))
        && critical
            .all(|extension| [BasicConstraints::OID, KeyUsage::OID].contains(&extension.extn_id))
        && !has::<NameConstraints>(certificate)
        && !has::<ExtendedKeyUsage>(certificate)
}

/// Compares an algorithm identifier with rustls' form of one, which lacks the outer sequence.
fn is_named(identifier: &impl Encode, content: &[u8]) -> bool {
    identifier
        .to_der()
        .is_ok_and(|der| AnyRef::from_der(&der).is_ok_and(|any| any.value() == content))
}

fn has_signed(
    signer: &Certificate,
    algorithm: &dyn SignatureVerificationAlgorithm,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = signer.tbs_certificate().subject_public_key_info();
    is_named(&key.algorithm, &algorithm.public_key_alg_id())
        && key
            .subject_public_key
            .as_bytes()
            .is_some_and(|key| algorithm.verify_signature(key, message, signature).is_ok())
}

/// The names that libpq compares with the host. The Common Name is one unless an alternative name is of the host's kind.
fn names(leaf: &Certificate, host: &ServerName<'_>) -> Vec<String> {
    let Ok(alternatives) = leaf.tbs_certificate().get_extension::<SubjectAltName>() else {
        return Vec::new();
    };
    let is_address = matches!(host, ServerName::IpAddress(_));
    let mut names = Vec::new();
    let mut has_its_kind = false;
    for name in alternatives.into_iter().flat_map(|(_, names)| names.0) {
        match name {
            GeneralName::DnsName(name) => {
                has_its_kind |= !is_address;
                names.push(name.to_string());
            }
            GeneralName::IpAddress(bytes) => {
                has_its_kind |= is_address;
                let v4 = <[u8; 4]>::try_from(bytes.as_bytes()).map(IpAddr::from);
                let address =
                    v4.or_else(|_| <[u8; 16]>::try_from(bytes.as_bytes()).map(IpAddr::from));
                names.extend(address.ok().map(|address| address.to_string()));
            }
            _ => {}
        }
    }
    if !has_its_kind {
        names.extend(
            leaf.tbs_certificate()
                .subject()
                .common_name()
                .ok()
                .flatten()
                .map(String::from),
        );
    }
    names
}

/// A `*` at the start stands for one label of a host name.
fn matches(pattern: &str, host: &ServerName<'_>) -> bool {
    let text = host.to_str();
    match (pattern.strip_prefix("*."), text.split_once('.'), host) {
        (Some(domain), Some((_, rest)), ServerName::DnsName(_)) => {
            domain.eq_ignore_ascii_case(rest)
        }
        _ => pattern.eq_ignore_ascii_case(&text),
    }
}

/// The hash to which a login is bound: that of the certificate's signature, but at least SHA-256. `None` if the
/// signature's name does not tell it. <https://www.rfc-editor.org/rfc/rfc5929#section-4.1>
pub(super) fn channel_binding_hash(der: &CertificateDer<'_>) -> Option<Vec<u8>> {
    let algorithm = parse(der).ok()?.signature_algorithm().oid.to_string();
    // RSA with MD5, SHA-1, SHA-256, SHA-384 and SHA-512, and ECDSA with the last four.
    match (
        algorithm.strip_prefix("1.2.840.113549.1.1."),
        algorithm.strip_prefix("1.2.840.10045.4."),
    ) {
        (Some("4" | "5" | "11"), _) | (_, Some("1" | "3.2")) => Some(Sha256::digest(der).to_vec()),
        (Some("12"), _) | (_, Some("3.3")) => Some(Sha384::digest(der).to_vec()),
        (Some("13"), _) | (_, Some("3.4")) => Some(Sha512::digest(der).to_vec()),
        _ => None,
    }
}
