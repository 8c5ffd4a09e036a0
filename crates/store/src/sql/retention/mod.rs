//! How long data is kept: daily partitions, expiry, erasure, and deliveries restored from the archive.

pub mod erase;
pub mod erasures;
pub mod expired;
pub mod pages;
pub mod partitions;
pub mod restored;
pub mod scope;
pub mod set_aside;
