//! Tries many settings on one gateway, for the tests of what a server refuses.

use super::Server;
use super::fixture::DestinationFixture;
use crate::support::eventually::eventually;
use crate::support::postgres::database;
use crate::support::work::attempts;

/// An attempt that has delivered.
pub(super) const DELIVERS: (Option<i32>, &str) = (Some(200), "");

/// Sends one event through a forward for each case. A case has the forward's settings, the status that its attempt must
/// have, and words of the error.
pub(super) async fn try_each<S: Server>(
    server: S,
    cases: &[(String, (Option<i32>, &str))],
) -> DestinationFixture<S> {
    let forward = |(n, (settings, _)): (usize, &(String, _))| {
        format!(
            "[[forward]]\nname = 'case-{n}'\nfrom = '*'\nretry = ['1h']\nconnect_timeout = '15s'\n{settings}\n"
        )
    };
    let fixture = DestinationFixture::with_forwards(
        server,
        database().await,
        &cases.iter().enumerate().map(forward).collect::<String>(),
    )
    .await;
    fixture.send("evt_1").await;
    eventually("an attempt of each", cases.len(), async || {
        attempts(&fixture.pool).await.len()
    })
    .await;
    let mut left = results(&fixture).await;
    for (settings, (status, words)) in cases {
        let found = left
            .iter()
            .position(|result| result.0 == *status && result.1.contains(words));
        let (_, error) = left
            .remove(found.unwrap_or_else(|| panic!("{settings}\nwants `{words}`, of {left:#?}")));
        assert!(!error.contains("s3cret"), "{error}");
    }
    fixture
}

/// The status and error of every attempt, oldest first.
pub(super) async fn results<S>(fixture: &DestinationFixture<S>) -> Vec<(Option<i32>, String)> {
    let all = "select status::int, coalesce(error, '') from hookgate.attempts order by ended_at";
    sqlx::query_as(all).fetch_all(&fixture.pool).await.unwrap()
}
