//! The parts of the recording statement that claim new jobs. They check what only the database knows.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use sqlx::Row;
use sqlx::postgres::PgRow;
use uuid::Uuid;

use crate::sql::{Statement, Token};

/// The jobs of a batch that a worker would start at once.
#[derive(Debug)]
pub struct Offer {
    pub token: Token,
    /// For each job of the batch, whether it is one of them. Such a job's request has one event.
    pub jobs: Vec<bool>,
    /// Their subscriptions, each with its handler's breaker.
    pub subscriptions: BTreeMap<i32, Option<Arc<str>>>,
}

/// The jobs that are claimed and started, by delivery and subscription. Each has its `seq`, if it is in a lane.
pub type Taken = HashMap<(Uuid, i32), Option<i64>>;

pub(super) const PARAMETERS: usize = 5;

impl Offer {
    pub(super) fn bind_to(&self, statement: Statement) -> Statement {
        let (ids, breakers): (Vec<i32>, Vec<Option<&str>>) = self
            .subscriptions
            .iter()
            .map(|(id, breaker)| (*id, breaker.as_deref()))
            .unzip();
        statement
            .bind(self.token.worker)
            .bind(self.token.n)
            .bind(&self.jobs)
            .bind(ids)
            .bind(breakers)
    }
}

pub(super) fn taken(row: &PgRow) -> sqlx::Result<Taken> {
    let taken: Vec<(Uuid, i32, Option<i64>)> = row.try_get("taken")?;
    Ok(taken
        .into_iter()
        .map(|(delivery, subscription, seq)| ((delivery, subscription), seq))
        .collect())
}

/// SQL fragments. Without an offer they are constants, which the planner removes.
pub(super) struct Claiming {
    /// The token.
    pub(super) worker: String,
    pub(super) claim: String,
    /// Whether the job `j` may start, as far as its lane has no say.
    pub(super) may_start: String,
    /// Whether the existing lane `l` gets the claim that `excluded` has.
    pub(super) takes_lane: &'static str,
}

impl Claiming {
    pub(super) fn none() -> Self {
        Self {
            worker: "null::uuid".into(),
            claim: "null::bigint".into(),
            may_start: "false".into(),
            takes_lane: "false",
        }
    }

    /// For an offer in the parameters from `first` on.
    pub(super) fn at(first: usize) -> Self {
        let [worker, claim, jobs, subscriptions, breakers]: [usize; PARAMETERS] =
            std::array::from_fn(|n| first + n);
        let may_start = format!(
            "(${jobs}::bool[])[j.ord]
             -- A request that is recorded after its sender was answered may belong before others.
             and (j.answered_at <= now()) is not true
             and j.subscription = any(array(
                 select o.id from unnest((select ${subscriptions}::int[]), ${breakers}::text[]) as o(id, breaker)
                  where not (select paused from hookgate.subscriptions where id = o.id)
                    -- An idle worker does not read its breakers.
                    and (select state <> 'closed' or failures > 0 from hookgate.breakers where name = o.breaker) is not true
                    -- If an event id is reused, the downstream key does not follow from the request alone.
                    and not exists (select from reused)))"
        );
        Self {
            worker: format!("${worker}::uuid"),
            claim: format!("${claim}::bigint"),
            may_start,
            takes_lane: TAKES_LANE,
        }
    }
}

/// Only `job_updates.sql` marks a job as out of order, so a lane that could give a reason for that is left to it.
const TAKES_LANE: &str = "excluded.worker is not null
    and l.state = 'idle'
    and l.done_seq < excluded.next_seq
    and l.version is null and l.in_order_to is null";
