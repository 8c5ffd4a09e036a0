//! Lets one gateway at a time archive and drop days.

use std::time::Duration;

use hookgate_store::database::{begin_with, query};
use hookgate_store::lease::{Lease, LeaseRow};
use sqlx::{PgPool, Postgres, Transaction};
use uuid::Uuid;

use hookgate_archive::catalog;

/// Takes the lease if it is free. `has_archive` says that this process has `[archive]` in its file. A process without it
/// leaves the lease to those that have one, while there are any.
pub(super) async fn take(
    pool: &PgPool,
    time: Duration,
    has_archive: bool,
) -> sqlx::Result<Option<Lease>> {
    // Only a process with an archive updates `equipped_at`, so a recent value shows that such a process is running.
    let stamp = has_archive.then_some("equipped_at");
    let row = LeaseRow {
        table: "hookgate.archive_writer",
        key: Vec::new(),
        holder: "token",
        stamp,
    };

    let lease = Lease::new(row, Uuid::now_v7(), time);
    let none_is_equipped =
        "equipped_at is null or equipped_at < clock_timestamp() - interval '5 minutes'";
    query(pool, async |conn| catalog::deployment(conn).await).await?;
    Ok(lease
        .take(
            pool,
            if has_archive {
                "true"
            } else {
                none_is_equipped
            },
        )
        .await?
        .then_some(lease))
}

/// Begins a transaction, and fails if the lease was lost. JIT is disabled, because compiling these statements would
/// take longer than running them.
pub(super) async fn begin(
    pool: &PgPool,
    lease: &Lease,
) -> sqlx::Result<Transaction<'static, Postgres>> {
    let mut tx = begin_with(pool, "set local jit = off").await?;
    lease.check(&mut tx).await?;
    Ok(tx)
}
