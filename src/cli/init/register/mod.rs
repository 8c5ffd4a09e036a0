//! `init --register`: creates a source's endpoint at the provider, stores its secret, and turns on `repair`.
//!
//! The order of the steps keeps the secret from getting lost:
//!
//! 1. Ask the provider for its endpoints, with a draft of the configuration. A failure here changes nothing.
//! 2. Write the files. A secret that hookgate chooses is stored now. One that the provider chooses gets a blank place.
//! 3. Change the endpoint. If that fails and no endpoint can have got the new secret, restore the files.
//! 4. Store the provider's secret.
//!
//! After a crash the files therefore hold the secret, or name a blank one, which both `check` and the next run report.

mod draft;
pub(super) mod edit;
mod events;
mod flags;
mod preconditions;
mod remote;
mod report;
pub(super) mod rewrite;
mod slot;

use std::path::Path;

use secrecy::{ExposeSecret as _, SecretString};

use super::guide::{Guide, SecretOrigin};
use super::{block, config_file, files};
use crate::cli::serve::Stop;
use crate::gateway::Builder;
use draft::Draft;
pub(super) use flags::Flags;
use hookgate_base::condition::Pattern;
use hookgate_base::git_ignore;
use hookgate_client::format::text;
use hookgate_client::{Exit, Failure};
use hookgate_client::{Invocation, print_stderr};
use hookgate_config::{HandlerEvents, OneSource, sources_of};
use hookgate_deliver::internal::*;
use hookgate_repair::api::{Endpoint, Registered};
use remote::Remote;
use report::Report;
use rewrite::Rewrites;
use slot::Slot;

pub(super) fn works_for(provider: &str) -> bool {
    flags::TOKENS.iter().any(|(name, _)| *name == provider)
}

/// The source that is meant without `--name`. A new one beside the provider's others would get every event again.
pub(super) fn usual_source(invocation: &Invocation, provider: &str) -> Result<String, Failure> {
    let existing = files::read_config(&config_file(invocation)?, &invocation.options.env)?;
    match existing.sources_of(provider).as_slice() {
        [only] => Ok((*only).to_owned()),
        names if names.is_empty() || names.contains(&provider) => Ok(provider.to_owned()),
        names => Err(Failure::usage(format!(
            "several sources are for {provider}: {}",
            text(&names.join(", "))
        ))
        .advise("choose one, or a new one, with --name NAME")),
    }
}

/// What the command was asked to do.
pub(super) struct Task<'a> {
    pub(super) invocation: &'a Invocation,
    pub(super) guide: Guide,
    pub(super) name: &'a str,
    pub(super) flags: &'a Flags,
    pub(super) env_file: &'a Path,
}

impl Task<'_> {
    pub(super) async fn run(&self, builder: &Builder) -> Result<Exit, Failure> {
        let file = config_file(self.invocation)?;
        let _lock = rewrite::lock_folder_of(&file)?;
        let mut draft = Draft::new(
            self.invocation,
            &file,
            self.guide.name,
            self.name,
            self.flags,
        )?;
        let mut loaded = draft.load()?;
        loaded
            .source
            .repair
            .iter()
            .try_for_each(|repair| self.flags.refuse_differences(self.name, repair))?;
        loaded.handlers.extend(own_handlers(builder));
        let mut notes = Vec::new();
        let events = events::wanted(
            &loaded.source,
            &self.flags.events,
            &loaded.handlers,
            &mut notes,
        )?;
        let remote = Remote::open(&loaded, &draft.tunnel_advice(), &mut notes)?;

        let own = remote.own_endpoints(&mut notes).await?;
        let existing = own.first();
        let mut wanted = remote.wanted(&own, &events, self.flags.replace_secret, &mut notes)?;
        if existing.is_none() {
            wanted.api_version = draft.pin_api_version(remote.default_api_version(), &mut notes)?;
        }
        let slot = self.slot(&mut draft, &loaded, existing)?;
        let is_ours = matches!(self.guide.secret, SecretOrigin::Ours(_));
        if let SecretOrigin::Ours(form) = self.guide.secret {
            let kept = loaded
                .secrets
                .first()
                .filter(|_| slot.is_none())
                .map(|secret| secret.expose().to_owned());
            wanted.secret = Some(
                kept.unwrap_or_else(|| block::secret(form, rand::random()))
                    .into(),
            );
        }

        // From here on, Ctrl-C could lose the secret. The provider's client has time limits.
        let _ignored = Stop::listen()?;
        let rewrites = prepare(&draft, slot.as_ref(), wanted.secret.as_ref())?;
        let registered = match remote.register(&wanted, existing).await {
            Ok(registered) => registered,
            Err(failure) => {
                let is_at_stake = slot.is_some() && remote.may_have_secret(&wanted, &own).await;
                return Err(failure.advise(match !is_at_stake && rewrites.undo() {
                    true => "no files were changed",
                    false => {
                        self.keep_from_git(slot.as_ref()).iter().for_each(|note| print_stderr(format!("note: {note}")));
                        "the provider may have made the change, so the files are kept: run this again"
                    }
                }));
            }
        };
        notes.extend(slot.as_ref().and_then(Slot::protect));
        notes.extend(self.keep_from_git(slot.as_ref()));
        if let Some(slot) = slot.as_ref().filter(|_| !is_ours) {
            self.store(slot, &registered, &remote)?;
        }
        let Registered {
            endpoint,
            mut changes,
            ..
        } = registered;
        if let Some(replaced) = existing.filter(|existing| existing.id != endpoint.id) {
            remote.remove(replaced, &endpoint).await?;
            changes.push(format!("deleted the endpoint {}", replaced.id));
        }

        notes.extend(remote.shortfalls(&events, &endpoint, own.get(1..).unwrap_or_default()));
        let changes = changes.iter().map(|change| remote.masked(change)).collect();
        let url = remote.shown_url();
        let is_new = existing.is_none();
        let events = if is_new { wanted.events } else { events };
        Report {
            task: self,
            draft: &draft,
            loaded: &loaded,
            slot,
            url,
            endpoint,
            is_new,
            events,
            changes,
            notes,
        }
        .print();
        Ok(Exit::Done)
    }

    /// Where a new secret goes, if there will be one.
    fn slot(
        &self,
        draft: &mut Draft<'_>,
        loaded: &OneSource,
        existing: Option<&Endpoint>,
    ) -> Result<Option<Slot>, Failure> {
        let kept = existing.filter(|_| !self.flags.replace_secret);
        let is_shown = kept.is_none() && matches!(self.guide.secret, SecretOrigin::Theirs(_));
        let slot = match Slot::blank(loaded, self.env_file) {
            Some(slot) => slot,
            None if is_shown || loaded.secrets.is_empty() => {
                Slot::added(self.invocation, draft, loaded, self.env_file)?
            }
            None => return Ok(None),
        };
        match kept {
            // Another copy of the gateway may have the secret, and be using it.
            Some(Endpoint { id, .. }) => {
                let sentence =
                    format!("the endpoint {id} exists already, but its secret is not in {slot}");
                Err(Failure::no(format!("{sentence}, so nothing was changed"))
                    .advise(self.ways_to_a_secret()))
            }
            None => Ok(Some(slot)),
        }
    }

    /// The env file may hold the provider's token, also if the secret goes elsewhere.
    fn keep_from_git(&self, slot: Option<&Slot>) -> Vec<String> {
        let own = slot
            .map(|slot| slot.file.as_path())
            .filter(|file| *file != self.env_file);
        own.into_iter()
            .chain([self.env_file])
            .filter_map(git_ignore::secrets)
            .collect()
    }

    fn ways_to_a_secret(&self) -> String {
        let copy = match self.guide.secret {
            SecretOrigin::Theirs(place) => format!("copy it there from {place}"),
            SecretOrigin::Ours(_) => "put it there".to_owned(),
        };
        format!(
            "{copy}, and run this again; or add --replace-secret, after which the old secret no longer works"
        )
    }

    /// Stores the secret that the provider has just shown.
    fn store(
        &self,
        slot: &Slot,
        registered: &Registered,
        remote: &Remote<'_>,
    ) -> Result<(), Failure> {
        let stored = match registered
            .secret
            .as_ref()
            .map(|secret| secret.expose_secret().trim())
        {
            None | Some("") => Err("the provider did not send one".to_owned()),
            Some(secret) => slot
                .store(secret, &mut Rewrites::default())
                .map_err(|it| it.sentence().to_owned()),
        };
        stored.map_err(|why| {
            let id = remote.masked(&registered.endpoint.id);
            Failure::no(format!(
                "the endpoint {id} was created, but its secret is not in {slot}: {why}"
            ))
            .advise(self.ways_to_a_secret())
        })
    }
}

/// Writes the files, or none of them.
fn prepare(
    draft: &Draft<'_>,
    slot: Option<&Slot>,
    chosen: Option<&SecretString>,
) -> Result<Rewrites, Failure> {
    let mut rewrites = Rewrites::default();
    let written = slot.map_or(Ok(()), |slot| match chosen {
        Some(secret) => slot.store(secret.expose_secret(), &mut rewrites),
        None => slot.reserve(&mut rewrites),
    });
    match written.and_then(|()| draft.write(&mut rewrites)) {
        Ok(()) => Ok(rewrites),
        Err(failure) => {
            rewrites.undo();
            Err(failure)
        }
    }
}

/// The handlers of the program that runs this command. `check` reports a pattern that can't be read.
fn own_handlers(builder: &Builder) -> impl Iterator<Item = HandlerEvents> {
    builder.handlers().iter().filter_map(|handler| {
        let events = handler
            .patterns()
            .iter()
            .filter_map(|text| text.parse::<Pattern>().ok())
            .collect();
        Some(HandlerEvents {
            handler: handler.name().to_owned(),
            from: sources_of(handler.sources()).ok()?,
            events,
        })
    })
}
