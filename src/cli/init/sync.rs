//! `init --sync`: adds a forward that keeps a table in sync with Stripe's objects.

use std::path::Path;

use hookgate_base::git_ignore;
use hookgate_client::{Exit, Failure, Invocation};
use hookgate_config::Name;
use serde_json::json;

use super::files::{self, Existing};
use super::guide::Guide;
use super::register::edit;
use super::register::rewrite::{self, Rewrites, SHARED};
use super::{block, config_file, run_options, url_key, webhook_url};

const DATABASE_VARIABLE: &str = "APP_DATABASE_URL";
/// Services such as Supabase offer the schema `public` to a site's visitors.
const TABLE: &str = "private.stripe_objects";

/// A variable that the new configuration needs.
struct Variable {
    name: String,
    description: &'static str,
}

/// Adds whichever is missing of the source, its API key and the forward.
pub(super) fn run(
    invocation: &Invocation,
    guide: &Guide,
    source: &str,
    env_file: &Path,
) -> Result<Exit, Failure> {
    if guide.name != "stripe" {
        return Err(Failure::usage("--sync works only for stripe")
            .advise("leave it out, and add a [[forward]] with `table` and `mode = \"state\"`"));
    }

    let file = config_file(invocation)?;
    let _lock = rewrite::lock_folder_of(&file)?;
    let before = files::read_text(&file)?;
    let existing = Existing::parse(&file, &before, &invocation.options.env)?;
    let key = url_key::configured(invocation, &existing, source);
    let url = webhook_url(&existing, source, key)?;

    let forward = format!("{source}-sync");
    if forward.parse::<Name>().is_err() {
        return Err(
            Failure::usage(format!("{forward} is too long for the name of a forward"))
                .advise("choose a shorter name with --name NAME"),
        );
    }
    if existing.has_handler(&forward) {
        return Err(Failure::no(format!(
            "{} already has a handler named {forward}",
            file.display()
        ))
        .advise("change it there"));
    }

    let mut variables = Vec::new();
    let text = with_source(&before, &existing, source, &mut variables)?;
    let text = files::with_block(&text, &forward_block(&forward, source));
    if text.parse::<toml::Table>().is_err() {
        return Err(Failure::no(format!(
            "hookgate can't add to the inline tables of {}",
            file.display()
        ))
        .advise("write them as [source.NAME] and [[forward]], and run this again"));
    }
    variables.push(Variable {
        name: DATABASE_VARIABLE.to_owned(),
        description: "the Postgres database for the table (postgres://...)",
    });

    let screen = invocation.screen;
    let env = env_file.display();
    for Variable { name, description } in &variables {
        // A blank line in the env file would hide the environment's value from `--register`.
        if invocation
            .variable(name)
            .is_some_and(|value| !value.trim().is_empty())
        {
            screen.line(format!("kept     {name}, which is already set"));
        } else if files::append_variable(env_file, name, || {
            format!("# {description}\n{name}=''\n")
        })? {
            screen.line(format!(
                "wrote    {name}='' to {env}; fill it in: {description}"
            ));
        } else {
            screen.line(format!("kept     {name} as it is in {env}"));
        }
    }
    let git = git_ignore::secrets(env_file);
    if let Some(git) = &git {
        screen.line(format!("git      {git}"));
    }

    Rewrites::default().write(&file, text.into_bytes(), SHARED)?;
    screen.line(format!(
        "wrote    the forward {forward}, from [source.{source}] to the table {TABLE}, to {}",
        file.display()
    ));

    let options = run_options(invocation, env_file);
    screen.line(format!(
        "\nAt Stripe\n  url      {url}\n  paste    {}",
        guide.paste
    ));
    screen.line("  events   all customer, subscription and invoice events");
    screen.line(format!(
        "\nOr let hookgate set up the endpoint, pin its API version and recover missed webhooks:\n  \
         hookgate init stripe --name {source} --register --public-url URL{options}"
    ));
    screen.line(format!(
        "\nThen start the gateway, and load the existing objects from a second terminal:\n  \
         hookgate dev{options}\n  hookgate backfill {forward}{options}"
    ));

    let names: Vec<&str> = variables
        .iter()
        .map(|variable| variable.name.as_str())
        .collect();
    screen.value(&json!({
        "source": source,
        "provider": guide.name,
        "config": file,
        "env_file": env_file,
        "variables": names,
        "url": url,
        "forward": forward,
        "table": TABLE,
        "git": git,
    }));
    Ok(Exit::Done)
}

/// Returns the configuration with a source that has an API key, and adds the new variables to `variables`.
fn with_source(
    text: &str,
    existing: &Existing,
    source: &str,
    variables: &mut Vec<Variable>,
) -> Result<String, Failure> {
    let secret = block::variable_for(source);
    // A second Stripe source usually belongs to another account, so it gets its own key.
    let is_only_source = existing
        .sources_of("stripe")
        .iter()
        .all(|name| *name == source);
    let api_key = match secret.strip_suffix("_SECRET") {
        Some(prefix) if !is_only_source => format!("{prefix}_API_KEY"),
        _ => "STRIPE_API_KEY".to_owned(),
    };

    let mut text = text.to_owned();
    if !existing.has_source(source) {
        let block = format!(
            "[source.{source}]\nprovider = \"stripe\"\nsecrets = [{{ env = \"{secret}\" }}]\n"
        );
        text = files::with_block(&text, &block);
        variables.push(Variable {
            name: secret,
            description: "the endpoint's signing secret (whsec_...), unless you use --register",
        });
    } else if existing
        .option(source, "provider")
        .is_some_and(|provider| provider != "stripe")
    {
        return Err(Failure::no(format!(
            "[source.{source}] does not use the provider stripe"
        ))
        .advise("choose another name with --name NAME"));
    }

    if existing.has_option(source, "api") || existing.has_option(source, "repair") {
        return Ok(text);
    }

    let api = format!("{{ token = {{ env = \"{api_key}\" }} }}");
    variables.push(Variable {
        name: api_key,
        description: "a Stripe API key that can read customers, subscriptions, invoices, events and webhook endpoints",
    });
    edit::with_option(&text, source, "api", &api).ok_or_else(|| {
        Failure::no(format!("hookgate can't edit [source.{source}]"))
            .advise(format!("add `api = {api}` yourself, and run this again"))
    })
}

fn forward_block(forward: &str, source: &str) -> String {
    format!(
        "[[forward]]\n\
         name = \"{forward}\"\n\
         from = \"{source}\"\n\
         to = {{ env = \"{DATABASE_VARIABLE}\" }}\n\
         table = \"{TABLE}\"\n\
         mode = \"state\"\n\
         objects = [\"customer\", \"subscription\", \"invoice\"]\n"
    )
}
