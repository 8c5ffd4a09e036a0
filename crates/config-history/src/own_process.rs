//! Keeps this process in step with the configuration in force, and tells the database and the log whether its own file
//! is that configuration.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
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
use hookgate_store::sql::search::Stamp;
use sqlx::{PgPool, Row as _};
use tokio::sync::{Mutex, MutexGuard, Notify};
use uuid::Uuid;

use crate::comparison::compare;
use crate::report::{self, About, Notice};
use crate::taking_back::{self, Contested};
use crate::{FileSettings, announcement, revisions};

/// How often to look whether the configuration in force has changed.
const POLL: Duration = Duration::from_secs(1);
/// How often to tell the database that this process runs.
const BEAT: Duration = Duration::from_secs(5);
/// At how many beats in a row settings must be abandoned before they are taken back. That leaves a process 15 seconds to
/// restart, and every process time to report after an outage of the database.
const PATIENCE: u32 = 4;
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// This process, as one of several that may share the database.
#[derive(Debug)]
pub struct OwnProcess {
    pub id: Uuid,
    pool: PgPool,
    address: Option<SocketAddr>,
    /// Whether `hookgate reload` can reach this process.
    takes_reloads: bool,
    /// The retention in force, as last read.
    pub retention: Arc<ArcSwap<Retention>>,
    /// Notified when the retention in force has changed.
    pub retention_changed: Arc<Notify>,
    /// The guards in force of those proxies for which the file has others, as last read.
    pub other_guards: Arc<ArcSwap<BTreeMap<String, Guards>>>,
    /// Set once the logs are open.
    pub logs: OnceLock<Logs>,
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
    /// What was abandoned at the last beats, and at how many in a row.
    abandoned: (Vec<Contested>, u32),
    logged: Vec<Notice>,
    /// Whether the log has said that this process shares no intake log with the others.
    is_unshared: bool,
}

impl FileState {
    pub fn file(&self) -> &FileSettings {
        &self.file
    }

    pub fn replace(&mut self, file: FileSettings) {
        (self.file, self.compared, self.contested) = (file, None, Vec::new());
    }
}

/// Whether a process's file is in force.
#[derive(Debug, Default)]
pub struct Verdict {
    pub is_in_force: bool,
    /// Whether the active routing differs from this process's configuration.
    pub is_routed_otherwise: bool,
    /// Whether no handler is registered at all, or not all that the file has, as it has them.
    pub lacks_handlers: bool,
    pub notices: Vec<Notice>,
}

impl OwnProcess {
    pub fn new(
        pool: PgPool,
        file: FileSettings,
        address: Option<SocketAddr>,
        can_reload: bool,
    ) -> Self {
        Self {
            id: Uuid::now_v7(),
            pool,
            address,
            takes_reloads: can_reload && file.runs(ProcessRole::Operator),
            retention: Arc::new(ArcSwap::from_pointee(Limits::default().retention())),
            retention_changed: Arc::default(),
            other_guards: Arc::default(),
            logs: OnceLock::new(),
            state: Mutex::new(FileState {
                file,
                compared: None,
                asks_for_less: false,
                contested: Vec::new(),
                abandoned: Default::default(),
                logged: Vec::new(),
                is_unshared: false,
            }),
        }
    }

    /// Keeps [`Self::follow`] from comparing, for as long as the database and the file are being changed. Call this
    /// before taking a connection.
    pub async fn lock(&self) -> MutexGuard<'_, FileState> {
        self.state.lock().await
    }

    /// Compares the file with the configuration in force, stores the result, and logs what is new in it.
    pub async fn judge(&self, state: &mut FileState) -> sqlx::Result<Verdict> {
        let mut conn = single(&self.pool).await?;
        let file = &state.file;
        // Read the generation first. If it changes during the comparison, the next look compares again.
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
            host: rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned(),
            pid: std::process::id().into(),
            address: self.address.map(|address| address.to_string()),
            roles: file.roles.iter().map(ToString::to_string).collect(),
            release: file.release,
            fingerprint: file.fingerprint.clone(),
            differences: found.differences,
            asks_for_less: !found.asks_for.is_empty(),
            step: self.step(found.highest),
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
        let mut marks = taking_back::marks(file);
        marks.extend(revisions.iter().map(|revision| revision.config_hash));
        processes::upsert(
            &mut conn,
            &row,
            &received,
            &asks_for,
            log_state,
            (&file.secret_marks, &marks),
        )
        .await?;
        history::record(&mut conn, &revisions).await?;
        let notices: Vec<Notice> = Notice::of_process(&row)
            .into_iter()
            .chain(report::shared(&mut conn).await?)
            .collect();
        conn.done().await?;

        log(&state.logged, &notices);
        (state.compared, state.asks_for_less) = (Some(generation), row.asks_for_less);
        state.contested = found.contested;
        state.logged.clone_from(&notices);
        let is_in_force = row.differences.is_empty() && !row.asks_for_less;
        let (is_routed_otherwise, lacks_handlers) =
            (found.is_routed_otherwise, found.lacks_handlers);
        Ok(Verdict {
            is_in_force,
            is_routed_otherwise,
            lacks_handlers,
            notices,
        })
    }

    /// The provider of each source that this process receives, and the sources whose settings in force are not its own.
    /// `None` until its file has been compared.
    pub async fn providers(&self) -> Option<(Arc<BTreeMap<String, Provider>>, Vec<String>)> {
        let state = self.lock().await;
        let unsettled = state
            .contested
            .iter()
            .filter_map(Contested::source_name)
            .cloned()
            .collect();
        state
            .compared
            .map(|_| (Arc::clone(&state.file.providers), unsettled))
    }

    fn holds_requests(&self) -> bool {
        self.logs.get().is_none_or(Logs::may_hold_requests)
    }

    fn step(&self, highest: i64) -> String {
        let step = match self.takes_reloads {
            true => "run `hookgate reload --force` on that process".to_owned(),
            false => format!(
                "set `registry.release = {}` in it and restart every process with it",
                highest.saturating_add(1)
            ),
        };
        format!(
            "To put this file in force, {step}; if it is the wrong file, give the process the right one. What no running \
             process has any more gives way by itself within a minute"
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
    }

    async fn poll_forever(self: Arc<Self>, poller: Poller) {
        loop {
            let generation = poller
                .poll(&[], POLL)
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
        let mut tick = tokio::time::interval_at(tokio::time::Instant::now() + BEAT, BEAT);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            outage::record_result("configuration", &self.beat(&poller).await);
        }
    }

    /// Closes the skip rules that no process uses any more.
    ///
    /// Transaction: they close together with the gaps that they open.
    pub async fn close_orphaned_skip_rules(&self) -> sqlx::Result<()> {
        let state = self.lock().await;
        let [handlers, sources] = [Contested::handler_name, Contested::source_name].map(|name| {
            state
                .contested
                .iter()
                .filter_map(name)
                .cloned()
                .collect::<Vec<String>>()
        });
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
            self.judge(state).await?;
        }
        Ok(())
    }

    async fn beat(&self, poller: &Poller) -> sqlx::Result<()> {
        let beat = poller.piggyback_or_run(&self.pool, || {
            processes::heartbeat_statement(
                self.id,
                self.holds_requests(),
                self.logs.get().and_then(Logs::fault),
            )
        });
        let (rows, compared) = tokio::join!(beat, self.compare_logs(poller));
        let mut state = self.lock().await;
        // A failure begins the count anew, because the other processes may not have reached the database either.
        let before = std::mem::take(&mut state.abandoned);
        match rows?.first().map(|row| row.try_get(0)).transpose()? {
            None => state.compared = None,
            Some(true) => {
                with_timeout(
                    TIME_LIMIT,
                    taking_back::come_back(&self.pool, self.id, &state.file),
                )
                .await?
            }
            Some(false) if state.contested.is_empty() => {}
            Some(false) => {
                with_timeout(TIME_LIMIT, self.watch_contested(&mut state, before)).await?
            }
        }
        if state.asks_for_less {
            with_timeout(TIME_LIMIT, announcement::apply_due(&self.pool)).await?;
        }
        compared
    }

    /// Takes back what has been abandoned for long enough. `before` is what the previous beat found.
    async fn watch_contested(
        &self,
        state: &mut FileState,
        before: (Vec<Contested>, u32),
    ) -> sqlx::Result<()> {
        let found =
            taking_back::abandoned(&mut *single(&self.pool).await?, self.id, &state.contested)
                .await?;
        let beats = if found == before.0 { before.1 + 1 } else { 1 };
        if !found.is_empty() && beats >= PATIENCE {
            return taking_back::take_back(&self.pool, self.id, &state.file, &found).await;
        }
        state.abandoned = if found.is_empty() {
            Default::default()
        } else {
            (found, beats)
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
        let rows = poller
            .piggyback_or_run(&self.pool, processes::counting_without_common_order)
            .await?;
        let found: Option<i64> = rows.first().map(|row| row.try_get(0)).transpose()?;
        let mut state = self.lock().await;
        if let Some(gateways) = found.filter(|_| !state.is_unshared) {
            let (summary, advice) = report::unshared_logs(gateways);
            tracing::warn!("intake.not_shared: {summary}. {advice}");
        }
        state.is_unshared = found.is_some();
        Ok(())
    }

    /// Tells the database that this process has ended.
    pub async fn leave(&self) -> sqlx::Result<()> {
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
