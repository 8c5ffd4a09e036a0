//! Tracks settings in which running processes differ. Each setting is a row with a `mark`, which the processes that have it
//! list in `processes`. Rows about the same subject are *rivals*.
//!
//! A row is *given up* once no running process has it, while one has a rival.

use sqlx::{AssertSqlSafe, PgConnection};

use super::config::processes::has_mark;
use super::sql;

/// A table with the columns `mark` and `has_rival`.
pub(super) struct Rivals {
    pub(super) table: &'static str,
    /// The columns in which rivals agree.
    pub(super) subject: &'static [&'static str],
    /// SQL condition: the row can be a rival.
    pub(super) counts: &'static str,
}

impl Rivals {
    /// Brings `has_rival` up to date.
    pub(super) async fn note(&self, conn: &mut PgConnection) -> sqlx::Result<()> {
        let Self { table, counts, .. } = self;
        let subject = self.subject.join(", ");
        let shared = format!(
            "select {subject} from {table} where {counts} group by {subject} having count(*) > 1"
        );
        let query = format!(
            "update {table} set has_rival = not has_rival
              where mark in (select mark from {table} where has_rival <> ({counts} and ({subject}) in ({shared}))
                                for update skip locked)"
        );
        sql!(AssertSqlSafe(query)).run(conn).await
    }

    /// SQL from `from` on: each row `g` that is given up, with each rival `e` of the processes that meet a condition.
    pub(super) fn given_up(&self, processes: &str) -> String {
        let table = self.table;
        let same: Vec<_> = self
            .subject
            .iter()
            .map(|column| format!("e.{column} = g.{column}"))
            .collect();
        format!(
            "from {table} g join {table} e on e.has_rival and {} where g.has_rival and not {} and {}",
            same.join(" and "),
            has_mark("true", "g.mark"),
            has_mark(processes, "e.mark")
        )
    }
}
