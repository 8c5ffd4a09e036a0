//! Finds deliveries and refused requests by one text. The command uses their routes.

mod cli;

use super::{Command, Feature};

pub(super) const FEATURE: Feature = Feature {
    routes: std::convert::identity,
    commands: &[Command::of::<cli::Args>()],
};
