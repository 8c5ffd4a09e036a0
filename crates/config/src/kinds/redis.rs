//! Validates the settings of a `[[forward]]` that adds to a Redis stream.

use reqwest::Url;

use crate::{Form, ForwardSettings, Rules};

pub const RULES: Rules = Rules {
    name: "Redis",
    noun: "a Redis server",
    example: "redis://host:6379/0",
    schemes: &["redis", "rediss"],
    tls_schemes: &["rediss"],
    aliases: &[
        (
            "redis",
            &[
                "valkey",
                "keydb",
                "dragonfly",
                "redis+stream",
                "redis-stream",
            ],
        ),
        ("rediss", &["valkeys", "redis+ssl", "redis+tls"]),
    ],
    ports: &[("redis", "6379")],
    form: Form::Servers,
    address: server,
    check,
};

const PORT: u16 = 6379;

/// Parses a server's URL, and adds the default port if it has none.
fn server(prefix: &str, text: &str) -> Result<Url, String> {
    let wrong = |why: &str| format!("`{prefix}.to` {why}: write {}", RULES.example);
    let url = super::server(prefix, text, RULES.example, |_| PORT)?;
    if !super::has_host(&url) {
        return Err(wrong("has no host"));
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err(format!(
            "`{prefix}.to` has a query or a fragment: remove it, and use the path for the database's number, \
             `{prefix}.auth` for the login and `{prefix}.tls` for certificates"
        ));
    }
    if !matches!(url.path(), "" | "/") && database(&url).is_none() {
        return Err(wrong("has a path that is not a database's number")
            + &format!(", and the stream in `{prefix}.stream`"));
    }
    Ok(url)
}

/// The number of the database that the URL names.
pub fn database(url: &Url) -> Option<u32> {
    url.path().strip_prefix('/')?.parse().ok()
}

fn check(prefix: &str, forward: &ForwardSettings) -> Result<(), String> {
    let databases: Vec<u32> = forward.servers().iter().filter_map(database).collect();
    if databases.windows(2).any(|pair| pair[0] != pair[1]) {
        return Err(format!(
            "`{prefix}.to` names different databases: give all servers the same number"
        ));
    }
    if forward.stream.as_ref().is_none_or(String::is_empty) {
        return Err(format!(
            "`{prefix}.stream` is missing, and `{prefix}.to` is a Redis server: write a key such as \"hooks\" or \
             \"hooks:{{source}}\""
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_has_a_port_and_may_have_a_database() {
        let read = |text: &str| server("f", text).map(|url| (url.port(), database(&url)));
        assert_eq!(read("redis://a/"), Ok((Some(6379), None)));
        assert_eq!(read("rediss://a:6380/3"), Ok((Some(6380), Some(3))));
        for wrong in [
            "redis://",
            "redis://a/hooks",
            "redis://a/-1",
            "redis://a?db=1",
            "rediss://a#insecure",
        ] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
