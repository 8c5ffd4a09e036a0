//! Keeps this process in step with the active configuration, which the database holds for all processes.
//!
//! One task polls the registry's generation. When it changes, the task compares this process's file with
//! the active settings, and stores the result in the table `processes` for `status` and for the other
//! processes. A second task sends heartbeats, and [reverts](crate::revert) the settings of processes whose
//! heartbeats have stopped.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use hookgate_base::intervals::scaled;
use hookgate_base::supervisor::Supervisor;
use hookgate_config::{Guards, ProcessRole, Retention};
use hookgate_providers::Provider;
use hookgate_receive::intake::Logs;
use hookgate_store::database::{begin, query, single, with_poll_timeout, with_timeout};
use hookgate_store::outage;
use hookgate_store::poller::Poller;
use hookgate_store::sql::config::configuration::Limits;
use hookgate_store::sql::config::history::{self, skip_rules};
use hookgate_store::sql::config::processes::{self, ProcessRow};
use hookgate_store::sql::config::registry;
use hookgate_store::sql::config::source_gaps::Reporter;
use hookgate_store::sql::search::Stamp;
use sqlx::PgPool;
use tokio::sync::{Mutex, MutexGuard, Notify};
use uuid::Uuid;

use crate::comparison::compare;
use crate::listening::Listening;
use crate::report::{self, About, Notice};
use crate::revert::{self, Contested};
use crate::{FileSettings, announcement, revisions};

/// How often to look whether the active configuration has changed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often to tell the database that this process runs.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// At how many beats in a row settings must be orphaned before they are reverted. That leaves a process 15 seconds to
/// restart, and every process time to report after an outage of the database.
const HEARTBEATS_BEFORE_REVERT: u32 = 4;
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// This process, as one of several that may share the database.
#[derive(Debug)]
pub struct OwnProcess {
    pub id: Uuid,
    pool: PgPool,
    address: Option<SocketAddr>,
    /// Whether `hookgate reload` can reach this process.
    takes_reloads: bool,
    /// The active retention, as last read.
    pub retention: Arc<ArcSwap<Retention>>,
    /// Notified when the active retention has changed.
    pub retention_changed: Arc<Notify>,
    /// The active guards of those proxies for which the file has others, as last read.
    pub other_guards: Arc<ArcSwap<BTreeMap<String, Guards>>>,
    /// Set once the logs are open.
    pub logs: OnceLock<Logs>,
    listening: Listening,
    state: Mutex<FileState>,
}

/// The process's file, and what was last found out about it.
#[derive(Debug)]
pub struct FileState {
    file: FileSettings,
    /// The registry's generation at the last comparison. `None` if the file has not been compared yet.
    compared: Option<i64>,
    asks_for_less: bool,
    contested: Vec<Contested>,
    orphaned: OrphanedParts,
    logged: Vec<Notice>,
    /// Whether the log has said that this process shares no intake log with the others.
    is_unshared: bool,
}

impl FileState {
    pub fn file(&self) -> &FileSettings {
        &self.file
    }

    pub fn replace(&mut self, file: FileSettings) {
        self.file = file;
        self.compared = None;
        self.contested.clear();
    }

    fn contested_names(&self, name: fn(&Contested) -> Option<&String>) -> Vec<String> {
        self.contested.iter().filter_map(name).cloned().collect()
    }
}

/// The parts whose active settings no running process has, and for how many heartbeats in a row.
#[derive(Debug, Default)]
struct OrphanedParts {
    parts: Vec<Contested>,
    heartbeats: u32,
}

/// Whether a process's file is active.
#[derive(Debug, Default)]
pub struct FileStatus {
    pub is_active: bool,
    /// Whether the active routing differs from this process's configuration.
    pub has_other_routing: bool,
    /// Whether no handler is registered at all, or not all that the file has, as it has them.
    pub lacks_handlers: bool,
    pub notices: Vec<Notice>,
}

impl OwnProcess {
    pub fn new(
        pool: PgPool,
        file: FileSettings,
        address: Option<SocketAddr>,
        is_socket_inherited: bool,
        can_reload: bool,
    ) -> Self {
        let id = Uuid::now_v7();
        Self {
            id,
            pool,
            address,
            takes_reloads: can_reload && file.runs(ProcessRole::Operator),
            retention: Arc::new(ArcSwap::from_pointee(Limits::default().retention())),
            retention_changed: Arc::default(),
            other_guards: Arc::default(),
            logs: OnceLock::new(),
            listening: Listening::new(id, &file, is_socket_inherited),
            state: Mutex::new(FileState {
                file,
                compared: None,
                asks_for_less: false,
                contested: Vec::new(),
                orphaned: Default::default(),
                logged: Vec::new(),
                is_unshared: false,
            }),
        }
    }

    /// Keeps the background tasks from comparing, for as long as the database and the file are being changed. Call this
    /// before taking a connection.
    pub async fn lock(&self) -> MutexGuard<'_, FileState> {
        self.state.lock().await
    }

    /// Compares the file with the active configuration, stores the result, and logs what is new in it.
    pub async fn refresh(&self, state: &mut FileState) -> sqlx::Result<FileStatus> {
        let (file, reporter) = (&state.file, self.reporter());
        self.listening
            .report(&self.pool, &reporter, Some(file))
            .await?;
        let mut conn = single(&self.pool).await?;

        // Read the generation first. If it changes during the comparison, the next poll compares again.
        let generation = registry::generation(&mut conn).await?;
        let found = compare(&mut conn, file).await?;

        self.other_guards.store(Arc::new(found.other_guards));
        let retention = found.limits.retention();
        let before = self.retention.load_full();
        if retention != *before {
            self.retention.store(Arc::new(retention));
            self.retention_changed.notify_one();
        }

        let row = ProcessRow {
            id: self.id,
            host: reporter.host,
            pid: std::process::id().into(),
            address: reporter.address,
            roles: file.roles.iter().map(ToString::to_string).collect(),
            release: file.release,
            fingerprint: file.fingerprint.clone(),
            differences: found.differences,
            asks_for_less: !found.asks_for.is_empty(),
            step: self.activation_advice(found.highest_release),
            seen_at: Stamp(chrono::Utc::now()),
        };
        let received = file
            .sources
            .iter()
            .filter(|_| file.runs(ProcessRole::Ingest));
        let received: Vec<&str> = received.map(|source| &*source.name).collect();
        let asks_for: Vec<String> = found
            .asks_for
            .iter()
            .map(|(setting, value)| format!("{setting}={value}"))
            .collect();
        let log_state = (file.intake_log, self.holds_requests());

        let mut revisions = revisions::from_file(file);
        revisions.extend(found.orders);
        let mut config_hashes = revert::config_hashes(file);
        config_hashes.extend(revisions.iter().map(|revision| revision.config_hash));
        processes::upsert(
            &mut conn,
            &row,
            &received,
            &asks_for,
            log_state,
            (&file.secret_usage_ids, &config_hashes),
        )
        .await?;
        history::record(&mut conn, &revisions).await?;

        let notices: Vec<Notice> = Notice::for_process(&row)
            .into_iter()
            .chain(report::shared(&mut conn).await?)
            .collect();
        conn.done().await?;
        self.listening.record_heartbeat();

        log(&state.logged, &notices);
        state.compared = Some(generation);
        state.asks_for_less = row.asks_for_less;
        state.contested = found.contested;
        state.logged.clone_from(&notices);

        let is_active = row.differences.is_empty() && !row.asks_for_less;
        Ok(FileStatus {
            is_active,
            has_other_routing: found.has_other_routing,
            lacks_handlers: found.lacks_handlers,
            notices,
        })
    }

    /// The provider of each source that this process receives, and the sources whose active settings are not its own.
    /// `None` until its file has been compared.
    pub async fn providers(&self) -> Option<(Arc<BTreeMap<String, Provider>>, Vec<String>)> {
        let state = self.lock().await;
        let contested = state.contested_names(Contested::source_name);
        state
            .compared
            .map(|_| (Arc::clone(&state.file.providers), contested))
    }

    fn reporter(&self) -> Reporter {
        Reporter {
            id: self.id,
            host: rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned(),
            address: self.address.map(|address| address.to_string()),
        }
    }

    fn holds_requests(&self) -> bool {
        self.logs.get().is_none_or(Logs::may_hold_requests)
    }

    fn activation_advice(&self, highest_release: i64) -> String {
        let step = match self.takes_reloads {
            true => "run `hookgate reload --force` on that process".to_owned(),
            false => format!(
                "set `registry.release = {}` in it and restart every process with it",
                highest_release.saturating_add(1)
            ),
        };
        format!(
            "If this process has an outdated file, update the file and reload it. To make its file the active \
             configuration instead, {step}. Settings that no running process uses any more are reverted within a minute"
        )
    }

    /// Starts the tasks that follow the active configuration and keep this process registered.
    pub fn start_tasks(self: &Arc<Self>, tasks: &mut Supervisor, poller: &Poller) {
        let state = (Arc::clone(self), poller.clone());
        tasks.spawn_after_startup("config_poll", &state, |(own, poller)| {
            own.poll_forever(poller)
        });
        tasks.spawn_after_startup("process_heartbeat", &state, |(own, poller)| {
            own.send_heartbeats(poller)
        });
        tasks.spawn("listening", self, |own| async move {
            let logs = own.logs.get().cloned().unwrap_or_default();
            own.listening.watch_log(&logs).await
        });
    }

    async fn poll_forever(self: Arc<Self>, poller: Poller) {
        loop {
            let generation = poller
                .poll(&[], POLL_INTERVAL)
                .await
                .map(|seen| seen.result.generation);
            let mut state = self.lock().await;
            if generation.is_none() || generation != state.compared {
                outage::record_result(
                    "configuration",
                    &with_timeout(TIME_LIMIT, self.poll(&mut state)).await,
                );
            }
        }
    }

    async fn send_heartbeats(self: Arc<Self>, poller: Poller) {
        let period = scaled(HEARTBEAT_INTERVAL);
        let mut tick = tokio::time::interval_at(tokio::time::Instant::now() + period, period);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            outage::record_result("configuration", &self.heartbeat(&poller).await);
        }
    }

    /// Closes the skip rules that no process uses any more.
    ///
    /// Transaction: they close together with the gaps that they open.
    pub async fn close_orphaned_skip_rules(&self) -> sqlx::Result<()> {
        let state = self.lock().await;
        let handlers = state.contested_names(Contested::handler_name);
        let sources = state.contested_names(Contested::source_name);

        let mut tx = begin(&self.pool).await?;
        let is_current = state.compared == Some(registry::generation(&mut tx).await?);
        if is_current && skip_rules::close_orphans(&mut tx, self.id, &handlers, &sources).await? {
            // A process with such a rule may only be disconnected. It reports it again when it sees a new generation.
            registry::lock(&mut tx).await?;
            registry::increment_generation(&mut tx).await?;
        }
        tx.commit().await
    }

    async fn poll(&self, state: &mut FileState) -> sqlx::Result<()> {
        let generation = with_poll_timeout(async {
            registry::generation(&mut *single(&self.pool).await?).await
        })
        .await?;
        if state.compared != Some(generation) {
            self.refresh(state).await?;
        }
        Ok(())
    }

    async fn heartbeat(&self, poller: &Poller) -> sqlx::Result<()> {
        let heartbeat = poller.piggyback_or_run(&self.pool, || {
            processes::heartbeat_statement(
                self.id,
                self.holds_requests(),
                self.logs.get().and_then(Logs::fault),
            )
        });
        let (reverted, compared) = tokio::join!(heartbeat, self.compare_logs(poller));
        let mut state = self.lock().await;

        // A failure begins the count anew, because the other processes may not have reached the database either.
        let before = std::mem::take(&mut state.orphaned);
        let was_reverted: Option<bool> = reverted?;
        if was_reverted.is_some() {
            self.listening.record_heartbeat();
        }
        if self.listening.has_unreported_period() {
            state.compared = None;
        }
        match was_reverted {
            // The row of this process is gone or outdated. The next comparison reports any gap, and stores the row again.
            None => state.compared = None,
            Some(true) => {
                with_timeout(
                    TIME_LIMIT,
                    revert::reactivate(&self.pool, self.id, &state.file),
                )
                .await?
            }
            Some(false) if state.contested.is_empty() => {}
            Some(false) => {
                with_timeout(TIME_LIMIT, self.revert_if_orphaned(&mut state, before)).await?
            }
        }

        if state.asks_for_less {
            with_timeout(TIME_LIMIT, announcement::apply_due(&self.pool)).await?;
        }
        compared
    }

    /// Reverts what has been orphaned for long enough. `before` is what the previous beat found.
    async fn revert_if_orphaned(
        &self,
        state: &mut FileState,
        before: OrphanedParts,
    ) -> sqlx::Result<()> {
        let found =
            revert::orphaned(&mut *single(&self.pool).await?, self.id, &state.contested).await?;
        let heartbeats = if found == before.parts {
            before.heartbeats + 1
        } else {
            1
        };
        if !found.is_empty() && heartbeats >= HEARTBEATS_BEFORE_REVERT {
            return revert::revert_orphaned(&self.pool, self.id, &state.file, &found).await;
        }
        state.orphaned = if found.is_empty() {
            Default::default()
        } else {
            OrphanedParts {
                parts: found,
                heartbeats,
            }
        };
        Ok(())
    }

    /// Warns once when this process's intake log can't keep order with that of another process.
    async fn compare_logs(&self, poller: &Poller) -> sqlx::Result<()> {
        let state = self.lock().await;
        if state.file.intake_log == "off" || !state.file.runs(ProcessRole::Ingest) {
            return Ok(());
        }
        drop(state);

        let found: Option<i64> = poller
            .piggyback_or_run(&self.pool, processes::counting_without_common_order)
            .await?;
        let mut state = self.lock().await;
        if let Some(gateways) = found.filter(|_| !state.is_unshared) {
            let (summary, advice) = report::unshared_logs(gateways);
            tracing::warn!("intake.not_shared: {summary}. {advice}");
        }
        state.is_unshared = found.is_some();
        Ok(())
    }

    /// Notes that this process accepts no more webhooks.
    pub fn stop_listening(&self) {
        self.listening.stop();
    }

    /// Tells the database that this process has ended.
    pub async fn leave(&self) -> sqlx::Result<()> {
        self.listening
            .report(&self.pool, &self.reporter(), None)
            .await?;
        query(&self.pool, async |conn| {
            processes::leave(conn, self.id).await
        })
        .await
    }
}

fn log(before: &[Notice], now: &[Notice]) {
    for notice in now.iter().filter(|notice| !before.contains(notice)) {
        match notice.about {
            About::File => tracing::warn!("config.not_in_force: {}", notice.line()),
            About::Retention => tracing::warn!("retention.announced: {}", notice.line()),
            About::Holds => tracing::warn!("legal_hold.left_behind: {}", notice.line()),
            About::Senders => tracing::warn!("config.source_missing: {}", notice.line()),
        }
    }
    let is_out = |notices: &[Notice]| notices.iter().any(|notice| notice.about == About::File);
    if is_out(before) && !is_out(now) {
        tracing::info!("config.in_force");
    }
}
