//! Keeps each configured handler's conditions and script, with secrets masked. A *trial* (`admin/trials/`) tests an
//! edited condition or script on stored events, and compares the result with these deployed versions.

use std::collections::BTreeMap;

use hookgate_base::condition::{Condition, HoldWhen, Pattern};
use hookgate_config::{ForwardSettings, Reference, Settings};
use hookgate_destination::compose::OwnSchemes;

#[derive(Debug, Default)]
pub struct DeployedHandlers {
    pub handlers: BTreeMap<String, Handler>,
    pub schemes: OwnSchemes,
}

#[derive(Debug)]
pub struct Handler {
    pub from: Pattern,
    pub events: Vec<String>,
    pub when: Vec<Condition>,
    pub hold_when: Option<HoldWhen>,
    /// Its `transform_env` has `***` for each secret, so that no script can show one, however it encodes it.
    pub forward: Option<ForwardSettings>,
    /// The names of those secrets.
    pub secrets: Vec<String>,
}

impl DeployedHandlers {
    pub fn from_config(config: &Settings) -> Self {
        let forwards = config
            .forwards
            .iter()
            .map(|it| (it.name.to_string(), Handler::from_forward(it)));
        let pulls = config.pulls.iter().map(|it| {
            (
                it.name.to_string(),
                Handler::new(&it.from, &it.events, &it.when, it.hold_when.clone()),
            )
        });
        Self {
            handlers: forwards.chain(pulls).collect(),
            schemes: OwnSchemes::from_config(config),
        }
    }
}

impl Handler {
    fn new(
        from: &Pattern,
        events: &[Pattern],
        when: &[Condition],
        hold_when: Option<HoldWhen>,
    ) -> Self {
        let events = events.iter().map(ToString::to_string).collect();
        Self {
            from: from.clone(),
            events,
            when: when.to_vec(),
            hold_when,
            forward: None,
            secrets: Vec::new(),
        }
    }

    fn from_forward(forward: &ForwardSettings) -> Self {
        let (mut masked, mut secrets) = (forward.clone(), Vec::new());
        let env = forward
            .transform_env
            .entries()
            .map(|(name, value, reference)| {
                let is_secret = *reference != Reference::Literal;
                secrets.extend(is_secret.then(|| name.to_owned()));
                (
                    name.to_owned(),
                    if is_secret { "***" } else { value }.to_owned(),
                    Reference::Literal,
                )
            });
        masked.transform_env = env.collect();
        Self {
            forward: Some(masked),
            secrets,
            ..Self::new(
                &forward.from,
                &forward.events,
                &forward.when,
                forward.hold_when.clone(),
            )
        }
    }
}
