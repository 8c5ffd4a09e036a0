//! Records a request in the database, and falls back to the intake log on this machine's disk.

use std::sync::Arc;
use std::time::Instant;

use hookgate_base::supervisor::Supervisor;
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::append::Appender;
use super::counts::{Counts, SpoolReason};
use super::drain::Drain;
use super::transfer::Transfer;
use super::{Fallback, Folder, Local, LogError, Settings, health_check, spooled};
use crate::arrival::Arrival;
use crate::limits::body::Memory;
use crate::record::recorder::{NotDurable, Recorded, Recorder};
use crate::record::write::Writer;
use crate::sources::Sources;

/// The state needed to append to a local log and to track its size.
#[derive(Debug)]
pub(super) struct LocalSpool {
    appender: Appender,
    pub(super) counts: Arc<Counts>,
    writer: Arc<Writer>,
    settings: Settings,
    /// Stops the task that drains the log when the intake is dropped, after the last request. Remaining entries are
    /// read at the next startup.
    _end: DropGuard,
}

impl LocalSpool {
    pub(super) async fn start(
        writer: Arc<Writer>,
        (log, folder): (Local, Folder),
        sources: Arc<Sources>,
        settings: Settings,
        tasks: &mut Supervisor,
    ) -> Result<Self, LogError> {
        let counts = Arc::new(Counts::new(settings.size, log.contents().await?));
        let appended = Arc::new(Notify::new());
        let appender = Appender::start(
            log.clone(),
            Arc::clone(&counts),
            Arc::clone(&appended),
            tasks,
        );
        let transfer = Transfer {
            writer: Arc::clone(&writer),
            sources,
        };

        let drain = Drain {
            log,
            counts: Arc::clone(&counts),
            transfer,
            appended,
            batch: settings.batch,
            folder,
        };

        let end = CancellationToken::new();
        let _end = end.clone().drop_guard();
        let drain = Arc::new(drain);
        tasks.spawn_until(&end, "intake_drain", &drain, |drain| async move {
            drain.drain().await;
        });
        tasks.spawn_until(&end, "intake_ownership", &drain, |drain| async move {
            drain.keep_ownership().await;
        });
        tasks.spawn_until(&end, "intake_health_check", &drain, |drain| async move {
            health_check::run(&drain.log, &drain.counts).await;
        });

        Ok(Self {
            appender,
            counts,
            writer,
            settings,
            _end,
        })
    }

    pub(super) async fn record_or_spool(
        &self,
        recorder: &Recorder,
        mut arrival: Box<Arrival>,
        memory: Memory,
        fallback: Fallback,
    ) -> Result<Recorded, NotDurable> {
        let start = Instant::now();
        self.counts
            .wait_if_almost_drained(&arrival.source, self.writer.clock.now())
            .await;
        arrival.set_response_deadline(start.elapsed() + self.settings.timeout);

        if self.counts.must_spool(&arrival.source) {
            return self
                .append(arrival, memory, SpoolReason::Order, fallback)
                .await;
        }

        if fallback == Fallback::Reject {
            return recorder.record(arrival, memory).await;
        }
        // Keep a copy for the intake log, in case the database write fails or times out. If that write commits after
        // all, the copy is later recognised as already recorded.
        let copy = arrival.clone();
        let copy_memory = Arc::clone(&memory);
        let why = tokio::select! {
            outcome = recorder.record(arrival, memory) => {
                match self.settings.reason_to_spool(&outcome, recorder.is_large(&copy)) {
                    Some(why) => why,
                    None => return outcome,
                }
            }
            // Another request has already found the database unreachable, so don't wait for this write to time out.
            () = self.counts.wait_until_unreachable() => SpoolReason::DatabaseUnavailable,
        };
        self.append(copy, copy_memory, why, fallback).await
    }

    async fn append(
        &self,
        mut arrival: Box<Arrival>,
        memory: Memory,
        why: SpoolReason,
        fallback: Fallback,
    ) -> Result<Recorded, NotDurable> {
        if !fallback.may_buffer(|| self.counts.status()) {
            return Err(NotDurable::Busy);
        }
        arrival.set_response_time(self.writer.clock.reserve(arrival.events()));
        let entry = arrival.to_entry(&self.writer.data_keys);
        if !self.counts.reserve(&entry, why) {
            return Err(NotDurable::Busy);
        }
        if !self
            .appender
            .append(entry, memory, self.settings.timeout)
            .await
        {
            return Err(NotDurable::Failed);
        }
        Ok(spooled(&arrival))
    }
}
