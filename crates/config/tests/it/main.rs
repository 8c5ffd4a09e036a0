//! The integration tests of the configuration. They need no gateway and no database.

mod config;
