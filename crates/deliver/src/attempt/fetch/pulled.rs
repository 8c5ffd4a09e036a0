//! Fetches the objects for a pull worker's claim. The worker is waiting for its response, so they are fetched
//! concurrently, and under one deadline.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hookgate_store::sql::JobKey;
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::requests::deliveries::PayloadRow;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::{Fetcher, MIN_DELAY, body};
use crate::Worker;
use crate::attempt::event;
use crate::handler::{Delivery, Handler, HandlerError, HandlerKind};
use crate::internal::*;

/// The TypeScript and Python packages wait three seconds for jobs, and time out after ten.
const MAX_FETCH_TIME: Duration = Duration::from_secs(5);
/// With more, large claims would queue for the API's rate limit until all their fetches time out.
pub(crate) const MAX_CONCURRENT_FETCHES: usize = 16;

pub(crate) struct PulledObjects<'a> {
    fetcher: Fetcher<'a>,
    results: HashMap<JobKey, Result<Option<Bytes>, HandlerError>>,
}

impl<'a> PulledObjects<'a> {
    /// Fetches the objects of the jobs whose payloads are already loaded. Returns `None` if the handler does not fetch.
    pub(crate) async fn fetch(
        worker: &'a Worker,
        handler: &'a Handler,
        jobs: &[&Job],
        payloads: &HashMap<Uuid, PayloadRow>,
    ) -> Option<Self> {
        if !handler.fetches() {
            return None;
        }
        let fetcher = Fetcher {
            worker,
            handler,
            burst: None,
            // The lease has already begun.
            deadline: Instant::now() + MAX_FETCH_TIME.min(handler.timeout / 2),
        };

        let mut fetches = Vec::new();
        for job in jobs {
            let row = payloads.get(&job.delivery);
            let Some(stored) = row.and_then(|row| row.open(&worker.data_keys)) else {
                continue;
            };
            let delivery = event::delivery(stored, job, handler);
            let (key, fetcher) = (job.key(), &fetcher);
            fetches.push(async move { (key, fetcher.new_body(&delivery).await) });
        }

        let results = join_all(fetches).await.into_iter().collect();
        Some(Self { fetcher, results })
    }

    /// Returns the event with its object. If the job has a large payload, its object is fetched now.
    pub(crate) async fn add_to(
        &mut self,
        job: &Job,
        delivery: Delivery,
    ) -> Result<Delivery, HandlerError> {
        let new_body = match self.results.remove(&job.key()) {
            Some(result) => result?,
            None => self.fetcher.new_body(&delivery).await?,
        };
        Ok(body::replace(delivery, new_body))
    }
}

impl Fetcher<'_> {
    /// Waits until a fetch for a pull worker may start. If that would leave too little time, the job is postponed.
    pub(super) async fn pull_permit(&self) -> Result<Option<SemaphorePermit<'_>>, HandlerError> {
        if self.handler.kind != HandlerKind::Pull {
            return Ok(None);
        }

        let time_left = self.deadline.saturating_duration_since(Instant::now());
        match timeout(time_left / 2, self.worker.pull_fetches.acquire()).await {
            Ok(permit) => Ok(permit.ok()),
            Err(_) => {
                let why = "not started: other jobs are still waiting for the provider's API";
                Err(HandlerError::deferred(MIN_DELAY, why.to_owned()))
            }
        }
    }
}
