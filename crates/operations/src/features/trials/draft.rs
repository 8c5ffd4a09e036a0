//! Judges an event by the condition and the script that are tried, and by those that are deployed.

use chrono::Utc;
use hookgate_base::condition::{Condition, Filter, Pattern};
use hookgate_base::internal::*;
use hookgate_base::unpack::aside;
use hookgate_config::events::widened;
use hookgate_config::{ScriptSource, declared_name};
use hookgate_destination::compose::stand_in;
use hookgate_providers::{Provider, find};
use hookgate_receive::matching;
use hookgate_store::sql::deliveries::Stored;

use super::api::{DeployedText, Trial, TrialOutcome, TrialRequest, TrialResult};
use super::deployed::Handler;
use super::message::{Maker, without_secret};
use super::written;
use crate::api::configured::Configured;

pub(super) struct Draft {
    /// The handler's `from` and `events`. `None` without a handler.
    takes: Option<(Pattern, Vec<Pattern>)>,
    tried: Option<Filter>,
    /// The handler's conditions that compare a credential.
    hidden: Option<Filter>,
    /// Its other conditions.
    deployed: Option<Filter>,
    /// `None` if there is neither a forward nor a script.
    maker: Option<Maker>,
    /// The forward as it is deployed, if another script is tried.
    deployed_maker: Option<Maker>,
}

impl Draft {
    /// Compiles what is asked, and notes its texts in `trial`. The error is the mistake in the condition or the script.
    pub(super) async fn new(
        asked: &TrialRequest,
        handler: Option<&Handler>,
        configured: &Configured,
        trial: &mut Trial,
    ) -> Result<Self, String> {
        let providers = providers(asked, handler, configured);
        let is_hidden = |condition: &Condition| {
            let Ok(filter) = Filter::of("when", std::slice::from_ref(condition)) else { return false };
            filter.compared_credential(&Provider::DEFAULT).is_some()
                || providers.iter().any(|provider| filter.compared_credential(provider).is_some())
        };
        let (hidden, deployed): (Vec<_>, Vec<_>) = handler.iter().flat_map(|it| it.when.clone()).partition(is_hidden);
        let forward = handler.and_then(|handler| handler.forward.as_ref());
        let own = forward.and_then(|forward| forward.transform.as_ref());
        let own_text = own.map_or("", |script| script.text.as_str());
        if let Some(handler) = handler {
            trial.deployed = Some(DeployedText {
                when: written::when(&deployed)?,
                hidden_conditions: hidden.len(),
                script: forward.map(|_| own_text.to_owned()),
                secrets: handler.secrets.clone(),
            });
        }

        let when = asked.when.as_deref().map_or_else(|| Ok(deployed.clone()), written::read_when)?;
        let tried = filter(&when, &providers)?;
        let text = asked.script.as_deref().unwrap_or(own_text);
        // The text is never taken for the name of a file, as it is in the configuration.
        let name = own.map_or("transform", |script| script.name.as_str()).to_owned();
        let script = (!text.trim().is_empty()).then(|| ScriptSource { name, text: text.to_owned() });
        let settings = match forward {
            Some(forward) => Some(forward.clone()),
            None if script.is_none() => None,
            None if handler.is_some() => return Err("only a forward can have a script".to_owned()),
            None => Some(stand_in().map_err(|error| error.to_string())?),
        };
        let (schemes, now) = (&configured.deployed.schemes, Utc::now().timestamp());
        let (mut maker, mut deployed_maker) = (None, None);
        if let Some(mut settings) = settings {
            settings.transform = script;
            maker = Some(Maker::new(settings, schemes.clone(), forward.is_none(), now).await?);
        }
        if let Some(forward) = forward.filter(|_| text != own_text) {
            let made = Maker::new(forward.clone(), schemes.clone(), false, now).await;
            deployed_maker = Some(made.map_err(|why| format!("the deployed script fails: {why}"))?);
        }
        trial.toml = written::settings(&when, !hidden.is_empty(), text)?;
        let takes = handler.map(|handler| {
            let events = widened(&handler.events, &providers).into_iter().filter_map(|text| text.parse().ok());
            (handler.from.clone(), events.collect())
        });
        let (hidden, deployed) = (filter(&hidden, &providers)?, filter(&deployed, &providers)?);
        Ok(Self { takes, tried, hidden, deployed, maker, deployed_maker })
    }

    pub(super) fn takes_source(&self, source: &str) -> bool {
        self.takes.as_ref().is_none_or(|(from, _)| from.matches(declared_name(source)))
    }

    pub(super) fn takes_type(&self, event_type: Option<&str>) -> bool {
        let event_type = event_type.unwrap_or_default();
        self.takes.as_ref().is_none_or(|(_, events)| events.iter().any(|pattern| pattern.matches(event_type)))
    }

    /// Refuses a condition with which a caller could guess a masked value, one character after another.
    pub(super) fn refuse_guessing(&self, provider: &Provider) -> Result<(), String> {
        self.tried.as_ref().and_then(|tried| tried.compared_credential(provider)).map_or(Ok(()), |field| {
            Err(format!("when: {field} may be a credential, so a trial can only test it with `exists`"))
        })
    }

    /// The result of what is tried, and that of the deployed handler if it differs.
    pub(super) async fn judge(
        &self,
        stored: &Stored,
        event: i32,
        provider: &Provider,
    ) -> (TrialResult, Option<TrialResult>) {
        let filtered = |reasons| TrialResult::of(TrialOutcome::Filtered, reasons);
        if !self.takes_source(&stored.source) {
            return (filtered(vec!["the handler's `from` does not match this source".to_owned()]), None);
        }
        if !self.takes_type(matching::type_of(stored, event)) {
            return (filtered(vec!["the handler's `events` do not match this type".to_owned()]), None);
        }
        let [misses, deployed_misses] = aside(true, || self.misses(stored, event, provider));
        let is_alike = misses.is_some() == deployed_misses.is_some() && self.deployed_maker.is_none();
        let tried = result(misses, self.maker.as_ref(), stored, event, provider).await;
        if is_alike || self.takes.is_none() {
            return (tried, None);
        }
        let maker = self.deployed_maker.as_ref().or(self.maker.as_ref());
        let deployed = result(deployed_misses, maker, stored, event, provider).await;
        let differs = deployed.outcome != tried.outcome || deployed.message != tried.message;
        (tried, differs.then_some(deployed))
    }

    /// Why the tried and the deployed condition exclude the event, if they do.
    fn misses(&self, stored: &Stored, event: i32, provider: &Provider) -> [Option<Vec<String>>; 2] {
        let of = |stored: &Stored, filter: &Option<Filter>| -> Option<Vec<String>> {
            let misses = matching::misses(provider, stored, &[(event, filter.as_ref()?)]).pop()??;
            Some(misses.iter().map(ToString::to_string).collect())
        };
        let masked = without_secret(stored, provider);
        [&self.tried, &self.deployed].map(|filter| of(&masked, filter).or_else(|| of(stored, &self.hidden)))
    }
}

async fn result(
    misses: Option<Vec<String>>,
    maker: Option<&Maker>,
    stored: &Stored,
    event: i32,
    provider: &Provider,
) -> TrialResult {
    match (misses, maker) {
        (Some(reasons), _) => TrialResult::of(TrialOutcome::Filtered, reasons),
        (None, Some(maker)) => maker.make(stored, event, provider).await,
        (None, None) => TrialResult::of(TrialOutcome::Matched, Vec::new()),
    }
}

/// The providers whose shorthands for event types apply: those of the handler's sources, or else of the chosen ones.
fn providers<'c>(asked: &TrialRequest, handler: Option<&Handler>, configured: &'c Configured) -> Vec<&'c Provider> {
    let is_meant = |name: &str| match handler {
        Some(handler) => handler.from.matches(name),
        None => asked.source.as_deref().is_none_or(|source| declared_name(source) == name),
    };
    let meant = configured.sources.iter().filter(|(name, _)| is_meant(name));
    let meant: Vec<_> = meant.map(|(_, source)| &source.provider).collect();
    if meant.is_empty() { handler.and_then(|it| find(it.from.as_str())).into_iter().collect() } else { meant }
}

fn filter(when: &[Condition], providers: &[&Provider]) -> Result<Option<Filter>, String> {
    let mut when = when.to_vec();
    when.iter_mut().for_each(|condition| condition.widen(&|patterns| widened(patterns, providers)));
    (!when.is_empty()).then(|| Filter::of("when", &when)).transpose().map_err(|error| error.to_string())
}
