//! Parses the service's URL, and checks that the probe is allowed to send requests there.

use std::net::IpAddr;

use http::Uri;
use http::uri::Scheme;

/// The components of the service's base URL.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) tls: bool,
    /// The host name or IP address. An IPv6 address has no brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The value of the header `Host`.
    pub(crate) authority: String,
    /// The prefix of every request path, without a trailing slash.
    pub(crate) prefix: String,
    /// Whether connections are restricted to loopback addresses.
    pub(crate) only_here: bool,
}

impl Target {
    /// Parses the URL. Requests create real records, so any host other than this machine must be listed in `allowed`.
    /// Errors name the URL by its `option`.
    pub(crate) fn new(option: &str, url: &str, allowed: &[String]) -> Result<Self, String> {
        // Errors do not quote the URL, because any part of a malformed URL may be a password.
        let uri: Uri = url
            .parse()
            .map_err(|error| format!("`{option}` can't be read: {error}"))?;
        let tls = match uri.scheme() {
            Some(scheme) if *scheme == Scheme::HTTP => false,
            Some(scheme) if *scheme == Scheme::HTTPS => true,
            _ => return Err(format!("`{option}` must begin with http:// or https://")),
        };
        let authority = uri.authority().map(ToString::to_string).unwrap_or_default();
        if authority.contains('@') {
            return Err(format!(
                "`{option}` has a user or a password: put them into the header Authorization"
            ));
        }
        if uri.query().is_some() {
            return Err(format!(
                "`{option}` has a query: put it into the path of the request"
            ));
        }
        let host = uri.host().unwrap_or_default();
        let port = match authority[host.len()..].strip_prefix(':') {
            Some(port) => port.parse().map_err(|_| {
                format!("`{option}` has the port `{port}`: write one from 1 to 65535")
            })?,
            None if tls => 443,
            None => 80,
        };
        let host = host.trim_matches(['[', ']']).to_owned();
        let is_allowed = allowed
            .iter()
            .any(|name| name.trim_matches(['[', ']']).eq_ignore_ascii_case(&host));
        if !is_allowed && !is_local_host(&host) {
            return Err(format!(
                "`{option}` is on {host}, and each check would have real effects there: to allow them, add --allow-host {host}"
            ));
        }
        Ok(Self {
            tls,
            port,
            host,
            authority,
            prefix: uri.path().trim_end_matches('/').to_owned(),
            only_here: !is_allowed,
        })
    }

    /// Returns the base URL for use in reports and messages.
    pub(crate) fn url(&self) -> String {
        format!(
            "{}://{}{}",
            if self.tls { "https" } else { "http" },
            self.authority,
            self.prefix
        )
    }
}

fn is_local_host(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::Target;

    #[test]
    fn non_loopback_target_requires_allow_host() {
        for here in [
            "http://127.0.0.1:4000",
            "http://localhost/api/",
            "https://[::1]:1",
            "http://127.1.2.3",
        ] {
            assert!(Target::new("url", here, &[]).unwrap().only_here, "{here}");
        }
        for elsewhere in [
            "http://shop.example",
            "http://localhost.shop.example",
            "http://127.0.0.1.shop.example",
            "http://0.0.0.0",
            "http://[::ffff:192.0.2.1]",
            "http://192.0.2.1:4000",
        ] {
            let refused = Target::new("url", elsewhere, &["other.example".to_owned()]).unwrap_err();
            assert!(refused.contains("--allow-host"), "{elsewhere}: {refused}");
        }
        assert!(
            !Target::new(
                "url",
                "https://Shop.example/v1/",
                &["shop.example".to_owned()]
            )
            .unwrap()
            .only_here
        );
    }

    #[test]
    fn target_must_be_an_http_base_url_without_credentials_or_query() {
        for (url, part) in [
            ("127.0.0.1:4000", "http://"),
            ("ftp://127.0.0.1", "http://"),
            ("http://me:secret@127.0.0.1", "Authorization"),
            ("http://127.0.0.1/?a=b", "query"),
            ("http://127.0.0.1:99999/", "`99999`"),
            ("http://127.0.0.1:/", "``"),
            ("http://127.0.0.1 /", "can't be read"),
        ] {
            let refused = Target::new("url", url, &[]).unwrap_err();
            assert!(
                refused.contains(part) && !refused.contains("secret"),
                "{url}: {refused}"
            );
        }
        let target = Target::new("url", "http://[::1]:4000/v1/", &[]).unwrap();
        assert_eq!(
            (target.host.as_str(), target.port, target.url()),
            ("::1", 4000, "http://[::1]:4000/v1".to_owned())
        );
    }

    #[test]
    fn an_error_names_the_option_that_holds_the_url() {
        let refused = Target::new("handler.gateway", "ftp://127.0.0.1", &[]).unwrap_err();
        assert_eq!(
            refused,
            "`handler.gateway` must begin with http:// or https://"
        );
    }
}
