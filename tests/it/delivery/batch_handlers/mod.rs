//! Tests handlers that take many events at once. Most batches wait for a minute here, so only being full starts one.

mod faults;
mod fixture;
mod forwards;
mod one_key;
mod rust_handlers;
mod with_options;

use sqlx::PgPool;

use crate::support::eventually::eventually;
use crate::support::gateway::Signed;

/// An event of Stripe. Its name begins with its ordering key, as in `a1`.
fn event(name: &str) -> Signed {
    Signed::stripe_event(name, "invoice.paid", &name[..1])
}

/// Waits until the attempts are these, sorted by event, as in `a1:failed a1:ok b1:ok`.
async fn has_history(pool: &PgPool, expected: &str) {
    let query =
        "select coalesce(string_agg(d.provider_id || ':' || a.outcome, ' ' order by d.provider_id, a.ended_at), '')
                   from hookgate.attempts a join hookgate.deliveries d on d.id = a.delivery";
    eventually("the attempts", expected.to_owned(), async || {
        sqlx::query_scalar::<_, String>(query)
            .fetch_one(pool)
            .await
            .unwrap()
    })
    .await;
}
