//! Makes sure that the gateway's database role can do all of its work.
//!
//! A role that has every grant, but does not own the tables, can store webhooks until the partitions that `migrate`
//! made run out. So the privileges are checked in advance, and not by waiting for a statement to fail.

use hookgate_idempotency::contract::Turns;
use sqlx::{PgConnection, PgPool};

use super::migrations::MIGRATIONS;
use super::single;
use crate::sql::system::schema::{self, MissingPrivileges};

/// Returns a sentence that says what the session's role lacks and how to grant it, or `None` if it lacks nothing.
pub async fn missing_privilege(conn: &mut PgConnection) -> sqlx::Result<Option<String>> {
    Ok(schema::missing_privileges(conn).await?.and_then(sentence))
}

fn sentence(lacking: MissingPrivileges) -> Option<String> {
    let MissingPrivileges {
        role,
        schema,
        owns_schema,
        other_owner,
        tables,
        functions,
    } = lacking;
    let (table, function) = (
        tables.into_iter().find(|name| is_ours(name)),
        functions.into_iter().find(|name| is_ours(name)),
    );
    let (fault, remedy) = if let Some(owner) = other_owner {
        let first = if owns_schema {
            String::new()
        } else {
            format!("`alter schema hookgate owner to {role}`, then ")
        };
        (
            format!(
                "does not own hookgate's tables ({owner} does), so it can't add or drop their daily partitions"
            ),
            format!(
                "{first}`hookgate migrate` as {owner}, which gives the tables to the schema's owner"
            ),
        )
    } else if schema {
        (
            "can't use the schema `hookgate`, or can't create the daily partitions in it"
                .to_owned(),
            format!("`grant usage, create on schema hookgate to {role}`"),
        )
    } else if let Some(table) = table {
        (
            format!("can't read or change the table hookgate.{table}"),
            format!(
                "`grant select, insert, update, delete on all tables in schema hookgate to {role}`"
            ),
        )
    } else {
        (
            format!("can't call the function hookgate.{}", function?),
            format!("`grant execute on all functions in schema hookgate to {role}`"),
        )
    };
    Some(format!("the database role {role} {fault}: run {remedy}"))
}

/// Whether hookgate made this table or function. An administrator's own table in the schema needs no privilege.
fn is_ours(name: &str) -> bool {
    let is_named = |sql: &str| {
        [' ', '(']
            .iter()
            .any(|end| sql.contains(&format!("hookgate.{name}{end}")))
    };
    name == "migrations"
        || MIGRATIONS
            .iter()
            .any(|migration| is_named(migration.sql.as_str()))
}

/// Gives what an administrator's `migrate` or restore has created to the schema's owner, which is the gateway's role.
/// Also closes `hookgate.publish` again, if a restore has opened it to everybody.
/// Transaction: one for each table, so that no lock is held while another is awaited.
pub(super) async fn give_to_schema_owner(pool: &PgPool, turns: &mut Turns<'_>) -> sqlx::Result<()> {
    let mut statements = schema::revocations(&mut *single(pool).await?).await?;
    statements.extend(schema::ownership_transfers(&mut *single(pool).await?).await?);
    for statement in statements {
        loop {
            let mut tx = turns.take().await?;
            let given = schema::execute_ddl(&mut tx, statement.clone()).await;
            if turns.finish(tx, given).await? {
                break;
            }
        }
    }
    Ok(())
}
