//! Tests job execution: retries, dead jobs, ordering, claims, shutdown and lost commits.

mod claims;
mod crowded;
mod cut_off;
mod forwards;
mod forwards_resigned;
mod hand_over;
mod lanes;
mod log_lines;
mod lost_commits;
mod orphaned_claims;
mod payloads;
pub(crate) mod plans;
mod races;
mod refusals;
mod rescue;
mod retries;
mod round_trips;
mod schedules;
mod shutdown;
mod silence;
mod snapshots;
mod stall;
