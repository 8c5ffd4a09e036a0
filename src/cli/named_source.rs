//! Finds the source that `send` or `explain` is given, with the secrets that sign its requests.

use hookgate_client::{Exit, Failure, Invocation};
use hookgate_config::{Name, Settings, SourceSettings, declared_name, is_endpoint};

/// The configured source of this name. For an endpoint, it is its template with the secret in the variable `secret_env`.
pub(super) fn with_secrets(
    invocation: &Invocation,
    config: &Settings,
    name: &str,
    secret_env: Option<&str>,
) -> Result<SourceSettings, Failure> {
    let is_endpoint = is_endpoint(name);
    let source = config
        .sources
        .get(declared_name(name))
        .filter(|source| source.template || !is_endpoint);
    let source = source.ok_or_else(|| {
        let names: Vec<&str> = config.sources.keys().map(Name::as_str).collect();
        Failure::new(Exit::NotFound, format!("no source is called \"{name}\""))
            .advise(format!("the configured sources are: {}", names.join(", ")))
    })?;
    match secret_env {
        _ if source.template && !is_endpoint => Err(Failure::usage(format!(
            "{name} is a template, and receives nothing itself"
        ))
        .advise(format!(
            "name one of its endpoints: --source {name}.ID --secret-env VARIABLE"
        ))),
        None if is_endpoint => Err(Failure::usage(format!(
            "the secret of the endpoint {name} is missing"
        ))
        .advise(
            "a gateway never shows it, so put it into a variable and name that with --secret-env",
        )),
        None => Ok(source.clone()),
        Some(variable) if is_endpoint => {
            let endpoint = source.as_endpoint(name).map_err(Failure::usage)?;
            let secret = invocation.variable_named_by("--secret-env", variable)?;
            endpoint
                .with_secret(variable, secret)
                .map_err(|why| Failure::usage(format!("{variable}: {why}")))
        }
        Some(_) => Err(Failure::usage(format!(
            "--secret-env is for endpoints, and the secrets of {name} are in the file"
        ))
        .advise("leave it out")),
    }
}
