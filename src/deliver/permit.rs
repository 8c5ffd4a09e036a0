//! Applies rate limits and circuit breakers to a claim. Both are stored in rows that all gateways share. The claim's
//! transaction locks these rows, and updates them for the jobs that it started.
//!
//! The rows are locked in name order, before any lanes and jobs. Rows that another gateway has locked are skipped, so a
//! gateway that hangs during a claim does not block other gateways' transactions.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use chrono::{DateTime, Utc};
use sqlx::PgConnection;

use super::bucket::Bucket;
use super::served::Asked;
use crate::breaker::{Breakers, later};
use crate::store::breakers::{self, Named};
use crate::store::{Token, buckets};

/// The retry delay if another gateway has locked the row of a rate limit or circuit breaker.
const ELSEWHERE: Duration = Duration::from_millis(20);

/// Added to the handler's timeout to get the deadline for a circuit breaker's probe. After the deadline, another probe
/// may start.
const PROBE_MARGIN: Duration = Duration::from_secs(5);

/// The rate limits and circuit breakers whose rows the claim transaction has locked.
pub(super) struct Permits {
    buckets: HashMap<String, (Bucket, DateTime<Utc>)>,
    probes: BTreeMap<String, Named>,
}

impl Permits {
    /// Locks the rows of these handlers' rate limits, and of any breakers that the handlers are about to probe.
    pub(super) async fn lock(tx: &mut PgConnection, asked: &[Asked], token: Token) -> sqlx::Result<Self> {
        let limited: Vec<_> = asked.iter().filter_map(|a| Some((&*a.handler().name, a.limit()?))).collect();
        let mut filled = HashMap::new();
        if !limited.is_empty() {
            let (handlers, full): (Vec<&str>, Vec<f64>) =
                limited.iter().map(|(name, limit)| (*name, limit.full())).unzip();
            for row in buckets::lock(&mut *tx, &handlers, &full).await? {
                if let Some((_, limit)) = limited.iter().find(|(name, _)| *name == row.handler) {
                    let passed = (row.now - row.filled_at).to_std().unwrap_or_default();
                    filled.insert(row.handler, (Bucket::filled(row.tokens, passed, *limit), row.now));
                }
            }
        }
        let names: Vec<&str> = asked.iter().filter_map(Asked::probes).collect();
        let mut probes = BTreeMap::new();
        if !names.is_empty() {
            for named in breakers::lock_free(tx, &names).await? {
                if named.breaker.probed(token, named.now, named.now).is_some() {
                    probes.insert(named.name.clone(), named);
                }
            }
        }
        Ok(Self { buckets: filled, probes })
    }

    /// How many jobs the handler may start, given its reserved slots, its rate limit and its circuit breaker.
    pub(super) fn places(&self, asked: &Asked) -> i64 {
        if asked.probes().is_some_and(|name| !self.probes.contains_key(name)) {
            return 0;
        }
        let tokens = match (asked.limit(), self.buckets.get(&*asked.handler().name)) {
            (None, _) => i64::MAX,
            (Some(_), None) => 0,
            (Some(_), Some((bucket, _))) => bucket.whole(),
        };
        asked.places().min(tokens)
    }

    /// Consumes one rate limit token for each started job. If a job probes a circuit breaker, records that the probe is
    /// running.
    pub(super) async fn take(
        &mut self,
        tx: &mut PgConnection,
        asked: &[Asked],
        started: &[usize],
        token: Token,
        breakers: &Breakers,
    ) -> sqlx::Result<()> {
        let mut left = Vec::new();
        for (asked, started) in asked.iter().zip(started).filter(|(_, started)| **started > 0) {
            let name = &*asked.handler().name;
            if let Some((bucket, at)) = self.buckets.get_mut(name) {
                *bucket = bucket.without(*started);
                left.push((name, bucket.tokens(), *at));
            }
            if let Some(named) = asked.probes().and_then(|probed| self.probes.get_mut(probed)) {
                let until = later(named.now, asked.handler().timeout.saturating_add(PROBE_MARGIN));
                if let Some(tried) = named.breaker.probed(token, until, named.now) {
                    breakers::write(&mut *tx, &named.name, &tried).await?;
                    named.breaker = tried;
                    breakers.learn(named);
                }
            }
        }
        if !left.is_empty() {
            buckets::leave(tx, &left).await?;
        }
        Ok(())
    }

    /// How long the handler's rate limit or circuit breaker prevents it from starting jobs.
    pub(super) fn dry_for(&self, asked: &Asked) -> Option<Duration> {
        if asked.probes().is_some_and(|name| !self.probes.contains_key(name)) {
            return Some(ELSEWHERE);
        }
        asked.limit()?;
        let wait = self.buckets.get(&*asked.handler().name).map_or(ELSEWHERE, |(bucket, _)| bucket.wait());
        Some(wait).filter(|wait| !wait.is_zero())
    }
}
