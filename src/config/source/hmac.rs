//! Documents `[source.NAME.hmac]`. `hookgate_providers::CustomHmac` reads the table, and a test compares their keys.

use hookgate_providers::OneOrMore;

use crate::config::declare::{Declared, Group, declare};

pub(super) const HMAC_EXAMPLE: &str = "[source.inhouse]\nprovider = \"hmac\"\nsecrets = [{ env = \"INHOUSE_SECRET\" }]";

pub(super) fn hmac_options() -> Vec<Declared> {
    Hmac::declared()
}

declare! {
    #[allow(dead_code, reason = "only the declarations are used")]
    struct Hmac {
        /// `"sha1"`, `"sha256"`, `"sha384"` or `"sha512"`.
        #[option(default = "sha256")]
        algorithm: String,
        /// The encoding of the signature: `"hex"`, `"base64"` or `"base64url"`.
        #[option(default = "hex")]
        encoding: String,
        /// The header with the signature.
        #[option(example = "x-inhouse-signature")]
        header: String,
        /// The key of the signature, if the header holds pairs such as `t=…,v1=…`.
        #[option(example = "v1")]
        pair: Option<String>,
        /// The text before the signature, such as `sha256=`.
        #[option(default = "")]
        prefix: String,
        /// The signed parts, in order: `body`, `timestamp`, `id`, `method`, `url`, `header:NAME`, `literal:TEXT`, or
        /// punctuation as it is.
        #[option(default = ["body"], example = ["timestamp", ".", "body"])]
        signs: Vec<String>,
        /// Where the time of sending is: `header:NAME`, or `pair:KEY` in the signature header.
        #[option(example = "pair:t")]
        timestamp: Option<String>,
        /// `"seconds"`, `"milliseconds"` or `"rfc3339"`.
        #[option(default = "seconds")]
        timestamp_unit: String,
        /// How old, or how far ahead, the timestamp may be. The source's `tolerance` overrides this option.
        #[option(default = 300)]
        tolerance_seconds: u32,
        /// Where the sender's event id is, by which duplicates are recognised.
        #[option(example = "header:x-inhouse-event-id")]
        delivery_id: Option<OneOrMore>,
        /// Where the event type is.
        #[option(example = "json:/type")]
        event_type: Option<OneOrMore>,
        /// Where the ordering key is.
        #[option(example = "json:/order/id")]
        ordering_key: Option<OneOrMore>,
        /// Where the version of the event's object is.
        #[option(example = "json:/order/revision")]
        version: Option<OneOrMore>,
    }
}
