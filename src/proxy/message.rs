//! What changes in a message on its way through: only what belongs to one connection.
//! <https://www.rfc-editor.org/rfc/rfc9110#section-7.6.1>

use axum::body::{Body, HttpBody as _};
use http::header::{CONNECTION, CONTENT_LENGTH, COOKIE, LOCATION, TRANSFER_ENCODING};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Version};
use reqwest::Url;

use crate::config::is_of_a_hop;
use crate::hops;

/// Makes a request's headers those that the API gets. Returns how many gateways it has passed before.
pub(super) fn prepare(parts: &mut Parts) -> u32 {
    let headers = &mut parts.headers;
    let passed = hops::so_far(headers.get_all(hops::HEADER).iter().map(|value| (hops::HEADER, value.as_bytes())));
    remove_those_of_the_hop(headers);
    headers.insert(hops::HEADER, HeaderValue::from(passed.saturating_add(1)));
    // HTTP/2 may split this header, and HTTP/1 may not: <https://www.rfc-editor.org/rfc/rfc9113#section-8.2.3>
    if parts.version == Version::HTTP_2 {
        let cookies: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        let joined = (cookies.len() > 1).then(|| cookies.join(&b"; "[..]));
        if let Some(joined) = joined.and_then(|joined| HeaderValue::from_bytes(&joined).ok()) {
            headers.insert(COOKIE, joined);
        }
    }
    passed
}

/// The request's method, and those that many frameworks would take instead.
pub(super) fn methods(parts: &Parts) -> impl Iterator<Item = Method> + '_ {
    const OVERRIDES: [&str; 3] = ["x-http-method-override", "x-http-method", "x-method-override"];
    let named = OVERRIDES.into_iter().flat_map(|name| parts.headers.get_all(name));
    let named = named.filter_map(|value| Method::from_bytes(&value.as_bytes().to_ascii_uppercase()).ok());
    std::iter::once(parts.method.clone()).chain(named)
}

/// The method to compare and to show. An API may ignore an override, so one that only reads does not count.
pub(super) fn meant_method(parts: &Parts) -> Method {
    methods(parts).filter(|method| !method.is_safe()).last().unwrap_or_else(|| parts.method.clone())
}

/// Returns `None` if the URL is too long.
pub(super) fn outgoing(method: Method, url: &str, mut headers: HeaderMap, body: Body) -> Option<Request<Body>> {
    // Without this, hyper would drop the body of a GET.
    if body.size_hint().exact().is_none() && !body.is_end_stream() && !headers.contains_key(CONTENT_LENGTH) {
        headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    let mut request = Request::new(body);
    *request.method_mut() = method;
    *request.uri_mut() = url.parse().ok()?;
    *request.headers_mut() = headers;
    Some(request)
}

/// The API's response as the caller gets it.
pub(super) fn relayed<B>(response: Response<B>, to: &Url) -> Response<B> {
    let (mut parts, body) = response.into_parts();
    remove_those_of_the_hop(&mut parts.headers);
    let location = parts.headers.get(LOCATION).filter(|_| parts.status.is_redirection());
    if let Some(location) = location.and_then(|location| through_proxy(location, to)) {
        parts.headers.insert(LOCATION, location);
    }
    parts.version = Version::default();
    parts.extensions.clear();
    Response::from_parts(parts, body)
}

/// The path at the proxy for a redirect that leads into the API. A client would otherwise send its request there
/// directly, on each try. Flask adds a missing slash so: <https://flask.palletsprojects.com/quickstart/#unique-urls-redirection-behavior>
fn through_proxy(location: &HeaderValue, to: &Url) -> Option<HeaderValue> {
    let written = location.to_str().ok()?;
    let url = if written.starts_with('/') { to.join(written) } else { Url::parse(written) }.ok()?;
    let rest = url.as_str().strip_prefix(to.as_str().trim_end_matches('/'))?;
    let start = match rest.as_bytes() {
        // Two slashes would name a host.
        [b'/', b'/', ..] => "/.",
        [b'/', ..] => "",
        [] | [b'?' | b'#', ..] => "/",
        _ => return None,
    };
    HeaderValue::from_str(&[start, rest].concat()).ok()
}

/// Keeps `Content-Length` if it is the body's. An empty POST and the response to a HEAD would otherwise have none.
fn remove_those_of_the_hop(headers: &mut HeaderMap) {
    let keeps_length = !headers.contains_key(TRANSFER_ENCODING);
    let listed = headers.get_all(CONNECTION).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    let listed = listed.filter_map(|name| HeaderName::from_bytes(name.trim_ascii()).ok());
    let fixed = headers.keys().filter(|name| is_of_a_hop(name.as_str())).cloned();
    let gone: Vec<HeaderName> = fixed.chain(listed).filter(|name| !(keeps_length && *name == CONTENT_LENGTH)).collect();
    for name in gone {
        headers.remove(name);
    }
}
