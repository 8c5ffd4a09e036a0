//! Binds the values that take several parameters of a statement.

use sqlx::postgres::PgArguments;
use sqlx::query::{Query, QueryAs, QueryScalar};
use sqlx::{Encode, Postgres, Type};

use super::JobKey;
use super::scope::Scope;

/// Adds methods to sqlx's three types of query, which have no trait in common.
pub(crate) trait Bind<'q>: Sized {
    fn bind_one(self, value: impl 'q + Encode<'q, Postgres> + Type<Postgres>) -> Self;

    /// Binds four parameters: `delivery`, `event`, `subscription` and `run`.
    fn bind_job(self, job: JobKey) -> Self {
        self.bind_one(job.delivery).bind_one(job.event).bind_one(job.subscription).bind_one(job.run)
    }

    /// Like [`Bind::bind_job`], but each parameter is an array, for `unnest`.
    fn bind_jobs(self, jobs: &[JobKey]) -> Self {
        self.bind_one(jobs.iter().map(|job| job.delivery).collect::<Vec<_>>())
            .bind_one(jobs.iter().map(|job| job.event).collect::<Vec<_>>())
            .bind_one(jobs.iter().map(|job| job.subscription).collect::<Vec<_>>())
            .bind_one(jobs.iter().map(|job| job.run).collect::<Vec<_>>())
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
