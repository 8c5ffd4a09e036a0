//! Tests how hookgate authenticates to a destination.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::forward;
use crate::support::destination::Destination;
use crate::support::gateway::{Signed, start};
use crate::support::work::database_with_effects;

/// Forwards an event with the settings in `auth`, and returns the `Authorization` header that the destination receives.
async fn authorization(auth: &str) -> Option<String> {
    let (database, _pool) = database_with_effects().await;
    let mut destination = Destination::answering(&[]).await;
    let gateway = start(&database, &forward(&destination.url(), auth), vec![]).await;
    let mut event = Signed::stripe_event("evt_1", "a.b", "in_1");
    event.headers.push("authorization", "Bearer of the sender");
    event.send(gateway.ingest_addr().unwrap()).await;
    let arrived = destination.next().await;
    gateway.shutdown().await;
    arrived.header("authorization")
}

#[tokio::test]
async fn bearer_or_basic_auth_replaces_the_senders_authorization_header() {
    let bearer = authorization("auth = { bearer = { literal = 't0ken' } }").await;
    assert_eq!(bearer.as_deref(), Some("Bearer t0ken"));
    let basic = authorization(
        "auth = { basic = { user = 'gate', password = { literal = 'open:sesame' } } }",
    )
    .await;
    assert_eq!(
        basic,
        Some(format!(
            "Basic {}",
            BASE64_STANDARD.encode("gate:open:sesame")
        ))
    );
}
