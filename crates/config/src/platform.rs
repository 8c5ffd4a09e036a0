//! Applies `server.platform`, the option for hosting platforms. It reads the port and the database from the
//! platform's environment variables, and changes some defaults.

use std::collections::BTreeMap;

use super::layers::Layers;
use super::{ConfigError, env_file};

const PLATFORM: &str = "HOOKGATE_PLATFORM";

/// The variables that are short for a boolean option.
const SWITCHES: [(&str, [&str; 2]); 2] = [
    (PLATFORM, ["server", "platform"]),
    ("HOOKGATE_OWN_POSTGRES", ["database", "own_postgres"]),
];

const DEFAULTS: [([&str; 2], &str); 4] = [
    // Heroku and Render kill a process 30 seconds after SIGTERM.
    // <https://devcenter.heroku.com/articles/dyno-shutdown-behavior>
    (["server", "shutdown_grace"], "25s"),
    (["handler_defaults", "timeout"], "25s"),
    // Heroku's router keeps an idle connection for 90 seconds, and Railway's for 60.
    // <https://devcenter.heroku.com/articles/http-routing#keepalives>
    (["server", "keep_alive"], "95s"),
    // No platform fixes the addresses of its routers, but a sender on the internet has none of these.
    (
        ["server", "trusted_proxies"],
        r#"["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "127.0.0.0/8", "fc00::/7", "::1"]"#,
    ),
];

/// Sets the options that have a short variable.
pub(super) fn add_switches(
    layers: &mut Layers<'_>,
    env: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    for (variable, option) in SWITCHES {
        let value = match filled(env, variable)?
            .map(str::to_ascii_lowercase)
            .as_deref()
        {
            None => continue,
            Some("1" | "true" | "yes" | "on") => "true",
            Some("0" | "false" | "no" | "off") => "false",
            Some(_) => return Err(refused(variable, "set it to 1 or 0")),
        };
        layers.add_variable(variable, &option, value)?;
    }
    Ok(())
}

pub(super) fn is_on(layers: &Layers<'_>) -> bool {
    layers
        .value("server", "platform")
        .and_then(|value| value.as_bool())
        == Some(true)
}

pub(super) fn add_defaults(layers: &mut Layers<'_>) -> Result<(), ConfigError> {
    DEFAULTS
        .into_iter()
        .try_for_each(|(option, text)| layers.add_variable(PLATFORM, &option, text))
}

/// Lets `PORT` replace the file's `server.ingest`, because the platform's router knows no other port.
pub(super) fn add_port(
    layers: &mut Layers<'_>,
    env: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    let Some(text) = filled(env, "PORT")? else {
        return Ok(());
    };
    let port: u16 = text
        .parse()
        .map_err(|_| refused("PORT", "set it to the number of a port, such as 8080"))?;
    layers.add_derived("PORT", &["server", "ingest"], format!("0.0.0.0:{port}"))
}

/// Uses `DATABASE_URL`, unless the configuration names a database itself.
pub(super) fn add_database(
    layers: &mut Layers<'_>,
    env: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    if layers.value("database", "url").is_some() || filled(env, "DATABASE_URL")?.is_none() {
        return Ok(());
    }
    layers.add_variable(
        "DATABASE_URL",
        &["database", "url"],
        r#"{ env = "DATABASE_URL" }"#,
    )
}

/// A variable's value, unless it is blank. In some platforms' forms, that is the way to unset it.
pub(super) fn filled<'e>(
    env: &'e BTreeMap<String, String>,
    variable: &str,
) -> Result<Option<&'e str>, ConfigError> {
    Ok(env_file::variable(env, variable)?
        .map(str::trim)
        .filter(|text| !text.is_empty()))
}

fn refused(variable: &str, remedy: &str) -> ConfigError {
    ConfigError::from_message(format!(
        "environment variable {variable}: its value is not understood: {remedy}"
    ))
}
