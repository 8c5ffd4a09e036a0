//! Defines the handle to a running gateway, and shuts the gateway down gracefully. Shutting down loses no acknowledged
//! events, and requeues claimed jobs that have not started.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use axum::Router;
use hookgate_admin::listener::{self as admin, ReloadRequest};
use hookgate_base::supervisor::Supervisor;
use hookgate_base::{Stage, Startup};
use hookgate_config::Name;
use hookgate_deliver::Worker;
use hookgate_store::database::{query, with_timeout};
use hookgate_store::sql::queue::workers;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::Database;
use super::completion::Completion;
use super::endpoints::Endpoints;
use super::reload::Reload;
use crate::Error;

/// The timeout for deleting the worker's row at shutdown. It applies even if `server.shutdown_grace` is shorter.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(5);
/// The same while the database does not take the worker's heartbeats.
const DEREGISTER_TIMEOUT_IN_OUTAGE: Duration = Duration::from_secs(1);

/// The actor name that the audit trail shows when the process itself starts a reload, for example on SIGHUP.
const PROCESS_ACTOR: &str = "hookgate";

/// A running gateway. Dropping this value stops the gateway abruptly, like a crash. Call [`Running::shutdown`] to stop
/// gracefully.
#[derive(Debug)]
pub struct Running {
    pub(super) ingest_addr: Option<SocketAddr>,
    pub(super) operator_addr: Option<SocketAddr>,
    pub(super) ingest_router: Option<Router>,
    pub(super) operator_router: Option<Router>,
    pub(super) stop_ingest: CancellationToken,
    /// Cancelled with `stop_ingest` at the latest.
    pub(super) stop_proxies: CancellationToken,
    pub(super) stop_worker: CancellationToken,
    pub(super) stop_operator: CancellationToken,
    /// Whether the socket at `server.ingest` stays open for the next process.
    pub(super) is_socket_kept: bool,
    pub(super) ingest: Option<JoinHandle<()>>,
    pub(super) operator: Option<JoinHandle<()>>,
    pub(super) proxies: Vec<(Name, SocketAddr, JoinHandle<()>)>,
    pub(super) reload: Option<Arc<Reload>>,
    pub(super) api_settings: Arc<ArcSwap<admin::Settings>>,
    pub(super) open_logs: TaskTracker,
    worker: Option<(Arc<Worker>, JoinHandle<()>)>,
    /// The background tasks that run until all roles have stopped.
    pub(super) tasks: Supervisor,
    /// Cancelled as soon as any role's task exits or panics.
    stopped: CancellationToken,
    startup: Startup,
    database: Database,
    grace: Duration,
    /// Guards that stop the roles' tasks when dropped. Without them, roles that already started would keep running
    /// after another role failed to start.
    _stop: [DropGuard; 3],
}

impl Running {
    pub(super) fn new(database: Database, startup: Startup, grace: Duration) -> Self {
        let [stop_ingest, stop_worker, stop_operator] = [(); 3].map(|()| CancellationToken::new());
        Self {
            _stop: [&stop_ingest, &stop_worker, &stop_operator]
                .map(|stop| stop.clone().drop_guard()),
            ingest_addr: None,
            operator_addr: None,
            ingest_router: None,
            operator_router: None,
            stop_proxies: stop_ingest.child_token(),
            stop_ingest,
            stop_worker,
            stop_operator,
            is_socket_kept: false,
            ingest: None,
            operator: None,
            proxies: Vec::new(),
            reload: None,
            api_settings: Arc::default(),
            open_logs: TaskTracker::new(),
            worker: None,
            tasks: Supervisor::new(startup.clone()),
            stopped: CancellationToken::new(),
            startup,
            database,
            grace,
        }
    }

    /// Completes the start in a task, and again whenever the database is replaced. If the start fails, the gateway takes
    /// no more webhooks, and counts as stopped.
    pub(super) fn complete(&mut self, completion: Completion) {
        let startup = self.startup.clone();
        let stop = self.stop_ingest.clone();
        let stopped = self.stopped.clone();
        // In a task of its own, a panic ends the start too. The task ends with the gateway, which cancels `stop`.
        let completing = tokio::spawn(stop.clone().run_until_cancelled_owned(completion.run()));
        tokio::spawn(async move {
            let error = match completing.await {
                Ok(None) if startup.is_complete() => return,
                Ok(Some(error)) => error,
                Ok(None) => Error::outage("the gateway was stopped before its start was complete"),
                Err(panicked) => {
                    Error::database("the start has crashed, which is a bug in hookgate")(panicked)
                }
            };
            startup.enter(Stage::Failed(Arc::new(error)));
            stop.cancel();
            stopped.cancel();
        });
    }

    /// Runs a role's main task. Unlike a background task it is not restarted: when it ends, [`Running::stopped`] returns.
    pub(super) fn spawn_role(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let end = self.stopped.clone().drop_guard();
        tokio::spawn(async move {
            // This guard signals that the task has ended, even after a panic.
            let _end = end;
            task.await;
        })
    }

    /// Spawns the worker's main loop. If the loop exits before shutdown, the process fails its readiness check.
    pub(super) fn spawn_worker(&mut self, worker: Arc<Worker>, grace: Duration) {
        let polling = Arc::clone(&worker);
        let running = self.spawn_role(self.startup.then(async move {
            let ended = Arc::clone(&polling).spawn(grace).await;
            if !polling.stop.is_cancelled() {
                let why = ended
                    .err()
                    .map_or_else(|| "it ended".to_owned(), |error| error.to_string());
                tracing::error!(
                    why,
                    "worker.crashed: this process claims no more jobs; restart it"
                );
                let _ = polling.crashed.set(why);
            }
        }));
        self.worker = Some((worker, running));
    }

    /// The address of the ingest listener, if this process has one. If port 0 was configured, the address contains the
    /// assigned port.
    pub fn ingest_addr(&self) -> Option<SocketAddr> {
        self.ingest_addr
    }

    /// The address of the admin API, if this process has one.
    pub fn operator_addr(&self) -> Option<SocketAddr> {
        self.operator_addr
    }

    /// The address of `[proxy.NAME]`, if this process serves it.
    pub fn proxy_addr(&self, name: &str) -> Option<SocketAddr> {
        self.proxies
            .iter()
            .find(|(known, ..)| known.as_str() == name)
            .map(|(_, address, _)| *address)
    }

    /// Each proxy's name and address, and whether it serves TLS.
    pub(crate) fn proxy_listeners(&self) -> impl Iterator<Item = (&str, SocketAddr, bool)> {
        self.proxies.iter().map(|(name, address, _)| {
            let settings = self
                .reload
                .as_ref()
                .and_then(|reload| reload.process.config.proxies.get(name));
            (
                name.as_str(),
                *address,
                settings.is_some_and(|settings| settings.listen_tls),
            )
        })
    }

    /// The router for `/in/{source}`. Available if the gateway has the ingest role and was built with
    /// [`Builder::without_listeners`](crate::Builder::without_listeners). Merge this router into the program's own.
    ///
    /// - Serve it with `into_make_service_with_connect_info::<SocketAddr>()`. hookgate needs the sender's address, for
    ///   example to check a source's `allow_from`.
    /// - If you nest it under a path prefix, include the prefix in `server.public_url`. Some providers sign the URL, so
    ///   hookgate must know the whole URL to verify their requests.
    /// - The program's server must handle TLS, time out slow clients and limit the number of connections.
    /// - Stop the program's server before [`Running::shutdown`], which waits for the requests in flight.
    pub fn ingest_router(&self) -> Option<Router> {
        self.ingest_router.clone()
    }

    /// The router for the admin API, `/metrics`, `/healthz` and `/readyz`. Available if the gateway was built
    /// without listeners and has the operator role. Nest the router under its own path, such as `/hookgate`. The
    /// dashboard, however, works only if the router is served at `/`.
    pub fn operator_router(&self) -> Option<Router> {
        self.operator_router.clone()
    }

    /// Creates and changes the endpoints of templates, whatever roles this gateway has.
    pub fn endpoints(&self) -> Endpoints {
        Endpoints::new(
            self.database.pools.operator.clone(),
            Arc::clone(&self.api_settings),
            self.startup.clone(),
        )
    }

    /// Waits until the start is complete. That is at once, unless the gateway [waits for its
    /// database](crate::Builder::wait_for_database).
    ///
    /// An error is a fault that waiting does not mend, such as a wrong password or an old schema. The gateway then takes
    /// no more webhooks, so call [`Running::shutdown`]. What it has buffered stays in the intake log.
    pub async fn started(&self) -> Result<(), Error> {
        self.startup.ended().await
    }

    pub(crate) fn startup(&self) -> &Startup {
        &self.startup
    }

    /// Whether the gateway has an intake log.
    pub(crate) fn has_intake_log(&self) -> bool {
        self.reload
            .as_ref()
            .is_some_and(|reload| super::has_intake_log(&reload.process.config))
    }

    /// Waits until one of the gateway's main tasks exits unexpectedly, or [its start](Running::started) fails. The log
    /// says why. When this method returns, call [`Running::shutdown`] and start a new gateway.
    ///
    /// ```no_run
    /// # async fn run(gateway: hookgate::Running, asked_to_stop: impl Future<Output = ()>) {
    /// tokio::select! {
    ///     () = gateway.stopped() => eprintln!("the gateway crashed"),
    ///     () = asked_to_stop => {}
    /// }
    /// gateway.shutdown().await;
    /// # }
    /// ```
    pub async fn stopped(&self) {
        self.stopped.cancelled().await;
    }

    /// Whether `server.platform` is on.
    fn is_on_platform(&self) -> bool {
        self.reload
            .as_ref()
            .is_some_and(|reload| reload.process.config.server.platform)
    }

    /// The longest time that [`Running::shutdown`] waits for each of its steps.
    pub fn grace(&self) -> Duration {
        self.grace
    }

    /// Reads the configuration again, with the function given to [`reload_settings_with`](crate::Builder::reload_settings_with),
    /// and applies sources, secrets, forwards, limits and retention. Returns a line for each change, such as
    /// `+ forward mail`.
    ///
    /// If the reload fails, nothing changes. The error reports the same problems as `hookgate check`, or names the
    /// settings that need a restart. Requests and jobs in progress finish with their old settings.
    ///
    /// A change that turns senders away or opens the admin API is applied, with a warning in the log. So is a file
    /// that does not come into force, and a shorter retention is only announced.
    pub async fn reload(&self) -> Result<Vec<String>, Error> {
        self.reload_as(ReloadRequest {
            yes: true,
            force: false,
        })
        .await
    }

    /// Like [`Running::reload`], but refuses a change that turns senders away or opens the admin API, as
    /// `hookgate reload` does without `--yes`. Use this where no person has looked at the change, as after a signal.
    pub async fn reload_if_harmless(&self) -> Result<Vec<String>, Error> {
        self.reload_as(ReloadRequest::default()).await
    }

    /// Like [`Running::reload_if_harmless`], but also refuses to remove anything.
    pub(crate) async fn reload_saved(&self) -> Result<admin::Reloaded, Error> {
        let reload = self
            .reload
            .clone()
            .ok_or_else(|| Error::invalid_config("this gateway can't reload: restart it"))?;
        reload.run_after_save(PROCESS_ACTOR).await
    }

    async fn reload_as(&self, request: ReloadRequest) -> Result<Vec<String>, Error> {
        match &self.reload {
            Some(reload) => Ok(Arc::clone(reload)
                .run(PROCESS_ACTOR.to_owned(), request)
                .await?
                .changes),
            None => Ok(Vec::new()),
        }
    }

    /// Stops the gateway in this order:
    ///
    /// - Ingest accepts no new requests. Those in flight are recorded and answered, and so are proxied ones.
    /// - The worker claims no more jobs. Running jobs get the grace period to finish. Unfinished jobs return to the
    ///   queue.
    /// - The operator listener, the database connections and hookgate's own Postgres stop. A local intake log is
    ///   closed, so that the next gateway can open it.
    pub async fn shutdown(mut self) {
        let (worker, mut working) = self.worker.take().unzip();
        // New connections would wait for the next process, and their senders give up sooner than a slow handler or
        // proxied request ends. So webhooks are received until those have ended.
        if self.is_socket_kept && self.startup.is_complete() {
            self.stop_proxies.cancel();
            self.stop_worker.cancel();
            self.join_proxies().await;
            join_role("worker", working.take()).await;
        }

        self.stop_ingest.cancel();
        if let Some(reload) = &self.reload {
            reload.process.own.stop_listening();
        }
        // A platform allows one grace period for everything. Its public port also holds the long polls of pull workers,
        // which end when the worker stops.
        if self.is_on_platform() {
            self.stop_worker.cancel();
        }
        drop(self.ingest_router.take());
        join_role("ingest", self.ingest.take()).await;
        self.join_proxies().await;

        self.stop_worker.cancel();
        join_role("worker", working).await;

        self.stop_operator.cancel();
        join_role("operator", self.operator.take()).await;
        if let Some(tracer) = self
            .reload
            .as_ref()
            .and_then(|reload| reload.process.tracer.as_ref())
        {
            tracer.flush().await;
        }

        let within = if worker.as_deref().is_some_and(Worker::is_cut_off) {
            DEREGISTER_TIMEOUT_IN_OUTAGE
        } else {
            DEREGISTER_TIMEOUT
        };
        self.tasks.shutdown().await;
        if let Some(reload) = &self.reload {
            reload.process.stores.leave().await;
        }

        self.open_logs.close();
        if tokio::time::timeout(self.grace, self.open_logs.wait())
            .await
            .is_err()
        {
            tracing::warn!(
                "intake.grace_over: the intake log was still in use after `server.shutdown_grace`"
            );
        }

        // A gateway that never reached its database has registered nothing there.
        if self.startup.completed().await {
            self.deregister(worker, within).await;
        }
        self.database.close(self.grace).await;
    }

    async fn join_proxies(&mut self) {
        for (.., task) in std::mem::take(&mut self.proxies) {
            join_role("proxy", Some(task)).await;
        }
    }

    /// Removes this process's rows and leases, so that other gateways need not wait for them to expire. Call this only
    /// after the heartbeats have stopped, because a later heartbeat would register the worker again.
    async fn deregister(&self, worker: Option<Arc<Worker>>, within: Duration) {
        let worker_row = async {
            if let Some(worker) = worker
                && let Err(error) = with_timeout(
                    within,
                    query(&worker.pool, async |conn| {
                        workers::deregister(conn, worker.id).await
                    }),
                )
                .await
            {
                tracing::warn!(%error, "worker.leave_failed: its row goes when its lease is over");
            }
        };

        let reload = self.reload.as_ref();
        let process_row = async {
            if let Some(reload) = reload
                && let Err(error) = with_timeout(within, reload.process.own.leave()).await
            {
                tracing::debug!(%error, "process.leave_failed: its row stops counting in a few seconds");
            }
        };

        let repair_leases = async {
            if let Some(reload) = reload
                && let Err(error) = with_timeout(within, reload.process.repair.leave()).await
            {
                tracing::debug!(%error, "repair.leave_failed: its leases end in a few seconds");
            }
        };

        let restore_counter_row = async {
            let pools = &self.database.pools;
            if let Err(error) = with_timeout(within, pools.continuity.leave(&pools.operator)).await
            {
                tracing::debug!(%error, "mark.leave_failed: its row stops counting in 30 seconds");
            }
        };

        tokio::join!(worker_row, process_row, repair_leases, restore_counter_row);
    }
}

async fn join_role(role: &'static str, task: Option<JoinHandle<()>>) {
    if let Some(task) = task
        && let Err(error) = task.await
    {
        tracing::error!(%error, role, "role.crashed");
    }
}

#[cfg(test)]
mod tests {
    use sqlx::postgres::PgConnectOptions;

    use super::*;
    use hookgate_config::{Mode, Settings};

    #[tokio::test]
    async fn panic_in_a_role_makes_the_gateway_report_that_it_stopped() {
        let settings = Settings::from_toml("", &Default::default(), Mode::Dev)
            .unwrap()
            .database;
        let database = Database::on(
            (&PgConnectOptions::new_without_pgpass()).into(),
            &settings,
            None,
        );
        let running = Running::new(database, Startup::default(), Duration::ZERO);
        let (go_on, told) = tokio::sync::oneshot::channel::<()>();
        let role = running
            .spawn_role(async move { told.await.expect("a role ends like this if it has a bug") });
        tokio::select! {
            biased;
            () = running.stopped() => panic!("nothing has ended"),
            () = std::future::ready(()) => {}
        }
        drop(go_on);
        running.stopped().await;
        assert!(role.await.unwrap_err().is_panic());
    }
}
