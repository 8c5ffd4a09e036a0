//! Comparisons and recoveries, whatever the provider: outages, faults, several gateways and gaps.

mod endpoints;
mod faults;
mod history;
mod order;
mod outages;
mod schedule;
mod start_times;

use super::fixture::{FAST, RepairFixture, ago, count, handler, ids};
