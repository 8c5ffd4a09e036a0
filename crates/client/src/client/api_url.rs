//! Builds the URLs of the admin API from `--api`, which may have a proxy's path prefix.

use reqwest::Url;

use crate::Failure;

/// The address of an operator listener. Its path ends with a slash.
#[derive(Clone)]
pub(super) struct ApiUrl(Url);

impl ApiUrl {
    /// Also takes the address of a dashboard's page, and one that ends in `/api/v1`.
    pub(super) fn new(mut url: Url) -> Result<Self, Failure> {
        if !matches!(url.scheme(), "http" | "https") {
            return Err(Failure::usage(
                "--api must begin with http:// or https://, as in http://127.0.0.1:8081",
            ));
        }
        let path = url.path().trim_end_matches('/');
        let path = format!("{}/", path.strip_suffix("/api/v1").unwrap_or(path));
        url.set_path(&path);
        url.set_query(None);
        url.set_fragment(None);
        Ok(Self(url))
    }

    /// Whether the URL has a user or a password, for a proxy's Basic authentication.
    pub(super) fn has_credentials(&self) -> bool {
        hookgate_config::has_credentials(&self.0)
    }

    /// The URL of `path`, which is relative to `api/v1/`. It may hold what the user typed, but never leads elsewhere.
    pub(super) fn join(&self, path: &str) -> Result<Url, Failure> {
        let root = format!("{}api/v1/", self.0);
        // A proxy may decode a slash before it resolves the dots: <https://nginx.org/r/location>.
        let climbs = path
            .to_ascii_lowercase()
            .replace("%2f", "/")
            .replace("%2e", ".")
            .split('/')
            .any(|part| part == "..");
        let url = Url::parse(&format!("{root}{path}"))
            .ok()
            .filter(|url| !climbs && url.as_str().starts_with(&root));
        url.ok_or_else(|| Failure::usage("a name or an id must not have `..` as a part of a path"))
    }
}

/// Leaves out the user and the password.
impl std::fmt::Display for ApiUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}{}",
            self.0.origin().ascii_serialization(),
            self.0.path()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(api: &str, path: &str) -> Option<String> {
        ApiUrl::new(api.parse().unwrap())
            .and_then(|api| api.join(path))
            .ok()
            .map(String::from)
    }

    #[test]
    fn api_urls_stay_under_the_base_path() {
        for end in [
            "",
            "/",
            "//",
            "/api/v1",
            "/api/v1/",
            "/#/deliveries?state=dead",
            "?a=1",
        ] {
            assert_eq!(
                url(&format!("https://h/a/b{end}"), "lanes").unwrap(),
                "https://h/a/b/api/v1/lanes",
                "{end}"
            );
            assert_eq!(
                url(&format!("https://h{end}"), "lanes").unwrap(),
                "https://h/api/v1/lanes",
                "{end}"
            );
        }
        for path in ["../../../x", "a/%2E%2e/b", "a/..%2F..%2Fx", "..\\..\\x"] {
            assert_eq!(url("https://h/a", path), None, "{path}");
        }
        assert_eq!(url("localhost:8081", "lanes"), None);
    }
}
