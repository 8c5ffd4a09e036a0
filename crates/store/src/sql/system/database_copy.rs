//! Recognises a copy of the production database, and keeps it from running jobs until an operator takes over.
//!
//! The database stores the addresses at which production's gateways connect to it, so a backup contains them too. A
//! gateway that starts with another address has found a copy, unless it is the same database or a promoted standby.
//!
//! On a copy, [`pauses::resolve`] pauses every subscription, so claiming a job needs no further check.

use sqlx::{FromRow, PgConnection};

use crate::sql::queue::pauses;
use crate::sql::sql;

/// A database that counts as a copy.
#[derive(Debug, FromRow)]
pub struct DatabaseCopy {
    production_addresses: Vec<String>,
}

impl DatabaseCopy {
    /// A sentence for operators, without a full stop.
    pub fn summary(&self) -> String {
        format!(
            "This database may be a copy of the one at {}, so it accepts webhooks but runs no jobs",
            self.production_addresses.join(" or ").escape_debug()
        )
    }
}

/// Returns `None` if the database is production.
pub async fn find(conn: &mut PgConnection) -> sqlx::Result<Option<DatabaseCopy>> {
    let query =
        "select production_addresses from hookgate.registry where copy_addresses is not null";
    sql!(query).optional(conn).await
}

#[derive(Debug, FromRow)]
struct Stored {
    production_addresses: Vec<String>,
    copy_addresses: Option<Vec<String>>,
    /// Whether the last gateways used this very database, or the primary that it was a standby of.
    is_same_database: bool,
}

impl Stored {
    fn add(&mut self, addresses: &[String]) {
        let is_production = self.production_addresses.is_empty()
            || addresses
                .iter()
                .any(|address| self.production_addresses.contains(address))
            || self.is_same_database && self.copy_addresses.is_none();

        if is_production || !self.is_same_database {
            self.copy_addresses = None;
        }
        let known = if is_production {
            &mut self.production_addresses
        } else {
            self.copy_addresses.get_or_insert_default()
        };
        for address in addresses {
            if !known.contains(address) {
                known.push(address.clone());
            }
        }
    }
}

/// Records the addresses of a gateway that is starting, and decides whether the database is a copy. Call this before
/// the gateway writes its restore counter.
pub async fn record_addresses(
    tx: &mut PgConnection,
    addresses: &[String],
) -> sqlx::Result<Option<DatabaseCopy>> {
    // A dump changes the first part of `database_files()`. A snapshot or base backup keeps it, but its server starts
    // after the last write that it contains. Only the same server and its standbys were running during those writes.
    let query = "\
         select production_addresses, copy_addresses,
                database_run is not distinct from hookgate.database_run()
                or exists (select from hookgate.marks
                            where at > pg_postmaster_start_time()
                              and split_part(split_part(run, ' ', 1), '/', 1)
                                  = (select split_part(hookgate.database_files(), '/', 1))) as is_same_database
           from hookgate.registry for update";
    let mut stored: Stored = sql!(query).one(&mut *tx).await?;
    let was_copy = stored.copy_addresses.is_some();
    stored.add(addresses);
    let is_copy = stored.copy_addresses.is_some();

    let query = "\
         update hookgate.registry
            set production_addresses = $1, copy_addresses = $2, database_run = hookgate.database_run()
          where (production_addresses, copy_addresses, database_run) is distinct from ($1, $2, hookgate.database_run())";
    sql!(query, &stored.production_addresses, &stored.copy_addresses)
        .run(&mut *tx)
        .await?;
    if is_copy != was_copy {
        pauses::resolve(tx).await?;
    }
    Ok(is_copy.then_some(DatabaseCopy {
        production_addresses: stored.production_addresses,
    }))
}

/// Makes a copy the production database, and lets its jobs run. Operators' pauses stay.
pub async fn take_over(tx: &mut PgConnection) -> sqlx::Result<()> {
    let query = "\
         update hookgate.registry set production_addresses = copy_addresses, copy_addresses = null
          where copy_addresses is not null";
    sql!(query).run(&mut *tx).await?;
    pauses::resolve(tx).await
}

#[cfg(test)]
mod tests {
    use hookgate_testkit::postgres::database;
    use sqlx::Executor as _;
    use uuid::Uuid;

    use super::*;
    use crate::sql::system::restore_counters;

    /// Each row has the steps after a gateway has run at the address `db`, and whether the database then is a copy.
    #[rustfmt::skip]
    const TABLE: &[(&str, &str, bool)] = &[
        ("the first start after the upgrade",       "upgrade restart @other",             false),
        ("a pooler or a new host name",             "@pooler",                            false),
        ("two first gateways that start at once",   "upgrade restart @db @pooler",        false),
        ("two gateways after a restart",            "@pooler restart @pooler @db",        false),
        ("a standby promoted at another address",   "promote @standby",                   false),
        ("a dump at the same address",              "dump @db",                           false),
        ("a snapshot at the same address",          "restart @db",                        false),
        ("a dump elsewhere",                        "dump @scratch",                      true),
        ("a snapshot elsewhere",                    "restart @scratch",                   true),
        ("a second gateway on a copy",              "dump @scratch @pooler",              true),
        ("a copy that gets production's address",   "dump @scratch @db",                  false),
        ("a move",                                  "dump @new take_over restart @new",   false),
        ("a move with two addresses",               "dump @new @pooler take_over restart @pooler", false),
        ("a drill at the address before the move",  "dump @new take_over dump @db",       true),
    ];

    /// Makes the stored state look as it does after this event.
    fn simulation(step: &str) -> &'static str {
        match step {
            "upgrade" => "update hookgate.registry set production_addresses = '{}'",
            "restart" => {
                "update hookgate.registry set database_run = 'earlier';
                 update hookgate.marks set at = pg_postmaster_start_time() - interval '1 second'"
            }
            "promote" => {
                "update hookgate.registry set database_run = 'earlier';
                 update hookgate.marks set run = split_part(run, '/', 1) || '/00000000 1'"
            }
            "dump" => {
                "update hookgate.registry set database_run = 'earlier';
                 update hookgate.marks set run = '1.2.3/00000001 1'"
            }
            _ => panic!("unknown step {step}"),
        }
    }

    #[tokio::test]
    async fn only_a_restored_database_at_a_new_address_is_a_copy() {
        let database = database().await;
        let pool = database.pool().await;
        for (what, steps, is_copy) in TABLE {
            let mut tx = pool.begin().await.unwrap();
            record_addresses(&mut tx, &["db".into()]).await.unwrap();
            restore_counters::set(&mut tx, Uuid::new_v4(), 0, None)
                .await
                .unwrap();

            for step in steps.split(' ') {
                if let Some(address) = step.strip_prefix('@') {
                    record_addresses(&mut tx, &[address.into()]).await.unwrap();
                } else if step == "take_over" {
                    take_over(&mut tx).await.unwrap();
                } else {
                    tx.execute(simulation(step)).await.unwrap();
                }
            }

            assert_eq!(find(&mut tx).await.unwrap().is_some(), *is_copy, "{what}");
            tx.rollback().await.unwrap();
        }
    }
}
