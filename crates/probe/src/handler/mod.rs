//! Checks a webhook handler: after each fault, its state must be that of a clean run.

mod application;
mod checks;
mod webhook;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;

use crate::mock::Routes;
use crate::plan::{Plan, RequestSettings};
use crate::refused::Refused;
use crate::report::Check;
use crate::scenario::{Settings, Surroundings};
use crate::target::Target;
use webhook::{EventSettings, Signer};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HandlerSettings {
    path: String,
    gateway: Option<String>,
    secret: String,
    provider: Option<String>,
    event: EventSettings,
    newer: Option<EventSettings>,
    #[serde(default)]
    command: Vec<String>,
    #[serde(default)]
    env: BTreeMap<String, String>,
    mock: Option<PathBuf>,
}

/// A validated scenario with `[handler]`.
pub(crate) struct Handler {
    /// Reads the application's state.
    plan: Plan,
    /// Sends the webhooks: to the application, or to its gateway.
    sender: Plan,
    signer: Signer,
    event: EventSettings,
    newer: Option<EventSettings>,
    command: Vec<String>,
    env: BTreeMap<String, String>,
    routes: Option<Routes>,
    checks: Vec<Check>,
}

/// Leaves out the secret and the environment.
impl std::fmt::Debug for Handler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handler")
            .field("checks", &self.checks)
            .finish_non_exhaustive()
    }
}

impl HandlerSettings {
    /// What the scenario lacks for this check.
    fn missing_setting(&self, check: Check) -> Option<&'static str> {
        match check {
            Check::OtherBody => Some("a [request] in place of [handler]"),
            Check::LateAttempt | Check::Swapped if self.newer.is_none() => Some("`handler.newer`"),
            Check::ForcedReplay if self.provider.is_some() => {
                Some("a scenario without `handler.provider`")
            }
            Check::Kill if self.command.is_empty() => Some("`handler.command`"),
            _ => None,
        }
    }
}

impl Handler {
    pub(crate) fn new(
        own: HandlerSettings,
        mut settings: Settings,
        surroundings: &Surroundings,
    ) -> Result<Self, Refused> {
        use Check::{ForcedReplay, Kill, LateAttempt, LostAnswer, Race, Repeat, Swapped};
        let refused = |sentence: String| Refused::Settings(vec![sentence]);
        let checks = settings.checks.replace(Vec::new()).unwrap_or_else(|| {
            let all = [
                Repeat,
                Race,
                LostAnswer,
                LateAttempt,
                ForcedReplay,
                Swapped,
                Kill,
            ];
            all.into_iter()
                .filter(|check| own.missing_setting(*check).is_none())
                .collect()
        });
        if let Some((check, lacking)) = checks
            .iter()
            .find_map(|check| Some((check.name(), own.missing_setting(*check)?)))
        {
            return Err(refused(format!("the check {check} needs {lacking}")));
        }
        if own.gateway.is_some() && (own.provider.is_none() || settings.wait.is_zero()) {
            let needs = "the source's `handler.provider`, and a `wait` that is longer than its retries take";
            return Err(refused(format!("`handler.gateway` needs {needs}")));
        }
        if !own.path.starts_with('/') {
            return Err(refused("`handler.path` must begin with /".to_owned()));
        }
        settings.request = Some(RequestSettings::webhook(own.path));
        let mut plan = Plan::new(settings, surroundings)?;
        let signer = Signer::new(
            &own.secret,
            own.provider.as_deref(),
            &surroundings.env,
            &mut plan.secrets,
        )
        .map_err(refused)?;
        let mut sender = plan.clone();
        if let Some(url) = &own.gateway {
            let target = Target::new("handler.gateway", url, &surroundings.allowed_hosts);
            sender.target = target.map_err(refused)?;
        }
        let routes = own
            .mock
            .map(|file| Routes::from_file("handler.mock", &surroundings.folder.join(file)))
            .transpose()?;
        let env = surroundings
            .env
            .clone()
            .into_iter()
            .chain(own.env)
            .collect();
        Ok(Self {
            plan,
            sender,
            signer,
            event: own.event,
            newer: own.newer,
            command: own.command,
            env,
            routes,
            checks,
        })
    }
}
