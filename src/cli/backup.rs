//! `backup` and `restore`: copy the database of hookgate's own Postgres to a file and back.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use hookgate_base::{git_ignore, with_causes};
use hookgate_client::{Exit, Failure, Invocation, print_stderr};
use hookgate_config::{LoadOptions, Mode, Settings};
use hookgate_embedded::{Embedded, EmbeddedError, Options, Restore};
use serde_json::json;
use sqlx::postgres::PgPoolOptions;

use super::serve::{Stop, refused};
use crate::gateway::{Builder, Gateway};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "This works whether or not the gateway is running. The file is in pg_dump's custom format, and \
                  includes your own tables. If you have set database.url, use pg_dump or your provider's backups \
                  instead."
)]
pub(super) struct BackupArgs {
    /// The file to write; it is readable only by you
    file: PathBuf,
    /// Replace the file if it exists, once the new backup is complete
    #[arg(long)]
    overwrite: bool,
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Stop the gateway first. The restore uses the Postgres binaries in database.pg_bin if that is set, \
                  and otherwise the newest supported version on this machine. You can therefore upgrade Postgres by \
                  restoring with a later major version. If you have set database.url, use pg_restore instead."
)]
pub(super) struct RestoreArgs {
    /// A file created by `hookgate backup`
    file: PathBuf,
    /// If the data folder already has a database, move it aside without deleting it
    #[arg(long)]
    replace: bool,
}

/// What a backup does not hold: a name for programs, and a description for people.
const LEFT_OUT: [(&str, &str); 4] = [
    (
        "sealing_key",
        "`secrets.sealing_key`, without which sealed payloads and secrets can't be read",
    ),
    ("intake_log", "requests that still wait in the intake log"),
    (
        "configuration",
        "your configuration file and the secrets that it refers to",
    ),
    (
        "server",
        "roles, other databases and ALTER SYSTEM settings that you added to this Postgres",
    ),
];

pub(super) async fn back_up(
    invocation: &Invocation,
    builder: Builder,
    args: &BackupArgs,
) -> Result<Exit, Failure> {
    let instead = "use your provider's backups, or `pg_dump --format=custom --file=FILE URL`";
    let options = own_postgres(invocation, builder, &args.file, instead)?;
    let stop = Stop::listen()?;
    let server = Embedded::start_existing(&options).await.map_err(failed)?;
    let written = tokio::select! {
        written = server.back_up(&args.file, args.overwrite) => written.map_err(failed),
        () = stop.signalled() => Err(Failure::no("stopped before the backup was complete; no file was written")),
    };
    let folder = server.data_folder().display().to_string();
    let major = server.major();
    if let Err(error) = server.stop().await {
        print_stderr(format!("warning: {}", with_causes(&error)));
    }
    let bytes = written?;
    let file = args.file.display().to_string();
    let screen = invocation.screen;
    screen.line(format!(
        "Backed up {folder} (Postgres {major}) to {file}, {bytes} bytes. The file does not hold:"
    ));
    for (_, what) in LEFT_OUT {
        screen.line(format!("  - {what}"));
    }
    if let Some(note) = git_ignore::payloads(&args.file) {
        print_stderr(format!("note: {note}"));
    }
    let left_out = LEFT_OUT.map(|(name, _)| name);
    screen.value(&json!({"file": file, "bytes": bytes, "data": folder, "postgres": major, "left_out": left_out}));
    Ok(Exit::Done)
}

pub(super) async fn restore(
    invocation: &Invocation,
    builder: Builder,
    args: &RestoreArgs,
) -> Result<Exit, Failure> {
    let instead = "use `pg_restore --no-owner --dbname=URL FILE` on an empty database, and then `hookgate migrate`";
    let options = own_postgres(invocation, builder, &args.file, instead)?;
    // A signal needs no handler: however this process ends, an unfinished restore is removed.
    let mut restore = Restore::begin(&options, &args.file, args.replace)
        .await
        .map_err(failed)?;
    if let Err(failure) = load_and_migrate(&mut restore).await {
        restore.abandon().await;
        return Err(failure.advise("the data folder is as it was"));
    }
    let done = restore.finish().await.map_err(failed)?;
    git_ignore::folder(&done.folder, git_ignore::DATA);

    let file = args.file.display().to_string();
    let folder = done.folder.display().to_string();
    let screen = invocation.screen;
    let set_aside = done.set_aside.map(|path| path.display().to_string());
    screen.line(format!(
        "Restored {file} to {folder} (Postgres {}).",
        done.major
    ));
    if let Some(path) = &set_aside {
        screen.line(format!(
            "The previous database is in {path}. Delete that folder when you no longer need it."
        ));
    }
    screen.line(
        "If the backup is of a data folder at another path, no jobs run until you run `hookgate config take-over`.",
    );
    screen.line(format!(
        "What happened after {} is missing:",
        done.taken_at.as_deref().unwrap_or("the backup")
    ));
    screen.line("  - Have providers resend their events. Unfinished jobs run again, under the same idempotency keys.");
    screen.line("  - Repeat later erasures, legal holds and pauses. Retention applies as soon as a gateway starts.");
    screen.line("  - Repeat later changes of endpoints. Deleted ones work again, and newer ones need new URLs.");
    screen
        .line("  - Tell approvers: what waited in the backup waits again, though it may have been carried out since.");
    screen.line(
        "  - Later keys of commands, tools and proxies are unknown, so their callers' repeats take effect again.",
    );
    screen.line("  - Repeat the grants of applications that call hookgate.publish.");
    screen.value(&json!({
        "file": file, "data": folder, "postgres": done.major, "taken_at": done.taken_at, "set_aside": set_aside,
    }));
    Ok(Exit::Done)
}

/// Migrates before the new cluster takes its place, so that a schema which this program can't use replaces nothing.
async fn load_and_migrate(restore: &mut Restore) -> Result<(), Failure> {
    restore.load().await.map_err(failed)?;
    let pool = PgPoolOptions::new().connect_lazy_with(restore.connect_options());
    Gateway::builder()
        .settings(defaults()?)
        .pool(&pool)
        .migrate()
        .await
        .map_err(refused)
}

/// Where hookgate's own Postgres is. Fails with the advice `instead` if the gateway uses another.
fn own_postgres(
    invocation: &Invocation,
    builder: Builder,
    file: &Path,
    instead: &str,
) -> Result<Options, Failure> {
    if file == Path::new("-") {
        return Err(Failure::usage("a backup can't go through a pipe").advise("name a file"));
    }
    // A scheduled backup should not need the gateway's secrets.
    let mut config = defaults()?;
    config.database = Settings::database_of(&LoadOptions {
        mode: Mode::Dev,
        ..invocation.options.clone()
    })?;
    let config = builder.completed(config).map_err(refused)?;
    if config.database.url.is_some() {
        let sentence =
            "`database.url` is set, and this command serves only hookgate's own Postgres";
        return Err(Failure::no(sentence).advise(instead));
    }
    let mut options = Options::new(&config.database.data);
    options.pg_bin.clone_from(&config.database.pg_bin);
    super::migrate::print_warnings(&builder.settings(config));
    Ok(options)
}

/// The settings of a process that runs no role.
fn defaults() -> Result<Settings, Failure> {
    let mut config = Settings::from_toml("", &BTreeMap::new(), Mode::Dev)?;
    config.server.roles.clear();
    Ok(config)
}

fn failed(error: EmbeddedError) -> Failure {
    let failure = Failure::no(with_causes(&error));
    match error {
        EmbeddedError::FileExists { .. } => {
            failure.advise("choose another name, or add --overwrite")
        }
        EmbeddedError::HasDatabase { .. } => {
            failure.advise("add --replace, which sets that database aside")
        }
        _ => failure,
    }
}
