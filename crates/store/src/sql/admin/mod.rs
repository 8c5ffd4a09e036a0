//! Operators' commands on jobs and lanes, the audit log, and the problems that `status` reports.

pub mod audit;
pub mod cancel;
pub mod incidents;
pub mod lane_actions;
pub mod notices;
pub mod redrive;
pub mod replays;
pub mod request_keys;
