//! Names and creates the daily partitions of `deliveries`, `copies` and `attempts`.
//!
//! A partition is created as a separate table and then attached. ATTACH takes SHARE UPDATE EXCLUSIVE on the parent,
//! which does not block ingest. CREATE TABLE … PARTITION OF would take ACCESS EXCLUSIVE.

use chrono::{DateTime, Days, NaiveDate, Utc};
use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use crate::sql::search::days::create_terms_index_sql;
use crate::sql::sql;

/// The partitioned tables.
pub const PARENTS: [&str; 3] = ["deliveries", "copies", "attempts"];

/// The names of the retention classes. Each class has its own Postgres LIST partition.
pub const CLASSES: [&str; 3] = ["short", "standard", "long"];

/// The smallest UUIDv7 of a day.
pub fn first_id(day: NaiveDate) -> Uuid {
    first_id_at(day.and_time(chrono::NaiveTime::MIN).and_utc())
}

/// Returns the smallest UUIDv7 with this timestamp.
pub fn first_id_at(moment: DateTime<Utc>) -> Uuid {
    Uuid::from_u128((moment.timestamp_millis().max(0) as u128) << 80)
}

/// Extracts the timestamp from a UUIDv7.
pub fn stamped_at(id: Uuid) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp_millis((id.as_u128() >> 80) as i64)
}

/// The database's time.
pub async fn now(conn: &mut PgConnection) -> sqlx::Result<DateTime<Utc>> {
    sql!("select clock_timestamp()").value(conn).await
}

/// Returns the days in `from ..= to` for which at least one partition is missing.
pub async fn missing(
    conn: &mut PgConnection,
    from: NaiveDate,
    to: NaiveDate,
) -> sqlx::Result<Vec<NaiveDate>> {
    let query = "\
         select c.relname::text from pg_inherits i join pg_class c on c.oid = i.inhrelid
          where c.relnamespace = 'hookgate'::regnamespace and c.relname = any($1::text[]::name[])";
    let days = || from.iter_days().take_while(move |day| *day <= to);
    let expected: Vec<String> = days().flat_map(names).collect();

    let attached: Vec<String> = sql!(query, expected).values(conn).await?;
    Ok(days()
        .filter(|day| !names(*day).all(|name| attached.contains(&name)))
        .collect())
}

/// Returns the name of the partition of `parent` for this retention class and day.
pub fn name(parent: &str, class: &str, day: NaiveDate) -> String {
    format!("{parent}_{class}_{}", day.format("%Y%m%d"))
}

/// Returns the name of the partition of `parent` that stores this delivery's rows. Returns `None` if the retention
/// class is unknown or the id has no valid timestamp.
pub(crate) fn name_for_delivery(parent: &str, class: &str, delivery: Uuid) -> Option<String> {
    let class = CLASSES.into_iter().find(|known| *known == class)?;
    Some(name(parent, class, stamped_at(delivery)?.date_naive()))
}

/// SQL condition: all of today's partitions are attached.
pub fn exist_for_today_sql() -> String {
    format!(
        "not exists (
             select from unnest('{{{parents}}}'::text[]) parent, unnest('{{{classes}}}'::text[]) class
              where to_regclass(format('hookgate.%s_%s_%s', parent, class, to_char(now() at time zone 'UTC', 'YYYYMMDD')))
                    in (select inhrelid from pg_inherits) is not true)",
        parents = PARENTS.join(","),
        classes = CLASSES.join(",")
    )
}

/// Returns the names of all partitions that must exist for a day. If any of them was dropped, `missing` reports the
/// day.
fn names(day: NaiveDate) -> impl Iterator<Item = String> {
    PARENTS
        .iter()
        .flat_map(move |parent| CLASSES.iter().map(move |class| name(parent, class, day)))
}

/// Creates a day's partitions. Several gateways may call this at once, each in its own transaction. An advisory lock
/// serialises the calls, and later callers skip the partitions that already exist.
pub(crate) async fn create(conn: &mut PgConnection, day: NaiveDate) -> sqlx::Result<()> {
    create_for_classes(conn, &CLASSES, day).await
}

/// Like [`create`], for some retention classes.
pub async fn create_for_classes(
    conn: &mut PgConnection,
    classes: &[&'static str],
    day: NaiveDate,
) -> sqlx::Result<()> {
    // While an ALTER TABLE waits for a lock, other sessions queue behind it. So limit that wait.
    sql!("set local lock_timeout = '1s'").run(conn).await?;
    sql!("select pg_advisory_xact_lock(hashtext('hookgate.partitions'))")
        .run(conn)
        .await?;
    let Some(next) = day.checked_add_days(Days::new(1)) else {
        return Ok(());
    };
    let (from, to) = (first_id(day), first_id(next));
    for parent in PARENTS {
        for class in classes {
            let partition = name(parent, class, day);
            let exists: bool = sql!(
                "select to_regclass('hookgate.' || $1) is not null",
                &partition
            )
            .value(conn)
            .await?;
            if exists {
                continue;
            }
            // No risk of SQL injection: the statements are built only from constants and dates.
            for statement in [
                format!(
                    "create table hookgate.{partition} (like hookgate.{parent}_{class} including all)"
                ),
                format!(
                    "alter table hookgate.{parent}_{class} attach partition hookgate.{partition} \
                     for values from ('{from}') to ('{to}')"
                ),
            ] {
                sql!(AssertSqlSafe(statement)).run(conn).await?;
            }
            if parent == "deliveries" {
                sql!(AssertSqlSafe(create_terms_index_sql(&partition)))
                    .run(conn)
                    .await?;
            }
        }
    }
    Ok(())
}

/// Lets rows be deleted from a day's partition of `copies`, if the database has a publication. That table has no primary
/// key, and Postgres refuses to delete rows of a published table that it can't identify:
/// <https://www.postgresql.org/docs/current/logical-replication-publication.html>. The lock is on this partition only.
pub async fn allow_deletes(
    conn: &mut PgConnection,
    class: &str,
    day: NaiveDate,
) -> sqlx::Result<()> {
    let partition = name("copies", class, day);
    let query = "\
         select exists (select from pg_class, pg_publication
                         where relnamespace = 'hookgate'::regnamespace and relname = $1 and relreplident = 'd')";
    let is_refused: bool = sql!(query, &partition).value(conn).await?;
    if is_refused {
        sql!("set local lock_timeout = '1s'").run(conn).await?;
        let statement = format!("alter table hookgate.{partition} replica identity full");
        sql!(AssertSqlSafe(statement)).run(conn).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuid_v7_sorts_into_the_id_range_of_its_day() {
        let day = NaiveDate::from_ymd_opt(2026, 11, 30).unwrap();
        let first = first_id(day);
        assert_eq!(
            stamped_at(first).unwrap().to_rfc3339(),
            "2026-11-30T00:00:00+00:00"
        );
        let seconds = stamped_at(first).unwrap().timestamp() as u64;
        let stamp = uuid::Timestamp::from_unix(uuid::NoContext, seconds, 0);
        assert!(
            Uuid::new_v7(stamp) > first,
            "an id of that day sorts into its range"
        );
        assert!(Uuid::new_v7(stamp) < first_id(day.succ_opt().unwrap()));
    }
}
