//! The text of the statements that end an attempt and purge keys, for any table with the columns of `idempotency.keys`.
//! The hookgate gateway runs them on such a table in its own schema.

/// Stores the answers of `rows`, a relation of id, owner, status, answer and location, where the owner still has its
/// key. `$6` is how long an answer is kept and `$7` how long a key, in seconds. The text ends in its `where` clause.
pub fn finish(table: &str, rows: &str) -> String {
    format!(
        "update {table} k
         set status = f.status, answer = f.answer, location = f.location,
             expires_at = clock_timestamp() + make_interval(secs => greatest($6, $7)),
             due_at = clock_timestamp()
                 + make_interval(secs => case when f.answer is null then greatest($6, $7) else $6 end),
             owner = null, lease_until = null, began_at = null, tenant = null, operation = null, key = null,
             downstream = null
         from {rows} as f(id, owner, status, answer, location)
         where k.id = f.id and k.owner is not distinct from f.owner and k.status is null"
    )
}

/// Ends the lease of the key `$1` now, if `$2` owns it. The text ends in its `where` clause.
pub fn give_back(table: &str) -> String {
    format!(
        "update {table} set lease_until = clock_timestamp() where id = $1 and owner = $2 and status is null"
    )
}

/// Deletes expired keys and clears expired answers in at most `$1` rows, and returns their number.
pub fn purge(table: &str) -> String {
    format!(
        "with due as materialized (
             select id, status is null or expires_at <= now() as expired from {table}
             where due_at <= now() order by due_at limit $1 for update skip locked
         ), deleted as (
             delete from {table} k using due where k.id = due.id and due.expired
         ), emptied as (
             update {table} k set answer = null, due_at = k.expires_at
             from due where k.id = due.id and not due.expired
         )
         select count(*) from due"
    )
}
