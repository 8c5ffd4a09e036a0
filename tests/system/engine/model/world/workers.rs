//! Operations on workers, such as crashes and lost tasks, and the passing of time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::{Command, Doing, Operation, Polled, Violation, Work, World, reference, text};
use hookgate_deliver::claim::unclaim::{UnclaimReason, sweep, unclaim};
use hookgate_deliver::introduce;
use hookgate_store::sql::queue::workers;

impl World<'_> {
    pub(super) async fn poll_in_vain(
        &mut self,
        process: usize,
        later: bool,
    ) -> Result<bool, Violation> {
        let Some(Doing::Poll(_, task)) = self.start(&Operation::Poll(process)).await? else {
            return Ok(false);
        };
        let Polled { claims, .. } = task.await.map_err(text)?.map_err(text)?;
        let vain = self.reference.ready_in_vain();
        let (wait, when) = match later {
            true => (Duration::from_secs(24 * 3600), reference::When::Later),
            false => (Duration::ZERO, reference::When::Now),
        };
        let mut suspected = self.suspected(process)?;
        for claim in &claims {
            let (token, held) = (claim.token, self.held(claim.target)?);
            let job = self
                .reference
                .first(held)
                .ok_or_else(|| format!("{held:?} was claimed and is empty"))?;
            let mut work = Work {
                token,
                held,
                job,
                rest: Default::default(),
                suspect: false,
                wrote: false,
            };
            self.reference.claim(&mut work, &BTreeSet::new())?;
            if work.suspect && std::mem::replace(&mut suspected, true) {
                return Err(format!("suspects: {job:?} was claimed beside another one"));
            }
            unclaim(
                &self.processes[process].worker,
                claim.target,
                token,
                UnclaimReason::NotStarted(wait),
            )
            .await;
            self.reference
                .unclaim(held, token, reference::Reason::NotStarted(when));
        }
        drop(claims);
        self.heard[process] = true;
        self.judge_put_off(vain, suspected).await?;
        Ok(true)
    }

    pub(super) async fn write(&mut self, slot: usize) -> Result<bool, Violation> {
        let Some((process, slot)) = self.find(slot) else {
            return Ok(false);
        };
        let at = &mut self.processes[process].slots[slot];
        if at.work.wrote {
            return Ok(false);
        }
        let (done, written) = tokio::sync::oneshot::channel();
        let _ = at.commands.send(Command::Write(done));
        let wrote =
            tokio::select! { biased; wrote = written => wrote.is_ok(), _ = &mut at.task => false };
        if !wrote {
            return Err("a handler was refused its transaction".to_owned());
        }
        // If the task has lost its claim, this write is rolled back when the task tries to store its result.
        at.work.wrote = true;
        Ok(true)
    }

    pub(crate) async fn silence(&mut self, worker: Uuid) -> Result<(), Violation> {
        self.lapsed.insert(worker);
        sqlx::query(
            "update hookgate.workers set heartbeat_at = now() - interval '2 hours' where id = $1",
        )
        .bind(worker)
        .execute(&mut self.fixture.observer)
        .await
        .map_err(text)?;
        Ok(())
    }

    pub(super) async fn beat(&mut self, process: usize) -> Result<(), Violation> {
        let (worker, pool) = (
            Arc::clone(&self.processes[process].worker),
            self.fixture.pool.clone(),
        );
        if !workers::heartbeat(
            &mut self.fixture.observer,
            worker.id,
            &worker.handler_names(),
        )
        .await
        .map_err(text)?
        {
            introduce(&worker, &pool).await.map_err(text)?;
            self.reference.register(worker.id);
        }
        self.lapsed.remove(&worker.id);
        let live: Vec<_> = self.processes[process]
            .slots
            .iter()
            .map(|slot| (slot.work.held, slot.work.token))
            .collect();
        let mut orphaned = self.reference.held_by(|token| token.worker == worker.id);
        orphaned.retain(|claim| !live.contains(claim));
        sweep(&worker, &pool).await.map_err(text)?;
        for (held, token) in orphaned {
            self.reference.ledger.hit("orphaned claim ended");
            self.reference
                .unclaim(held, token, reference::Reason::Interrupted);
            self.owed[process] = true;
            self.heard = [true; 2];
        }
        Ok(())
    }

    /// Simulates a crash: aborts all tasks of the process without releasing their claims.
    pub(super) async fn crash(&mut self, process: usize) -> Result<(), Violation> {
        for slot in std::mem::take(&mut self.processes[process].slots) {
            slot.task.abort();
            let _ = slot.task.await;
            self.reference.ledger.hit("crashed while running");
        }
        self.silence(self.processes[process].id()).await?;
        self.replace(process).await
    }

    async fn replace(&mut self, process: usize) -> Result<(), Violation> {
        self.processes[process] = self.fixture.process(process);
        introduce(&self.processes[process].worker, &self.fixture.pool)
            .await
            .map_err(text)?;
        self.reference.register(self.processes[process].id());
        self.heard = [true; 2];
        Ok(())
    }

    pub(super) async fn lose_task(&mut self, slot: usize) -> Result<bool, Violation> {
        let Some((process, slot)) = self.find(slot) else {
            return Ok(false);
        };
        let slot = self.processes[process].slots.remove(slot);
        slot.task.abort();
        let _ = slot.task.await;
        self.heard[process] = true;
        self.reference.ledger.hit("task lost");
        Ok(true)
    }

    pub(super) async fn stop(&mut self, process: usize) -> Result<(), Violation> {
        let worker = Arc::clone(&self.processes[process].worker);
        // A worker whose row crash recovery has deleted counts as new, as it would after its next heartbeat.
        let row = sqlx::query("select from hookgate.workers where id = $1").bind(worker.id);
        if row
            .fetch_optional(&mut self.fixture.observer)
            .await
            .map_err(text)?
            .is_none()
        {
            self.reference.register(worker.id);
        }
        worker.stop.cancel();
        Arc::clone(&worker).run(Duration::ZERO).await;
        for slot in std::mem::take(&mut self.processes[process].slots) {
            let Work { held, token, .. } = slot.work;
            self.reference.stop(held, token);
        }
        workers::deregister(&mut self.fixture.observer, worker.id)
            .await
            .map_err(text)?;
        // The stopped worker sends no more heartbeats, so crash recovery will revoke any claims left behind.
        self.silence(worker.id).await?;
        self.replace(process).await
    }

    pub(super) async fn pass_time(&mut self) -> Result<(), Violation> {
        self.fixture
            .run(
                "with j as (update hookgate.jobs set due = case when state = 'held' then due else least(due, now()) end,
                                   snoozed_until = case when snoozed_until is not null then least(snoozed_until, now()) end)
                 update hookgate.lanes set due = least(due, now() - interval '1 minute')",
            )
            .await?;
        self.reference.pass_time();
        self.heard = [true; 2];
        Ok(())
    }
}
