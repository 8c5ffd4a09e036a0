//! Checks that a `public_url` ends before `/in/`. hookgate appends the source's path itself.

use reqwest::Url;

use super::Findings;
use crate::{Settings, declared_name};

pub(super) fn check(config: &Settings, found: &mut Findings) {
    let of_sources = config.sources.values().filter_map(|source| {
        Some((
            format!("source.{}.public_url", source.name),
            source.public_url.as_ref()?,
        ))
    });
    let of_server = config
        .server
        .public_url
        .iter()
        .map(|url| ("server.public_url".to_owned(), url));
    for (setting, url) in of_server.chain(of_sources) {
        let Ok(url) = Url::parse(url) else { continue };
        let parts: Vec<&str> = url
            .path()
            .split('/')
            .filter(|part| !part.is_empty())
            .collect();
        let is_source = |name: &str| {
            config
                .sources
                .values()
                .any(|source| source.name.as_str() == declared_name(name))
        };
        // Only the source's name is quoted, because a `url_key` may follow it.
        let path = (0..parts.len()).find_map(|at| match parts[at..] {
            ["in"] => Some("/in".to_owned()),
            ["in", name, ..] if is_source(name) => Some(format!("/in/{name}")),
            _ => None,
        });
        if let Some(path) = path {
            found.warning(
                &setting,
                format!(
                    "has {path} in it, and hookgate appends /in/SOURCE again. So it shows wrong URLs, and rejects \
                     every request of a provider that signs the URL: remove {path} and what follows"
                ),
            );
        }
    }
}
