//! Keeps requests in order when several gateways share an intake log in a bucket.
//!
//! Suppose that one gateway stores request A in the bucket during a database outage, and acknowledges it. The sender
//! then sends B to another gateway, which can reach the database. If B were recorded at once, it would overtake A. The
//! second gateway can learn about A only by listing the bucket, which is too slow to do for every request.
//!
//! So three rules apply to sources with ordered handlers. *L* is [`MARGIN`].
//!
//! 1. *Wait.* A request is acknowledged *L* after its object was stored: [`acknowledge_at`].
//! 2. *Check.* A request that began at *t* goes directly to the database only if a listing that began after *t − L* is
//!    *cleared*, which means that all of its objects have been recorded or removed: [`View::route`].
//! 3. *List again.* The *drain*, which moves objects to the database, takes an object only when the latest listing
//!    can't have missed an earlier one: [`Backlog::due`].
//!
//! If A was acknowledged before B began, A's object existed at least *L* before B began. So either the listing showed A
//! and B waited for it, or B went to the bucket too, where its name sorts after A's. Names begin with a timestamp, so
//! the gateways' clocks must agree within *L*. `simulation.rs` shows that each rule is needed.
//!
//! Rule 1 delays only the requests that go to the bucket, and lets all others share a recent listing. Rule 2 does not
//! wait for an empty bucket, which may never happen under steady traffic. If the bucket is unavailable, rule 2 is
//! skipped, so that a bucket outage does not cause webhooks to be rejected.
//!
//! This module does no I/O, and callers pass in the time. `lister.rs`, `append.rs` and `drain.rs` update the `Backlog`,
//! and requests read its `View` through `state.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chrono::{DateTime, Utc};
use tokio::time::Instant;

use super::name::Name;

/// How old a listing may be, and how far the gateways' estimates of the database's time may differ.
pub(super) const MARGIN: Duration = Duration::from_millis(500);
/// How long a request waits for earlier objects to be recorded before it goes to the bucket itself. A waiting request
/// adds no object, which lets the drain catch up under steady traffic.
const DRAIN_WAIT: Duration = Duration::from_secs(1);
/// The longest wait if the drain has almost caught up. A slow bucket takes longer than [`DRAIN_WAIT`] to list and read.
/// Without the longer wait, each request would add an object that delays the next ones, and the log would never empty.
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

/// The summary of a [`Backlog`] that decides a request's route. It is copied, so that requests read it without a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct View {
    /// When the newest listing began whose objects are all gone.
    cleared: Option<Instant>,
    /// From when the bucket counts as not answering, unless it answers first.
    unresponsive_from: Option<Instant>,
    /// From when there is no reason to expect objects in the bucket. `None` while it is known to hold some.
    presumed_empty_from: Option<Instant>,
    /// Whether this gateway's last attempt to write to the bucket failed.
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

    /// Applies rule 2 to a request that began at `began`. `Err(time)` means that the request must wait, and call this
    /// again at that time or when the view changes.
    pub(super) fn route(&self, began: Instant, now: Instant) -> Result<Route, Instant> {
        if self.cleared.is_some_and(|listing| listing + MARGIN > began) {
            return Ok(Route::Direct);
        }

        let has_come = |time: Option<Instant>| time.is_some_and(|time| time <= now);

        // Skip the check if listings fail or are slow. But if the bucket may hold objects and still accepts writes, the
        // request should go there, because a direct write would overtake them.
        if has_come(self.unresponsive_from)
            && (has_come(self.presumed_empty_from) || self.rejects_writes)
        {
            return Ok(Route::Unchecked);
        }

        // Decide how long to wait. So far, requests that began before `listing + MARGIN` may go to the database. If the
        // drain has made progress recently, wait until `MAX_DRAIN_WAIT` after that point, so that a request waits
        // longer the closer it is to its turn. For example, if the cleared listing began at 0 s, a request from 0.6 s
        // waits until 2.5 s. A request from 2 s gets only the minimum, `DRAIN_WAIT`, and waits until 3 s.
        let is_draining = self.progress.is_some_and(|at| at + MAX_DRAIN_WAIT > began);
        let within_reach = self
            .cleared
            .filter(|_| is_draining)
            .map(|listing| listing + MARGIN + MAX_DRAIN_WAIT);
        let limit = within_reach.unwrap_or(began).max(began + DRAIN_WAIT);
        if limit <= now {
            return Ok(Route::Bucket);
        }

        // Check again sooner if the bucket will count as unresponsive before the limit.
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
    /// The last name in the previous listing. Objects up to this name may be recorded (rule 3).
    due_through: Option<Name>,
    /// When the last listing began, by the database's clock. Objects with older names may be recorded (rule 3).
    due_before: DateTime<Utc>,
}

/// A listed object that is still waiting to be recorded.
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

    /// Gives the bucket `MARGIN` to respond. If the previous listing failed, the bucket still counts as unresponsive.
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

    /// Updates the backlog from a complete listing, which maps names to sizes. The listing started at `began` by the
    /// monotonic clock, which is `began_at` by the database's clock. Returns the listed objects that are already
    /// recorded, and only have to be deleted.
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

        // Forget recorded objects that were deleted. If one of our own objects was stored before the listing began and
        // is not in it, another gateway has already removed it.
        self.recorded.retain(|name| objects.contains_key(name));
        self.unlisted
            .retain(|(name, _, stored)| *stored >= began && !objects.contains_key(name));

        // The cooldown starts with the first empty listing. Later empty listings do not extend it.
        self.view.unresponsive_from = None;
        let is_empty = objects.is_empty() && self.unlisted.is_empty();
        self.view.presumed_empty_from =
            is_empty.then(|| self.view.presumed_empty_from.unwrap_or(now + COOLDOWN));

        // An object that was listed before keeps its `absent_from`.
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

    /// Advances `cleared` to the newest listing that showed none of the remaining objects. If no object remains, that
    /// is the latest listing. `None` sorts first, so nothing is cleared while an object from the very first listing
    /// remains.
    fn update_cleared(&mut self) {
        let before_all = self.present.values().map(|object| object.absent_from).min();
        let cleared = before_all.unwrap_or(self.listing.map(|(began, _)| began));
        self.view.cleared = self.view.cleared.max(cleared);
    }

    /// Applies rule 3: returns the objects that may be recorded now, in order, with their sizes.
    ///
    /// A listing is not a snapshot. It can pass A's position just before A's object appears, and then show B's. So B is
    /// due only if A must have existed when the latest listing began. Either of two facts proves that:
    ///
    /// - The time in B's name is before the start of that listing. A existed at least *L* before B was named.
    /// - The previous listing already showed B or a later name.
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
    fn request_waits_for_earlier_objects_and_goes_direct_once_they_are_recorded() {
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
    fn request_waits_longer_only_if_the_drain_is_progressing_and_nearly_done() {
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
    fn unresponsive_bucket_delays_only_the_first_requests() {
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
    fn nonempty_bucket_is_bypassed_only_if_it_also_rejects_writes() {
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
    fn recorded_object_that_is_listed_again_is_deleted_but_not_recorded_again() {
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
