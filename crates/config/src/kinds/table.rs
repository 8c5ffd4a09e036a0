//! Validates the settings of a `[[forward]]` that writes to a table.

use reqwest::Url;

use crate::sections::database::url::escaped;
use crate::{Form, ForwardDatabase, ForwardSettings, Rules};

pub const RULES: Rules = Rules {
    name: "a Postgres table",
    noun: "a Postgres table",
    example: "postgres://host/database",
    schemes: &["postgres", "postgresql"],
    tls_schemes: &["postgres", "postgresql"],
    aliases: &[(
        "postgres",
        &[
            "pg",
            "pgsql",
            "psql",
            "jdbc:postgresql",
            "postgresql+psycopg",
            "postgresql+psycopg2",
            "postgresql+asyncpg",
        ],
    )],
    ports: &[("postgres", "5432")],
    form: Form::Own,
    address,
    check,
};

/// The first server and the database, without the login and the parameters.
fn address(prefix: &str, text: &str) -> Result<Url, String> {
    let target = ForwardDatabase::read(text, &[], &[])
        .map_err(|why| format!("`{prefix}.to` {why}"))?
        .target;
    let host = target
        .hosts
        .first()
        .ok_or_else(|| format!("`{prefix}.to` names no host"))?;
    let name = match host.name.parse::<std::net::Ipv6Addr>() {
        Ok(address) => format!("[{address}]"),
        Err(_) => escaped(&host.name),
    };
    Url::parse(&format!(
        "postgres://{name}:{}/{}",
        host.port,
        escaped(&target.database)
    ))
    .map_err(|error| {
        format!("`{prefix}.to` is not a URL ({error}): write postgres://host/database")
    })
}

fn check(prefix: &str, forward: &ForwardSettings) -> Result<(), String> {
    if forward.table.is_none() {
        return Err(format!(
            "`{prefix}.table` is missing, and `{prefix}.to` is a Postgres: name one, such as \"public.webhook_events\""
        ));
    }
    forward
        .database()
        .map(drop)
        .map_err(|why| format!("`{prefix}.to` {why}"))
}
