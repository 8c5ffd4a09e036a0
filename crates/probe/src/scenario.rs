//! Parses, validates and runs a scenario file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

use crate::client::{Client, ClientSettings};
use crate::handler::{Handler, HandlerSettings};
use crate::plan::{Expect, Plan, RequestSettings};
use crate::refused::{Refused, parse};
use crate::report::{Check, Report};
use crate::state::StateSettings;
use crate::{Trouble, duration};

/// The context in which a scenario is loaded: environment variables, base folder and the caller's overrides.
#[derive(Debug, Clone, Default)]
pub struct Surroundings {
    /// The environment variables that `${NAME}` in a header can refer to.
    pub env: BTreeMap<String, String>,
    /// The folder to which paths in the scenario are relative.
    pub folder: PathBuf,
    /// Overrides the service's base URL from the scenario file.
    pub url: Option<String>,
    /// Remote hosts that the probe may send requests to. The local machine is always allowed.
    pub allowed_hosts: Vec<String>,
}

/// The contents of a scenario file, before validation.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Settings {
    pub(crate) url: Option<String>,
    #[serde(default)]
    pub(crate) headers: BTreeMap<String, String>,
    #[serde(default = "ten_seconds", deserialize_with = "duration::deserialize")]
    pub(crate) timeout: Duration,
    #[serde(default, deserialize_with = "duration::deserialize")]
    pub(crate) wait: Duration,
    pub(crate) checks: Option<Vec<Check>>,
    pub(crate) request: Option<RequestSettings>,
    #[serde(default)]
    pub(crate) state: Vec<StateSettings>,
    #[serde(default)]
    pub(crate) expect: Expect,
    client: Option<ClientSettings>,
    handler: Option<HandlerSettings>,
}

fn ten_seconds() -> Duration {
    Duration::from_secs(10)
}

/// A validated scenario that is ready to run.
#[derive(Debug)]
pub struct Scenario(Subject);

#[derive(Debug)]
enum Subject {
    Service(Box<Plan>),
    Client(Client),
    Handler(Box<Handler>),
}

impl Scenario {
    /// Reads a scenario. Nothing is sent.
    ///
    /// # Errors
    ///
    /// When the text or a setting is wrong, a variable is not set, or the service is on a host that is not allowed.
    pub fn read(text: &str, surroundings: &Surroundings) -> Result<Self, Refused> {
        let mut settings: Settings = parse(text)?;
        settings.url = surroundings.url.clone().or(settings.url);
        if let Some(handler) = settings.handler.take() {
            if settings.client.is_some() || settings.request.is_some() {
                let sentence =
                    "a scenario with [handler] has no [request] or [client]: write two scenarios";
                return Err(Refused::Settings(vec![sentence.to_owned()]));
            }
            return Ok(Self(Subject::Handler(Box::new(Handler::new(
                handler,
                settings,
                surroundings,
            )?))));
        }
        let subject = match settings.client.take() {
            None => Subject::Service(Box::new(Plan::new(settings, surroundings)?)),
            Some(client)
                if settings.request.is_none()
                    && settings.state.is_empty()
                    && settings.url.is_none() =>
            {
                Subject::Client(Client::new(client, settings.timeout, surroundings)?)
            }
            Some(_) => {
                return Err(Refused::Settings(vec![
                    "a scenario has either [client], or `url`, [request] and [[state]]: write two scenarios".to_owned(),
                ]));
            }
        };
        Ok(Self(subject))
    }

    /// Carries out the scenario's checks, one after the other.
    ///
    /// # Errors
    ///
    /// When no check can be made: the service does not respond, refuses the first request, or its state can't be read.
    pub async fn run(&self) -> Result<Report, Trouble> {
        match &self.0 {
            Subject::Service(plan) => plan.run().await,
            Subject::Client(client) => client.run().await,
            Subject::Handler(handler) => Box::pin(handler.run()).await,
        }
    }
}
