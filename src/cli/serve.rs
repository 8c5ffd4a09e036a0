//! `serve`: runs a gateway from its configuration until a signal stops it.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{IsTerminal as _, stderr, stdin};
use std::net::TcpListener;
use std::time::Duration;

use futures_util::FutureExt as _;
use hookgate_base::{Stage, with_causes};
use hookgate_client::{Client, Exit, Failure, Invocation, local_url, print_stderr};
use hookgate_config::{ConfigError, LogFormat, Mode, ProcessRole, Settings, TokenHash};
use hookgate_telemetry as telemetry;
use serde_json::json;
use tokio::signal::unix::{Signal, SignalKind};

use super::saved::Watched;
use super::service_manager::ServiceManager;
use super::{dev, kept_socket, watch};
use crate::gateway::{Builder, Running};

/// Stop signals within this time count as one. A wrapper such as `npx` passes on a ctrl-C that the terminal has already
/// sent to the gateway.
const SAME_SIGNAL: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The roles of this process, instead of the configuration's server.roles
    #[arg(long, value_delimiter = ',', value_name = "ingest,worker,operator")]
    roles: Vec<ProcessRole>,
}

pub(super) async fn run(
    invocation: &Invocation,
    builder: Builder,
    args: &Args,
) -> Result<Exit, Failure> {
    let load = invocation.reloader(Mode::Serve);
    let roles = BTreeSet::from_iter(args.roles.iter().copied());
    let read = move || {
        let mut config = load()?;
        if !roles.is_empty() {
            config.server.roles.clone_from(&roles);
        }
        Ok(config)
    };
    let builder = builder
        .environment(&invocation.options)
        .waiting_by_default(true);
    run_until_signal(invocation, builder, read, None).await
}

/// Starts the gateway, prints its addresses, and stops it gracefully on SIGTERM, ctrl-C or when its terminal closes.
/// The callback `read` loads the configuration at startup and at each reload. With `watched`, as for `dev`, those
/// files are applied when they are saved, and each event gets a line.
pub(super) async fn run_until_signal(
    invocation: &Invocation,
    mut builder: Builder,
    read: impl Fn() -> Result<Settings, ConfigError> + Send + Sync + 'static,
    watched: Option<Watched>,
) -> Result<Exit, Failure> {
    let config = read()?;
    // Starting the gateway would refuse conflicting settings too, but this call gives more readable errors. The
    // warnings and notes that it returns are dropped, because the gateway logs them during startup.
    builder
        .completed(config.clone())
        .map_err(refused)?
        .refuse_contradictions()?;
    log(&config)?;
    // Install the signal handlers before the gateway starts, so that a signal during startup is not lost.
    let manager = ServiceManager::new(invocation);
    let hangup = if manager.is_present() && !is_interactive() {
        OnHangup::Reload
    } else {
        on_hangup()
    };
    let stop = Stop::listen_with(hangup)?;
    let hangups = (hangup == OnHangup::Reload)
        .then(|| signal(SignalKind::hangup()))
        .transpose()?;
    // To print events, this command calls the gateway's own admin API. If the configuration lists tokens, the call
    // needs one of them. Pick one that is written in plain text, because a token can't be recovered from its hash.
    let tokens = || {
        config
            .operator
            .tokens
            .iter()
            .map(|token| token.secret.expose())
    };
    let token = tokens()
        .find(|token| TokenHash::parse(token).is_none())
        .map(str::to_owned);
    let may_ask = token.is_some() || !config.operator.is_guarded();
    // Only deliveries received after `begun` are printed. A delivery's arrival time comes from an estimate of the
    // database's clock, and can be slightly early. So set `begun` before startup. Otherwise the first deliveries could
    // seem older than `begun`, and would not be printed.
    let begun = chrono::Utc::now();
    let is_dev = watched.is_some();
    let startup_failure = if is_dev {
        dev::startup_failure
    } else {
        refused
    };
    builder.is_socket_inherited = builder
        .kept_socket
        .as_ref()
        .is_some_and(|socket| socket.local_addr().ok() == config.server.public_listener());
    let socket = if builder.opens_listeners() {
        kept_socket::open(&manager, builder.kept_socket.take(), &config.server)
            .await
            .map_err(startup_failure)?
    } else {
        None
    };
    builder.kept_socket = socket
        .as_ref()
        .map(TcpListener::try_clone)
        .transpose()
        .map_err(|error| {
            Failure::no(format!(
                "can't duplicate the socket of `server.ingest`: {error}"
            ))
        })?;
    let running = tokio::select! {
        started = builder.settings(config).reload_settings_with(read).start() => started.map_err(startup_failure)?,
        () = Stop::listen()?.overdue() => return Err(Failure::no("stopped before the start was complete")),
    };
    // Only now, so that a service that can't start holds no port.
    if let Some(socket) = socket {
        kept_socket::store(&manager, &socket);
    }
    announce(invocation, &running);
    if is_dev {
        dev::print_wildcard_notes(&running);
    }
    let prints_events = is_dev && !invocation.screen.json && may_ask;
    let api = running
        .operator_addr()
        .filter(|_| prints_events)
        .and_then(|at| Client::new(local_url(at), token).ok());
    let watch = async {
        match api {
            Some(api) => watch::print_events(invocation.screen, &api, begun).await,
            None => std::future::pending().await,
        }
    };
    let apply_saved = async {
        match watched {
            Some(watched) => watched.apply_when_saved(invocation, &running).await,
            None => std::future::pending().await,
        }
    };
    let fault = tokio::select! {
        // The manager hears of the start before it hears of anything else.
        biased;
        fault = follow_start(&running, &manager) => Some(fault),
        () = stop.signalled() => None,
        () = watch => None,
        () = apply_saved => None,
        () = reload(&running, hangups, &manager) => None,
    };
    manager.stopping();
    if let Some(fault) = fault {
        end(running, Stop::again()?).await?;
        return Err(refused(fault));
    }
    print_stderr(
        "stopping: running handlers may finish; press ctrl-C again to stop at once and let another process retry them",
    );
    end(running, Stop::again()?).await
}

/// Tells the service manager how far the start has come. Returns only if the start fails.
async fn follow_start(running: &Running, manager: &ServiceManager<'_>) -> crate::Error {
    let mut told = None;
    loop {
        let is_news =
            |stage: &Stage| !matches!(stage, Stage::Waiting(why) if Some(why) == told.as_ref());
        let Stage::Waiting(why) = running.startup().until(is_news).await else {
            break;
        };
        manager.waiting(&why, running.has_intake_log());
        told = Some(why);
    }
    if let Err(fault) = running.started().await {
        return fault;
    }
    manager.ready();
    std::future::pending().await
}

/// Reloads the gateway at each SIGHUP. The gateway logs the result itself.
async fn reload(running: &Running, hangups: Option<Signal>, manager: &ServiceManager<'_>) {
    let Some(mut hangups) = hangups else {
        return std::future::pending().await;
    };
    while hangups.recv().await.is_some() {
        // The refusal is logged. A gateway that is of no use yet must not say that it is ready again.
        if !running.startup().is_complete() && !running.has_intake_log() {
            let _ = running.reload_if_harmless().await;
            continue;
        }
        manager.reloading();
        match running.reload_if_harmless().await {
            Ok(_) => manager.ready(),
            Err(error) => manager.refused_reload(&error),
        }
    }
}

fn announce(invocation: &Invocation, running: &Running) {
    let url = |address: Option<std::net::SocketAddr>| {
        address.map(|address| local_url(address).to_string())
    };
    let (ingest, operator) = (url(running.ingest_addr()), url(running.operator_addr()));
    if let Some(url) = &ingest {
        invocation.screen.line(format!("ingest    {url}in/SOURCE"));
    }
    if let Some(url) = &operator {
        invocation.screen.line(format!("operator  {url}"));
    }
    let mut announced = json!({"ingest": ingest, "operator": operator});
    for (name, address, is_tls) in running.proxy_listeners() {
        let url = local_url(address).to_string();
        let url = if is_tls {
            url.replacen("http:", "https:", 1)
        } else {
            url
        };
        invocation.screen.line(format!("proxy     {url} ({name})"));
        announced["proxies"][name] = url.into();
    }
    invocation.screen.value(&announced);
}

/// Stops the gateway gracefully. On a second signal, returns without waiting for running jobs; other workers then
/// rescue those jobs.
pub(super) async fn end(running: Running, again: Stop) -> Result<Exit, Failure> {
    tokio::select! {
        () = running.shutdown() => Ok(Exit::Done),
        () = again.signalled_again() => Err(Failure::no("stopped before the shutdown was complete").advise(
            "nothing is lost: unfinished jobs run again when a worker starts",
        )),
    }
}

/// Sets up the process's logging as configured.
pub(super) fn log(config: &Settings) -> Result<(), Failure> {
    let format = match config.log.format {
        LogFormat::Text => telemetry::Format::Text,
        LogFormat::Json => telemetry::Format::Json,
    };
    telemetry::init(format, &config.log.level).map_err(|error| Failure::no(with_causes(&error)))
}

/// Converts an error from startup, migration or shutdown to a CLI failure with the matching exit code.
pub(super) fn refused(error: crate::Error) -> Failure {
    let exit = if error.is_database() {
        Exit::Unreachable
    } else {
        Exit::No
    };
    Failure::new(exit, with_causes(&error))
}

/// The signals that stop a gateway: SIGTERM, ctrl-C, and the SIGHUP that a closing terminal sends.
pub(super) struct Stop {
    terminate: Signal,
    interrupt: Signal,
    hangup: Option<Signal>,
}

impl Stop {
    pub(super) fn listen() -> Result<Self, Failure> {
        Self::listen_with(on_hangup())
    }

    fn listen_with(hangup: OnHangup) -> Result<Self, Failure> {
        let hangup = if hangup == OnHangup::Stop {
            Some(signal(SignalKind::hangup())?)
        } else {
            None
        };
        Ok(Self {
            hangup,
            ..Self::again()?
        })
    }

    /// Listens for a second stop signal, which ends the process at once. SIGHUP does not count: when a terminal closes,
    /// both the system and the shell can send one.
    pub(super) fn again() -> Result<Self, Failure> {
        let terminate = signal(SignalKind::terminate())?;
        Ok(Self {
            terminate,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: None,
        })
    }

    pub(super) async fn signalled_again(mut self) {
        tokio::time::sleep(SAME_SIGNAL).await;
        let _ = (
            self.terminate.recv().now_or_never(),
            self.interrupt.recv().now_or_never(),
        );
        self.signalled().await;
    }

    /// Returns some time after a signal. A start should finish, so that the gateway stops in order, but it may be waiting
    /// for a long migration.
    pub(super) async fn overdue(self) {
        self.signalled().await;
        tokio::time::sleep(std::time::Duration::from_secs(20)).await;
    }

    pub(super) async fn signalled(mut self) {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
            _ = hangup => {}
        }
    }
}

fn signal(kind: SignalKind) -> Result<Signal, Failure> {
    tokio::signal::unix::signal(kind)
        .map_err(|error| Failure::no(format!("can't install a signal handler: {error}")))
}

/// The meaning of SIGHUP for this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OnHangup {
    /// Stop the gateway, because its terminal has closed.
    Stop,
    /// Reload the configuration, as is usual for a service without a terminal.
    Reload,
    /// Ignore the signal, because the process is meant to outlive its terminal, as with `nohup`.
    Ignore,
}

/// Decides how to handle SIGHUP. If `/dev/tty` can be opened, the process has a controlling terminal. That terminal
/// sends SIGHUP when it closes, even if the process's input and output are redirected.
fn on_hangup() -> OnHangup {
    match File::open("/dev/tty") {
        _ if ignores_hangup() == Some(true) => OnHangup::Ignore,
        Err(_) => OnHangup::Reload,
        Ok(_) if ignores_hangup().is_none() && !is_interactive() => OnHangup::Ignore,
        Ok(_) => OnHangup::Stop,
    }
}

fn is_interactive() -> bool {
    stderr().is_terminal() || stdin().is_terminal()
}

/// Whether this process ignores SIGHUP, as under `nohup`. Returns `None` on systems other than Linux. On those systems,
/// `on_hangup` assumes `nohup` if neither standard input nor standard error is a terminal.
fn ignores_hangup() -> Option<bool> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let ignored = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))?;
    // `SigIgn` is a hexadecimal mask of the ignored signals. SIGHUP is signal 1, the lowest bit.
    u64::from_str_radix(ignored.trim(), 16)
        .ok()
        .map(|mask| mask & 1 == 1)
}
