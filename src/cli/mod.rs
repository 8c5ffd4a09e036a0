//! Implements the `hookgate` command line on top of the library's public API and the admin API.
//!
//! With `Builder::run_cli`, a user's binary offers all of these commands and runs the user's handlers.

mod backup;
mod check;
mod completions;
mod demo;
mod dev;
mod explain;
mod feed;
mod health;
mod help;
mod init;
mod kept_socket;
mod listen;
mod man;
mod mcp;
mod migrate;
mod named_source;
mod openapi;
mod providers;
mod rewrap;
mod saved;
mod send;
mod serve;
mod service_manager;
mod spellings;
mod tail;
mod token;
mod transform;
mod watch;

cfg_select! {
    feature = "probe" => {
        mod mock;
        mod probe;
    }
    _ => {
        mod no_probe;
        use no_probe as mock;
        use no_probe as probe;
    }
}

use std::ffi::OsString;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use hookgate_client::commands::{self, COMMANDS};
use hookgate_client::{Exit, Failure, Invocation, print_stderr};

use crate::gateway::Builder;

/// These run in production or open a database, where a stray `.env` must not stand in for a forgotten variable.
const WITHOUT_FOUND_ENV_FILE: [&str; 6] =
    ["serve", "health", "migrate", "rewrap", "backup", "restore"];

/// A webhook gateway that verifies, deduplicates, queues, orders and replays events.
#[derive(Debug, Parser)]
#[command(name = "hookgate", version, next_help_heading = "Global options")]
#[command(subcommand_required = true, arg_required_else_help = true)]
struct Cli {
    /// The configuration file [default: $HOOKGATE_CONFIG, else hookgate.toml]
    #[arg(long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Load variables from this file; `serve` and `migrate` do not load .env
    #[arg(long, global = true, value_name = "FILE")]
    env_file: Option<PathBuf>,
    /// Print one JSON value instead of text
    #[arg(long, global = true)]
    json: bool,
    // If a subcommand's name was taken for a source or an id: why the line is not valid for that subcommand.
    #[arg(skip)]
    as_subcommand: Option<String>,
}

// The commands that run a gateway or need none. Those for operators are in `crates/client`.
#[derive(Debug, Subcommand)]
enum Command {
    /// Add a source to hookgate.toml and a line to .env, and print the webhook URL
    Init(init::Args),
    /// Run a local development gateway with an embedded Postgres
    Dev(dev::Args),
    /// Post a signed sample event to a source
    Send(send::Args),
    /// Test a forward's transformation script, and show what would be sent
    Transform(transform::Args),
    /// Forward a gateway's deliveries to a local application, without affecting its handlers
    Listen(listen::Args),
    /// Run a gateway
    Serve(serve::Args),
    /// Check whether the local gateway is ready, for example in a container health check
    Health(health::Args),
    /// Serve a gateway's tools to an MCP client over stdio
    Mcp(mcp::Args),
    /// Apply pending database migrations
    Migrate,
    /// Back up the embedded Postgres to a file
    Backup(backup::BackupArgs),
    /// Restore a backup into the embedded Postgres
    Restore(backup::RestoreArgs),
    /// Generate an admin API token, and its hash for the configuration
    Token,
    /// Print the OpenAPI 3.1 specification of the admin API
    Openapi,
    /// Re-encrypt keys and secrets with a new `secrets.sealing_key`, to retire the old one
    Rewrap(rewrap::Args),
    /// Validate the configuration, and print its options without secrets
    Check(check::Args),
    /// Print a gateway's events as they arrive
    Tail(tail::Args),
    /// Explain why a captured request is rejected, and how to fix it
    Explain(explain::Args),
    /// List the built-in providers, or show the details of one
    #[command(subcommand)]
    Providers(providers::Command),
    /// Test that a service is idempotent, so that a repeated request takes effect only once
    Probe(probe::Args),
    /// Simulate an API that honours Idempotency-Key, and drop some of its responses
    Mock(mock::Args),
    /// Print a shell completion script
    Completions(completions::Args),
    /// Print the manual page; read it with `hookgate man | man -l -`
    Man,
}

impl Builder {
    /// Runs the full `hookgate` command line with the handlers that were added to this builder.
    ///
    /// This method starts its own Tokio runtime, so call it from a synchronous `main`.
    pub fn run_cli(self) -> ExitCode {
        self.run_cli_with_version(env!("CARGO_PKG_VERSION"))
    }

    /// Like [`Builder::run_cli`], but `--version` prints this text instead of the library's version.
    pub fn run_cli_with_version(mut self, version: &'static str) -> ExitCode {
        self.kept_socket = kept_socket::take_passed();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build();
        match runtime {
            Ok(runtime) => runtime.block_on(run(self, version, std::env::args_os())),
            Err(error) => {
                eprintln!("error: no thread can be started: {error}");
                Exit::No.into()
            }
        }
    }
}

/// Runs one command line. `builder` holds the program's own handlers.
pub(crate) async fn run(
    builder: Builder,
    version: &'static str,
    args: impl IntoIterator<Item = OsString>,
) -> ExitCode {
    let (mut cli, matches) = match parse(version, args) {
        Ok(parsed) => parsed,
        Err(error) => {
            // clap reports `--help` and `--version` as errors too, but these two must exit with code 0.
            let _ = error.print();
            return if error.use_stderr() {
                Exit::Usage.into()
            } else {
                Exit::Done.into()
            };
        }
    };
    // Select ring as the TLS crypto provider. The call fails only if the user's program has already installed a
    // provider, which then stays in use.
    let _ = hookgate_config::crypto_provider().install_default();
    let as_subcommand = cli.as_subcommand.take();
    match (dispatch(cli, builder, &matches).await, as_subcommand) {
        (Ok(exit), _) => exit.into(),
        (Err(failure), Some(usage)) if failure.exit == Exit::NotFound => {
            print_stderr(usage.trim_end());
            Exit::Usage.into()
        }
        (Err(failure), _) => {
            print_stderr(&failure);
            failure.exit.into()
        }
    }
}

async fn dispatch(cli: Cli, builder: Builder, matches: &ArgMatches) -> Result<Exit, Failure> {
    let mut invocation = Invocation::new(cli.config, cli.json);
    let name = matches.subcommand_name();
    let env_file = cli
        .env_file
        .as_deref()
        .or_else(|| init::implied_env_file(matches));
    // `init` creates the file.
    if let Some(file) = env_file.filter(|file| name != Some("init") || file.exists())
        && let Err(error) = invocation.read_env_file(file)
    {
        return if name == Some("check") {
            check::not_loaded(&invocation, error)
        } else {
            Err(error.into())
        };
    }
    if env_file.is_none() && name.is_some_and(|name| !WITHOUT_FOUND_ENV_FILE.contains(&name)) {
        invocation.find_env_file();
    }
    let invocation = &invocation;
    if let Some((name, arguments)) = matches.subcommand()
        && let Some(command) =
            operator_commands().find(|command| (command.define)().get_name() == name)
    {
        return (command.run)(invocation, arguments).await;
    }
    match Command::from_arg_matches(matches).map_err(|error| Failure::usage(error.to_string()))? {
        Command::Init(args) => init::run(invocation, &builder, &args, env_file).await,
        Command::Dev(args) => dev::run(invocation, builder, &args).await,
        Command::Send(args) => send::run(invocation, &args).await,
        Command::Transform(args) => transform::run(invocation, &args).await,
        Command::Listen(args) => listen::run(invocation, &args).await,
        Command::Serve(args) => serve::run(invocation, builder, &args).await,
        Command::Migrate => migrate::run(invocation, builder).await,
        Command::Backup(args) => backup::back_up(invocation, builder, &args).await,
        Command::Restore(args) => backup::restore(invocation, builder, &args).await,
        Command::Rewrap(args) => rewrap::run(invocation, &args, builder).await,
        Command::Check(args) => check::run(invocation, builder, &args),
        Command::Health(args) => health::run(invocation, &args).await,
        Command::Mcp(args) => mcp::run(invocation, &args).await,
        Command::Tail(args) => tail::run(invocation, &args).await,
        Command::Explain(args) => explain::run(invocation, &args),
        Command::Token => token::run(invocation),
        Command::Openapi => openapi::run(invocation),
        Command::Providers(command) => providers::run(invocation, &command),
        Command::Probe(args) => probe::run(invocation, &args).await,
        Command::Mock(args) => mock::run(invocation, &args).await,
        Command::Completions(args) => completions::run(invocation, &args),
        Command::Man => man::run(invocation),
    }
}

/// Reads the file that an option names. `-` is standard input.
fn file_or_stdin(file: &Path) -> io::Result<Vec<u8>> {
    if file.as_os_str() != "-" {
        return std::fs::read(file);
    }
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes).map(|_| bytes)
}

fn operator_commands() -> impl Iterator<Item = &'static commands::Command> {
    COMMANDS.iter()
}

/// The whole command line.
fn definition() -> clap::Command {
    let command = Cli::command().subcommands(operator_commands().map(|command| (command.define)()));
    Command::augment_subcommands(command)
}

fn parse(
    version: &'static str,
    args: impl IntoIterator<Item = OsString>,
) -> Result<(Cli, ArgMatches), clap::Error> {
    let mut args: Vec<OsString> = args.into_iter().collect();
    let mut program = help::as_asked(definition(), &mut args).version(version);
    let (matches, as_subcommand) = match spellings::interpretations(&program, &args) {
        None => (program.try_get_matches_from(args)?, None),
        Some(interpretations) => {
            match program.try_get_matches_from_mut(interpretations.as_subcommand) {
                Err(error) if error.use_stderr() => {
                    match program.try_get_matches_from_mut(interpretations.as_name) {
                        Ok(matches) => (matches, Some(error.to_string())),
                        Err(_) => return Err(error),
                    }
                }
                parsed => (parsed?, None),
            }
        }
    };
    Ok((
        Cli {
            as_subcommand,
            ..Cli::from_arg_matches(&matches)?
        },
        matches,
    ))
}

#[cfg(test)]
mod tests;
