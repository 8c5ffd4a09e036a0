//! Loads as much of a configuration as setting up one source needs. The source's secrets may be missing still, and
//! those of other sources, of forwards and of the database are not fetched.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use hookgate_base::condition::Pattern;
use toml::Spanned;
use toml::de::DeValue;

use super::{merged, read_layers};
use crate::declare::{Entry, ReadError, Reader, Table};
use crate::secret::{Keyring, SecretLocation, WrittenSecret};
use crate::values::source_pattern::SourcePattern;
use crate::{ConfigError, Mode, Reference, Secret, Settings, SourceSettings, env_file};

/// Takes the place of the source's secrets.
const PLACEHOLDER_SECRETS: &str = "['whsec_bm90IHRoZSBzZWNyZXQgb2YgYW55IHNvdXJjZQ==']";

pub struct OneSource {
    /// The source, `server.public_url` and `[outbound]`. Everything else has its default.
    pub settings: Settings,
    /// Its own `secrets` and `keys` are stand-ins.
    pub source: SourceSettings,
    /// The source's secrets that have a value.
    pub secrets: Vec<Secret>,
    /// Those that are not set, or blank.
    pub blanks: Vec<Reference>,
    /// Every forward and pull handler.
    pub handlers: Vec<HandlerEvents>,
}

/// The events that a handler takes.
pub struct HandlerEvents {
    pub handler: String,
    pub from: Pattern,
    pub events: Vec<Pattern>,
}

impl OneSource {
    /// Reads `text` as if it were in `file`.
    pub fn load(
        file: &Path,
        text: &str,
        env: &BTreeMap<String, String>,
        name: &str,
    ) -> Result<Self, ConfigError> {
        let file = file.display().to_string();
        let layers = merged(Some((&file, text)), env)?;
        let keyring = Keyring {
            env,
            mode: Mode::Dev,
            in_env_file: env_file::beside(Some(&file)),
        };
        read_layers(&layers, keyring, |root, reader| {
            let mut part = layers.root();
            let mut written = Vec::new();
            retain(&mut part.value, |section| {
                ["server", "outbound", "source", "source_defaults"].contains(&section)
            });
            if let Some(server) = inside(&mut part.value, "server") {
                retain(server, |option| option == "public_url");
            }
            if let Some(sources) = inside(&mut part.value, "source") {
                retain(sources, |source| source == name);
                if let Some(secrets) =
                    inside(sources, name).and_then(|source| inside(source, "secrets"))
                    && let Ok(stand_in) = DeValue::parse(PLACEHOLDER_SECRETS)
                {
                    written = Entry {
                        key: String::new(),
                        value: std::mem::replace(secrets, stand_in),
                    }
                    .deserialize()?;
                }
            }
            let settings = Settings::read(&part.table(Settings::declared())?, reader)?;
            let source = settings
                .sources
                .get(name)
                .cloned()
                .ok_or(ReadError::Rejected)?;
            if source.template {
                reader.errors.push(format!(
                    "`source.{name}` is a template, so it has no URL and no secret to set up: create an endpoint with \
                     `hookgate endpoints put {name}.ID`"
                ));
            }
            let is_stripe = source.provider.name == "stripe";
            let mut handlers = interests(root, "forward", is_stripe, reader)?;
            handlers.extend(interests(root, "pull", is_stripe, reader)?);
            let mut one = Self {
                settings,
                source,
                secrets: Vec::new(),
                blanks: Vec::new(),
                handlers,
            };
            written
                .into_iter()
                .for_each(|secret| one.fetch(secret, reader));
            Ok(one)
        })
    }

    fn fetch(&mut self, written: WrittenSecret, reader: &mut Reader<'_>) {
        let is_blank = |text: &str| text.trim().is_empty();
        match &written.place {
            SecretLocation::Env(name)
                if env_file::variable(reader.keyring.env, name)
                    .is_ok_and(|value| value.is_none_or(is_blank)) =>
            {
                self.blanks.push(Reference::Env(name.clone()));
            }
            SecretLocation::File(path)
                if std::fs::read_to_string(path).map_or_else(
                    |error| error.kind() == io::ErrorKind::NotFound,
                    |text| is_blank(&text),
                ) =>
            {
                self.blanks.push(Reference::File(path.clone()));
            }
            _ => {
                let fetched = reader
                    .keyring
                    .fetch(&format!("source.{}.secrets", self.source.name), written);
                self.secrets.extend(reader.errors.take(fetched));
            }
        }
    }
}

fn interests(
    root: &Table<'_>,
    kind: &str,
    is_stripe: bool,
    reader: &mut Reader<'_>,
) -> Result<Vec<HandlerEvents>, ReadError> {
    root.each_listed(kind, |table| {
        let handler = table.get("name", reader)?;
        Ok(HandlerEvents {
            handler,
            from: table.get::<SourcePattern>("from", reader)?.0,
            events: handler_events(table, is_stripe, reader)?,
        })
    })
}

/// A state table without `events` needs the events of its `objects`.
fn handler_events(
    table: &Table<'_>,
    is_stripe: bool,
    reader: &mut Reader<'_>,
) -> Result<Vec<Pattern>, ReadError> {
    if table.entry("events").is_none() && table.entry("objects").is_some() {
        let objects: Vec<String> = table.get("objects", reader)?;
        let types = crate::events::of_stripe_objects(&objects);
        if is_stripe && !types.is_empty() {
            return Ok(types.iter().filter_map(|name| name.parse().ok()).collect());
        }
    }
    table.get("events", reader)
}

fn inside<'v, 't>(
    value: &'v mut Spanned<DeValue<'t>>,
    key: &str,
) -> Option<&'v mut Spanned<DeValue<'t>>> {
    match value.get_mut() {
        DeValue::Table(table) => table.get_mut(key),
        _ => None,
    }
}

fn retain(value: &mut Spanned<DeValue<'_>>, keeps: impl Fn(&str) -> bool) {
    if let DeValue::Table(table) = value.get_mut() {
        *table = table
            .clone()
            .into_iter()
            .filter(|(key, _)| keeps(key.get_ref()))
            .collect();
    }
}
