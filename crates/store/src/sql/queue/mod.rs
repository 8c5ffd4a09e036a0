//! The job queue: jobs, lanes, attempts and workers, and what keeps a job from running.

pub mod attempts;
pub mod blocked_lanes;
pub mod breakers;
pub mod dead;
pub mod due;
pub mod handler_tests;
pub mod history;
pub mod holds;
pub mod jobs;
pub mod lane_batches;
pub mod lanes;
pub mod last_values;
pub mod late_jobs;
pub mod outages;
pub mod pause_ends;
pub mod pauses;
pub mod pulled;
pub mod resumes;
pub mod scan_cache;
pub mod streaks;
pub mod unserved;
pub mod waiting;
pub mod workers;
