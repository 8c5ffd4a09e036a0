//! Recovers missing events, oldest first, by a resend or by fetching them.
//!
//! Promise: an event stays missing until it has a receipt, was erased, or is reported in a gap. What a provider says of a
//! resend counts for nothing.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use hookgate_receive::fetched::{Admission, Fetched};
use hookgate_store::sql::missing::{stop_awaiting, unknown};
use hookgate_store::sql::storable;
use sqlx::PgConnection;

use super::api::{Asked, Endpoint, Listed, Webhook};
use super::client::{ApiError, ErrorKind};
use super::sql::missing::{self, Due, Found, Postponed};
use super::sql::{gaps, passes, sources};
use super::survey::Survey;
use super::turn::{TEXT, Trouble, Turn};
use super::ways::{PATIENCE, Situation, Way, backoff};
use super::window::Bound;

/// The most events, and the longest time, between two commits of the progress.
const BATCH: (i64, Duration) = (100, Duration::from_secs(1));
/// The most bytes of listed payloads that a turn holds, to save a request for each.
const KEPT_BYTES: usize = 32 << 20;
/// A longer wait for the rate of resends is not sat out.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// The longest wait between two tries of one event.
const LONGEST_WAIT: Duration = Duration::from_secs(3600);
/// After this many tries, an event that fails the turn lets the others go first.
const TRIES_IN_PLACE: i32 = 3;
const NOT_ARRIVED: &str = "the provider sent it again, but it did not arrive: check that the source's URL can be \
                           reached, and see `hookgate refusals`";

/// What a turn knows beyond the rows.
#[derive(Default)]
pub(super) struct Recovery {
    kept: HashMap<[u8; 16], Webhook>,
    kept_bytes: usize,
    has_resend_arrived: bool,
    has_resend_failed: bool,
    /// Whether a comparison was given up, whose failure must stay reported.
    pub(super) follows_failure: bool,
}

impl Recovery {
    pub(super) fn keep(&mut self, key: [u8; 16], webhook: Webhook) {
        if self.kept_bytes + webhook.body.len() <= KEPT_BYTES && !self.kept.contains_key(&key) {
            self.kept_bytes += webhook.body.len();
            self.kept.insert(key, webhook);
        }
    }

    fn take(&mut self, key: &[u8; 16]) -> Option<Webhook> {
        self.kept.remove(key).inspect(|webhook| self.kept_bytes -= webhook.body.len())
    }
}

/// What came of trying one event.
enum Tried {
    /// With the reason why it can't be fetched, if that is known.
    Resent(Option<String>),
    Recorded,
    /// It needs no repair after all.
    Needless,
    Later(String),
    Never(String),
    /// Nothing was tried, because the next resend must wait this long.
    Paced(Duration),
}

/// What a batch changes.
#[derive(Default)]
struct Progress {
    postponed: Vec<Postponed>,
    /// Events that are to be dropped, and whether their arrival may be repair's doing.
    needless: Vec<([u8; 16], bool)>,
    lost: BTreeMap<String, Vec<[u8; 16]>>,
    has_got_on: bool,
}

impl Progress {
    fn postpone(&mut self, due: &Due, wait: Duration, was_resent: bool, problem: Option<&str>) {
        let problem = problem.map(|problem| storable(problem, TEXT));
        self.postponed.push(Postponed { key: due.event.key, wait, was_resent, problem });
    }
}

impl Turn<'_> {
    /// Drops the events that have arrived since the last turn, and gives up those that have become too old.
    pub(super) async fn review(&mut self) -> Result<(), Trouble> {
        let source = self.claim.source;
        let (mut tx, standing) = self.begin().await?;
        self.settle(&mut tx, true, &[]).await?;
        if let Ok(api) = self.api() {
            let memory = Bound::of_memory(standing.now, api.abilities.keeps, sources::receipts_from(&mut tx).await?);
            let old = missing::older(&mut tx, source, memory.at).await?;
            self.give_up(&mut tx, &old, &format!("they were not recovered in time, and {}", memory.why)).await?;
        }
        Ok(tx.commit().await?)
    }

    /// Tries the next batch of events. Returns how long it takes until more are due, or `None` if none is missing.
    pub(super) async fn recover(&mut self) -> Result<Option<Duration>, Trouble> {
        let source = self.claim.source;
        let (mut tx, _) = self.begin().await?;
        self.settle(&mut tx, false, &[]).await?;
        let batch = missing::take(&mut tx, source, BATCH.0).await?;
        if batch.is_empty() {
            passes::end_recovering(&mut tx, source, None).await?;
            let wait = missing::wait(&mut tx, source).await?;
            tx.commit().await?;
            return Ok(wait);
        }
        let keys: Vec<_> = batch.iter().map(|due| (due.event.key, due.event.happened_at)).collect();
        let absent = unknown(&mut tx, source, &keys).await?;
        tx.commit().await?;

        let mut progress = Progress::default();
        let (batch, known): (Vec<Due>, Vec<Due>) = batch.into_iter().partition(|due| absent.contains(&due.event.key));
        progress.needless.extend(known.iter().map(|due| (due.event.key, due.resends > 0)));
        let tried = self.try_batch(&batch, &mut progress).await;
        self.store(progress).await?;
        tried.map(Some)
    }

    /// Returns how long the next batch must wait.
    async fn try_batch(&mut self, batch: &[Due], progress: &mut Progress) -> Result<Duration, Trouble> {
        let began = Instant::now();
        for due in batch {
            let wait = backoff(PATIENCE, due.tries, LONGEST_WAIT);
            let tried = self.try_event(due).await.inspect_err(|trouble| {
                // A limit or wrong credentials are no fault of this event.
                let is_general = |error: &ApiError| matches!(error.kind(), ErrorKind::Limited | ErrorKind::Credentials);
                match trouble {
                    Trouble::Api(error) if is_general(error) => {}
                    Trouble::Api(_) | Trouble::Unreached(_) if due.tries >= TRIES_IN_PLACE => {
                        progress.postpone(due, wait, false, Some(&trouble.text()));
                    }
                    _ => progress.postpone(due, Duration::ZERO, false, None),
                }
            })?;
            progress.has_got_on |= matches!(tried, Tried::Resent(_) | Tried::Recorded);
            match tried {
                Tried::Resent(unfetched) => {
                    let also = unfetched.map(|why| format!("it can't be fetched ({why}), and ")).unwrap_or_default();
                    let problem = (due.resends > 0).then(|| also + NOT_ARRIVED);
                    let wait = backoff(PATIENCE, due.resends, LONGEST_WAIT);
                    progress.postpone(due, wait, true, problem.as_deref());
                }
                // Its receipt removes it.
                Tried::Recorded => progress.postpone(due, wait, false, None),
                Tried::Needless => progress.needless.push((due.event.key, due.resends > 0)),
                Tried::Later(why) => progress.postpone(due, wait, false, Some(&why)),
                Tried::Never(why) => progress.lost.entry(why).or_default().push(due.event.key),
                Tried::Paced(wait) => return Ok(wait),
            }
            if began.elapsed() >= BATCH.1 {
                break;
            }
        }
        Ok(Duration::ZERO)
    }

    async fn try_event(&mut self, due: &Due) -> Result<Tried, Trouble> {
        let api = self.api()?;
        let pause = Some(api.resend_wait()).filter(|wait| *wait > LONGEST_PAUSE);
        self.recovery.has_resend_failed |= due.resends > 0 && !self.recovery.has_resend_arrived;
        let mut situation = Situation {
            method: self.target.repair.method,
            abilities: api.abilities,
            is_reachable: true,
            are_resends_poor: due.resends > 0 || pause.is_some() || self.recovery.has_resend_failed,
        };
        if let Some(pause) = pause.filter(|_| !situation.fetches()) {
            return Ok(Tried::Paced(pause));
        }
        let survey = match self.survey.clone() {
            Some(survey) => survey,
            None => self.survey().await?,
        };
        let Some(endpoint) = endpoint_of(&survey, &due.event) else {
            return Ok(Tried::Never("their endpoint was deleted".to_owned()));
        };
        situation.is_reachable = endpoint.disabled.is_none() && self.target.url.matches(&endpoint.url);
        let mut later = situation.obstacle().map(str::to_owned);
        let mut never = None;
        let mut outage = None;
        for way in situation.ways() {
            let tried = match way {
                Way::Resend if pause.is_some() => {
                    Ok(Tried::Later("the provider allows no more resends for now".into()))
                }
                Way::Resend => self.resend(endpoint, &due.event, situation.fetches()).await,
                Way::Fetch => self.fetch(endpoint, &due.event).await,
            };
            match tried {
                Ok(Tried::Later(why)) => later = later.or(Some(why)),
                Ok(Tried::Never(why)) => never = Some(why),
                Ok(Tried::Resent(_)) => return Ok(Tried::Resent(never)),
                // One part of an API can be down while the other way works.
                Err(Trouble::Api(error))
                    if due.tries > 0 && error.kind() == ErrorKind::Unavailable && error.retry_after().is_none() =>
                {
                    self.recovery.has_resend_failed |= *way == Way::Resend;
                    outage = Some(error);
                }
                done => return done,
            }
        }
        match outage {
            Some(error) => Err(error.into()),
            None => Ok(later.map_or(Tried::Never(never.unwrap_or_default()), Tried::Later)),
        }
    }

    async fn resend(&mut self, endpoint: &Endpoint, event: &Found, may_fetch: bool) -> Result<Tried, Trouble> {
        let error = match self.api()?.resend(endpoint, &listed(event)).await {
            Ok(Asked::Done(())) => return Ok(Tried::Resent(None)),
            Ok(Asked::Later(why)) => return Ok(Tried::Later(why)),
            Ok(Asked::Never(why)) => return Ok(Tried::Never(why)),
            Err(error) => error,
        };
        match error.kind() {
            ErrorKind::Limited | ErrorKind::Credentials | ErrorKind::Unavailable => Err(error.into()),
            ErrorKind::NotFound => Ok(Tried::Later(error.to_string())),
            // For example, the credentials may only read.
            _ if may_fetch => {
                self.recovery.has_resend_failed = true;
                Ok(Tried::Later(error.to_string()))
            }
            ErrorKind::Refused => Err(Trouble::Unreached(error)),
            _ => Err(error.into()),
        }
    }

    async fn fetch(&mut self, endpoint: &Endpoint, event: &Found) -> Result<Tried, Trouble> {
        let answer = match self.recovery.take(&event.key) {
            Some(webhook) => Ok(Asked::Done(webhook)),
            None => self.api()?.provider.fetch(endpoint, &listed(event)).await,
        };
        let Webhook { headers, body } = match answer {
            Ok(Asked::Done(webhook)) => webhook,
            Ok(Asked::Later(why)) => return Ok(Tried::Later(why)),
            Ok(Asked::Never(why)) => return Ok(Tried::Never(why)),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Refused | ErrorKind::Unreadable) => {
                return Ok(Tried::Later(error.to_string()));
            }
            Err(error) => return Err(error.into()),
        };
        let fetched = Fetched { key: &event.event_id, happened_at: event.happened_at, headers: &headers, body };
        let admission = self.tools.receiving.record_fetched(&self.claim.name, fetched).await;
        Ok(match admission.map_err(|_| Trouble::NotRecorded)? {
            Admission::Recorded(_) => Tried::Recorded,
            Admission::Known | Admission::Handshake => Tried::Needless,
            Admission::Refused(why) => Tried::Never(why),
        })
    }

    /// Transaction: all that a batch has changed commits together with the count of recovered events.
    async fn store(&mut self, progress: Progress) -> Result<(), Trouble> {
        let source = self.claim.source;
        let (mut tx, standing) = self.begin().await?;
        missing::postpone(&mut tx, source, &progress.postponed).await?;
        for (reason, keys) in &progress.lost {
            self.give_up(&mut tx, keys, reason).await?;
        }
        self.settle(&mut tx, false, &progress.needless).await?;
        if progress.has_got_on && !self.recovery.follows_failure && standing.failures > 0 {
            sources::got_on(&mut tx, source, true).await?;
        }
        passes::end_recovering(&mut tx, source, None).await?;
        Ok(tx.commit().await?)
    }

    /// Drops the events that have arrived or are `needless`, and counts those that repair has brought.
    async fn settle(&mut self, tx: &mut PgConnection, all: bool, needless: &[([u8; 16], bool)]) -> sqlx::Result<()> {
        let source = self.claim.source;
        let arrived = missing::settle(tx, source, all).await?;
        let keys: Vec<_> = arrived.iter().map(|event| event.key).chain(needless.iter().map(|(key, _)| *key)).collect();
        if keys.is_empty() {
            return Ok(());
        }
        missing::forget(tx, source, &keys).await?;
        stop_awaiting(tx, source, &keys).await?;
        for key in &keys {
            self.recovery.take(key);
        }
        self.recovery.has_resend_arrived |= arrived.iter().any(|event| event.was_resent);
        if arrived.iter().any(|event| event.was_lost) {
            gaps::recount(tx, source).await?;
        }
        let events = arrived.iter().filter(|event| event.was_tried && !needless.contains(&(event.key, false))).count();
        if events > 0 {
            sources::count_recovered(tx, source, events as i64).await?;
            tracing::info!(source = self.claim.name, events, "repair.recovered");
        }
        Ok(())
    }

    async fn give_up(&self, tx: &mut PgConnection, keys: &[[u8; 16]], reason: &str) -> sqlx::Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        let reason = storable(reason, TEXT);
        gaps::add_events(tx, self.claim.source, keys, &reason).await?;
        tracing::error!(source = self.claim.name, events = keys.len(), reason, "repair.gap: events can't be recovered");
        gaps::recount(tx, self.claim.source).await
    }
}

/// The endpoint to recover an event for. If its own is gone, one that reads the same list will do.
fn endpoint_of<'s>(survey: &'s Survey, event: &Found) -> Option<&'s Endpoint> {
    survey.endpoint(&event.endpoint).or_else(|| survey.endpoints.iter().find(|endpoint| !endpoint.has_own_list))
}

fn listed(event: &Found) -> Listed {
    let (key, event_type, handle) = (event.event_id.clone(), event.event_type.clone(), event.handle.clone());
    Listed { key, event_type, at: event.listed_at, handle, webhook: None }
}
