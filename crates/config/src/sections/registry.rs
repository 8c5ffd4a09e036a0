//! `[registry]`: which configuration wins when processes of different releases share a database.

use serde::{Deserialize, Serialize};

use crate::declare::{options, settings};

settings! {
    /// When processes of different releases share a database, the sources and handlers of the highest release apply,
    /// and so does its retention.
    struct RegistrySettings extends Registry {}
}

options! {
    /// The options of `[registry]`.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields, expecting = "a table of settings")]
    pub struct Registry {
        /// The release of this configuration. Raise it with a deploy, so that an old process that restarts meanwhile
        /// changes nothing. A lower release comes back into force once no process runs the higher one.
        #[option(default = 0, reload)]
        pub release: i64,
    }
}
