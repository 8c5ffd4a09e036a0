//! Checks that the endpoints of a template can be stored.

use super::Findings;
use crate::Settings;

pub(super) fn check(config: &Settings, found: &mut Findings) {
    let Some(template) = config.sources.values().find(|source| source.template) else {
        return;
    };
    let name = &template.name;
    if !config.secrets.endpoint_keys.can_seal() {
        found.error(
            &format!("source.{name}.template"),
            "is on and `secrets.sealing_key` is not set, so the secrets of its endpoints can't be stored: generate a \
             key with `openssl rand -base64 32` and set that option",
        );
    } else if config.secrets.sealing_key.is_none() {
        found.note(
            "secrets.sealing_key",
            format!(
                "is not set, so whoever reads the database can read the secrets of the endpoints of `source.{name}`: \
                 `hookgate serve` will need a key"
            ),
        );
    }
}
