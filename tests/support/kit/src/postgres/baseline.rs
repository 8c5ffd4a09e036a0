//! Describes a newly migrated database, and puts a used copy back into that state.
//!
//! Rows are removed with `delete`, because `truncate` and `vacuum` would invalidate the sessions' query plans.

use sqlx::{AssertSqlSafe, Executor, PgConnection};

/// Nothing vacuums the deleted rows, so a database is replaced when one of its tables is larger than this.
const MAX_TABLE_BYTES: i64 = 1 << 20;

/// A checksum of the schema, privileges, settings and planner statistics. Built-in objects have ids below 16384.
const CHECKSUM: &str = "
    select sum(hashtext(object))::bigint from (
        select (oid, relname, relnamespace, relfilenode, relowner, relacl, reloptions, relispartition, relrowsecurity,
                reltuples > 0)::text
          from pg_class where oid >= 16384
        union all select (select sum(hashname(attname)::bigint + atttypid::bigint + attnotnull::int + 2 * atthasdef::int)
                            from pg_attribute where attrelid = c.oid and attnum > 0)::text
                    from pg_class c where oid >= 16384 and relkind in ('r', 'p') and not relispartition
        union all select oid::text from pg_publication
        union all select (oid, xmin)::text from pg_proc where oid >= 16384
        union all select (oid, xmin)::text from pg_constraint where oid >= 16384
        union all select (oid, xmin)::text from pg_rewrite where oid >= 16384
        union all select (oid, tgenabled)::text from pg_trigger
        union all select oid::text from pg_type where oid >= 16384
        union all select s::text from pg_sequence s
        union all select a::text from pg_default_acl a
        union all select n::text from pg_namespace n where nspname !~ '^pg_'
        union all select (datdba, datacl, datallowconn, datconnlimit,
                          exists (select from pg_db_role_setting where setdatabase = d.oid))::text
                    from pg_database d where datname = current_database()
    ) objects(object)";

/// Lists the objects whose id is above `$1`, each with its name and the statement that drops it. Also lists the
/// statements that restore the column defaults `$2`.
const SCHEMA_CHANGES: &str = "
    select nspname::text, format('drop schema %I cascade', nspname)
      from pg_namespace where oid > $1::oid and nspname !~ '^pg_'
    union all
    select relname::text,
           format('drop %s if exists %s cascade', case relkind when 'S' then 'sequence' else 'table' end, oid::regclass)
      from pg_class where oid > $1::oid and relkind in ('r', 'p', 'S')
    union all
    select proname::text, format('drop routine if exists %s cascade', oid::regprocedure) from pg_proc where oid > $1::oid
    union all
    select null, format('alter table %s alter %I set default %s', adrelid::regclass, attname, original)
      from pg_attrdef d
      join pg_attribute on attrelid = adrelid and attnum = adnum,
           json_extract_path_text($2::json, adrelid || '.' || adnum) original
     where d.oid > $1::oid and pg_get_expr(adbin, adrelid) <> original";

/// Why a database can't be passed to the next test.
pub(super) type NotReusable = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug)]
pub(super) struct Baseline {
    last_object_id: i64,
    checksum: i64,
    /// A JSON object with the default of each column.
    defaults: String,
    /// The statements that restore all rows and sequences.
    restore: Vec<String>,
}

impl Baseline {
    pub(super) async fn read(template: &mut PgConnection) -> sqlx::Result<Self> {
        let tables =
            "select oid::regclass::text from pg_class where oid >= 16384 and relkind = 'r'";
        let tables: Vec<String> = sqlx::query_scalar(tables).fetch_all(&mut *template).await?;

        let mut deletes = Vec::new();
        let mut inserts = Vec::new();
        for (number, table) in tables.iter().enumerate() {
            let rows = AssertSqlSafe(format!(
                "select quote_literal(array_agg(whole_row)) from {table} whole_row"
            ));
            let rows: Option<String> = sqlx::query_scalar(rows).fetch_one(&mut *template).await?;
            let Some(rows) = rows else {
                deletes.push(format!("t{number} as (delete from {table})"));
                continue;
            };

            // Unchanged rows stay. Otherwise the dead rows of `migrations` would soon exceed `MAX_TABLE_BYTES`.
            deletes.push(format!(
                "t{number} as (delete from {table} kept where kept::text <> all({rows}::text[]))"
            ));
            inserts.push(format!(
                "t{number} as (insert into {table} overriding system value
                               select * from unnest({rows}::{table}[]) original
                                where original::text not in (select kept::text from {table} kept))"
            ));
        }

        let sequences = "
            select string_agg(format('setval(%L, %s, %L)', schemaname || '.' || sequencename,
                                     coalesce(last_value, start_value), last_value is not null), ', ')
              from pg_sequences";
        let sequences: String = sqlx::query_scalar(sequences)
            .fetch_one(&mut *template)
            .await?;
        let last_object_id = "select greatest((select max(oid) from pg_class), (select max(oid) from pg_proc))::bigint";
        let defaults = "select json_object_agg(adrelid || '.' || adnum, pg_get_expr(adbin, adrelid))::text from pg_attrdef";

        Ok(Self {
            defaults: sqlx::query_scalar(defaults)
                .fetch_one(&mut *template)
                .await?,
            last_object_id: sqlx::query_scalar(last_object_id)
                .fetch_one(&mut *template)
                .await?,
            checksum: sqlx::query_scalar(CHECKSUM)
                .fetch_one(&mut *template)
                .await?,
            restore: vec![
                format!("with {} select", deletes.join(", ")),
                format!("with {} select {sequences}", inserts.join(", ")),
            ],
        })
    }

    /// Restores column defaults, and drops the schemas, tables and functions that a test has added. Returns their names.
    pub(super) async fn undo_schema_changes(
        &self,
        connection: &mut PgConnection,
    ) -> sqlx::Result<Vec<String>> {
        let changes: Vec<(Option<String>, String)> = sqlx::query_as(SCHEMA_CHANGES)
            .bind(self.last_object_id)
            .bind(&self.defaults)
            .fetch_all(&mut *connection)
            .await?;

        let mut names = Vec::new();
        for (name, statement) in changes {
            connection.execute(AssertSqlSafe(statement)).await?;
            names.extend(name);
        }
        Ok(names)
    }

    /// Restores the rows and sequences. Fails if the database differs in more than those, or is too large.
    /// The connection must have triggers and foreign keys disabled.
    pub(super) async fn restore_rows(
        &self,
        connection: &mut PgConnection,
    ) -> Result<(), NotReusable> {
        let checksum: i64 = sqlx::query_scalar(CHECKSUM)
            .fetch_one(&mut *connection)
            .await?;
        let largest =
            "select max(pg_relation_size(oid)) from pg_class where oid >= 16384 and relkind = 'r'";
        let largest: i64 = sqlx::query_scalar(largest)
            .fetch_one(&mut *connection)
            .await?;
        if checksum != self.checksum {
            return Err("the schema, privileges or statistics have changed".into());
        }
        if largest > MAX_TABLE_BYTES {
            return Err(format!("a table has grown to {largest} bytes").into());
        }

        for statement in &self.restore {
            sqlx::query(AssertSqlSafe(statement.as_str()))
                .execute(&mut *connection)
                .await?;
        }
        Ok(())
    }
}
