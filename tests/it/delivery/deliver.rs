//! Tests job execution: retries, dead jobs, ordering, claims, shutdown and lost commits.

mod claims;
mod crash_recovery;
mod eager_claims;
mod forwards;
mod forwards_resigned;
mod interrupted_runs;
mod lanes;
mod log_lines;
mod long_transactions;
mod lost_commits;
mod orphaned_claims;
mod payloads;
mod pool_exhaustion;
pub(crate) mod query_plans;
mod races;
mod rejected_results;
mod retries;
mod round_trips;
mod schedules;
mod shutdown;
mod stall;
mod unresponsive_database;
