//! Checks that `secrets.sealing_key` is set if payload encryption is enabled.

use super::Findings;
use crate::config::Settings;

pub(super) fn check(config: &Settings, found: &mut Findings) {
    if config.secrets.seal_payloads && config.secrets.sealing_key.is_none() {
        found.error(
            "`secrets.seal_payloads` is on and `secrets.sealing_key` is not set, so payloads can't be encrypted: \
             make a key with `openssl rand -base64 32` and refer to it there"
                .to_owned(),
        );
    }
}
