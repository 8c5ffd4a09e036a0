//! Finds changes that a proxy made to a signed URL or method.

use std::fmt;

use super::finding::Finding;
use super::trial::Trial;
use crate::{Headers, Request};

/// The part of the URL that differs from the signed one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum UrlPart {
    /// `http` or `https`.
    Scheme,
    /// The host.
    Host,
    /// The port.
    Port,
    /// The path, or a part of it that was added or removed.
    Path,
    /// The slash at the end of the path.
    TrailingSlash,
    /// The whole query: either it was lost on the way, or the sender did not sign it.
    Query,
    /// The encoding of the query.
    QueryEncoding,
    /// The order of the query's parameters.
    QueryOrder,
}

/// Headers in which proxies pass on the request's original path and query.
const ORIGINAL_TARGETS: [&str; 5] = [
    "x-original-uri",
    "x-original-url",
    "x-forwarded-uri",
    "x-rewrite-url",
    "x-envoy-original-path",
];
const ORIGINAL_HOSTS: [&str; 3] = ["x-forwarded-host", "x-original-host", "host"];
/// Path prefixes that proxies often remove.
const PREFIXES: [&str; 4] = ["/api", "/hooks", "/webhooks", "/webhook"];

/// Undoes typical proxy changes to the method and URL, and reports the first change that explains the invalid
/// signature.
pub(super) fn changed(trial: &Trial<'_>) -> Option<Finding> {
    let request = trial.refused.request;
    let signs_method =
        |method: &&&str| **method != request.method && trial.proves(&Request { method, ..request });
    if ["POST", "GET", "PUT"].iter().find(signs_method).is_some() {
        return Some(Finding::Method);
    }
    if !trial.refused.provider.scheme.signs_url() {
        return None;
    }
    let signed = one_change(request.url, request.headers);
    let found = signed
        .iter()
        .find(|(_, url)| trial.proves(&Request { url, ..request }));
    // A proxy that terminates TLS turns `https` into `http`, and often changes the port or the path too. So if no
    // single change fits, try each change again with the other URL scheme.
    let found = found.map(|(part, _)| *part).or_else(|| {
        let other = other_scheme(request.url)?;
        let both = one_change(&other, request.headers);
        both.into_iter()
            .find(|(_, url)| trial.proves(&Request { url, ..request }))
            .map(|(part, _)| part)
    });
    found.map(Finding::Url)
}

fn other_scheme(url: &str) -> Option<String> {
    match url.split_once("://")? {
        ("http", rest) => Some(format!("https://{rest}")),
        ("https", rest) => Some(format!("http://{rest}")),
        _ => None,
    }
}

fn one_change(url: &str, headers: &Headers) -> Vec<(UrlPart, String)> {
    let Some((scheme, rest)) = url.split_once("://") else {
        return Vec::new();
    };
    let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let (path, query) = match target.split_once('?') {
        Some((path, query)) => (path, Some(query)),
        None => (target, None),
    };
    let host = authority
        .rsplit_once(':')
        .map_or(authority, |(host, _)| host);
    let header = |name: &&str| {
        headers
            .iter()
            .find(|(known, _)| known == name)
            .and_then(|(_, value)| std::str::from_utf8(value).ok())
    };
    let with_target = |target: &str| format!("{scheme}://{authority}{target}");
    let with_path =
        |path: &str| with_target(&query.map_or(path.to_owned(), |query| format!("{path}?{query}")));

    let mut urls: Vec<(UrlPart, String)> = other_scheme(url)
        .into_iter()
        .map(|url| (UrlPart::Scheme, url))
        .collect();
    for other in ORIGINAL_HOSTS.iter().filter_map(header) {
        let same_host = other.rsplit_once(':').map_or(other, |(host, _)| host) == host;
        let part = if same_host {
            UrlPart::Port
        } else {
            UrlPart::Host
        };
        urls.push((part, format!("{scheme}://{other}{target}")));
    }
    urls.push((UrlPart::Port, format!("{scheme}://{host}{target}")));
    for port in [80, 443, 8080, 3000]
        .map(|port: u16| port.to_string())
        .iter()
        .map(String::as_str)
        .chain(header(&"x-forwarded-port"))
    {
        urls.push((UrlPart::Port, format!("{scheme}://{host}:{port}{target}")));
    }
    let slash = path
        .strip_suffix('/')
        .map_or_else(|| format!("{path}/"), str::to_owned);
    urls.push((UrlPart::TrailingSlash, with_path(&slash)));
    for prefix in PREFIXES.into_iter().chain(header(&"x-forwarded-prefix")) {
        urls.push((UrlPart::Path, with_path(&format!("{prefix}{path}"))));
    }
    for (index, _) in path.match_indices('/').skip(1).take(3) {
        urls.push((UrlPart::Path, with_path(&path[index..])));
    }
    // `public_url` may end in the source's path.
    if let Some((first, last)) = path.find("/in/").zip(path.rfind("/in/")) {
        urls.push((
            UrlPart::Path,
            with_path(&format!("{}{}", &path[..first], &path[last..])),
        ));
    }
    urls.push((UrlPart::Query, with_target(path)));
    if let Some(query) = query {
        urls.extend(
            queries(query)
                .into_iter()
                .map(|(part, query)| (part, with_target(&format!("{path}?{query}")))),
        );
    }
    for original in ORIGINAL_TARGETS.iter().filter_map(header) {
        let same_path = original.split('?').next() == Some(path);
        let part = if same_path {
            UrlPart::Query
        } else {
            UrlPart::Path
        };
        urls.push((
            part,
            original
                .split_once("://")
                .map_or_else(|| with_target(original), |_| original.to_owned()),
        ));
    }
    urls.retain(|(_, changed)| changed != url);
    urls
}

fn queries(query: &str) -> Vec<(UrlPart, String)> {
    let pairs = form_urlencoded::parse(query.as_bytes());
    let encoded: String = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .finish();
    let decoded: Vec<_> = pairs
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let mut sorted: Vec<_> = query.split('&').collect();
    let reversed = sorted.iter().rev().copied().collect::<Vec<_>>().join("&");
    sorted.sort_unstable();
    vec![
        (UrlPart::QueryEncoding, encoded.replace('+', "%20")),
        (UrlPart::QueryEncoding, encoded),
        (UrlPart::QueryEncoding, decoded.join("&")),
        (UrlPart::QueryOrder, sorted.join("&")),
        (UrlPart::QueryOrder, reversed),
    ]
}

impl fmt::Display for UrlPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Scheme => "scheme (http or https)",
            Self::Host => "host",
            Self::Port => "port",
            Self::Path => "path",
            Self::TrailingSlash => "slash at the end of the path",
            Self::Query => "query",
            Self::QueryEncoding => "encoding of the query",
            Self::QueryOrder => "order of the query's parameters",
        })
    }
}
