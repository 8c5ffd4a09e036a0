//! Holds the tenant tokens of the configuration file.

use std::collections::HashMap;

use hookgate_config::{self as config, TokenHash};

use crate::{Caller, Role};

/// The holders of the file's `[[operator.tenant_token]]`, by their tokens' hashes.
#[derive(Default)]
pub struct ConfiguredTokens(HashMap<[u8; 32], Caller>);

impl ConfiguredTokens {
    pub(crate) fn from_config(config: &config::Settings) -> Self {
        let tokens = config.operator.tenant_token.iter().flatten();
        let holders = tokens.map(|token| {
            let holder = caller(&token.tenant, token.name.as_str(), Role::of(token.role));
            (TokenHash::from_secret(token.secret.0.expose()).0, holder)
        });
        Self(holders.collect())
    }

    pub(super) fn holder(&self, hash: TokenHash) -> Option<Caller> {
        self.0.get(&hash.0).cloned()
    }

    pub fn count(&self, tenant: &str) -> usize {
        self.0
            .values()
            .filter(|caller| caller.tenant.as_deref() == Some(tenant))
            .count()
    }
}

/// `Debug` is written by hand, so that its output contains no hash.
impl std::fmt::Debug for ConfiguredTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("InFile").field(&self.0.len()).finish()
    }
}

/// The token appears in the audit trail as `TENANT/NAME`.
pub(super) fn caller(tenant: &str, name: &str, role: Role) -> Caller {
    Caller {
        tenant: Some(tenant.into()),
        ..Caller::named(&format!("{tenant}/{name}"), role)
    }
}
