//! Contains all of hookgate's SQL. Each file covers one table, or one statement that spans several tables.
//!
//! Functions take `&mut PgConnection`, not a pool (except [`session::notify`]). The caller begins and commits the
//! transaction. Statements are written with `sql!` (see [`statement`]), and are not checked at compile time
//! (docs/DESIGN.md says why). So every new function needs a test that runs it on Postgres.
//!
//! To avoid deadlocks, every transaction locks rows in this order: `dead` → `lanes` (sorted by key) → `jobs`. For the
//! same reason, receipts are sorted before they are inserted.

pub(crate) mod answers;
pub(crate) mod approval_alerts;
pub(crate) mod archived;
pub(crate) mod attempts;
pub(crate) mod audit;
pub(crate) mod batch_events;
pub(crate) mod breakers;
pub(crate) mod buckets;
pub(crate) mod calls;
pub(crate) mod cancel;
pub(crate) mod clock_corrections;
pub(crate) mod commands;
pub(crate) mod compensations;
pub(crate) mod configuration;
pub(crate) mod copies;
pub(crate) mod data_keys;
pub(crate) mod dead;
pub(crate) mod decisions;
pub(crate) mod deliveries;
pub(crate) mod derived_keys;
pub(crate) mod due;
pub(crate) mod durable_steps;
pub(crate) mod endpoints;
pub(crate) mod erase;
pub(crate) mod erasures;
pub(crate) mod expired;
pub(crate) mod failing_steps;
pub(crate) mod gaps;
pub(crate) mod handler_tx;
pub(crate) mod handover;
pub(crate) mod holds;
pub(crate) mod incidents;
pub(crate) mod intake;
pub(crate) mod job_updates;
pub(crate) mod jobs;
pub(crate) mod lane_actions;
pub(crate) mod lanes;
pub(crate) mod logouts;
pub(crate) mod marks;
pub(crate) mod misdirected;
pub(crate) mod missed;
pub(crate) mod missing;
pub(crate) mod newest;
pub(crate) mod once;
pub(crate) mod open_calls;
pub(crate) mod ordering_keys;
pub(crate) mod outbox;
pub(crate) mod pages;
pub(crate) mod pairing;
pub(crate) mod partitions;
pub(crate) mod pauses;
pub(crate) mod pick;
pub(crate) mod place;
pub(crate) mod processes;
pub(crate) mod proxy_holds;
pub(crate) mod proxy_keys;
pub(crate) mod pulled;
pub(crate) mod readings;
pub(crate) mod receipts;
pub(crate) mod record;
pub(crate) mod refusals;
pub(crate) mod registry;
pub(crate) mod removed_sources;
pub(crate) mod renames;
pub(crate) mod repeats;
pub(crate) mod replays;
pub(crate) mod replication;
pub(crate) mod request_keys;
pub(crate) mod restored;
pub(crate) mod schema;
pub(crate) mod scope;
pub(crate) mod scripts;
pub(crate) mod search;
pub(crate) mod secret_uses;
pub(crate) mod session;
pub(crate) mod set_aside;
pub(crate) mod signs;
pub(crate) mod sources;
pub(crate) mod statement;
pub(crate) mod streaks;
pub(crate) mod stretches;
pub(crate) mod tenant_tokens;
pub(crate) mod treatments;
pub(crate) mod unserved;
pub(crate) mod waiting;
pub(crate) mod workers;

use sqlx::FromRow;
use uuid::Uuid;

/// Proves who holds a claim on a lane or job. It consists of the worker process's id and a number that the process
/// never reuses. All claims that one transaction makes get the same token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Token {
    pub(crate) worker: Uuid,
    pub(crate) n: i64,
}

/// The primary key of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, FromRow)]
pub(crate) struct JobKey {
    pub(crate) delivery: Uuid,
    pub(crate) event: i32,
    pub(crate) subscription: i32,
    pub(crate) run: i32,
}

/// Identifies a lane: the first 16 bytes of a SHA-256.
pub(crate) type LaneKey = [u8; 16];

/// The lane or job that a worker has claimed. A result is stored only if the worker's token matches the claimed row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ClaimTarget {
    /// A whole lane: its jobs run one after another.
    Lane(LaneKey),
    /// A single job that does not belong to a lane.
    Job(JobKey),
}

/// Truncates text to `limit` bytes, then replaces each U+0000, which Postgres can't store, with U+2400.
///
/// Use this only for text that is displayed. Keys and fingerprints must be hashed from the original bytes.
pub(crate) fn storable(text: &str, limit: usize) -> String {
    text[..text.floor_char_boundary(limit)].replace('\0', "\u{2400}")
}

#[cfg(test)]
mod tests {
    use super::storable;

    #[test]
    fn text_is_cut_at_a_character_and_nul_becomes_visible() {
        assert_eq!(storable("a\0b", 10), "a\u{2400}b");
        assert_eq!(storable("aé", 2), "a");
        assert_eq!(storable("", 0), "");
    }
}
