//! Identifies people by the headers of a proxy that has authenticated them.
//!
//! Promise: the headers count only if the connection itself comes from one of `operator.proxy.peers`.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::ConnectInfo;
use hookgate_config::ProxySettings;
use http::request::Parts;
use http::{HeaderMap, Method, header};

use super::people::{GroupRoles, Person};
use crate::body::is_json;
use crate::{ApiError, Caller};

#[derive(Debug)]
pub(super) struct TrustedProxy {
    pub(super) settings: ProxySettings,
    /// Whether the log has named a peer whose header was ignored. Once is enough to find a wrong `peers`.
    has_warned: AtomicBool,
}

impl TrustedProxy {
    pub(super) fn new(settings: ProxySettings) -> Self {
        Self {
            settings,
            has_warned: AtomicBool::new(false),
        }
    }

    /// The person whom the proxy names. `None` if it names nobody, or if the request is not the proxy's.
    pub(super) fn caller(
        &self,
        roles: &GroupRoles,
        request: &Parts,
    ) -> Result<Option<Caller>, ApiError> {
        let ProxySettings {
            peers,
            user_header,
            groups_header,
            groups_separator,
            ..
        } = &self.settings;
        if !request.headers.contains_key(user_header.as_str()) {
            return Ok(None);
        }

        let peer = request
            .extensions
            .get::<ConnectInfo<SocketAddr>>()
            .map(|peer| peer.0.ip());
        if !peer.is_some_and(|peer| peers.iter().any(|network| network.contains(peer))) {
            if !self.has_warned.swap(true, Ordering::Relaxed) {
                let why = "the connection does not come from `operator.proxy.peers`";
                tracing::warn!(
                    peer = peer.map(tracing::field::display),
                    why,
                    "sign_in.header_ignored"
                );
            }
            return Ok(None);
        }

        let name = only(&request.headers, user_header)?;
        if name.is_empty() {
            return Ok(None);
        }

        same_origin(request).map_err(ApiError::OtherPage)?;
        let groups = only(&request.headers, groups_header)?
            .split(groups_separator.as_str())
            .map(str::trim);
        let groups = groups
            .filter(|group| !group.is_empty())
            .map(str::to_owned)
            .collect();
        let person = Person::new(name, "proxy", groups).ok_or_else(|| {
            ApiError::NotSignedIn(format!(
                "the header {user_header} has control characters, or more than 255 characters"
            ))
        })?;
        let caller = roles.caller(&person, &format!("the proxy's header {groups_header}"));
        caller
            .map(Some)
            .map_err(|error| error.with_logout(self.settings.logout_url.as_deref()))
    }
}

/// The text of a header, which is empty if the header is missing. Of two lines, one may be the client's.
fn only<'h>(headers: &'h HeaderMap, name: &str) -> Result<&'h str, ApiError> {
    let mut lines = headers.get_all(name).into_iter();
    let why = match (
        lines
            .next()
            .map(|line| std::str::from_utf8(line.as_bytes())),
        lines.next(),
    ) {
        (None, _) => return Ok(""),
        (Some(Ok(text)), None) => return Ok(text.trim()),
        (Some(Err(_)), None) => "is not UTF-8",
        (Some(_), Some(_)) => "came twice: the proxy must replace it, and not add to it",
    };
    Err(ApiError::NotSignedIn(format!("the header {name} {why}")))
}

/// The proxy adds its headers to whatever a signed-in browser sends, so another site must not make it send anything.
/// Browsers send `Sec-Fetch-Site` only to https and loopback
/// (<https://w3c.github.io/webappsec-fetch-metadata/#sec-fetch-site-header>), so without it `Origin` decides.
fn same_origin(request: &Parts) -> Result<(), &'static str> {
    let headers = &request.headers;
    match (headers.get("sec-fetch-site"), headers.get(header::ORIGIN)) {
        (Some(site), _) if site != "same-origin" && site != "none" => {
            return Err("the request comes from another site");
        }
        (None, Some(origin)) => {
            let origin = origin
                .to_str()
                .ok()
                .and_then(|origin| Some(origin.split_once("://")?.1));
            let named = ["host", "x-forwarded-host"]
                .into_iter()
                .filter_map(|name| headers.get(name)?.to_str().ok());
            let mut hosts = named.chain(request.uri.authority().map(|host| host.as_str()));
            if !origin.is_some_and(|origin| hosts.any(|host| host.eq_ignore_ascii_case(origin))) {
                return Err("the Origin is neither the Host nor the X-Forwarded-Host");
            }
        }
        _ => {}
    }

    // No HTML form can send JSON, nor any other method that changes something.
    if request.method == Method::POST && !is_json(headers) {
        return Err("a change must be sent as application/json");
    }

    Ok(())
}
