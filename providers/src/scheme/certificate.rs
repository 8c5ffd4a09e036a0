//! Reads a provider's certificate, which is fetched from one of the provider's own hosts or given in a secret.
//!
//! The chain of issuers is not checked, because fetching over TLS from such a host proves the certificate's origin. The
//! host may also serve expired or unrelated certificates, so the certificate's names and dates are checked.

use x509_cert::Certificate as Leaf;
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use crate::Reject;

/// The parts of a certificate that are checked.
pub(super) struct Certificate {
    /// The public key (SubjectPublicKeyInfo, DER).
    pub(super) key: Vec<u8>,
    names: Vec<String>,
    valid: std::ops::RangeInclusive<i64>,
}

impl Certificate {
    pub(super) fn read(der: &[u8]) -> Option<Self> {
        let leaf = Leaf::from_der(der).ok()?;
        let leaf = leaf.tbs_certificate();
        let seconds =
            |time: x509_cert::time::Time| i64::try_from(time.to_unix_duration().as_secs()).ok();
        let validity = leaf.validity();
        Some(Self {
            key: leaf.subject_public_key_info().to_der().ok()?,
            names: names(leaf),
            valid: seconds(validity.not_before)?..=seconds(validity.not_after)?,
        })
    }

    /// Checks that the certificate is for one of `domains` or a subdomain, and is valid at `now` (Unix seconds).
    pub(super) fn check(&self, domains: &[&str], now: i64) -> Result<(), Reject> {
        let is_of = |domain: &&str| {
            self.names.iter().any(|name| {
                name.strip_suffix(*domain)
                    .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
            })
        };
        if !domains.is_empty() && !domains.iter().any(is_of) {
            return Err(Reject::KeyUnusable);
        }
        if self.valid.contains(&now) {
            Ok(())
        } else {
            Err(Reject::KeyExpired)
        }
    }
}

/// Returns the certificate's host names. As in browsers, the subject's names are used only if there are no subject
/// alternative names.
fn names(leaf: &x509_cert::TbsCertificate) -> Vec<String> {
    let listed = leaf.get_extension::<SubjectAltName>().ok().flatten();
    let listed = listed
        .into_iter()
        .flat_map(|(_, names)| names.0)
        .filter_map(|name| match name {
            GeneralName::DnsName(name) => Some(name.as_str().to_ascii_lowercase()),
            _ => None,
        });
    let listed: Vec<String> = listed.collect();
    if !listed.is_empty() {
        return listed;
    }
    let subject = leaf.subject().common_name().ok().flatten();
    subject
        .map(|name| name.value().to_ascii_lowercase())
        .into_iter()
        .collect()
}
