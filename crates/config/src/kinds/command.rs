//! Checks the settings of a forward to a local command.

use reqwest::Url;

use crate::validators::refuse_if;
use crate::{Form, ForwardSettings, Rules};

pub const RULES: Rules = Rules {
    name: "a local command",
    noun: "a local command",
    example: "command = [\"./deploy.sh\"]",
    schemes: &["command"],
    tls_schemes: &[],
    aliases: &[],
    ports: &[],
    form: Form::Implied("command"),
    address: |_, text| Url::parse(text).map_err(|error| error.to_string()),
    check,
};

fn check(prefix: &str, forward: &ForwardSettings) -> Result<(), String> {
    let why = "does nothing for a local command: put secrets in `command_env`";
    refuse_if(forward.auth.is_some(), format!("`{prefix}.auth` {why}"))
}
