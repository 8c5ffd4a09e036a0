//! Holds the configured ways for people to sign in.

use hookgate_config as config;
use http::request::Parts;

use super::oidc::Oidc;
use super::people::GroupRoles;
use super::proxy::TrustedProxy;
use crate::{ApiError, Caller};

#[derive(Debug, Default)]
pub(crate) struct SignIn {
    pub(super) oidc: Option<Oidc>,
    pub(super) proxy: Option<TrustedProxy>,
    pub(super) roles: GroupRoles,
}

impl SignIn {
    pub(crate) fn from_config(config: &config::Settings) -> Self {
        let operator = &config.operator;
        Self {
            oidc: operator.oidc.as_ref().map(|oidc| Oidc::new(oidc, config)),
            proxy: operator.proxy.clone().map(TrustedProxy::new),
            roles: GroupRoles::from_config(config),
        }
    }

    pub(crate) fn is_configured(&self) -> bool {
        self.oidc.is_some() || self.proxy.is_some()
    }

    /// The person whom a trusted proxy names in this request, if any.
    pub(crate) fn by_proxy(&self, request: &Parts) -> Result<Option<Caller>, ApiError> {
        self.proxy
            .as_ref()
            .map_or(Ok(None), |proxy| proxy.caller(&self.roles, request))
    }
}
