//! Tests destinations. `conformance.rs` has what every kind must do. A kind joins it with a file that implements
//! [`Server`] and calls `conformance!`, and may add tests of its own there.

mod conformance;
mod http;
mod line;
mod nats;

use std::collections::BTreeMap;
use std::time::Duration;

/// The password or token with which forwards log in. No error may show it.
const SECRET: &str = "s3cret-of-ours";

/// What is wrong with a destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// Nothing can be sent to it.
    Unreachable,
    /// It answers that it can't take events now.
    Refusing,
    /// It takes the first event, but its confirmation never arrives.
    LosesAnswer,
}

/// A message that a destination has taken.
#[derive(Debug)]
struct Received {
    /// The headers by their names in lower case.
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

/// A real destination of one kind, which ends with the test.
trait Server: Sized {
    /// How the error of an attempt begins if the destination is unreachable.
    const UNREACHABLE: &str;
    /// Whether the destination drops a message whose key it knows.
    const DEDUPLICATES: bool;
    /// The documented default of `key_ttl`.
    const KEY_TTL: Duration;

    /// Returns `None` if this kind can't have the fault or, after a call of `skipped`, if its server is not installed.
    async fn with(fault: Fault) -> Option<Self>;

    /// Ends the fault.
    async fn recover(&mut self);

    /// The lines of a `[[forward]]` that lead here: `to`, and what else the kind needs.
    fn settings(&self) -> String;

    /// All that the destination has taken, in order.
    async fn received(&self) -> Vec<Received>;
}
