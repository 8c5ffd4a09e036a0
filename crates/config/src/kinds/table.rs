//! Validates the settings of a `[[forward]]` that writes to a table.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Url;

use crate::{Form, ForwardDatabase, ForwardSettings, Rules};

pub const RULES: Rules = Rules {
    name: "a Postgres table",
    noun: "a Postgres table",
    example: "postgres://host/database",
    schemes: &["postgres", "postgresql"],
    tls_schemes: &["postgres", "postgresql"],
    form: Form::Own,
    address,
    check,
};

/// The first server and the database, without the login and the parameters.
fn address(prefix: &str, text: &str) -> Result<Url, String> {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');
    let target = ForwardDatabase::read(text, &[], &[]).map_err(|why| format!("`{prefix}.to` {why}"))?.target;
    let host = target.hosts.first().ok_or_else(|| format!("`{prefix}.to` names no host"))?;
    let name = match host.name.parse::<std::net::Ipv6Addr>() {
        Ok(address) => format!("[{address}]"),
        Err(_) => utf8_percent_encode(&host.name, RESERVED).to_string(),
    };
    Url::parse(&format!("postgres://{name}:{}/{}", host.port, utf8_percent_encode(&target.database, RESERVED)))
        .map_err(|error| format!("`{prefix}.to` is not a URL ({error}): write postgres://host/database"))
}

fn check(prefix: &str, forward: &ForwardSettings) -> Result<(), String> {
    if forward.table.is_none() {
        return Err(format!(
            "`{prefix}.table` is missing, and `{prefix}.to` is a Postgres: name one, such as \"public.webhook_events\""
        ));
    }
    forward.database().map(drop).map_err(|why| format!("`{prefix}.to` {why}"))
}
