//! Says what registering has done, and what is left to do.

use hookgate_client::format::text;
use hookgate_config::{OneSource, Reference, env_file};
use hookgate_repair::api::Endpoint;
use serde_json::json;

use super::super::guide::SecretOrigin;
use super::super::run_options;
use super::Task;
use super::draft::Draft;
use super::slot::Slot;

pub(super) struct Report<'a> {
    pub(super) task: &'a Task<'a>,
    pub(super) draft: &'a Draft<'a>,
    pub(super) loaded: &'a OneSource,
    /// Where a new secret was stored.
    pub(super) slot: Option<Slot>,
    pub(super) url: String,
    pub(super) endpoint: Endpoint,
    pub(super) is_new: bool,
    /// The patterns that handlers and `--events` ask for.
    pub(super) events: Vec<String>,
    /// What was changed at the provider.
    pub(super) changes: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl Report<'_> {
    pub(super) fn print(mut self) {
        let Task {
            invocation,
            guide,
            name,
            env_file,
            ..
        } = *self.task;
        let screen = invocation.screen;
        let has_written = self.slot.is_some() || !self.draft.additions.is_empty();
        let has_changed = has_written || self.is_new || !self.changes.is_empty();
        if has_written {
            let notes = self.notes_on_files();
            self.notes.extend(notes);
        }
        for addition in &self.draft.additions {
            screen.line(format!(
                "wrote    {addition} to {}",
                self.draft.file.display()
            ));
        }
        if let Some(slot) = &self.slot {
            screen.line(format!("stored   the endpoint's secret: {slot}"));
        }
        let title = self.loaded.source.provider.title;
        for change in &self.changes {
            screen.line(format!("{title:<8} {change}"));
        }
        if !has_changed {
            screen.line(format!(
                "Nothing was changed: {title} has the endpoint already, and `repair` is on."
            ));
        }
        screen.line(format!(
            "\nAt {title}\n  endpoint {}\n  url      {}",
            text(&self.endpoint.id),
            self.url
        ));
        if !self.events.is_empty() {
            screen.line(format!("  needed   {}", self.events.join(", ")));
        }
        for note in &self.notes {
            screen.line(format!("  note     {note}"));
        }
        if has_written {
            screen.line(format!(
                "\nThen\n  hookgate dev{}",
                run_options(invocation, env_file)
            ));
            screen.line(format!(
                "\n{title} sends to that URL from now on, so start or restart the gateway soon."
            ));
        }
        screen.value(&json!({
            "source": name,
            "provider": guide.name,
            "config": self.draft.file,
            "env_file": env_file,
            "variable": self.variable(),
            "secret": match (&self.slot, guide.secret) {
                (None, _) => "kept",
                (Some(_), SecretOrigin::Ours(_)) => "generated",
                (Some(_), SecretOrigin::Theirs(_)) => "stored",
            },
            "url": self.url,
            "endpoint": self.endpoint.id,
            "events": self.events,
            "created": self.is_new,
            "changed": has_changed,
            "changes": self.changes,
            "notes": self.notes,
        }));
    }

    /// The variable with the endpoint's secret, as far as that is known.
    fn variable(&self) -> Option<&str> {
        match (
            &self.slot,
            self.loaded.secrets.first().map(|secret| secret.reference()),
        ) {
            (Some(slot), _) => slot.variable.as_deref(),
            (None, Some(Reference::Env(variable))) => Some(variable),
            (None, _) => None,
        }
    }

    fn notes_on_files(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.slot.is_none() && !self.is_new && !self.task.flags.replace_secret {
            let advice = "if its webhooks are rejected, run this with --replace-secret";
            notes.push(format!(
                "the endpoint's secret can't be read back: {advice}"
            ));
        }
        let file = self.task.env_file;
        let token = self
            .loaded
            .source
            .repair
            .as_ref()
            .and_then(|repair| repair.token.as_ref());
        if let Some(Reference::Env(variable)) = token.map(|token| token.reference())
            && (!file.exists()
                || file.is_file()
                    && !env_file::names(&std::fs::read(file).unwrap_or_default())
                        .contains(variable))
        {
            notes.push(format!(
                "the gateway needs {variable} too, which is not in {}",
                file.display()
            ));
        }
        notes
    }
}
