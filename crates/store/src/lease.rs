//! Lets one process at a time do a piece of background work. A row holds the lease, because the work outlasts any
//! transaction, and a pooler lends no session.
//!
//! The time only decides when another process may take over. Safety comes from the fence: each transaction of the work
//! checks that the row still names its holder, so a holder that was frozen changes nothing when it wakes.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use hookgate_base::locked;
use sqlx::{AssertSqlSafe, PgConnection, PgPool};
use uuid::Uuid;

use crate::database::{query, with_timeout};
use crate::sql::{Statement, sql};

/// The row in which a lease is stored. It has the column `leased_until`.
#[derive(Debug)]
pub struct LeaseRow {
    pub table: &'static str,
    /// The columns that select the row, with their values.
    pub key: Vec<(&'static str, i64)>,
    /// The column that names the holder.
    pub holder: &'static str,
    /// A column that gets the time whenever the lease is taken or renewed.
    pub stamp: Option<&'static str>,
}

/// One holder's right to the work of a row.
#[derive(Debug)]
pub struct Lease {
    row: LeaseRow,
    pub holder: Uuid,
    time: Duration,
    stepped: Mutex<Instant>,
}

impl Lease {
    /// The holder gets it by [`Self::take`], or by a statement of its own.
    pub fn new(row: LeaseRow, holder: Uuid, time: Duration) -> Self {
        Self {
            row,
            holder,
            time,
            stepped: Mutex::new(Instant::now()),
        }
    }

    /// Takes the lease if the row meets an SQL condition. Returns `false` if it does not, or another holder has the lease.
    pub async fn take(&self, pool: &PgPool, condition: &'static str) -> sqlx::Result<bool> {
        let holder = self.row.holder;
        let free = format!(
            "{holder} is null or {holder} = $1 or (leased_until > clock_timestamp()) is not true"
        );
        self.extend(pool, &format!("({free}) and ({condition})"))
            .await
    }

    /// Renews the lease, and returns when the work must end: another holder has taken over, the work has made no
    /// [`Self::step`] for the time `stuck`, or `goes_on` says so. That gets the error of a renewal, and whether the lease has
    /// run out.
    pub async fn keep(
        &self,
        pool: &PgPool,
        stuck: Duration,
        goes_on: fn(&sqlx::Error, bool) -> bool,
    ) {
        let held = self.held();
        let mut renewed = Instant::now();
        while locked(&self.stepped).elapsed() < stuck {
            tokio::time::sleep(self.time / 4).await;
            match with_timeout(self.time, self.extend(pool, &held)).await {
                Ok(true) => renewed = Instant::now(),
                Err(error) if goes_on(&error, renewed.elapsed() >= self.time) => {}
                Ok(false) | Err(_) => return,
            }
        }
    }

    /// Notes that the work is getting on.
    pub fn step(&self) {
        *locked(&self.stepped) = Instant::now();
    }

    /// The fence: a statement that reads these columns of the row, and finds none if the lease is lost. Otherwise nobody can
    /// take the lease until the transaction ends. `lock` is `share`, or `no key update` if the transaction changes the row.
    pub fn fence(&self, columns: &'static str, lock: &'static str) -> Statement {
        self.step();
        self.statement(
            &format!("select {columns} from {}", self.row.table),
            &format!("{} for {lock}", self.held()),
        )
    }

    /// Fails if the lease is lost (see [`Self::fence`]).
    pub async fn check(&self, tx: &mut PgConnection) -> sqlx::Result<()> {
        self.fence("", "share").row(tx).await.map(drop)
    }

    /// Frees the lease. Returns `false` if it was lost.
    pub async fn release(&self, conn: &mut PgConnection) -> sqlx::Result<bool> {
        let LeaseRow { table, holder, .. } = self.row;
        let free = format!("update {table} set {holder} = null, leased_until = null");
        Ok(self.statement(&free, &self.held()).affected(conn).await? == 1)
    }

    async fn extend(&self, pool: &PgPool, condition: &str) -> sqlx::Result<bool> {
        let LeaseRow {
            table,
            holder,
            stamp,
            ..
        } = self.row;
        let stamp = stamp
            .map(|column| format!(", {column} = clock_timestamp()"))
            .unwrap_or_default();
        let update = format!(
            "update {table} set {holder} = $1, leased_until = clock_timestamp() + make_interval(secs => $2){stamp}"
        );
        let update = self.statement(&update, condition);
        Ok(query(pool, async |conn| update.affected(conn).await).await? == 1)
    }

    fn held(&self) -> String {
        format!("{} = $1", self.row.holder)
    }

    /// A statement on the row, in which `$1` is the holder and `$2` the lease's time in seconds.
    fn statement(&self, head: &str, condition: &str) -> Statement {
        let key = self
            .row
            .key
            .iter()
            .zip(3..)
            .map(|((column, _), n)| format!("{column} = ${n} and "));
        let text = format!("{head} where {}{condition}", key.collect::<String>());
        let statement = sql!(AssertSqlSafe(text), self.holder, self.time.as_secs_f64());
        self.row
            .key
            .iter()
            .fold(statement, |statement, (_, value)| statement.bind(*value))
    }
}

#[cfg(test)]
mod tests {
    use sqlx::Executor as _;

    use super::*;
    use hookgate_testkit::postgres::database;

    const ROWS: &str = "create table work (id int, worker uuid, leased_until timestamptz); insert into work values (1), (2)";
    const HOUR: Duration = Duration::from_secs(3600);

    fn lease(id: i64, time: Duration) -> Lease {
        let row = LeaseRow {
            table: "work",
            key: vec![("id", id)],
            holder: "worker",
            stamp: None,
        };
        Lease::new(row, Uuid::now_v7(), time)
    }

    #[tokio::test]
    async fn expired_lease_holder_is_fenced_after_a_takeover() {
        let database = database().await;
        let pool = database.pool().await;
        pool.execute(ROWS).await.unwrap();
        let frozen = lease(1, Duration::ZERO);
        let next = lease(1, HOUR);
        assert!(frozen.take(&pool, "true").await.unwrap());

        let mut tx = pool.begin().await.unwrap();
        frozen.check(&mut tx).await.unwrap();
        assert_eq!(
            pool.execute("select from work for no key update skip locked")
                .await
                .unwrap()
                .rows_affected(),
            1
        );
        tx.commit().await.unwrap();

        assert!(!next.take(&pool, "false").await.unwrap());
        assert!(next.take(&pool, "true").await.unwrap() && next.take(&pool, "true").await.unwrap());
        let mut conn = pool.acquire().await.unwrap();
        assert!(matches!(
            frozen.check(&mut conn).await,
            Err(sqlx::Error::RowNotFound)
        ));
        assert!(
            !frozen.release(&mut conn).await.unwrap() && !frozen.take(&pool, "true").await.unwrap()
        );
        assert!(lease(2, HOUR).take(&pool, "true").await.unwrap());
        assert!(
            next.release(&mut conn).await.unwrap() && frozen.take(&pool, "true").await.unwrap()
        );
    }

    #[tokio::test]
    async fn leased_work_stops_if_the_lease_is_lost_or_it_stalls_or_renewals_fail() {
        let database = database().await;
        let pool = database.pool().await;
        pool.execute(ROWS).await.unwrap();
        let lease = lease(1, Duration::from_millis(200));
        let ends = async |stuck, goes_on| {
            tokio::time::timeout(Duration::from_secs(30), lease.keep(&pool, stuck, goes_on))
                .await
                .unwrap();
        };
        ends(HOUR, |_, _| true).await;
        assert!(lease.take(&pool, "true").await.unwrap());
        lease.step();
        ends(Duration::from_millis(100), |_, _| true).await;
        pool.execute("drop table work").await.unwrap();
        ends(HOUR, |_, has_run_out| !has_run_out).await;
    }
}
