//! Decides how order is kept across gateways that share a bucket. This module reads no clock and does no I/O.
//!
//! Three rules apply to sources with ordered handlers. *L* is [`MARGIN`].
//!
//! 1. *Wait.* A request is acknowledged *L* after its object was stored: [`acknowledge_at`].
//! 2. *Check.* A request that began at *t* goes directly to the database only if some listing began after *t − L*, and
//!    all objects of that listing are gone: [`View::route`].
//! 3. *List again.* The drain takes only names that are older than the listing that shows them, or not beyond the last
//!    name of an earlier one: [`Backlog::due`].
//!
//! If A was acknowledged before B began, A's object existed at least *L* earlier. So either B's listing showed it and B
//! waited for it, or B has an object too, which sorts after A's. `simulation.rs` shows that each rule is needed.
//!
//! This needs clocks that agree within *L*. Without rule 1, every request would need a listing that began after it, and
//! so a round trip to the bucket. With it, only spooled requests pay. A request waits only for the objects before it,
//! because under steady traffic the bucket is never empty. If the bucket does not answer, requests go on, or its outage
//! would refuse webhooks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chrono::{DateTime, Utc};
use tokio::time::Instant;

use super::name::Name;

/// How old a listing may be, and how far the gateways' estimates of the database's time may differ.
pub(super) const MARGIN: Duration = Duration::from_millis(500);
/// How long a request waits for earlier objects to go. Meanwhile it adds no object, so the drain catches up under
/// steady traffic too.
const DRAIN_WAIT: Duration = Duration::from_secs(1);
/// The same while the drain is so close behind that the wait will succeed. A slow bucket takes longer than [`DRAIN_WAIT`] to
/// list and read. Each request would then add an object that holds up the next ones, for ever.
const MAX_DRAIN_WAIT: Duration = Duration::from_secs(2);
/// For this long after the bucket held objects, another gateway may well be adding more.
const COOLDOWN: Duration = Duration::from_secs(5);

/// Rule 1: when a request whose object was stored at `stored` may be acknowledged.
pub(super) fn acknowledge_at(stored: Instant) -> Instant {
    stored + MARGIN
}

/// Where a request of a source with ordered handlers goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// To the database: whatever was acknowledged before the request began is recorded.
    Direct,
    /// To the database, because the bucket does not answer.
    Unchecked,
    /// To the bucket, behind what is there.
    Bucket,
}

/// What requests need of a [`Backlog`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct View {
    /// When the newest listing began whose objects are all gone.
    cleared: Option<Instant>,
    /// From when the bucket counts as not answering, unless it answers first.
    unresponsive_from: Option<Instant>,
    /// From when there is no reason to expect objects in the bucket. `None` while it is known to hold some.
    presumed_empty_from: Option<Instant>,
    rejects_writes: bool,
    /// When objects were last found to be recorded.
    progress: Option<Instant>,
}

impl View {
    /// Whether the bucket has answered no listing since about `began`, which must be more than [`DRAIN_WAIT`] ago.
    pub(super) fn was_unresponsive_since(&self, began: Instant) -> bool {
        self.unresponsive_from
            .is_some_and(|from| from <= began + DRAIN_WAIT)
    }

    /// Rule 2: the route of a request that began at `began`. The error says that it must wait, and when to ask again if
    /// the view does not change before.
    pub(super) fn route(&self, began: Instant, now: Instant) -> Result<Route, Instant> {
        if self.cleared.is_some_and(|listing| listing + MARGIN > began) {
            return Ok(Route::Direct);
        }

        let has_come = |time: Option<Instant>| time.is_some_and(|time| time <= now);
        // A bucket that holds objects is worth a try even if it lists slowly, because a direct write would pass them.
        if has_come(self.unresponsive_from)
            && (has_come(self.presumed_empty_from) || self.rejects_writes)
        {
            return Ok(Route::Unchecked);
        }

        let is_draining = self.progress.is_some_and(|at| at + MAX_DRAIN_WAIT > began);
        let within_reach = self
            .cleared
            .filter(|_| is_draining)
            .map(|listing| listing + MARGIN + MAX_DRAIN_WAIT);
        let limit = within_reach.unwrap_or(began).max(began + DRAIN_WAIT);
        if limit <= now {
            return Ok(Route::Bucket);
        }
        Err(self
            .unresponsive_from
            .filter(|from| *from > now)
            .map_or(limit, |from| from.min(limit)))
    }
}

/// What one gateway knows of the objects that wait in the bucket. Its listings must not overlap in time.
#[derive(Debug)]
pub(super) struct Backlog {
    view: View,
    /// The objects of the last listing that are not known to be gone.
    present: BTreeMap<Name, Present>,
    /// This gateway's objects that came too late for the last listing, with their sizes and when they were stored.
    unlisted: Vec<(Name, u64, Instant)>,
    /// The objects that are known to be recorded, until a listing lacks them.
    recorded: BTreeSet<Name>,
    /// When the last listing began, and its last name.
    listing: Option<(Instant, Option<Name>)>,
    /// The last name of the listing before that.
    due_through: Option<Name>,
    /// When the last listing began, by the database's clock.
    due_before: DateTime<Utc>,
}

#[derive(Debug, Clone, Copy)]
struct Present {
    size: u64,
    /// When the last listing began that did not show the object yet.
    absent_from: Option<Instant>,
}

impl Default for Backlog {
    fn default() -> Self {
        Self::new(Instant::now())
    }
}

impl Backlog {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            view: View {
                cleared: None,
                unresponsive_from: None,
                presumed_empty_from: Some(now),
                rejects_writes: false,
                progress: None,
            },
            present: BTreeMap::new(),
            unlisted: Vec::new(),
            recorded: BTreeSet::new(),
            listing: None,
            due_through: None,
            due_before: DateTime::<Utc>::MIN_UTC,
        }
    }

    pub(super) fn view(&self) -> View {
        self.view
    }

    pub(super) fn listing_begins(&mut self, now: Instant) {
        self.view.unresponsive_from.get_or_insert(now + MARGIN);
    }

    /// Notes that the listing in progress has shown an object. A long listing is thus not taken for silence.
    pub(super) fn listing_shows_objects(&mut self) {
        (self.view.unresponsive_from, self.view.presumed_empty_from) = (None, None);
    }

    pub(super) fn listing_failed(&mut self, now: Instant) {
        self.view.unresponsive_from = Some(
            self.view
                .unresponsive_from
                .map_or(now, |from| from.min(now)),
        );
    }

    /// Takes in a complete listing with the objects' sizes. Its beginning is given by both clocks. Returns those of its
    /// objects that are recorded already, and only have to be deleted.
    pub(super) fn listed(
        &mut self,
        (began, began_at): (Instant, DateTime<Utc>),
        now: Instant,
        objects: BTreeMap<Name, u64>,
    ) -> Vec<Name> {
        self.due_before = began_at;
        let earlier = self
            .listing
            .replace((began, objects.keys().next_back().copied()));
        self.due_through = earlier.and_then(|(_, last)| last);
        self.recorded.retain(|name| objects.contains_key(name));
        self.unlisted
            .retain(|(name, _, stored)| *stored >= began && !objects.contains_key(name));
        self.view.unresponsive_from = None;
        let is_empty = objects.is_empty() && self.unlisted.is_empty();
        self.view.presumed_empty_from =
            is_empty.then(|| self.view.presumed_empty_from.unwrap_or(now + COOLDOWN));
        let waiting = objects
            .into_iter()
            .filter(|(name, _)| !self.recorded.contains(name))
            .map(|(name, size)| {
                let new = Present {
                    size,
                    absent_from: earlier.map(|(began, _)| began),
                };
                (name, self.present.get(&name).copied().unwrap_or(new))
            });
        self.present = waiting.collect();
        self.update_cleared();
        self.recorded.iter().copied().collect()
    }

    /// Notes an object that this gateway has stored.
    pub(super) fn stored(&mut self, name: Name, size: u64, now: Instant) {
        if !self.present.contains_key(&name) && !self.recorded.contains(&name) {
            self.unlisted.push((name, size, now));
        }
        self.view.presumed_empty_from = None;
    }

    pub(super) fn set_rejects_writes(&mut self, refuses: bool) {
        self.view.rejects_writes = refuses;
    }

    /// Notes objects whose entries are all committed. They count as gone even before they are deleted.
    pub(super) fn recorded(&mut self, names: &[Name], now: Instant) {
        if !names.is_empty() {
            self.view.progress = Some(now);
        }
        self.recorded.extend(names);
        self.gone(names);
    }

    /// Notes objects that are no longer in the bucket.
    pub(super) fn gone(&mut self, names: &[Name]) {
        for name in names {
            self.present.remove(name);
        }
        self.update_cleared();
    }

    fn update_cleared(&mut self) {
        let before_all = self.present.values().map(|object| object.absent_from).min();
        let cleared = before_all.unwrap_or(self.listing.map(|(began, _)| began));
        self.view.cleared = self.view.cleared.max(cleared);
    }

    /// Rule 3: the objects that may be recorded now, in order, with their sizes.
    ///
    /// A listing is no snapshot. It can pass A's place just before A's object appears, and go on to show B's. But
    /// once any object at or after B's place was listed, A's object exists, and the next listing shows it. So does a
    /// listing that began after B's object was named, because A's existed *L* before that.
    pub(super) fn due(&self) -> impl Iterator<Item = (Name, u64)> {
        self.listed_objects()
            .take_while(|(name, _)| name.time < self.due_before || Some(*name) <= self.due_through)
    }

    fn listed_objects(&self) -> impl Iterator<Item = (Name, u64)> {
        self.present
            .iter()
            .map(|(name, object)| (*name, object.size))
    }

    /// All objects that are known to wait, with their sizes.
    pub(super) fn waiting(&self) -> impl Iterator<Item = (Name, u64)> {
        self.listed_objects()
            .chain(self.unlisted.iter().map(|(name, size, _)| (*name, *size)))
    }

    /// The number of objects that are known to wait.
    pub(super) fn count(&self) -> usize {
        self.present.len() + self.unlisted.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCH: DateTime<Utc> = DateTime::UNIX_EPOCH;

    /// A backlog, and a function from milliseconds to its time.
    fn backlog() -> (Backlog, impl Fn(u64) -> Instant) {
        let zero = Instant::now();
        (Backlog::new(zero), move |ms| {
            zero + Duration::from_millis(ms)
        })
    }

    fn name(counter: u32) -> Name {
        Name::new(DateTime::default(), 1, counter, 1)
    }

    fn objects(counters: &[u32]) -> BTreeMap<Name, u64> {
        counters.iter().map(|counter| (name(*counter), 1)).collect()
    }

    #[test]
    fn a_request_waits_for_the_objects_before_it_and_not_for_an_empty_bucket() {
        let (mut backlog, at) = backlog();
        backlog.listed((at(0), EPOCH), at(10), objects(&[1]));
        backlog.listed((at(200), EPOCH), at(210), objects(&[1, 2]));
        assert_eq!(backlog.view().route(at(300), at(300)), Err(at(1300)));
        assert_eq!(backlog.view().route(at(300), at(1300)), Ok(Route::Bucket));
        backlog.recorded(&[name(1)], at(600));
        assert_eq!(backlog.view().route(at(499), at(600)), Ok(Route::Direct));
        assert!(
            backlog.view().route(at(500), at(600)).is_err(),
            "the cleared listing is too old for this one"
        );
    }

    #[test]
    fn a_request_waits_longer_only_for_a_drain_that_works_and_is_close_behind() {
        let (mut backlog, at) = backlog();
        backlog.listed((at(0), EPOCH), at(700), objects(&[1]));
        backlog.listed((at(700), EPOCH), at(1400), objects(&[1, 2]));
        backlog.recorded(&[name(1)], at(1400));
        assert_eq!(backlog.view().route(at(600), at(1400)), Err(at(2500)));
        assert_eq!(
            backlog.view().route(at(2000), at(2000)),
            Err(at(3000)),
            "too far behind for this one"
        );
        backlog.recorded(&[name(2)], at(2100));
        backlog.listed((at(9000), EPOCH), at(9010), objects(&[]));
        assert_eq!(
            backlog.view().route(at(9600), at(9600)),
            Err(at(10_600)),
            "the database may be away"
        );
    }

    #[test]
    fn a_silent_bucket_holds_up_only_the_first_requests() {
        let (mut backlog, at) = backlog();
        backlog.listing_begins(at(1000));
        assert_eq!(backlog.view().route(at(1000), at(1000)), Err(at(1500)));
        assert_eq!(
            backlog.view().route(at(1000), at(1500)),
            Ok(Route::Unchecked)
        );
        backlog.listing_failed(at(6000));
        backlog.listing_begins(at(6100));
        assert_eq!(
            backlog.view().route(at(6100), at(6100)),
            Ok(Route::Unchecked)
        );
    }

    #[test]
    fn a_bucket_with_objects_is_passed_by_only_if_it_takes_none_either() {
        let (mut backlog, at) = backlog();
        backlog.listing_begins(at(0));
        backlog.listing_shows_objects();
        assert_eq!(
            backlog.view().route(at(2000), at(3000)),
            Ok(Route::Bucket),
            "a long listing"
        );
        backlog.listing_failed(at(3000));
        assert_eq!(backlog.view().route(at(3000), at(4000)), Ok(Route::Bucket));
        backlog.set_rejects_writes(true);
        assert_eq!(
            backlog.view().route(at(4000), at(4000)),
            Ok(Route::Unchecked)
        );
    }

    #[test]
    fn what_was_recorded_and_is_listed_again_is_only_deleted_again() {
        let (mut backlog, at) = backlog();
        backlog.listed((at(0), EPOCH), at(10), objects(&[1]));
        backlog.recorded(&[name(1)], at(20));
        assert_eq!(
            backlog.listed((at(100), EPOCH), at(110), objects(&[1])),
            [name(1)]
        );
        assert_eq!(
            (
                backlog.due().count(),
                backlog.view().route(at(550), at(550))
            ),
            (0, Ok(Route::Direct))
        );
    }
}
