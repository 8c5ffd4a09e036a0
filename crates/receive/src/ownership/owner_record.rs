//! Defines the record that names the database to which an intake log or archive belongs, and decides whether another
//! database may take over. This module does no I/O.
//!
//! A database after a failover looks just like a copy made for a drill. The only difference is whether the original's
//! gateways are still running and renewing the record. The rule needs no conditional writes, which some stores lack.

use std::time::Duration;

use hookgate_store::sql::system::restore_counters::ServerRun;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

const MAX_ADDRESSES: usize = 32;

/// Format 1. A reader ignores members that it does not know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OwnerRecord {
    /// Grows whenever the store passes to another place, so that a late write of the former owner is known as one.
    pub(super) term: u64,
    pub(super) database: Database,
    /// A process of that database, and its restore counter there.
    pub(super) process: Uuid,
    #[serde(rename = "mark")]
    pub(super) restore_counter: i64,
    /// Differs in every write, so that a reader sees that the owner's gateways run, also while their database is unavailable.
    pub(super) beat: Uuid,
    /// Whether its writer has stopped. Any other gateway of the owner takes that back within a round.
    pub(super) has_left: bool,
}

/// The identity of a database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Database {
    pub(super) place: ServerRun,
    pub(super) cluster: Option<String>,
    pub(super) timeline: Option<u32>,
    /// Each `HOST:PORT/NAME` at which a gateway looks for it.
    pub(super) addresses: Vec<String>,
}

impl Database {
    fn is_same_cluster(&self, other: &Self) -> bool {
        self.cluster.is_some() && self.cluster == other.cluster
    }

    pub(super) fn is_at(&self, addresses: &[String]) -> bool {
        self.addresses
            .iter()
            .any(|address| addresses.contains(address))
    }

    /// Adds where another gateway has found the database, as through a pooler. Returns whether any address was new.
    pub(super) fn add_addresses(&mut self, addresses: &[String]) -> bool {
        let before = self.addresses.len();
        for address in addresses {
            if !self.addresses.contains(address) && self.addresses.len() < MAX_ADDRESSES {
                self.addresses.push(address.clone());
            }
        }
        self.addresses.len() > before
    }

    pub(super) fn was_promoted_from(&self, other: &Self) -> bool {
        self.is_same_cluster(other)
            && self
                .timeline
                .zip(other.timeline)
                .is_some_and(|(now, then)| now > then)
    }

    /// Whether this is `other`, or has replaced it after a restart or a failover.
    pub(super) fn continues(&self, other: &Self) -> bool {
        self.place == other.place || self.is_same_cluster(other) && self.is_at(&other.addresses)
    }
}

/// What a process has found out, apart from the record.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Evidence<'a> {
    /// The record under which this process last owned the store.
    pub(super) held: Option<&'a OwnerRecord>,
    /// Whether this database is behind the record's restore counter.
    pub(super) is_behind: bool,
    /// How much longer the record must stay as it is, before its gateways count as gone.
    pub(super) silence_left: Duration,
    /// Whether the record's database was seen to take writes that this one does not get.
    pub(super) owner_is_alive: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// The record names this database.
    Keep,
    /// This database has taken the place of the one that the record names.
    TakeOver,
    /// It may have. That depends on whether gateways go on renewing the record.
    Wait,
    /// It may be a copy, and only an operator can decide.
    AskOperator,
}

pub(super) fn decide(record: &OwnerRecord, here: &Database, evidence: Evidence<'_>) -> Decision {
    let owner = &record.database;
    let Evidence {
        held,
        is_behind,
        silence_left,
        owner_is_alive,
    } = evidence;
    if owner.place == here.place {
        return Decision::Keep;
    }

    // The process has followed its database through a restart, a failover or a restore.
    if held.is_some_and(|held| record.term < held.term || held.database.place == owner.place) {
        return Decision::TakeOver;
    }

    if owner_is_alive {
        return Decision::AskOperator;
    }
    let lacks_nothing = here.is_same_cluster(owner) && !is_behind;
    let is_at_address = here.is_at(&owner.addresses);

    // A copy in another network has the same address, and a standby may be promoted for a drill.
    let may_be_successor = is_at_address || lacks_nothing && here.was_promoted_from(owner);
    if !may_be_successor {
        return Decision::AskOperator;
    }

    let is_clean_restart = is_at_address && lacks_nothing && record.has_left;
    if is_clean_restart || silence_left.is_zero() {
        Decision::TakeOver
    } else {
        Decision::Wait
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::*;
    use super::*;

    fn database(started: i64, cluster: &str, address: &str) -> Database {
        let place = ServerRun {
            started,
            database: "hookgate".into(),
        };
        Database {
            place,
            cluster: Some(cluster.into()),
            timeline: Some(1),
            addresses: vec![address.into()],
        }
    }

    fn new_record(term: u64, database: Database) -> OwnerRecord {
        OwnerRecord {
            term,
            database,
            process: Uuid::nil(),
            restore_counter: 1,
            beat: Uuid::nil(),
            has_left: false,
        }
    }

    #[test]
    fn new_process_takes_over_a_store_only_for_the_owner_database_or_its_successor() {
        let owners = new_record(3, database(1, "one", "db"));
        for (what, here, is_behind, while_renewed, once_silent) in [
            (
                "the same, through a pooler",
                database(1, "one", "pooler"),
                false,
                Keep,
                Keep,
            ),
            (
                "a restart, or a snapshot in another network",
                database(2, "one", "db"),
                false,
                Wait,
                TakeOver,
            ),
            (
                "a promoted standby",
                Database {
                    timeline: Some(2),
                    ..database(2, "one", "standby")
                },
                false,
                Wait,
                TakeOver,
            ),
            (
                "a snapshot of the disk elsewhere",
                database(2, "one", "scratch"),
                false,
                AskOperator,
                AskOperator,
            ),
            (
                "a base backup in place, or in another network",
                database(2, "one", "db"),
                true,
                Wait,
                TakeOver,
            ),
            (
                "a dump in place, or in another network",
                database(2, "two", "db"),
                true,
                Wait,
                TakeOver,
            ),
            (
                "a base backup elsewhere",
                database(2, "one", "scratch"),
                true,
                AskOperator,
                AskOperator,
            ),
            (
                "a dump elsewhere, however fresh",
                database(2, "two", "scratch"),
                false,
                AskOperator,
                AskOperator,
            ),
        ] {
            let verdict = |seconds, owner_is_alive| {
                let silence_left = Duration::from_secs(seconds);
                decide(
                    &owners,
                    &here,
                    Evidence {
                        held: None,
                        is_behind,
                        silence_left,
                        owner_is_alive,
                    },
                )
            };
            assert_eq!(
                (verdict(5, false), verdict(0, false)),
                (while_renewed, once_silent),
                "{what}"
            );
            assert_eq!(
                verdict(0, true),
                if once_silent == Keep {
                    Keep
                } else {
                    AskOperator
                },
                "{what}, beside the owner"
            );
        }
    }

    #[test]
    fn a_running_owner_follows_its_database_but_yields_to_a_later_term() {
        let (former, elsewhere) = (database(1, "one", "db"), database(2, "two", "scratch"));
        let held = new_record(3, former.clone());
        let evidence = Evidence {
            held: Some(&held),
            is_behind: true,
            ..Evidence::default()
        };
        assert_eq!(decide(&held, &elsewhere, evidence), TakeOver);
        assert_eq!(
            decide(&new_record(2, elsewhere.clone()), &former, evidence),
            TakeOver,
            "a late write"
        );
        assert_eq!(
            decide(&new_record(3, elsewhere.clone()), &former, evidence),
            AskOperator,
            "two took a new store at once"
        );
        assert_eq!(
            decide(&new_record(4, elsewhere), &former, evidence),
            AskOperator,
            "a person gave it to another"
        );
    }

    #[test]
    fn after_a_clean_stop_only_the_same_cluster_takes_over_without_waiting() {
        let left = OwnerRecord {
            has_left: true,
            ..new_record(1, database(1, "one", "db"))
        };
        let evidence = Evidence {
            silence_left: Duration::MAX,
            ..Evidence::default()
        };
        assert_eq!(
            ["one", "two"].map(|cluster| decide(&left, &database(2, cluster, "db"), evidence)),
            [TakeOver, Wait]
        );
    }

    #[test]
    fn unreadable_cluster_ids_are_not_treated_as_equal() {
        let unread = |started| Database {
            cluster: None,
            ..database(started, "", "db")
        };
        let evidence = Evidence {
            silence_left: Duration::MAX,
            ..Evidence::default()
        };
        assert_eq!(
            decide(
                &OwnerRecord {
                    has_left: true,
                    ..new_record(1, unread(1))
                },
                &unread(2),
                evidence
            ),
            Wait
        );
    }
}
