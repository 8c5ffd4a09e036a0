//! Adds an endpoint's own credentials to the `repair` of its template.
//!
//! They come from a customer. So they are plain values and never references to variables or files, and they can't say
//! where requests go: `api_url`, `proxy` and `tls` are the template's alone.

use serde_json::{Map, Value};

use super::{ProviderId, RepairRules, RepairSettings};
use crate::aws::KeyId;
use crate::secret::fault;
use crate::{Invalid, Secret, SourceSettings};

/// What an endpoint of any provider can set.
const COMMON: [&str; 3] = ["endpoint", "events", "method"];

impl SourceSettings {
    /// The `repair` of an endpoint of this template. `own` has the endpoint's options. Errors quote no value.
    pub fn repair_of_endpoint(&self, own: &Map<String, Value>) -> Result<RepairSettings, Invalid> {
        let name = &self.name;
        let provider = self.provider.name;
        let rules = RepairRules::for_provider(provider).ok_or_else(|| {
            format!("repair: hookgate can't list the events of the provider \"{provider}\"")
        })?;
        let mut repair = self.repair.as_deref().cloned().ok_or_else(|| {
            format!("repair: the template has none: add `[source.{name}.repair]` to the file, even if it stays empty")
        })?;
        for (option, value) in own {
            if !COMMON.contains(&option.as_str()) && !rules.options.contains(&option.as_str()) {
                let option = option.escape_debug();
                let known = [&COMMON, rules.options].concat().join("`, `");
                return Err(format!(
                    "repair: an endpoint of {provider} can't set `{option}`, only `{known}`"
                )
                .into());
            }
            repair
                .set(option, value)
                .map_err(|why| format!("`repair.{option}` {why}"))?;
        }
        // The template's key is for the template's site.
        if own.contains_key("site") && !own.contains_key("token") {
            return Err("`repair.site` needs the endpoint's own `repair.token`".into());
        }
        rules
            .default_api_url(&repair)
            .map_err(|why| format!("repair: {why}"))?;
        Ok(repair)
    }
}

impl RepairSettings {
    fn set(&mut self, option: &str, value: &Value) -> Result<(), &'static str> {
        match option {
            "token" => self.token = Some(secret(value)?),
            "private_key" => self.private_key = Some(secret(value)?),
            "client_id" => self.client_id = Some(KeyId(secret(value)?)),
            "client_secret" => self.client_secret = Some(secret(value)?),
            "endpoint" => self.endpoint = Some(ProviderId(word(value)?)),
            "app_id" => self.app_id = Some(ProviderId(word(value)?)),
            "project" => self.project = Some(ProviderId(word(value)?)),
            "group" => self.group = Some(ProviderId(word(value)?)),
            "repository" => self.repository = Some(word(value)?),
            "organization" => self.organization = Some(word(value)?),
            "site" => self.site = Some(word(value)?),
            "accounts" => {
                let accounts = value.as_array().ok_or("must be a list of strings")?;
                self.accounts = accounts.iter().map(word).collect::<Result<_, _>>()?;
            }
            "events" => {
                self.events = serde_json::from_value(value.clone())
                    .map_err(|_| "must be a list of types, such as [\"invoice.*\"]")?;
            }
            "method" => {
                self.method = serde_json::from_value(value.clone())
                    .map_err(|_| "must be \"auto\", \"resend\" or \"fetch\"")?;
            }
            _ => return Err("can only be set in the template"),
        }
        Ok(())
    }
}

fn secret(value: &Value) -> Result<Secret, &'static str> {
    let text = value
        .as_str()
        .filter(|text| !text.trim().is_empty())
        .ok_or("must be a string that is not blank")?;
    fault(text, None).map_or_else(|| Ok(Secret::from_program(text.to_owned())), Err)
}

fn word(value: &Value) -> Result<String, &'static str> {
    let text = value
        .as_u64()
        .map(|number| number.to_string())
        .or_else(|| value.as_str().map(str::to_owned));
    text.filter(|text| ProviderId::is_valid(text))
        .ok_or("must be a string without spaces, as the provider shows it")
}
