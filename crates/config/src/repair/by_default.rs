//! Gives a source without `repair` the reconciliation that its `api` allows.

use std::time::Duration;

use hookgate_base::objects::stripe;

use super::{ApiUrl, RepairMethod, RepairRules, RepairSettings};
use crate::declare::{Read, Reader, Table};
use crate::secret::Keyring;
use crate::{Group, Mode, Settings, SourceSettings};

/// At the usual 15 minutes, an idle source would use over half of a small Stripe account's monthly read allocation:
/// <https://docs.stripe.com/rate-limits>.
const EVERY: Duration = Duration::from_secs(3600);

impl Settings {
    /// A developer's gateway is left out. It often shares the file with production, whose events it must not run.
    pub(crate) fn with_default_repair(mut self, mode: Mode) -> Self {
        for source in self.sources.values_mut() {
            let has_public_url = source.public_url.is_some() || self.server.public_url.is_some();
            if mode == Mode::Serve && has_public_url && source.repair.is_none() {
                source.default_repair = from_api(source).map(Box::new);
            }
        }
        self
    }
}

impl SourceSettings {
    /// The settings with which the source is reconciled: its `repair`, or else the default.
    pub fn reconciliation(&self) -> Option<&RepairSettings> {
        self.repair.as_deref().or(self.default_repair.as_deref())
    }
}

/// Returns `None` unless a bearer token is all that the provider needs. The token goes only to the host of `api`.
fn from_api(source: &SourceSettings) -> Option<RepairSettings> {
    let api = source.api.as_deref()?;
    let rules = RepairRules::for_provider(source.provider.name)?;
    if api.repair == Some(false) || api.token_header.is_some() || !source.has_provider_ids() {
        return None;
    }

    let table = Table::empty(String::new(), RepairSettings::declared());
    let mut reader = Reader::new(Keyring::EMPTY, Default::default());
    let mut repair = RepairSettings::read(&table, &mut reader).ok()?;
    repair.token = Some(api.token.clone()?);
    repair.every = EVERY;
    // The default asks for no resends. For Stripe, `Auto` also only fetches, and notices a different API version.
    if source.provider.name != stripe::PROVIDER {
        repair.method = RepairMethod::Fetch;
    }
    repair.api_url = match &api.object_url {
        Some(url) => Some(ApiUrl(url.origin.clone())),
        None => api.url.clone(),
    };
    repair.tls.clone_from(&api.tls);
    repair.proxy.clone_from(&api.proxy);
    repair.proxy_auth.clone_from(&api.proxy_auth);
    rules.default_api_url(&repair).is_ok().then_some(repair)
}
