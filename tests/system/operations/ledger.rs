//! The test's own record of acknowledged events, operators' commands and handlers' calls. The invariants are checked
//! against it. It does not depend on hookgate's tables.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};
use uuid::Uuid;

use crate::file::File;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// One event in a request, for an unordered handler, an ordered one, and one that wants only the newest.
    Shop,
    /// Batches.
    Bank,
    /// Events by GET.
    Sms,
    /// Commands.
    Pay,
    /// Like `Bank`, to an endpoint of a template.
    Customer,
    /// Messages that an application publishes.
    App,
}

/// An endpoint that is not deleted, as its provider knows it.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    pub(crate) path: String,
    pub(crate) secret: String,
    pub(crate) is_enabled: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Event {
    pub(crate) number: usize,
    pub(crate) source: Source,
    /// The source's name when the event was sent. Under a new name, a source has new lanes and receipts.
    pub(crate) sent_to: &'static str,
    pub(crate) kind: &'static str,
    /// The source's ordering key.
    pub(crate) key: &'static str,
    /// The ordering key of the handler `books`.
    pub(crate) account: &'static str,
    pub(crate) has_query: bool,
    /// Whether the handler `refund` needs an approval for this command.
    pub(crate) is_large: bool,
    /// Whether this command is sent as the call of a tool.
    pub(crate) is_call: bool,
    pub(crate) happened_at: DateTime<Utc>,
    /// Whether a provider's API lists it.
    pub(crate) is_listed: bool,
}

/// Where a step names a key or a pause, `tenant:NAME` selects a tenant instead.
pub(crate) fn tenant_in(selector: &str) -> Option<&str> {
    selector.strip_prefix("tenant:")
}

impl Event {
    /// An endpoint's id, or what `tenant_from` reads.
    pub(crate) fn tenant(&self) -> Option<&'static str> {
        match self.source {
            Source::Sms => Some(self.key),
            Source::Shop if !self.is_listed => Some("cus_1"),
            _ => self.sent_to.split_once('.').map(|(_, id)| id),
        }
    }

    fn is_of(&self, selector: &str) -> bool {
        tenant_in(selector).is_some_and(|tenant| self.tenant() == Some(tenant))
    }

    /// The lane of this event, if the handler is ordered.
    pub(crate) fn lane(&self, handler: &str) -> Option<(&'static str, &'static str)> {
        match handler {
            "books" => Some((self.sent_to, self.account)),
            "mirror" => Some((self.sent_to, self.key)),
            _ => None,
        }
    }

    /// The handlers that subscribe to this event under `file`.
    pub(crate) fn handlers(&self, file: &File) -> &'static [&'static str] {
        match self.source {
            Source::Shop if file.is_narrow && self.kind != "invoice.paid" => {
                &["books", "mirror", "shop_rows"]
            }
            Source::Shop => &["app", "books", "mirror", "shop_rows"],
            Source::Bank | Source::Sms | Source::Customer => {
                &["feeds", "digest", "agent", "program", "feed_rows"]
            }
            Source::App => &["messages"],
            Source::Pay => &["charge", "refund", "receipt"],
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Place {
    Stored,
    #[default]
    Quarantined,
    Erased,
    Expired,
    /// It has left the database, and the archive must have it.
    Archived,
    /// A quarantined request that turned out to be a duplicate.
    Dropped,
}

/// A request that hookgate must keep: one with a new event, or a quarantined one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Request {
    pub(crate) id: Uuid,
    pub(crate) events: Vec<usize>,
    pub(crate) place: Place,
    /// What orders it among the others. For a repaired event, this is when it happened. Ageing leaves it as it is.
    pub(crate) sent_at: DateTime<Utc>,
    pub(crate) hours_old: u64,
    /// Whether it was recorded after later requests.
    pub(crate) is_late: bool,
    /// Whether its place among the others is unknown. A gateway estimates the time of receipt, and on a busy machine
    /// the estimate can be earlier than the recording of the previous request.
    pub(crate) is_unplaced: bool,
    /// Whether an erasure skipped it. The erasure's second search takes it, if the reason has ended by then.
    pub(crate) is_wanted_erased: bool,
    /// Whether a restore from the archive keeps it in the database.
    pub(crate) is_restored: bool,
    /// Whether it could expire or be erased at the last check. That may have happened just before the next step.
    pub(crate) could_go: bool,
}

/// One handler's work on one event.
#[derive(Debug, Clone, Default)]
pub(crate) struct Work {
    /// Whether the handler must get the event. Otherwise it only may.
    pub(crate) is_owed: bool,
    pub(crate) effects: u32,
    /// How many repetitions a person has asked for.
    pub(crate) repeats: u32,
    /// How many runs a person has allowed to start.
    pub(crate) approvals: u32,
    /// Whether the response to the last effect was lost, so that hookgate can't know the outcome.
    pub(crate) is_uncertain: bool,
    /// Whether an operator has forced a replay, which exempts this work from the ordering check.
    pub(crate) is_forced: bool,
    /// The `hookgate-run` of the last effect.
    pub(crate) run: u64,
}

/// A request to the proxy. Its index in the ledger is its key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Proxied {
    pub(crate) is_large: bool,
    pub(crate) standing: Standing,
    /// The time since `standing` changed.
    pub(crate) hours_old: u64,
}

/// The state of a proxied request. `Held` and `Uncertain` requests wait for an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    New,
    Held,
    Approved,
    Uncertain,
    Finished,
}

/// The expected state of the database. Restoring a backup rolls all of it back.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ledger {
    pub(crate) requests: Vec<Request>,
    /// For each event that was recorded, the index of its request.
    pub(crate) recorded: BTreeMap<usize, usize>,
    pub(crate) work: BTreeMap<(usize, &'static str), Work>,
    pub(crate) endpoints: BTreeMap<&'static str, Endpoint>,
    pub(crate) proxied: Vec<Proxied>,
    /// Legal holds: their keys by their numbers.
    pub(crate) holds: BTreeMap<u64, &'static str>,
    /// `all`, `tenant:NAME`, or names of handlers and sources.
    pub(crate) pauses: BTreeSet<&'static str>,
    /// The file whose sources and handlers are in force.
    pub(crate) in_force: File,
    /// The least number of days for which payloads are kept.
    pub(crate) days_kept: u64,
    /// A shorter retention that the gateway's own file asks for. It may come into force after three days.
    pub(crate) days_announced: Option<u64>,
    /// For each name of the shop, the number of the first event since the database has known it.
    pub(crate) first_events: BTreeMap<&'static str, usize>,
    /// The events that `app` may get late, if it has missed them: a running gateway's file has wanted them, or a file
    /// was taken back.
    pub(crate) missed: BTreeSet<usize>,
    /// Each time that data was aged: how many events there were, and the hours.
    pub(crate) ageings: Vec<(usize, u64)>,
}

impl Ledger {
    /// Notes that the gateway has put its file in force.
    pub(crate) fn adopt(&mut self, file: &File) {
        self.in_force = file.clone();
        self.days_kept = self.days_kept.max(file.days());
        self.days_announced = (file.days() < self.days_kept).then_some(file.days());
    }

    /// Notes that a request is stored, and that its new events are owed to their handlers.
    pub(crate) fn record(&mut self, index: usize, events: &[Event]) {
        self.requests[index].place = Place::Dropped;
        for event in self.requests[index].events.clone() {
            if *self.recorded.entry(event).or_insert(index) == index {
                self.requests[index].place = Place::Stored;
                for handler in events[event].handlers(&self.in_force) {
                    self.work.entry((event, handler)).or_default().is_owed = true;
                }
            }
        }
    }

    /// Notes that a request's content is rightly gone, so that nothing is owed for it any more.
    pub(crate) fn remove(&mut self, index: usize, place: Place) {
        self.requests[index].place = place;
        for ((event, _), work) in &mut self.work {
            work.is_owed &= self.recorded[event] != index;
        }
    }

    pub(crate) fn indexes(&self, place: Place) -> Vec<usize> {
        (0..self.requests.len())
            .filter(|index| self.requests[*index].place == place)
            .collect()
    }

    pub(crate) fn request_of(&self, event: usize) -> &Request {
        &self.requests[self.recorded[&event]]
    }

    pub(crate) fn requests_with(&self, event: usize) -> impl Iterator<Item = &Request> {
        self.requests
            .iter()
            .filter(move |request| request.events.contains(&event))
    }

    pub(crate) fn is_later(&self, event: usize, other: usize) -> bool {
        self.request_of(event).sent_at > self.request_of(other).sent_at
    }

    pub(crate) fn hours_since(&self, event: usize) -> u64 {
        self.ageings
            .iter()
            .filter(|(events, _)| event < *events)
            .map(|(_, hours)| hours)
            .sum()
    }

    pub(crate) fn has_key(&self, index: usize, events: &[Event], key: &str) -> bool {
        let has = |event: &Event| event.key == key || event.account == key || event.is_of(key);
        self.requests[index]
            .events
            .iter()
            .any(|event| has(&events[*event]))
    }

    pub(crate) fn is_held(&self, index: usize, events: &[Event]) -> bool {
        self.holds
            .values()
            .any(|key| self.has_key(index, events, key))
    }

    pub(crate) fn is_paused(&self, handler: &str, event: &Event) -> bool {
        ["all", handler, event.sent_to]
            .iter()
            .any(|scope| self.pauses.contains(scope))
            || self.pauses.iter().any(|scope| event.is_of(scope))
    }

    /// The work that is owed and not done. `mirror` need not get an event if a later one has the same key.
    pub(crate) fn open(&self, events: &[Event]) -> Vec<(usize, &'static str)> {
        let is_outdated = |event: usize| {
            let is_alike =
                |other: usize| events[other].lane("mirror") == events[event].lane("mirror");
            self.request_of(event).is_unplaced
                || self
                    .recorded
                    .keys()
                    .any(|other| is_alike(*other) && self.is_later(*other, event))
        };
        let open = self
            .work
            .iter()
            .filter(|(_, work)| work.is_owed && work.effects == 0)
            .map(|(name, _)| *name);
        open.filter(|(event, handler)| *handler != "mirror" || !is_outdated(*event))
            .collect()
    }
}

/// The id that `age.sql` makes of a delivery's id. The top 48 bits of a UUIDv7 are its time in milliseconds.
pub(crate) fn aged(id: Uuid, hours: u64) -> Uuid {
    Uuid::from_u128(id.as_u128() - (u128::from(hours * 3_600_000) << 80))
}
