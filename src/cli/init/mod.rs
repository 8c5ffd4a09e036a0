//! `init`: adds a source to the configuration, and says what is left to do at the provider.
//!
//! The command only appends to the configuration file and the env file. It never overwrites an existing source or
//! variable.

mod block;
mod files;
mod guide;
mod notes;

use std::path::PathBuf;

use hookgate_providers::find;
use rand::Rng as _;
use serde_json::json;

use super::exit::{Exit, Failure};
use super::{Invocation, local_url, providers, send};
use crate::config::Name;
use files::Existing;
use guide::{Guide, Origin, guide, tunnels};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The provider, or "hmac" for any other that signs with an HMAC
    provider: String,
    /// The source's name, also in its URL [default: the provider's name]
    #[arg(long)]
    name: Option<Name>,
    /// The file to which the secret's variable is added
    #[arg(long, value_name = "FILE", default_value = ".env")]
    env_file: PathBuf,
}

pub(super) fn run(invocation: &Invocation, args: &Args) -> Result<Exit, Failure> {
    let provider = find(&args.provider);
    let guide = guide(&args.provider, provider).ok_or_else(|| providers::unknown(&args.provider))?;
    let name = args.name.as_ref().map_or(args.provider.as_str(), Name::as_str);
    let variable = block::variable_for(name);

    let file = config_file(invocation);
    let existing = files::read_config(&file, &invocation.options.env)?;
    if existing.has_source(name) && existing.public_url_of(name).is_some() {
        return again(invocation, &existing, name, &guide);
    }
    if existing.has_source(name) {
        return Err(Failure::no(format!("{} has a [source.{name}] already", file.display()))
            .advise("change it there, or choose another name with --name NAME"));
    }
    let docs = provider.map_or("", |provider| provider.docs);
    let notes = provider.map(notes::notes).unwrap_or_default();
    let wrote_secret = files::append_variable(&args.env_file, &variable, || {
        let mut random = [0; 32];
        rand::rng().fill_bytes(&mut random);
        block::env_line(&variable, &guide, random)
    })?;
    files::append(&file, &block::source(name, &args.provider, docs, &notes, &variable))?;

    let base = existing.public_url_of(name).unwrap_or_else(|| local_url(existing.ingest()));
    let url = send::ingest_url(base, name)?;
    let told = Told { name, variable: &variable, file, url: url.to_string(), docs, notes, wrote_secret };
    told.to_people(invocation, args, &guide, &existing);
    invocation.screen.value(&json!({
        "source": name,
        "provider": args.provider,
        "config": told.file,
        "env_file": args.env_file,
        "variable": variable,
        "secret": match (wrote_secret, guide.secret) {
            (false, _) => "kept",
            (true, Origin::Ours(_)) => "generated",
            (true, Origin::Theirs(_)) => "blank",
        },
        "url": told.url,
        "docs": docs,
        "notes": told.notes,
        "tunnels": tunnels(existing.ingest().port()).map(|(_, command)| command),
    }));
    Ok(Exit::Done)
}

/// Prints the steps at the provider again for a source that exists, now with the public host in the URL.
fn again(invocation: &Invocation, existing: &Existing, name: &str, guide: &Guide) -> Result<Exit, Failure> {
    let base = existing.public_url_of(name).unwrap_or_else(|| local_url(existing.ingest()));
    let url = send::ingest_url(base, name)?;
    let screen = invocation.screen;
    screen.line(format!("kept     [source.{name}] as it is"));
    screen
        .line(format!("\nAt the provider\n  url      {url}\n  paste    {}\n  events   {}", guide.paste, guide.events));
    screen.value(&json!({"source": name, "url": url.as_str(), "secret": "kept"}));
    Ok(Exit::Done)
}

fn config_file(invocation: &Invocation) -> PathBuf {
    let named = invocation.options.file.clone();
    named
        .or_else(|| invocation.variable("HOOKGATE_CONFIG").map(PathBuf::from))
        .unwrap_or_else(|| "hookgate.toml".into())
}

struct Told<'a> {
    name: &'a str,
    variable: &'a str,
    file: PathBuf,
    url: String,
    docs: &'a str,
    notes: Vec<String>,
    wrote_secret: bool,
}

impl Told<'_> {
    fn to_people(&self, invocation: &Invocation, args: &Args, guide: &Guide, existing: &Existing) {
        let say = |line: String| invocation.screen.line(line);
        let env = args.env_file.display();
        say(format!("wrote    [source.{}] to {}", self.name, self.file.display()));
        say(match (self.wrote_secret, guide.secret) {
            (false, _) => format!("kept     {} as it is in {env}", self.variable),
            (true, Origin::Ours(_)) => format!("wrote    {} to {env}: a fresh secret", self.variable),
            (true, Origin::Theirs(place)) => {
                format!("wrote    {}='' to {env}; fill it in between the quotes: {place}", self.variable)
            }
        });
        say(format!("\nAt the provider\n  url      {}", self.url));
        say(format!("  paste    {}", guide.paste));
        say(format!("  events   {}", guide.events));
        if !self.docs.is_empty() {
            say(format!("  docs     {}", self.docs));
        }
        for note in &self.notes {
            say(format!("  mind     {note}"));
        }
        if existing.public_url_of(self.name).is_none() {
            say("\nThe provider must reach that URL. From this machine, one of these gives it a public host:"
                .to_owned());
            for (tool, command) in tunnels(existing.ingest().port()) {
                say(format!("  {tool:<12} {command}"));
            }
            say("Set server.public_url to that host; then the same command prints the full URL.".to_owned());
        }
        // Prefix a relative path with `./`, or the shell would look for the file in its search path.
        let here = if args.env_file.is_absolute() { "" } else { "./" };
        say(format!("\nThen\n  set -a; . {here}{env}; set +a\n  hookgate dev"));
        if let Some(sample) = find(&args.provider).and_then(|provider| provider.samples.first()) {
            say(format!("  hookgate send {} {}", self.name, sample.event));
        }
        if existing.has_sources() {
            say("\nA gateway that runs takes the new source when it is started again.".to_owned());
        }
    }
}
