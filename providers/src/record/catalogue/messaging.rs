//! TODO

use crate::record::rule::Records;

pub(super) const RECORDS: &[(&str, Records)] = &[];
