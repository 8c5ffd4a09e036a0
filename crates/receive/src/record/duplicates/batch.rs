//! Records many duplicates in one transaction, and requeues the dead jobs of the events that they repeat.
//!
//! A provider can ask for another attempt only by a resend. But an agent may repeat a command by accident, several
//! times a second, so a repeated command requeues nothing.

use std::collections::{BTreeMap, HashSet};

use hookgate_base::locked;
use hookgate_config::declared_name;
use hookgate_store::database::{Single, acquire, begin_on, release_unchecked, single_on};
use hookgate_store::outage;
use hookgate_store::registry::RoutingTable;
use hookgate_store::sql::queue::dead::{self, Requester};
use hookgate_store::sql::queue::{lanes, waiting};
use hookgate_store::sql::record::NewReceipt;
use hookgate_store::sql::requests::receipts;
use hookgate_telemetry as telemetry;
use sqlx::pool::PoolConnection;
use sqlx::{PgConnection, Postgres};
use uuid::Uuid;

use super::known::{Comparison, DedupResult, EventId, is_expired};
use crate::database::timeouts::{return_connection, with_ingest_timeout};
use crate::record::pending::{NotDurable, Pending, Recorded};
use crate::record::write::Writer;
use crate::sql::copies::{self, Duplicate, DuplicateAction};

/// The work that a transaction does for a batch of duplicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    /// Records duplicates whose jobs need no change. Never waits for a lock.
    Record,
    /// Requeues the duplicated events' dead jobs, and cuts short the retry delays of their waiting jobs.
    Requeue,
}

/// The outcome for one request after its batch of duplicates was processed.
enum PassResult {
    Recorded(Recorded),
    /// The request duplicates events whose jobs are dead or waiting for a retry, so it needs `Pass::Requeue`.
    NeedsRequeue,
    /// The arrival needs its own transaction, for example because of a conflict or an expired receipt.
    Individual,
}

/// Runs `pass` for a batch of duplicate requests. Responds to those that need no further work, and queues the rest for
/// another transaction.
pub(super) async fn process(writer: &Writer, mut arrivals: Vec<Pending>, pass: Pass) {
    if arrivals.is_empty() {
        return;
    }

    let table = writer.routing_table();
    for pending in &mut arrivals {
        pending.arrival.apply_conditions(&table);
    }

    let batch = Duplicates {
        writer,
        table: &table,
        pass,
    };

    let mut outcome = batch.look_up(acquire(&writer.pool).await, &arrivals).await;
    if outcome.is_err() && pass == Pass::Requeue {
        // If another transaction holds the lock on one lane for too long, the whole batch fails. Retry the arrivals one
        // by one, so that each waits only for its own lanes.
        return locked(&writer.duplicates.queue).individual.extend(arrivals);
    }

    if outcome.is_err() {
        // Retry once after any error. This is safe, because a failed transaction is rolled back.
        arrivals.retain(|pending| !pending.is_abandoned());
        outcome = batch
            .look_up(writer.writable_connection().await, &arrivals)
            .await;
    }
    outage::record_result("duplicate", &outcome);
    let Ok(handled) = outcome else {
        return arrivals
            .into_iter()
            .for_each(|pending| pending.complete(Err(NotDurable::Failed)));
    };

    let mut queue = locked(&writer.duplicates.queue);
    for (pending, handled) in arrivals.into_iter().zip(handled) {
        match handled {
            PassResult::Recorded(recorded) => pending.complete(Ok(recorded)),
            PassResult::NeedsRequeue => queue.to_requeue.push_back(pending),
            PassResult::Individual => queue.individual.push_back(pending),
        }
    }
}

#[derive(Clone, Copy)]
struct Duplicates<'a> {
    writer: &'a Writer,
    table: &'a RoutingTable,
    pass: Pass,
}

impl Duplicates<'_> {
    async fn look_up(
        &self,
        conn: sqlx::Result<PoolConnection<Postgres>>,
        arrivals: &[Pending],
    ) -> sqlx::Result<Vec<PassResult>> {
        let mut conn = conn?;
        let outcome = with_ingest_timeout(self.transact(&mut conn, arrivals)).await;
        match outcome {
            // The next batch that is recorded on this connection checks whether the database was replaced.
            Ok(_) => release_unchecked(conn),
            Err(_) => return_connection(conn, &outcome),
        }
        outcome
    }

    /// Records all duplicates, and updates their dead and waiting jobs, in one transaction.
    async fn transact(
        &self,
        conn: &mut PgConnection,
        arrivals: &[Pending],
    ) -> sqlx::Result<Vec<PassResult>> {
        let Self {
            writer,
            table,
            pass,
        } = *self;
        let events = |pending: &Pending| -> Vec<NewReceipt> {
            let source = pending.arrival.routed_source(table);
            source
                .map(|source| pending.arrival.receipts(source).collect())
                .unwrap_or_default()
        };

        let wanted: Vec<_> = arrivals.iter().map(events).collect();
        let mut tx = match pass {
            // This pass keeps no lock from one statement to the next.
            Pass::Record => single_on(&writer.pool, conn).await?,
            Pass::Requeue => Single::Within(begin_on(&writer.pool, conn).await?),
        };
        let examined = writer.replication.examine(&mut tx).await?;
        let existing = receipts::find(&mut tx, wanted.iter().flatten()).await?;
        let known: Vec<_> = wanted
            .iter()
            .map(|wanted| {
                Comparison::new(wanted, &existing, |delivery| is_expired(delivery, writer))
                    .filter(Comparison::is_plain)
            })
            .collect();
        let mut duplicates = Vec::new();
        for ((arrival, known), pending) in (0..).zip(&known).zip(arrivals) {
            let copies = known.iter().flat_map(|known| &known.copies);
            let received_at = pending.arrival.received_at;
            duplicates.extend(copies.map(|receipt| Duplicate {
                arrival,
                event: receipt.id(),
                received_at,
                act: DuplicateAction::Recorded,
            }));
        }

        let unfinished = match pass {
            Pass::Record => {
                copies::insert_if_jobs_unaffected(&mut tx, &duplicates, writer.gateway).await?
            }
            Pass::Requeue => {
                // Unlike a resent webhook, a resent command does not requeue dead jobs. The jobs stay dead until an
                // operator retries them.
                let requeues =
                    |copy: &Duplicate| !arrivals[copy.arrival as usize].arrival.is_command();
                requeue(
                    &mut tx,
                    duplicates
                        .iter_mut()
                        .filter(|copy| requeues(copy))
                        .collect(),
                )
                .await?;
                copies::insert_all(&mut tx, &duplicates, writer.gateway).await?;
                HashSet::new()
            }
        };

        // A request that found only its own receipts has written nothing.
        let is_repeated = |known: &Option<Comparison<'_>>| {
            known.as_ref().is_some_and(|known| known.copies.is_empty())
        };
        if let Some(event) = wanted
            .iter()
            .zip(&known)
            .find_map(|(wanted, known)| wanted.first().filter(|_| is_repeated(known)))
        {
            receipts::touch(&mut tx, event).await?;
        }
        tx.done().await?;

        if duplicates
            .iter()
            .any(|copy| copy.act != DuplicateAction::Recorded)
        {
            writer.wake.notify();
        }
        writer
            .replication
            .confirm(&writer.pool, conn, examined)
            .await?;
        let mut duplicates = duplicates.iter().peekable();
        let handled = (0..).zip(known).zip(arrivals).map(|((n, known), Pending { arrival, .. })| {
            let copies: Vec<_> = std::iter::from_fn(|| duplicates.next_if(|copy| copy.arrival == n)).collect();
            let (Some(known), Some(source)) = (known, arrival.routed_source(table)) else {
                return PassResult::Individual;
            };
            if unfinished.contains(&n) {
                return PassResult::NeedsRequeue;
            }

            let mut found = known.own(arrival);
            for Duplicate { event, act, .. } in copies {
                let source = declared_name(&arrival.source).to_owned();
                metrics::counter!(telemetry::DUPLICATES, "source" => source, "act" => act.as_str()).increment(1);
                found = found.max(Some(DedupResult::duplicate(*event, *act)));
            }
            PassResult::Recorded(DedupResult::recorded(found, arrival, source, table))
        });
        Ok(handled.collect())
    }
}

/// Requeues dead jobs, makes waiting jobs due, and sets each duplicate's `act` accordingly. If one event has several
/// duplicates, only the first is marked `Requeued`.
async fn requeue(conn: &mut PgConnection, duplicates: Vec<&mut Duplicate>) -> sqlx::Result<()> {
    let mut events: Vec<EventId> = duplicates.iter().map(|copy| copy.event).collect();
    events.sort_unstable();
    events.dedup();
    lanes::lock(&mut *conn, &events, &[]).await?;
    let mut requeued = HashSet::new();
    let mut dead: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    for (delivery, event) in copies::with_dead_jobs(&mut *conn, &events).await? {
        dead.entry(delivery).or_default().push(event);
    }

    for (delivery, events) in dead {
        let redriven = dead::redrive(
            &mut *conn,
            &[delivery],
            Some(&events),
            None,
            Requester::Sender,
        )
        .await?;

        // A single job may cover several events of one delivery. Only the first of these events is marked as requeued.
        let events: HashSet<i32> = events.into_iter().collect();
        requeued.extend(
            redriven
                .iter()
                .filter_map(|job| job.first_of(&events))
                .map(|event| (delivery, event)),
        );
    }

    let made_due = waiting::run_now(
        conn,
        &events,
        None,
        Requester::Sender,
        waiting::Delays::Keep,
    )
    .await?;
    let made_due: HashSet<_> = made_due
        .into_iter()
        .map(|(delivery, event, _)| (delivery, event))
        .collect();
    for copy in duplicates {
        copy.act = match (requeued.remove(&copy.event), made_due.contains(&copy.event)) {
            (true, _) => DuplicateAction::Requeued,
            (false, true) => DuplicateAction::MadeDue,
            (false, false) => DuplicateAction::Recorded,
        };
    }
    Ok(())
}
