//! `batch` of a `[[forward]]`: how many events one request takes, and in which form.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Invalid;
use crate::declare::{Size, settings, values};
use crate::validators::{at_least_one, refuse_if};

settings! {
    /// Many events in one request.
    struct BatchSettings {
        /// The maximum number of events in a request, up to 1000.
        #[option(default = 100, check = batch_events)]
        events: usize,
        /// The maximum size of a request body. A larger event is sent on its own.
        #[option(default = "1MB", check = at_least_one)]
        bytes: Size,
        /// How long to wait for a batch to fill, up to 1m.
        #[option(default = "100ms", check = batch_wait)]
        wait: Duration,
        /// `"json"` sends an array, and `"ndjson"` sends one line per event.
        #[option(default = "json")]
        format: BatchFormat,
        /// Whether each event is wrapped in an object with its idempotency key, source, type, headers and body.
        /// Otherwise only the body is sent, and it must be JSON.
        #[option(default = true)]
        envelope: bool,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BatchFormat {
    Json,
    Ndjson,
}

values!(BatchFormat => "word");

pub fn batch_events(events: &usize) -> Result<(), Invalid> {
    at_least_one(events)?;
    refuse_if(
        *events > 1000,
        "is above 1000, and the results of a batch are stored together: lower it",
    )
    .map_err(Invalid::from)
}

pub fn batch_wait(wait: &Duration) -> Result<(), Invalid> {
    let why = "is longer than 1m, and no other gateway can take the events that wait: shorten it";
    refuse_if(*wait > Duration::from_secs(60), why).map_err(Invalid::from)
}
