//! Tests event patterns that use the provider's own event names.

use hookgate::{Condition, on};

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::postgres::database;
use crate::support::recording_handler::recording_handler;
use crate::support::work::unfinished;

/// GitHub's header `X-GitHub-Event` says `pull_request`, and hookgate appends the body's action to build the event
/// type. The pattern `pull_request` must still match.
#[tokio::test]
async fn a_github_event_name_without_an_action_matches_all_its_actions() {
    let database = database().await;
    let pool = database.pool().await;
    let (by_event, mut first) = recording_handler(on("github", &["pull_request"]).name("by-event"));
    let (by_condition, mut second) = recording_handler(
        on("github", &["*"])
            .name("by-condition")
            .when(Condition::event("pull_request")),
    );
    let gateway = start(&database, "", vec![by_event, by_condition]).await;
    let to = gateway.ingest_addr().unwrap();
    let opened = Signed::github("1", "pull_request", r#"{"action":"opened"}"#)
        .send(to)
        .await;
    let other = Signed::github("2", "pull_request_review", r#"{"action":"submitted"}"#)
        .send(to)
        .await;
    assert_eq!(
        (opened.outcome(), other.outcome()),
        ("accepted", "filtered")
    );
    assert_eq!(
        (first.next().await, second.next().await),
        (opened.id().to_owned(), opened.id().to_owned())
    );
    eventually("all ran", 0, async || unfinished(&pool).await).await;
    assert_eq!((first.try_next(), second.try_next()), (None, None));
    gateway.shutdown().await;
}
