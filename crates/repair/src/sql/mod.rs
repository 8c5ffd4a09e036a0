//! The queries of repair. A transaction that changes a source's rows first locks its row of `repair_sources`.

pub(super) mod gaps;
pub(super) mod missing;
pub(super) mod passes;
pub(super) mod siblings;
pub(super) mod sources;
