//! Serves the dashboard's files, which are compiled in from `dashboard/`. The dashboard runs in the browser and uses
//! the API like any other client.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderName, StatusCode, header};
use sha2::{Digest, Sha256};

use super::api_error::ApiError;

/// Embeds the given files in the binary as `(path, contents)` pairs. Paths are relative to `dashboard/`.
macro_rules! files {
    ($($path:literal)*) => {
        &[$(($path, include_bytes!(concat!("../../dashboard/", $path)).as_slice())),*]
    };
}

const PAGE: &str = "index.html";
const FILES: &[(&str, &[u8])] = files! {
    "act.js"
    "api.js"
    "audit.js"
    "backlog.js"
    "body.js"
    "breaker.js"
    "chart.js"
    "curl.js"
    "dom.js"
    "filter.js"
    "format.js"
    "headers.js"
    "icon.svg"
    "index.html"
    "json.js"
    "lane.js"
    "list.js"
    "login.js"
    "main.js"
    "pages.js"
    "pages/audit.js"
    "pages/breakers.js"
    "pages/deliveries.js"
    "pages/delivery.js"
    "pages/handlers.js"
    "pages/held.js"
    "pages/lanes.js"
    "pages/overview.js"
    "pages/refusal.js"
    "pages/refused.js"
    "pages/replays.js"
    "pages/source.js"
    "pages/sources.js"
    "parts.css"
    "parts.js"
    "reasons.js"
    "refresh.js"
    "release.js"
    "replay.js"
    "route.js"
    "style.css"
    "timeline.js"
    "traffic.js"
    "trouble.js"
    "verdict.js"
    "views.css"
};

/// The Content Security Policy. Scripts, styles and data may come only from this listener. Trusted Types stop the
/// browser from parsing payload text as HTML, even if a dashboard script has a bug.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";

/// A dashboard file with its content type and ETag.
struct File {
    media: &'static str,
    plain: &'static [u8],
    tag: String,
}

static READY: LazyLock<BTreeMap<&str, File>> =
    LazyLock::new(|| FILES.iter().map(|(path, plain)| (*path, File::new(path, plain))).collect());

impl File {
    fn new(path: &str, plain: &'static [u8]) -> Self {
        let media = match path.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "application/octet-stream",
        };
        Self { media, plain, tag: format!("W/\"{}\"", tag(plain)) }
    }

    fn answer(&self, headers: &HeaderMap) -> Response {
        let names = |header: HeaderName, wanted: &str| {
            let lines = headers.get_all(header).into_iter().filter_map(|line| line.to_str().ok());
            lines.flat_map(|line| line.split(',')).any(|item| item.trim() == wanted)
        };
        let common = [
            (header::ETAG, self.tag.as_str()),
            (header::CACHE_CONTROL, "no-cache"),
            (header::VARY, "accept, accept-encoding"),
            (header::CONTENT_SECURITY_POLICY, POLICY),
            (header::REFERRER_POLICY, "no-referrer"),
        ];
        if names(header::IF_NONE_MATCH, &self.tag) {
            return (StatusCode::NOT_MODIFIED, common).into_response();
        }
        (common, [(header::CONTENT_TYPE, self.media)], self.plain).into_response()
    }
}

fn tag(plain: &[u8]) -> String {
    hex::encode(&Sha256::digest(plain)[..8])
}

/// Returns the dashboard's HTML page if the client accepts HTML. Other clients get the list of API paths instead.
pub(super) fn page(headers: &HeaderMap) -> Option<Response> {
    let wants_page = headers.get(header::ACCEPT)?.to_str().ok()?.contains("text/html");
    READY.get(PAGE).filter(|_| wants_page).map(|file| file.answer(headers))
}

/// Serves a static file of the dashboard.
pub(super) async fn file(Path(path): Path<String>, headers: HeaderMap) -> Result<Response, ApiError> {
    let file = READY.get(path.as_str()).ok_or(ApiError::NotFound("the dashboard has no such file"))?;
    Ok(file.answer(&headers))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn every_file_is_compiled_in() {
        let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("dashboard");
        let mut folders = vec![root.clone()];
        let mut found = Vec::new();
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).expect("a folder") {
                let path = entry.expect("an entry").path();
                match path.is_dir() {
                    true => folders.push(path),
                    false => found.push(path.strip_prefix(&root).expect("below it").to_string_lossy().into_owned()),
                }
            }
        }
        found.sort();
        let listed: Vec<&str> = READY.keys().copied().collect();
        assert_eq!(listed, found);
    }
}
