//! `respond`: the sender gets the handler's answer if it is stored in time, and the usual answer otherwise.

mod deadlines;
mod duplicates;
mod forwards;
mod other_process;
mod providers;

use hookgate::{Named, on};

use crate::support::gateway::{GatewayResponse, STRIPE_SECRET, Signed};

/// The answer if no handler gives one in time.
const FALLBACK: (u16, &str) = (200, "later");

/// Returns TOML for the source `asks`, which uses Stripe signatures and waits up to `within` for a handler's response.
fn source(within: &str) -> String {
    let (status, body) = FALLBACK;
    format!(
        "[source.asks]\nprovider = 'stripe'\nsecrets = [{{ literal = '{STRIPE_SECRET}' }}]\n\
         respond_within = '{within}'\nreply = {{ status = {status}, body = '{body}' }}\n"
    )
}

/// A response deadline that no test reaches. If a sender gets the fallback response, the cause is therefore not a
/// timeout.
const LONG: &str = "19s";

/// A handler that answers the requests to `asks`.
fn responder(name: &str) -> Named {
    on("asks", &["*"]).name(name).respond()
}

fn request(id: &str) -> Signed {
    Signed::stripe_event(id, "a.b", "in_1").to("asks")
}

fn status_and_body(answer: &GatewayResponse) -> (u16, &str) {
    (answer.status, &answer.text)
}
