//! Binds lists of rows, and the values that take several parameters of a statement.

use sqlx::postgres::PgArguments;
use sqlx::query::{Query, QueryAs, QueryScalar};
use sqlx::{Encode, Postgres, Type};
use uuid::Uuid;

use super::JobKey;
use super::scope::Scope;

/// Adds methods to sqlx's three types of query, which have no trait in common.
pub(crate) trait Bind<'q>: Sized {
    fn bind_one(self, value: impl 'q + Encode<'q, Postgres> + Type<Postgres>) -> Self;

    /// Binds one column of `rows` as an array, for `unnest`.
    fn bind_column<R, V>(self, rows: &'q [R], column: impl Fn(&'q R) -> V) -> Self
    where
        Vec<V>: 'q + Encode<'q, Postgres> + Type<Postgres>,
    {
        self.bind_one(rows.iter().map(column).collect::<Vec<_>>())
    }

    /// Binds four parameters: `delivery`, `event`, `subscription` and `run`.
    fn bind_job(self, job: JobKey) -> Self {
        self.bind_one(job.delivery).bind_one(job.event).bind_one(job.subscription).bind_one(job.run)
    }

    /// Like [`Bind::bind_job`], but each parameter is an array, for `unnest`.
    fn bind_jobs(self, jobs: &'q [JobKey]) -> Self {
        self.bind_column(jobs, |job| job.delivery)
            .bind_column(jobs, |job| job.event)
            .bind_column(jobs, |job| job.subscription)
            .bind_column(jobs, |job| job.run)
    }

    /// Binds the six parameters of [`super::scope::given`].
    fn bind_scope(self, scope: &'q Scope) -> Self {
        let Scope { source, event, ordering_key, ids, after, last } = scope;
        self.bind_one(source).bind_one(event).bind_one(ordering_key).bind_one(ids).bind_one(after).bind_one(last)
    }
}

impl<'q> Bind<'q> for Query<'q, Postgres, PgArguments> {
    fn bind_one(self, value: impl 'q + Encode<'q, Postgres> + Type<Postgres>) -> Self {
        self.bind(value)
    }
}

impl<'q, O> Bind<'q> for QueryAs<'q, Postgres, O, PgArguments> {
    fn bind_one(self, value: impl 'q + Encode<'q, Postgres> + Type<Postgres>) -> Self {
        self.bind(value)
    }
}

impl<'q, O> Bind<'q> for QueryScalar<'q, Postgres, O, PgArguments> {
    fn bind_one(self, value: impl 'q + Encode<'q, Postgres> + Type<Postgres>) -> Self {
        self.bind(value)
    }
}

/// Sorts the ids and removes duplicates, which occur because all events of one request share a delivery.
pub(super) fn sorted_unique(deliveries: &[Uuid]) -> Vec<Uuid> {
    let mut each = deliveries.to_vec();
    each.sort_unstable();
    each.dedup();
    each
}
