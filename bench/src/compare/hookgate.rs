//! Runs hookgate for a comparison. Starts this build or another binary with a configuration file.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use hookgate::Gateway;
use hookgate::config::{LoadOptions, Mode, Settings};
use tokio::process::Command;

use super::testbed::{Testbed, emptied};
use super::transaction::DONE;
use crate::feed::Feed;
use crate::runner::{Progress, Runner};
use crate::tally::{Expected, FinalCounts, KEY};
use crate::{BoxError, documents};

/// The environment variable with the source's secret.
const SECRET: &str = "BENCH_SECRET";
/// Counts unfinished jobs.
pub(crate) const UNFINISHED: &str = "select count(*) from hookgate.jobs";
const DEAD: &str = "select count(*) from hookgate.dead";

/// The hookgate binary to benchmark.
#[derive(Debug, Clone)]
pub(crate) enum Program {
    /// The hookgate that is compiled into this program. Only this variant supports Rust handlers.
    Ours,
    /// Another `hookgate` binary.
    Other(PathBuf),
}

/// The handlers of a gateway.
#[derive(Debug, Clone)]
pub(crate) enum Handlers {
    /// A single Rust handler. `work` is the value of `--handler`, and `lanes` says whether its jobs are ordered.
    Rust { work: &'static str, lanes: bool },
    /// `count` forward handlers that post to `/0`, `/1`, … on one server. The first `ordered` of them deliver in order.
    /// `places` overrides their concurrency, and all other settings keep their defaults.
    Forwards {
        count: usize,
        ordered: usize,
        places: Option<usize>,
    },
    /// One forward like the first of those, with this `transform`.
    Scripted(&'static str),
    /// One forward of the same name, with these lines for another kind of destination.
    Elsewhere(String),
    /// One HTTP forward, whose source reads each event's tenant from the header [`KEY`].
    WithTenants,
    /// One HTTP forward without any ordering option. All the others have `order = "none"`, unless they set another.
    WithDefaultOrder,
}

/// A gateway with its handlers and the events they should get.
#[derive(Debug, Clone)]
pub(crate) struct Hookgate {
    pub(crate) program: Program,
    pub(crate) handlers: Handlers,
    pub(crate) expected: Expected,
    /// The number of extra jobs in a blocked lane. The first of them has failed and waits for its retry.
    pub(crate) blocked: usize,
}

/// The result of draining a backlog.
#[derive(Debug, Clone, Default)]
pub(crate) struct Drained {
    pub(crate) done: u64,
    /// Time from the start of the first job until the database had no unfinished jobs.
    pub(crate) seconds: f64,
    pub(crate) left: u64,
    pub(crate) dead: u64,
    /// The number of rows that the handler inserted, if it inserts any.
    pub(crate) inserted: Option<u64>,
    pub(crate) books: FinalCounts,
}

/// The addresses of a gateway's listeners.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Listening {
    pub(crate) ingest: Option<SocketAddr>,
    pub(crate) operator: Option<SocketAddr>,
}

/// A running gateway and the destination of its forwards.
#[derive(Debug)]
pub(crate) struct Running {
    gateway: Runner,
    sink: Option<Runner>,
    pub(crate) address: Option<SocketAddr>,
}

impl Hookgate {
    /// A gateway with one Rust handler that does nothing, and `jobs` events for it.
    pub(crate) fn idle_handler(jobs: usize, keys: usize) -> Self {
        let expected = Expected {
            events: jobs,
            keys,
            handlers: 1,
            ordered: 1,
        };
        let handlers = Handlers::Rust {
            work: "nothing",
            lanes: keys > 0,
        };
        Self {
            program: Program::Ours,
            handlers,
            expected,
            blocked: 0,
        }
    }

    /// Creates the schema and registers the handlers, so that each later event creates jobs for these handlers.
    pub(crate) async fn declare(
        &self,
        testbed: &Testbed<'_>,
        database: &str,
    ) -> Result<(), BoxError> {
        testbed.create(database).await?;
        let file = self.configure(testbed, database, r#"["ingest", "worker"]"#, None)?;
        match &self.program {
            Program::Ours => {
                let mut options = LoadOptions {
                    file: Some(file),
                    mode: Mode::Serve,
                    ..LoadOptions::default()
                };
                options
                    .env
                    .insert(SECRET.to_owned(), documents::SECRET.to_owned());
                Gateway::builder()
                    .settings(Settings::load(&options)?)
                    .migrate()
                    .await?;
            }
            Program::Other(path) => {
                let made = with_secret(Command::new(path))
                    .arg("migrate")
                    .arg("--config")
                    .arg(file)
                    .output()
                    .await?;
                if !made.status.success() {
                    return Err(
                        format!("migrate: {}", String::from_utf8_lossy(&made.stderr)).into(),
                    );
                }
            }
        }
        if self.inserts() {
            let pool = testbed.connect(database).await?;
            sqlx::query(DONE).execute(&pool).await?;
            pool.close().await;
        }
        self.start(testbed, database, r#"["ingest", "worker"]"#)
            .await?
            .stop()
            .await
    }

    /// Creates the backlog as production would, by sending requests to a gateway that stores them but runs no jobs.
    pub(crate) async fn fill(&self, testbed: &Testbed<'_>, database: &str) -> Result<(), BoxError> {
        self.declare(testbed, database).await?;
        if self.blocked > 0 {
            self.receive(
                testbed,
                database,
                Feed {
                    blocked: true,
                    ..Feed::new(self.blocked)
                },
            )
            .await?;
            // Block the lane by running a worker until the first job fails. `stop` waits until that failure is
            // recorded.
            let only_it = Self {
                expected: Expected {
                    events: 0,
                    ..self.expected
                },
                ..self.clone()
            };
            let mut running = only_it.start(testbed, database, r#"["worker"]"#).await?;
            running.progress(testbed).await?;
            running.stop().await?;
        }
        self.receive(
            testbed,
            database,
            Feed {
                keys: self.expected.keys,
                ..Feed::new(self.expected.events)
            },
        )
        .await?;
        testbed.vacuum_analyze(database).await
    }

    pub(crate) async fn receive(
        &self,
        testbed: &Testbed<'_>,
        database: &str,
        feed: Feed,
    ) -> Result<(), BoxError> {
        let without_handlers = Self {
            handlers: Handlers::Forwards {
                count: 0,
                ordered: 0,
                places: None,
            },
            ..self.clone()
        };
        let gateway = without_handlers
            .start(testbed, database, r#"["ingest"]"#)
            .await?;
        feed.send(
            gateway
                .address
                .ok_or("the gateway has no ingest listener")?,
        )
        .await?;
        gateway.stop().await
    }

    /// Drains a copy of the backlog.
    pub(crate) async fn drain(
        &self,
        testbed: &Testbed<'_>,
        backlog: &str,
    ) -> Result<Drained, BoxError> {
        testbed.copy(backlog, "leg").await?;
        let pool = testbed.connect("leg").await?;
        let mut running = self.start(testbed, "leg", r#"["worker"]"#).await?;
        let progress = running.progress(testbed).await?;
        let mut drained = self.drained(testbed, &pool, progress).await?;
        drained.books = running.books().await?;
        pool.close().await;
        testbed.remove("leg").await?;
        Ok(drained)
    }

    /// Waits until the jobs are finished, and returns the result.
    pub(crate) async fn drained(
        &self,
        testbed: &Testbed<'_>,
        pool: &sqlx::PgPool,
        progress: Progress,
    ) -> Result<Drained, BoxError> {
        let emptied = emptied(pool, UNFINISHED, self.blocked as u64, testbed.time_limits).await?;
        let dead: i64 = sqlx::query_scalar(DEAD).fetch_one(pool).await?;
        let inserted: Option<i64> = if self.inserts() {
            Some(
                sqlx::query_scalar("select count(*) from public.bench_done")
                    .fetch_one(pool)
                    .await?,
            )
        } else {
            None
        };
        let jobs = (self.expected.events * self.expected.handlers) as u64;
        Ok(Drained {
            done: jobs.saturating_sub(emptied.left),
            seconds: emptied.at.saturating_sub(progress.first) as f64 / 1e6,
            left: emptied.left,
            dead: dead.cast_unsigned(),
            inserted: inserted.map(i64::cast_unsigned),
            books: FinalCounts::default(),
        })
    }

    fn inserts(&self) -> bool {
        matches!(
            self.handlers,
            Handlers::Rust {
                work: "insert" | "insert-many",
                ..
            }
        )
    }

    /// Starts a gateway with these roles, and a destination for its forwards.
    pub(crate) async fn start(
        &self,
        testbed: &Testbed<'_>,
        database: &str,
        roles: &str,
    ) -> Result<Running, BoxError> {
        let sink = match self.handlers {
            Handlers::Forwards { count: 1.., .. }
            | Handlers::Scripted(_)
            | Handlers::WithTenants
            | Handlers::WithDefaultOrder => Some(sink(testbed, &self.expected).await?),
            _ => None,
        };
        let to = sink.as_ref().map(|(_, address)| address.as_str());
        let (gateway, Listening { ingest, .. }) =
            self.start_gateway(testbed, database, roles, to).await?;
        Ok(Running {
            gateway,
            sink: sink.map(|(sink, _)| sink),
            address: ingest,
        })
    }

    /// Starts a gateway whose forwards post to the address `to`.
    pub(crate) async fn start_gateway(
        &self,
        testbed: &Testbed<'_>,
        database: &str,
        roles: &str,
        to: Option<&str>,
    ) -> Result<(Runner, Listening), BoxError> {
        let file = self.configure(testbed, database, roles, to)?;
        let mut gateway = Runner::start(self.command(testbed, &file)?, testbed.folder())?;
        let said = gateway.json().await?;
        let address = |listener: &str| {
            let url = said[listener].as_str()?;
            Some(
                url.trim_start_matches("http://")
                    .trim_end_matches('/')
                    .parse(),
            )
        };
        let listening = Listening {
            ingest: address("ingest").transpose()?,
            operator: address("operator").transpose()?,
        };
        Ok((gateway, listening))
    }

    fn command(&self, testbed: &Testbed<'_>, file: &Path) -> Result<Command, BoxError> {
        let path = match &self.program {
            Program::Ours => std::env::current_exe()?,
            Program::Other(path) => path.clone(),
        };
        let mut command = with_secret(Command::new(path));
        command.arg("serve").arg("--config").arg(file);
        match (&self.program, &self.handlers) {
            (Program::Other(_), _) => {
                command.arg("--json");
            }
            (Program::Ours, Handlers::Rust { work, lanes }) => {
                command.args(["--handler", work, "--places", &testbed.places.to_string()]);
                if *lanes {
                    command.arg("--lanes");
                }
                add_expected_args(&mut command, &self.expected);
            }
            (Program::Ours, _) => {}
        }
        Ok(command)
    }

    /// Writes the gateway's configuration file. Forwards post to the address `to`. It may be `None` if the gateway only
    /// registers the forwards and runs no jobs.
    fn configure(
        &self,
        testbed: &Testbed<'_>,
        database: &str,
        roles: &str,
        to: Option<&str>,
    ) -> Result<PathBuf, BoxError> {
        let defaults = match self.handlers {
            Handlers::WithDefaultOrder => "",
            _ => "[handler_defaults]\norder = \"none\"\n",
        };
        let mut toml = format!(
            "[server]\ningest = \"127.0.0.1:0\"\noperator = \"127.0.0.1:0\"\nroles = {roles}\n\
             [database]\nurl = {:?}\n[log]\nlevel = \"warn\"\n{defaults}\
             [source.github]\nprovider = \"github\"\nsecrets = [{{ env = \"{SECRET}\" }}]\n",
            testbed.postgres.url_of(database)?
        );
        let to = to.unwrap_or("127.0.0.1:9");
        let http = |n: usize| format!("to = \"http://{to}/{n}\"\nsign = \"none\"");
        let forward = |n: usize, lines: &str| {
            format!("[[forward]]\nname = \"bench{n}\"\nfrom = \"github\"\n{lines}\n")
        };
        let only = |lines: &str| format!("{}concurrency = {}\n", forward(0, lines), testbed.places);
        match &self.handlers {
            Handlers::Rust { .. } => {}
            Handlers::Forwards {
                count,
                ordered,
                places,
            } => {
                for n in 0..*count {
                    toml += &forward(n, &http(n));
                    if let Some(places) = places {
                        toml += &format!("concurrency = {places}\n");
                    }
                    if n < *ordered {
                        toml += "order = \"lane\"\n";
                    }
                }
            }
            Handlers::Scripted(script) => {
                // A new body goes without the sender's headers, by which the destination tells the events apart.
                toml += &only(&format!(
                    "{}\ntransform = {script:?}\nkeep_headers = [\"x-bench-*\"]",
                    http(0)
                ));
            }
            Handlers::Elsewhere(lines) => toml += &only(lines),
            Handlers::WithDefaultOrder => toml += &only(&http(0)),
            Handlers::WithTenants => {
                // The source's table is the last one so far.
                toml += &format!("tenant_from = \"header:{KEY}\"\n");
                toml += &only(&http(0));
            }
        }
        let file = testbed
            .folder()
            .join(format!("{}.toml", uuid::Uuid::new_v4()));
        std::fs::write(&file, toml)?;
        Ok(file)
    }
}

impl Running {
    /// Waits until all jobs have started or progress has stalled.
    pub(crate) async fn progress(&mut self, testbed: &Testbed<'_>) -> Result<Progress, BoxError> {
        self.sink
            .as_mut()
            .unwrap_or(&mut self.gateway)
            .progress(testbed.time_limits)
            .await
    }

    /// Stops the gateway, then the destination.
    pub(crate) async fn stop(self) -> Result<(), BoxError> {
        self.gateway.stop().await?;
        if let Some(sink) = self.sink {
            sink.stop().await
        } else {
            Ok(())
        }
    }

    /// Stops the gateway and the sink (the destination of its forwards). Returns the job statistics of the sink, or of
    /// the gateway if there is no sink.
    pub(crate) async fn books(self) -> Result<FinalCounts, BoxError> {
        match self.sink {
            Some(sink) => {
                self.gateway.stop().await?;
                sink.books().await
            }
            None => self.gateway.books().await,
        }
    }
}

/// Starts a destination for forwards, and returns its address.
pub(crate) async fn sink(
    testbed: &Testbed<'_>,
    expected: &Expected,
) -> Result<(Runner, String), BoxError> {
    let mut command = Command::new(std::env::current_exe()?);
    add_expected_args(command.arg("sink"), expected);
    let mut sink = Runner::start(command, testbed.folder())?;
    let address = sink.line().await?;
    Ok((sink, address))
}

/// Makes the source's secret the only environment variable, so that no `HOOKGATE__…` variable affects the measurement.
fn with_secret(mut command: Command) -> Command {
    command
        .env_clear()
        .env(SECRET, documents::SECRET)
        .kill_on_drop(true);
    command
}

fn add_expected_args(command: &mut Command, expected: &Expected) {
    for (name, value) in [
        ("--events", expected.events),
        ("--keys", expected.keys),
        ("--handlers", expected.handlers),
        ("--ordered", expected.ordered),
    ] {
        command.args([name, &value.to_string()]);
    }
}
