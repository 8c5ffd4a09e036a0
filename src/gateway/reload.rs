//! Applies a changed configuration to a running gateway. If the reload fails, nothing changes.
//!
//! All fallible steps run first, ending with the database update. Then the sources, handlers and settings are replaced
//! in memory, which can't fail. Requests and jobs in progress keep their old settings.

use std::collections::BTreeSet;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use hookgate_admin::listener as admin;
use hookgate_admin::listener::{ReloadRequest, Reloaded};
use hookgate_base::outbound::Resolver;
use hookgate_config::{Changes, EntryKind, ProcessRole, Settings, builtin_source};
use hookgate_config_history::FileSettings;
use hookgate_config_history::report::{self, Notice};
use hookgate_deliver::Worker;
use hookgate_deliver::handler::Handler;
use hookgate_deliver::internal::*;
use hookgate_destination::forward;
use hookgate_repair::scheduler;
use hookgate_store::database::{begin, single, with_poll_timeout, with_timeout};
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::config::configuration;
use hookgate_store::sql::queue::workers;
use serde_json::json;
use tokio::sync::Mutex;

use super::acceptance::AcceptedConfig;
use super::parts::{ProcessState, delete_outdated_breakers};
use super::{Loader, Program, worker};
use crate::Error;

/// How long the database may take to store the new sources and handlers.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// Everything that a reload reads and replaces.
#[derive(Debug)]
pub(super) struct Reload {
    pub(super) program: Program,
    /// The active configuration. The lock is held throughout a reload, so that only one reload runs at a time.
    pub(super) config: Mutex<Arc<Settings>>,
    pub(super) process: Arc<ProcessState>,
    /// The worker, if this process has one.
    pub(super) worker: Option<Arc<Worker>>,
}

/// A configuration that was read and accepted, and how it differs from the active one.
struct Prepared {
    accepted: AcceptedConfig,
    changes: Changes,
    file: FileSettings,
    former_fingerprint: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReloadTrigger {
    Asked,
    /// `dev` saw a file change. It prints the result among the log's lines, so the log repeats nothing.
    Saved,
}

impl Reload {
    /// Reads the configuration again and applies it. Returns a line for each change.
    pub(super) async fn run(
        self: Arc<Self>,
        actor: String,
        asked: ReloadRequest,
    ) -> Result<Reloaded, Error> {
        // Spawn a task, so that the reload is not cancelled halfway if the requesting client disconnects.
        let applied = tokio::spawn(async move {
            let applied = self.apply(&actor, asked, ReloadTrigger::Asked).await;
            match &applied {
                Ok(done) if done.changes.is_empty() && !asked.force => {
                    tracing::info!(by = actor, "config.reloaded: nothing had changed")
                }
                Ok(done) => tracing::info!(
                    by = actor,
                    changes = done.changes.join("; "),
                    "config.reloaded"
                ),
                Err(error) => {
                    tracing::error!(by = actor, %error, "config.reload_refused: nothing was changed")
                }
            }
            applied
        });
        applied
            .await
            .unwrap_or_else(|panicked| resume_unwind(panicked.into_panic()))
    }

    /// Like [`Self::run`], for a file that was only saved, and may be incomplete. The caller reports the result.
    pub(super) async fn run_after_save(
        self: Arc<Self>,
        actor: &'static str,
    ) -> Result<Reloaded, Error> {
        let applied = tokio::spawn(async move {
            self.apply(actor, ReloadRequest::default(), ReloadTrigger::Saved)
                .await
        });
        applied
            .await
            .unwrap_or_else(|panicked| resume_unwind(panicked.into_panic()))
    }

    async fn apply(
        self: &Arc<Self>,
        actor: &str,
        asked: ReloadRequest,
        occasion: ReloadTrigger,
    ) -> Result<Reloaded, Error> {
        let mut config = self.config.lock().await;
        self.loader()?;
        if !self.process.startup.is_complete() {
            return Err(Error::invalid_config(
                "the start still waits for the database, and a reload needs it: reload when it is back, or restart",
            ));
        }
        // With thousands of sources this takes long, and requests must not wait for the thread.
        let this = Arc::clone(self);
        let before = Arc::clone(&config);
        let prepared =
            match tokio::task::spawn_blocking(move || this.prepare(&before, occasion)).await {
                Ok(prepared) => prepared?,
                Err(ended) => resume_unwind(ended.into_panic()),
            };
        if occasion == ReloadTrigger::Saved {
            reject_removals(&prepared.changes)?;
        }
        prepared.accepted.log_remarks();
        let mut warnings = self
            .consequences(&config, &prepared.accepted.config, asked.yes)
            .await?;
        let mut own = self.process.own.lock().await;
        if asked.force || !prepared.changes.lines.is_empty() {
            with_timeout(
                TIME_LIMIT,
                self.declare(&config, &prepared, actor, asked.force),
            )
            .await
            .map_err(Error::database(
                "the database did not take the new sources and handlers: reload again",
            ))?;
            let AcceptedConfig {
                config: next,
                handlers,
                proxies,
                ..
            } = prepared.accepted;
            self.replace(
                &next,
                &prepared.file.fingerprint,
                handlers,
                &prepared.changes,
            );
            for (name, proxy) in proxies {
                if let Some(current) = self.process.proxies.get(&name) {
                    current.store(proxy);
                }
            }
            own.replace(prepared.file);
            *config = Arc::new(next);
            // If this fails, the next mark follows within seconds.
            let _ = with_poll_timeout(
                self.process
                    .pools
                    .continuity
                    .increment(&self.process.pools.operator),
            )
            .await;
        }
        if occasion == ReloadTrigger::Asked {
            for warning in &warnings {
                tracing::warn!(by = actor, "config.consequence: {warning}");
            }
        }
        for (kind, name) in &prepared.changes.removed {
            if let Some(warning) = left_behind(*kind, name)
                && !self.has_successor(name).await
            {
                warnings.push(warning);
            }
        }
        // The reload has happened, so a failure from here on must not be reported as its refusal.
        let verdict = with_timeout(TIME_LIMIT, self.process.own.refresh(&mut own))
            .await
            .ok();
        match &verdict {
            // The judgement has logged the notices that are new.
            Some(verdict) if occasion == ReloadTrigger::Saved && verdict.is_active => {}
            Some(verdict) => warnings.extend(verdict.notices.iter().map(Notice::line)),
            None => warnings.push(
                "the database did not say whether this file is active: reload again".to_owned(),
            ),
        }
        Ok(Reloaded {
            changes: prepared.changes.lines,
            in_force: verdict.as_ref().is_some_and(|verdict| verdict.is_active),
            routed_otherwise: verdict.is_some_and(|verdict| verdict.has_other_routing),
            warnings,
        })
    }

    /// The dashboard's URL in the active configuration.
    pub(super) async fn dashboard_url(&self) -> Option<String> {
        let config = self.config.lock().await;
        config.operator.dashboard_url(&config.server)
    }

    /// The alert forwards that can run without the database. Batches and approvals need it.
    pub(super) async fn alert_forwards(self: Arc<Self>) -> Vec<Handler> {
        let config = Arc::clone(&*self.config.lock().await);
        let resolver =
            Resolver::for_operator_urls(&config.outbound.allow, self.program.names.clone());
        let dialer = hookgate_net::Dialer::new(&config.outbound, resolver);
        let schemes = forward::OwnSchemes::from_config(&config);
        config
            .forwards
            .iter()
            .filter(|settings| settings.from.as_str() == builtin_source::SOURCE)
            .filter(|settings| settings.batch.is_none() && settings.hold_when.is_none())
            .filter_map(|settings| forward::configured(settings, &dialer, &schemes).ok())
            .collect()
    }

    fn loader(&self) -> Result<&Loader, Error> {
        self.program.loader.as_ref().ok_or_else(|| {
            Error::invalid_config(
                "this program built its configuration itself, so there is none to read again: restart it, or let it call \
                 `Builder::reload_settings_with`",
            )
        })
    }

    /// Does all that needs no database. None of it may be left until the registry is locked, which stops recording.
    fn prepare(&self, before: &Settings, occasion: ReloadTrigger) -> Result<Prepared, Error> {
        let mut accepted = self
            .program
            .accept((self.loader()?.0)().map_err(Error::configuration)?)?;
        if occasion == ReloadTrigger::Saved {
            let told = self.program.problems(before.clone());
            accepted
                .remarks
                .retain(|remark| told.iter().all(|it| it.sentence != remark.sentence));
        }
        let changes = before
            .changes_to(&accepted.config)
            .map_err(Error::configuration)?;
        let file = FileSettings::new(
            &accepted.config,
            accepted.handlers.iter().map(Handler::row).collect(),
        );
        Ok(Prepared {
            accepted,
            changes,
            file,
            former_fingerprint: before.fingerprint(),
        })
    }

    /// Says whom the new configuration turns away or lets in. Fails if that needs a `yes` which was not given. A source
    /// that has never received an event has no senders to turn away.
    async fn consequences(
        &self,
        before: &Settings,
        next: &Settings,
        yes: bool,
    ) -> Result<Vec<String>, Error> {
        let mut found = before.consequences_of(next);
        let sources: Vec<String> = found.iter().filter_map(|one| one.source.clone()).collect();
        if !sources.is_empty() {
            let used = async {
                configuration::used(&mut *single(&self.process.pools.operator).await?, &sources)
                    .await
            };
            let used = with_timeout(TIME_LIMIT, used).await;
            let used = used.map_err(Error::database(
                "the database did not say which sources are in use: reload again",
            ))?;
            let used = BTreeSet::from_iter(used);
            found.retain(|one| {
                one.source
                    .as_ref()
                    .is_none_or(|source| used.contains(source))
            });
        }
        let unconfirmed = found.iter().filter(|one| one.needs_yes && !yes);
        let unconfirmed: Vec<String> = unconfirmed
            .map(|one| {
                format!(
                    "{}: if that is intended, run `hookgate reload --yes`",
                    one.sentence
                )
            })
            .collect();
        if !unconfirmed.is_empty() {
            return Err(Error::invalid_config(unconfirmed.join("\n")));
        }
        Ok(found.into_iter().map(|one| one.sentence).collect())
    }

    /// Registers the new configuration in the database.
    ///
    /// Transaction: the sources and handlers, their breakers and repair, the worker's row and the audit entry commit together.
    async fn declare(
        &self,
        before: &Settings,
        prepared: &Prepared,
        actor: &str,
        force: bool,
    ) -> sqlx::Result<()> {
        let Prepared {
            accepted: AcceptedConfig {
                config, handlers, ..
            },
            changes,
            file,
            former_fingerprint,
        } = prepared;
        let mut tx = begin(&self.process.pools.operator).await?;
        hookgate_config_history::activate(&mut tx, file, force).await?;
        let mut removed = if force {
            report::lost_sources(&mut tx).await?
        } else {
            Vec::new()
        };
        if config.server.roles.contains(&ProcessRole::Ingest) {
            removed.extend(before.sources.keys().map(ToString::to_string));
        }
        let kept: BTreeSet<&str> = config.sources.keys().map(|name| name.as_str()).collect();
        removed.retain(|name| !kept.contains(name.as_str()));
        configuration::mark_removed(&mut tx, &removed).await?;
        scheduler::enrol(&mut tx, config, Some((before, &changes.sources))).await?;
        if let Some(worker) = &self.worker {
            delete_outdated_breakers(&mut tx, before, handlers).await?;
            let names = handlers
                .iter()
                .map(|handler| handler.name().to_string())
                .collect();
            let row =
                worker.registration_with(names, config.registry.release, file.fingerprint.clone());
            workers::register(&mut tx, &row).await?;
        }
        let host = rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned();
        let before = former_fingerprint;
        let after = &file.fingerprint;
        let detail =
            json!({ "changes": changes.lines, "before": before, "after": after, "force": force });
        audit(&mut tx, actor, "config.reload", &host, &detail).await?;
        tx.commit().await
    }

    fn replace(
        &self,
        config: &Settings,
        fingerprint: &str,
        handlers: Vec<Handler>,
        changes: &Changes,
    ) {
        let resolver =
            Resolver::for_operator_urls(&config.outbound.allow, self.program.names.clone());
        // New handlers may fetch objects as soon as they start.
        self.process.objects.reload(config, &resolver);
        self.process
            .backfill_targets
            .send_replace(super::backfill::targets(config, &resolver));

        if let Some(worker) = &self.worker {
            worker
                .breakers
                .follow(hookgate_config::Breaker::clone(&config.breaker));
            let handlers = handlers
                .into_iter()
                .map(|handler| worker::with_crash_limit(handler, config))
                .collect();
            worker.set_handlers(
                handlers,
                &changes.forwards,
                config.registry.release,
                fingerprint.to_owned(),
            );
            worker.wake.notify_local();
        }
        self.process.sources.replace(config, &changes.sources);
        #[cfg(feature = "mcp")]
        self.process.tools.replace(config);
        self.process
            .repair
            .follow(config, &resolver, &changes.sources);
        self.process
            .api_settings
            .store(Arc::new(admin::Settings::of(config)));
    }
}

impl Reload {
    /// Whether this handler has been renamed or replaced.
    async fn has_successor(&self, handler: &str) -> bool {
        let stored = hookgate_store::database::query(&self.process.pools.operator, async |conn| {
            configuration::handlers(conn).await
        });
        with_timeout(TIME_LIMIT, stored).await.is_ok_and(|stored| {
            stored
                .get(handler)
                .is_none_or(|it| it.replaced_by.is_some())
        })
    }
}

/// The first half of a file is often a valid file, without its last sources and handlers.
fn reject_removals(changes: &Changes) -> Result<(), Error> {
    let removed: Vec<String> = changes
        .removed
        .iter()
        .map(|(kind, name)| format!("{kind} {name}"))
        .collect();
    if removed.is_empty() {
        return Ok(());
    }
    Err(Error::invalid_config(format!(
        "it would remove {}: if that is intended, run `hookgate reload --yes`",
        removed.join(", ")
    )))
}

/// The warning for a change that removes a handler from the file, which does not retire it.
fn left_behind(kind: EntryKind, name: &str) -> Option<String> {
    if !matches!(kind, EntryKind::Forward | EntryKind::Pull) {
        return None;
    }
    Some(format!(
        "{name} keeps its jobs, and may get new ones: if it is gone for good, run `hookgate handlers retire {name}`, which cancels its jobs; \
             if you meant to rename it, undo this change and set `former_name`; to give its jobs to another handler, first run `hookgate handlers redrive {name} --to NEW`"
    ))
}

#[cfg(test)]
mod tests {
    use super::{EntryKind, left_behind};

    #[test]
    fn reload_suggests_retire_only_for_a_removed_handler() {
        assert!(
            left_behind(EntryKind::Forward, "app")
                .unwrap()
                .contains("`hookgate handlers retire app`")
        );
        assert_eq!(left_behind(EntryKind::Source, "app"), None);
    }
}
