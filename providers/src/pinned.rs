//! Checks URLs from requests before they are fetched: only hosts listed here are allowed.
//!
//! The sender chooses such a URL, and could exploit differences between URL parsers. Parsers disagree about userinfo,
//! backslashes, escapes, ports, trailing dots and non-ASCII letters. So this module does not parse or normalise the
//! URL, but compares the host literally. The providers' own URLs use none of those features, so they pass this check.

/// The longest URL that is accepted.
const MAX_URL_LENGTH: usize = 2_048;

/// The hosts on which a provider's URLs may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hosts {
    /// Exactly these hosts.
    Named(&'static [&'static str]),
    /// Amazon SNS hosts of the form `sns.REGION.DOMAIN`, where `DOMAIN` is in `AWS_DOMAINS`.
    Sns,
}

/// The domains of AWS's partitions: the commercial regions with GovCloud, China, the European Sovereign Cloud, and the
/// isolated regions. AWS controls all of these domains, so SNS hosts in them can be trusted.
/// <https://github.com/boto/botocore/blob/develop/botocore/data/partitions.json>
pub(crate) const AWS_DOMAINS: &[&str] = &[
    "amazonaws.com",
    "amazonaws.com.cn",
    "amazonaws.eu",
    "c2s.ic.gov",
    "sc2s.sgov.gov",
    "cloud.adc-e.uk",
    "csp.hci.ic.gov",
];

impl Hosts {
    /// The path and query of an `https` URL on one of these hosts. `None` if the URL must not be fetched.
    pub(crate) fn target(self, url: &str) -> Option<&str> {
        let rest = url
            .strip_prefix("https://")
            .filter(|_| url.len() <= MAX_URL_LENGTH)?;
        let (host, target) = rest.split_at(rest.find('/')?);
        let plain = |byte: u8| {
            byte.is_ascii_graphic() && !matches!(byte, b'\\' | b'#' | b'@' | b'"' | b'<' | b'>')
        };
        (self.has(host) && target.bytes().all(plain)).then_some(target)
    }

    fn has(self, host: &str) -> bool {
        match self {
            Self::Named(hosts) => hosts.contains(&host),
            Self::Sns => {
                let region = host.strip_prefix("sns.").and_then(|rest| {
                    AWS_DOMAINS
                        .iter()
                        .find_map(|domain| rest.strip_suffix(domain)?.strip_suffix('.'))
                });
                region.is_some_and(is_region)
            }
        }
    }
}

/// Whether `label` has the form of an AWS region: two or three words and a number, as in `us-gov-west-1`. See
/// `regionRegex` in <https://github.com/boto/botocore/blob/develop/botocore/data/partitions.json>.
///
/// The words must have no digits. Otherwise `sns.s3-us-west-2.amazonaws.com` would match. That host is not SNS, but an
/// S3 bucket named `sns`.
fn is_region(label: &str) -> bool {
    let Some((words, number)) = label.rsplit_once('-') else {
        return false;
    };
    let consists_of =
        |text: &str, is: fn(&u8) -> bool| !text.is_empty() && text.as_bytes().iter().all(is);
    label.len() <= 32
        && (2..=3).contains(&words.split('-').count())
        && words
            .split('-')
            .all(|word| consists_of(word, u8::is_ascii_lowercase))
        && consists_of(number, u8::is_ascii_digit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinned_host_accepts_sns_urls_and_rejects_lookalikes() {
        let target = |url| Hosts::Sns.target(url);
        assert_eq!(
            target("https://sns.us-east-1.amazonaws.com/a.pem"),
            Some("/a.pem")
        );
        assert_eq!(
            target("https://sns.cn-north-1.amazonaws.com.cn/?a=b"),
            Some("/?a=b")
        );
        for host in [
            "us-gov-west-1.amazonaws.com",
            "eusc-de-east-1.amazonaws.eu",
            "us-iso-east-1.c2s.ic.gov",
            "us-isob-east-1.sc2s.sgov.gov",
            "eu-isoe-west-1.cloud.adc-e.uk",
            "us-isof-south-1.csp.hci.ic.gov",
        ] {
            let url = format!("https://sns.{host}/a.pem");
            assert_eq!(Hosts::Sns.target(&url), Some("/a.pem"), "{host}");
        }
        for url in [
            "http://sns.us-east-1.amazonaws.com/a.pem",
            "HTTPS://sns.us-east-1.amazonaws.com/a.pem",
            "https:/sns.us-east-1.amazonaws.com/a.pem",
            "//sns.us-east-1.amazonaws.com/a.pem",
            "https://sns.us-east-1.amazonaws.com",
            "https://SNS.us-east-1.amazonaws.com/a.pem",
            "https://sns.us-east-1.amazonaws.com./a.pem",
            "https://sns.us-east-1.amazonaws.com:443/a.pem",
            "https://sns.us-east-1.amazonaws.com.evil.com/a.pem",
            "https://evil.com/sns.us-east-1.amazonaws.com/a.pem",
            "https://sns.evil.com.amazonaws.com/a.pem",
            "https://sns.us-east-1.amazonaws.com.cn.cn/a.pem",
            "https://sns.us.amazonaws.com/a.pem",
            "https://sns.us-east-1.amazonaws.eu.com/a.pem",
            "https://sns.us-iso-east-1.ic.gov/a.pem",
            "https://sns..amazonaws.com/a.pem",
            "https://evilsns.us-east-1.amazonaws.com/a.pem",
            "https://sns.us-east-1.amazonaws.com@evil.com/a.pem",
            "https://u:p@sns.us-east-1.amazonaws.com/a.pem",
            "https://evil.com\\@sns.us-east-1.amazonaws.com/a.pem",
            "https://evil.com\\.sns.us-east-1.amazonaws.com/a.pem",
            "https://evil.com#.sns.us-east-1.amazonaws.com/a.pem",
            "https://evil.com?.sns.us-east-1.amazonaws.com/a.pem",
            "https://sns.us-east-1.amazonaws.com/a.pem#b",
            "https://sns.us-east-1.amazonaws.com/a b.pem",
            "https://sns.us-east-1.amazonaws.com/a\r\nb.pem",
            "https://sns.us-east-1.amazonaws.com/\u{e4}.pem",
            "https://sns.us-e\u{e4}st-1.amazonaws.com/a.pem",
            "https://sns.us-east-1.ama\u{437}onaws.com/a.pem",
            "https://sns.us-east-1%2eamazonaws.com/a.pem",
            "https://sns.us-east-1。amazonaws.com/a.pem",
            "https://[sns.us-east-1.amazonaws.com]/a.pem",
            "",
        ] {
            assert_eq!(target(url), None, "{url}");
        }
        assert_eq!(
            target(&format!(
                "https://sns.us-east-1.amazonaws.com/{}",
                "a".repeat(MAX_URL_LENGTH)
            )),
            None
        );
    }

    #[test]
    fn an_s3_bucket_named_sns_is_not_an_sns_host() {
        for label in [
            "s3-us-west-2",
            "s3-external-1",
            "s3-accelerate",
            "s3-website-us-east-1",
            "s3-fips-us-gov-west-1",
            "compute-1",
            "us-east-",
            "us--1",
        ] {
            assert!(
                !Hosts::Sns.has(&format!("sns.{label}.amazonaws.com")),
                "{label}"
            );
        }
    }

    #[test]
    fn named_hosts_are_compared_whole() {
        let hosts = Hosts::Named(&["api.paypal.com"]);
        assert_eq!(
            hosts.target("https://api.paypal.com/v1/certs/C"),
            Some("/v1/certs/C")
        );
        for url in [
            "https://xapi.paypal.com/",
            "https://api.paypal.com.evil.example/",
            "https://paypal.com/",
        ] {
            assert_eq!(hosts.target(url), None, "{url}");
        }
    }
}
