//! Finds *gaps*: times in which no gateway accepted a source's webhooks, and which its provider's retries may not cover.
//!
//! Each process tracks the [periods] in which it accepts webhooks, into the database or into its intake log. It reports
//! them when it starts, reloads or stops, and when its heartbeats were interrupted. The time before a period becomes a
//! gap unless another period covers it. After a database outage, gateways report in any order, so a period also removes
//! the gaps that it covers.

mod file;
mod periods;

use std::sync::Mutex;
use std::time::{Duration, Instant};

use chrono::Utc;
use hookgate_base::intervals::scaled;
use hookgate_base::locked;
use hookgate_providers::Provider;
use hookgate_receive::intake::Logs;
use hookgate_store::database::begin;
use hookgate_store::sql::config::source_gaps::{self, Gap, Reporter};
use sqlx::PgPool;
use uuid::Uuid;

use crate::FileSettings;
use file::PeriodsFile;
use periods::{Periods, Sources};

/// How often to check that the intake log accepts requests.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After this long without a heartbeat, the periods are saved to the file.
const SAVE_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Listening {
    state: Mutex<State>,
    file: PeriodsFile,
    /// Whether an earlier process has left the file.
    found_file: bool,
    /// Whether the previous process's socket has stayed open for this one.
    is_socket_inherited: bool,
}

#[derive(Debug)]
struct State {
    periods: Periods,
    heartbeat_at: Option<Instant>,
    is_stopped: bool,
}

impl Listening {
    pub(super) fn new(process: Uuid, settings: &FileSettings, is_socket_inherited: bool) -> Self {
        let file = PeriodsFile::new(&settings.intake_folder, process);
        let sources = sources(settings, is_socket_inherited);
        let inherited = match sources.is_empty() {
            true => Vec::new(),
            false => file.read(),
        };
        Self {
            file,
            found_file: !inherited.is_empty(),
            is_socket_inherited,
            state: Mutex::new(State {
                periods: Periods::new(sources, inherited),
                heartbeat_at: None,
                is_stopped: false,
            }),
        }
    }

    /// Notes that the database has stored this process's heartbeat, so it can store webhooks too.
    pub(super) fn record_heartbeat(&self) {
        let mut state = locked(&self.state);
        state.heartbeat_at = Some(Instant::now());
        state.periods.record(Utc::now());
    }

    pub(super) fn has_unreported_period(&self) -> bool {
        locked(&self.state).periods.has_unreported()
    }

    pub(super) fn stop(&self) {
        let mut state = locked(&self.state);
        state.periods.set_sources(Sources::new(), Utc::now());
        state.is_stopped = true;
    }

    /// Extends the current period while the intake log accepts requests. A frozen process does not get to do that.
    pub(super) async fn watch_log(&self, logs: &Logs) {
        let mut has_file = self.found_file;
        loop {
            tokio::time::sleep(scaled(CHECK_INTERVAL)).await;
            let is_accepting = logs.own.as_ref().is_some_and(|log| log.accepts_requests());
            let unsaved = {
                let mut state = locked(&self.state);
                if is_accepting {
                    state.periods.record(Utc::now());
                }
                let is_cut_off = state
                    .heartbeat_at
                    .is_none_or(|at| at.elapsed() > scaled(SAVE_AFTER));
                is_cut_off.then(|| state.periods.all())
            };

            match unsaved {
                Some(periods) if is_accepting && !periods.is_empty() => {
                    self.file.write(periods).await;
                    has_file = true;
                }
                None if has_file => {
                    self.file.remove().await;
                    has_file = false;
                }
                _ => {}
            }
        }
    }

    /// Stores the periods, and the gaps before them. Call it before the process's row is updated or deleted. Pass the
    /// current `settings`, unless the process is shutting down.
    ///
    /// Transaction: gateways take turns, so that each sees the gaps that the others have stored.
    pub(super) async fn report(
        &self,
        pool: &PgPool,
        reporter: &Reporter,
        settings: Option<&FileSettings>,
    ) -> sqlx::Result<()> {
        let mut tx = begin(pool).await?;
        let database_now = source_gaps::lock(&mut tx).await?;
        let now = Utc::now();
        let clock_offset = database_now - now;

        let periods = {
            let mut state = locked(&self.state);
            if let Some(settings) = settings.filter(|_| !state.is_stopped) {
                let sources = sources(settings, self.is_socket_inherited);
                state.periods.set_sources(sources, now);
                state.periods.record(now);
            }
            state.periods.all()
        };

        // Heartbeats go on while a process finishes its jobs, although it accepts no more webhooks.
        if settings.is_some() {
            source_gaps::save_heartbeats(&mut tx).await?;
        }

        let mut gaps = Vec::new();
        for period in &periods {
            let sources: Vec<_> = period
                .sources
                .iter()
                .map(|(name, harmless)| (name.as_str(), *harmless))
                .collect();
            let (since, until) = (period.since + clock_offset, period.until + clock_offset);
            if !period.is_reported {
                gaps.extend(source_gaps::open(&mut tx, reporter, &sources, since).await?);
            }
            source_gaps::cover(&mut tx, &sources, since, until).await?;
        }
        tx.commit().await?;

        locked(&self.state).periods.mark_reported(&periods);
        gaps.iter().for_each(log);
        Ok(())
    }
}

fn log(gap: &Gap) {
    let (source, since, until) = (&gap.source, gap.since.0, gap.until.0);
    if gap.is_short {
        tracing::info!(
            source, %since, %until,
            "source.short_gap: no gateway accepted its webhooks, and the provider may not retry them"
        );
    } else {
        tracing::warn!(
            source, %since, %until,
            "source.gap: no gateway accepted its webhooks, and the provider may not retry for that long"
        );
    }
}

fn sources(settings: &FileSettings, is_socket_inherited: bool) -> Sources {
    let sources = settings.sources.iter().filter_map(|source| {
        let provider = settings.providers.get(&source.name)?;
        let has_repair = settings.sources_with_repair.contains(&source.name);
        let harmless = (!has_repair).then(|| harmless_gap(provider, is_socket_inherited));
        Some((source.name.clone(), harmless))
    });
    sources.collect()
}

/// The longest gap that is known to lose no webhooks. On a socket that stays open, a request waits until it times out.
fn harmless_gap(provider: &Provider, is_socket_inherited: bool) -> Duration {
    let retries = provider.retry_period.map(|period| period.duration);
    let waits = is_socket_inherited.then_some(provider.ack_deadline);
    retries.max(waits).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_documented_retries_and_an_open_socket_make_a_gap_harmless() {
        let cases = [
            ("github", false, 0),
            ("github", true, 10),
            ("twilio", false, 0),
            ("revenuecat", false, 155 * 60),
            ("revenuecat", true, 155 * 60),
        ];
        for (name, is_socket_inherited, seconds) in cases {
            let provider = hookgate_providers::find(name).unwrap();
            let harmless = harmless_gap(provider, is_socket_inherited);
            assert_eq!(harmless.as_secs(), seconds, "{name}");
        }
    }
}
