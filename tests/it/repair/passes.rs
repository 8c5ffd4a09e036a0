//! Comparisons and recoveries, whatever the provider: outages, faults, several gateways and gaps.

mod beginnings;
mod endpoints;
mod faults;
mod history;
mod order;
mod outages;
mod schedule;

use super::scene::{FAST, RepairFixture, ago, count, handler, ids};
