//! `dev`: runs everything in one process on a developer's machine.

use std::collections::BTreeMap;

use hookgate_client::{Exit, Failure, Invocation};
use hookgate_config::{LogFormat, Mode, ProcessRole, Settings};

use super::saved::Watched;
use super::{demo, serve};
use crate::gateway::Builder;

const INGEST_VARIABLE: &str = "HOOKGATE__SERVER__INGEST";

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Unlike `serve`, this command allows inline secrets in the configuration, runs every role, logs as \
                  text, and prints what happens to each event.\n\n\
                  It reads secrets from the .env file next to the configuration, and reloads when you save that \
                  file, the configuration or a script. If your edit removes a source or handler, confirm it with \
                  `hookgate reload --yes`.\n\n\
                  Without database.url, it starts an embedded Postgres in ./hookgate-data. To reset that database, \
                  stop this command and delete the folder. To inspect it, run `psql -h $PWD/hookgate-data/socket -U \
                  hookgate hookgate`."
)]
pub(super) struct Args {
    /// The port for webhooks; not with --demo [default: the port of server.ingest, usually 8080]
    #[arg(long, conflicts_with = "demo")]
    port: Option<u16>,
    /// Run a demo with its own sources and secrets, on your configured addresses
    #[arg(long)]
    demo: bool,
    /// Exit after the demo; the exit code is 0 only if every step had the expected result
    #[arg(long, requires = "demo")]
    exit: bool,
    /// Run the demo in this empty database instead of an embedded Postgres [default: $HOOKGATE__DATABASE__URL, unless a
    /// gateway uses it]
    #[arg(long, requires = "demo", value_name = "URL")]
    database: Option<String>,
}

/// Turns `--port` into an override of `server.ingest`, so that the configuration's checks and reloads see it too.
fn overrides(
    invocation: &Invocation,
    port: Option<u16>,
) -> Result<BTreeMap<String, String>, Failure> {
    let Some(port) = port else {
        return Ok(BTreeMap::new());
    };
    let mut address = Settings::server_of(&invocation.options)?.ingest;
    let configured_port = address.port();
    address.set_port(port);

    if port != configured_port {
        eprintln!(
            "note: `hookgate send` posts to port {configured_port} unless you set {INGEST_VARIABLE}={address}"
        );
    }
    Ok(BTreeMap::from([(
        INGEST_VARIABLE.to_owned(),
        address.to_string(),
    )]))
}

pub(super) async fn run(
    invocation: &Invocation,
    builder: Builder,
    args: &Args,
) -> Result<Exit, Failure> {
    if args.demo {
        return demo::run(invocation, args.exit, args.database.as_deref()).await;
    }
    // Before the first load, so that a file which is saved during the start is noticed.
    let watched = Watched::new(invocation);
    let reader = invocation
        .rereader(Mode::Dev)
        .with_overrides(overrides(invocation, args.port)?);
    let read = move || {
        let mut config = reader.load()?;
        config.server.roles = ProcessRole::ALL.into();
        config.log.format = LogFormat::Text;
        if config.log.level == "info" && !config.proxies.is_empty() {
            config.log.level.push_str(",hookgate::proxy=debug");
        }
        Ok(config)
    };
    let first = read()?;
    if first.sources.is_empty() && first.proxies.is_empty() {
        eprintln!("note: there is no source yet; add one with `hookgate init PROVIDER`");
    }
    let builder = builder
        .environment(&invocation.options)
        .wait_for_database(false);
    serve::run_until_signal(invocation, builder, read, Some(watched)).await
}
