//! Downloads the next objects of the bucket log concurrently and passes them to the drain in order, so that draining
//! does not wait for one round trip per object.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{MaybeDone, maybe_done};
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

use super::name::Name;
use super::state::BucketLog;
use super::store::{Fault, Fetched};

/// The maximum number of objects, and of bytes, that are read ahead. A larger object is read alone.
const MAX_OBJECTS: usize = 64;
const MAX_BYTES: u64 = 8 << 20;

type FetchResult = Result<Fetched, Fault>;

/// The reads of the first objects that are due. It has no gaps.
#[derive(Debug)]
pub(super) struct Prefetcher {
    log: Arc<BucketLog>,
    started: BTreeMap<Name, MaybeDone<AbortOnDropHandle<FetchResult>>>,
}

impl Prefetcher {
    pub(super) fn new(log: Arc<BucketLog>) -> Self {
        Self {
            log,
            started: BTreeMap::new(),
        }
    }

    pub(super) fn clear(&mut self) {
        self.started.clear();
    }

    /// Waits until the first object is read, or none is due. What becomes due meanwhile is read too.
    pub(super) async fn wait_for_first(&mut self) {
        loop {
            self.start(None);
            let Some(first) = self.started.values_mut().next() else {
                return;
            };
            tokio::select! {
                () = first => return,
                () = self.log.wake_drain.notified() => {}
            }
        }
    }

    /// Takes the first objects as far as they are read, and goes on to read those behind them.
    pub(super) fn take(&mut self) -> Result<Vec<(Name, Fetched)>, Fault> {
        self.start(None);
        let mut group = Vec::new();
        while let Some(mut first) = self.started.first_entry()
            && first.get_mut().now_or_never().is_some()
        {
            let (name, mut read) = first.remove_entry();
            let ended: Option<Result<FetchResult, JoinError>> = Pin::new(&mut read).take_output();
            match ended.and_then(Result::ok).unwrap_or(Err(Fault::Stopping)) {
                Ok(fetched) => group.push((name, fetched)),
                Err(fault) if group.is_empty() => return Err(fault),
                Err(_) => break,
            }
        }
        self.start(group.last().map(|(name, _)| *name));
        Ok(group)
    }

    /// Reads the first objects that are due after `after`, and no others.
    fn start(&mut self, after: Option<Name>) {
        let due: Vec<_> = self.log.read(|known| {
            known
                .backlog
                .due()
                .skip_while(|(name, _)| Some(*name) <= after)
                .take(MAX_OBJECTS)
                .collect()
        });
        let mut earlier = std::mem::take(&mut self.started);
        let mut bytes = 0;
        for (name, size) in due {
            bytes += size;
            if bytes > MAX_BYTES && !self.started.is_empty() {
                break;
            }

            let read = earlier.remove(&name).unwrap_or_else(|| {
                let log = Arc::clone(&self.log);
                let read = async move { log.store.fetch(name.waiting(), name, size).await };
                maybe_done(AbortOnDropHandle::new(tokio::spawn(read)))
            });
            self.started.insert(name, read);
        }
    }
}
