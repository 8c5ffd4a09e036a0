//! Serves the dashboard's files, which are compiled in from `dashboard/`. The dashboard runs in the browser and uses
//! the API like any other client.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hookgate_api::ApiError;
use http::{HeaderMap, HeaderName, StatusCode, header};
use include_dir::{Dir, include_dir};
use sha2::{Digest, Sha256};

const PAGE: &str = "index.html";

/// Cargo builds the program again when one of these files changes. It notices a new file only through such a change,
/// for example the line that imports it.
static FOLDER: Dir<'static> = include_dir!("$CARGO_MANIFEST_DIR/dashboard");

/// The Content Security Policy. Scripts, styles and data may come only from this listener. Trusted Types stop the
/// browser from parsing payload text as HTML, even if a dashboard script has a bug.
/// The page's one inline script is allowed by its hash.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let page = FOLDER
        .get_file(PAGE)
        .and_then(|page| page.contents_utf8())
        .unwrap_or_default();
    let inline = page
        .split_once("<script>")
        .and_then(|(_, rest)| rest.split_once("</script>"))
        .unwrap_or_default()
        .0;
    format!(
        "default-src 'none'; script-src 'self' 'sha256-{}'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
        BASE64_STANDARD.encode(Sha256::digest(inline))
    )
});

/// A dashboard file with its content type and ETag.
struct File {
    media: &'static str,
    plain: &'static [u8],
    tag: String,
}

/// The files by their paths below `dashboard/`.
static READY: LazyLock<BTreeMap<&str, File>> = LazyLock::new(|| files_in(&FOLDER));

fn files_in(folder: &'static Dir<'static>) -> BTreeMap<&'static str, File> {
    let own = folder.files().filter_map(|file| {
        let path = file.path().to_str()?;
        Some((path, File::new(path, file.contents())?))
    });
    own.chain(folder.dirs().flat_map(files_in)).collect()
}

impl File {
    /// Returns `None` for other kinds of file, so that an editor's backup is never served.
    fn new(path: &str, plain: &'static [u8]) -> Option<Self> {
        let media = match path.rsplit('.').next()? {
            "html" => "text/html; charset=utf-8",
            "css" => "text/css; charset=utf-8",
            "js" => "text/javascript; charset=utf-8",
            "svg" => "image/svg+xml",
            _ => return None,
        };
        Some(Self {
            media,
            plain,
            tag: format!("W/\"{}\"", hex::encode(&Sha256::digest(plain)[..8])),
        })
    }

    fn answer(&self, headers: &HeaderMap) -> Response {
        let names = |header: HeaderName, wanted: &str| {
            let lines = headers
                .get_all(header)
                .into_iter()
                .filter_map(|line| line.to_str().ok());
            lines
                .flat_map(|line| line.split(','))
                .any(|item| item.trim() == wanted)
        };
        let common = [
            (header::ETAG, self.tag.as_str()),
            (header::CACHE_CONTROL, "no-cache"),
            (header::VARY, "accept, accept-encoding"),
            (header::CONTENT_SECURITY_POLICY, POLICY.as_str()),
            (header::REFERRER_POLICY, "no-referrer"),
        ];
        if names(header::IF_NONE_MATCH, &self.tag) {
            return (StatusCode::NOT_MODIFIED, common).into_response();
        }
        (common, [(header::CONTENT_TYPE, self.media)], self.plain).into_response()
    }
}

/// Returns the dashboard's HTML page if the client accepts HTML. Other clients get the list of API paths instead.
pub(super) fn page(headers: &HeaderMap) -> Option<Response> {
    let wants_page = headers
        .get(header::ACCEPT)?
        .to_str()
        .ok()?
        .contains("text/html");
    READY
        .get(PAGE)
        .filter(|_| wants_page)
        .map(|file| file.answer(headers))
}

/// Serves a static file of the dashboard.
pub(super) async fn file(
    Path(path): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let file = READY
        .get(path.as_str())
        .ok_or(ApiError::NotFound("the dashboard has no such file"))?;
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
                    false => found.push(
                        path.strip_prefix(&root)
                            .expect("below it")
                            .to_string_lossy()
                            .into_owned(),
                    ),
                }
            }
        }
        found.sort();
        let listed: Vec<&str> = READY.keys().copied().collect();
        assert_eq!(
            listed, found,
            "give `File::new` the content type of a new kind of file"
        );
    }
}
