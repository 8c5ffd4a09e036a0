//! Lists the events whose handlers fail.

mod cli;

use super::{Command, Feature};

pub(super) const FEATURE: Feature = Feature {
    routes: std::convert::identity,
    commands: &[Command::of::<cli::Args>()],
};
