//! `[outbound]`: the addresses that forwards may connect to.

use serde::{Deserialize, Serialize};

use crate::declare::{options, settings};
use hookgate_base::outbound::Network;

settings! {
    /// Where forwards may connect to. An address written in `to` may be private. A name may resolve to a private
    /// address if it has no dot, or ends in .localhost, .local, .internal, .test, .svc or .home.arpa. Any other name
    /// must resolve to a public address, or to a network in `allow`.
    struct OutboundSettings extends Outbound {}
}

options! {
    /// The options of `[outbound]`.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields, expecting = "a table of settings")]
    pub struct Outbound {
        /// Further networks that forwards may connect to, such as `["10.0.0.0/8"]`. Special addresses, such as cloud
        /// metadata endpoints, must always be listed.
        #[option(default = [], reload)]
        pub allow: Vec<Network>,
    }
}
