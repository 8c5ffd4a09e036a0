//! Lists the migrations that have been applied to the schema `hookgate`. Also reads from the catalog
//! what the session's role may do in that schema. Those queries need no privilege.
//! <https://www.postgresql.org/docs/current/functions-info.html#FUNCTIONS-INFO-ACCESS-TABLE>

use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use crate::sql::sql;

/// The migrations that were applied, or none if the database was never migrated.
pub(crate) async fn applied(conn: &mut PgConnection) -> sqlx::Result<Vec<i64>> {
    let there: bool = sql!("select to_regclass('hookgate.migrations') is not null")
        .value(conn)
        .await?;
    if !there {
        return Ok(Vec::new());
    }
    sql!("select version from hookgate.migrations where success")
        .values(conn)
        .await
}

/// What the session's role lacks. Names are quoted for use in SQL.
#[derive(Debug, Clone, FromRow)]
pub(crate) struct MissingPrivileges {
    pub(crate) role: String,
    /// Whether the role lacks USAGE or CREATE on the schema.
    pub(crate) schema: bool,
    /// Whether the role owns the schema, or inherits from its owner.
    pub(crate) owns_schema: bool,
    /// The owner of a partitioned table or a partition that the role does not own. Only an owner may attach, detach or
    /// drop a partition: <https://www.postgresql.org/docs/current/sql-altertable.html>
    pub(crate) other_owner: Option<String>,
    /// The tables that the role can't read or change.
    pub(crate) tables: Vec<String>,
    /// The functions that the role can't call.
    pub(crate) functions: Vec<String>,
}

/// Returns `None` if the schema does not exist.
pub(crate) async fn missing_privileges(
    conn: &mut PgConnection,
) -> sqlx::Result<Option<MissingPrivileges>> {
    // Without the `case`, Postgres looks up the privileges of its own thousands of functions first:
    // https://www.postgresql.org/docs/current/sql-expressions.html#SYNTAX-EXPRESS-EVAL
    let query = "\
         select quote_ident(current_user) as role,
                not (has_schema_privilege(n.oid, 'usage') and has_schema_privilege(n.oid, 'create')) as schema,
                pg_has_role(n.nspowner, 'usage') as owns_schema,
                (select min(relowner::regrole::text) from pg_class
                  where relnamespace = n.oid and not pg_has_role(relowner, 'usage')
                    and relname ~ '^(deliveries|copies|attempts)_(short|standard|long)(_[0-9]{8})?$') as other_owner,
                array(select quote_ident(relname)
                   from pg_class c, unnest(array['select', 'insert', 'update', 'delete']) as needed
                  where relnamespace = n.oid and relkind in ('r', 'p') and not has_table_privilege(c.oid, needed)
                    and (relname <> 'migrations' or needed = 'select')) as tables,
                array(select quote_ident(proname) from pg_proc p
                  where case when pronamespace = n.oid then not has_function_privilege(p.oid, 'execute') end) as functions
           from pg_namespace n where nspname = 'hookgate'";
    sql!(query).optional(conn).await
}

/// Returns the statements that give the session role's tables, views and functions to the schema's owner. There are none if
/// the role is that owner, or would lose its own access. A table's indexes and sequences follow their table.
pub(crate) async fn ownership_transfers(conn: &mut PgConnection) -> sqlx::Result<Vec<String>> {
    let query = "\
         select format('alter %s owner to %s', o.object, n.nspowner::regrole)
           from pg_namespace n, lateral (
                    select format('table hookgate.%I', relname), relowner from pg_class
                     where relnamespace = n.oid and relkind in ('r', 'p', 'v')
                     union all
                    select format('routine %s', oid::regprocedure), proowner from pg_proc where pronamespace = n.oid
                ) as o(object, owner)
          where n.nspname = 'hookgate' and pg_get_userbyid(o.owner) = current_user and o.owner <> n.nspowner
            and pg_has_role(n.nspowner, 'usage') and not pg_has_role(n.nspowner, o.owner, 'usage')
            -- `pg_database_owner` and the other predefined roles are nobody's login.
            and pg_get_userbyid(n.nspowner) !~ '^pg_'";
    sql!(query).values(conn).await
}

/// Returns the statements that take from everybody the right to call a function that runs with its owner's rights. A
/// restore without privileges leaves the default, which gives that right.
/// <https://www.postgresql.org/docs/current/ddl-priv.html>
pub(crate) async fn revocations(conn: &mut PgConnection) -> sqlx::Result<Vec<String>> {
    let query = "\
         select format('revoke all on function %s from public', oid::regprocedure) from pg_proc
          where pronamespace = 'hookgate'::regnamespace and proname in ('publish', 'stamp_commit')
            and proacl is null and pg_has_role(proowner, 'usage')";
    sql!(query).values(conn).await
}

/// Runs one of the [`revocations`] or [`ownership_transfers`], in the caller's transaction. It may lock one table exclusively
/// until the commit.
pub(crate) async fn execute_ddl(conn: &mut PgConnection, statement: String) -> sqlx::Result<()> {
    // No risk of SQL injection: Postgres has quoted the names.
    sql!(AssertSqlSafe(statement)).run(conn).await
}
