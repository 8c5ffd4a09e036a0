//! Keeps the connection of a query for a transaction that follows at once. In between, the pool would check the
//! connection with two round trips, and a busy worker's next claim would wait for those.

use std::future::poll_fn;
use std::pin::pin;

use sqlx::pool::PoolConnection;
use sqlx::{PgPool, Postgres, Transaction};

use super::connections::{Single, begin, begin_acquired};

/// A connection that its holder has just used, or none.
#[derive(Debug, Default)]
pub(crate) struct AtHand(Option<PoolConnection<Postgres>>);

impl AtHand {
    /// Keeps the connection, unless it leads to a pooler, where it is in a transaction.
    pub(crate) fn keep(&mut self, used: Single<'static>) {
        if let Single::Own(conn) = used {
            self.0 = Some(conn);
        }
    }

    /// Runs `work`. If that has to wait, the connection returns to its pool, because `work` may be waiting for it.
    pub(crate) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| {
            let polled = work.as_mut().poll(context);
            if polled.is_pending() {
                self.0 = None;
            }
            polled
        })
        .await
    }

    /// Begins a transaction on the kept connection, or else on another one of its pool.
    pub(crate) async fn begin(self, pool: &PgPool) -> sqlx::Result<Transaction<'static, Postgres>> {
        match self.0 {
            Some(conn) => begin_acquired(pool, conn).await,
            None => begin(pool).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use sqlx::postgres::PgPoolOptions;

    use super::*;
    use crate::database::single;
    use crate::deliver::model::postgres::database;

    #[tokio::test]
    async fn the_connection_is_kept_only_while_nothing_waits() {
        let database = database().await;
        let pool = PgPoolOptions::new().max_connections(1).connect_lazy_with(database.options());
        let mut at_hand = AtHand::default();
        at_hand.keep(single(&pool).await.unwrap());
        at_hand.during(async {}).await;
        assert!(at_hand.0.is_some());
        let only = at_hand.during(single(&pool)).await.unwrap();
        at_hand.keep(only);
        at_hand.begin(&pool).await.unwrap().commit().await.unwrap();
    }
}
