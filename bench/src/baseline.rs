//! The ingest baseline: pgbench inserts the same rows as the gateway, with one transaction per request.
//!
//! This is the fastest way to commit requests one by one: each takes one prepared statement and one round trip. It has
//! no HTTP, no signatures and no check for duplicates. See docs/contributing/benchmarks/receiving.md, Fairness.

use std::time::Duration;

use sqlx::{AssertSqlSafe, Executor, PgPool};

use crate::BoxError;
use crate::load::percentile;
use crate::postgres::Postgres;

/// The result of a pgbench run.
#[derive(Debug, Clone, Default)]
pub(crate) struct Committed {
    /// Processed transactions, as pgbench reports them.
    pub(crate) transactions: u64,
    pub(crate) elapsed: Duration,
    pub(crate) p50: Duration,
    pub(crate) p99: Duration,
}

/// Saves one of the gateway's delivery rows for each sample payload, as a template for pgbench to copy.
///
/// `storage external` keeps the templates uncompressed. Postgres must then compress each row that pgbench inserts, as it
/// does for the gateway's rows. The target keeps a body in its row if that fits into a page:
/// <https://www.postgresql.org/docs/current/storage-toast.html#STORAGE-TOAST-ONDISK>.
const TEMPLATES: &str = "
drop schema if exists bench cascade;
create schema bench;
create table bench.rows (n integer, like hookgate.deliveries, fingerprint bytea, subscription integer, lane bytea,
                         label text) with (toast_tuple_target = 8160);
alter table bench.rows alter column body set storage external;
insert into bench.rows
select row_number() over (order by t.id), t.* from (
    select distinct on (d.body) d.*, r.fingerprint, j.subscription, j.lane, l.label
      from hookgate.deliveries d
      join hookgate.receipts r on r.delivery = d.id
      join hookgate.jobs j on j.delivery = d.id
      left join hookgate.lanes l on l.lane = j.lane
     order by d.body
) t;
update bench.rows set body = body || ''::bytea;
alter table bench.rows add primary key (n);
vacuum (full, analyze) bench.rows;
";

/// Inserts one delivery. Its id is a UUIDv7, like the gateway's ids. The SQL builds the id, because pgbench can't
/// generate UUIDs.
const NEW: &str = r"
\set n random(1, :templates)
with new as materialized (
    select encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())
             placing substring(int8send((extract(epoch from clock_timestamp()) * 1000)::bigint) from 3)
             from 1 for 6), 52, 1), 53, 1), 'hex')::uuid as fresh, t.*
      from bench.rows t where n = :n
), receipt as (
    insert into hookgate.receipts (source, key, delivery, event, fingerprint)
    select source, uuid_send(gen_random_uuid()), fresh, 0, fingerprint from new
        on conflict do nothing
), delivery as (
    insert into hookgate.deliveries
           (retention, id, source, received_at, method, target, headers, body, content_type, secret,
            provider_id, event_type, ordering_key, version, events, batch, no_dedup)
    select retention, fresh, source, now(), method, target, headers, body, content_type, secret,
           fresh::text, event_type, ordering_key, version, events, batch, no_dedup from new
)";

const UNORDERED: &str = r"
insert into hookgate.jobs (delivery, event, subscription, run, retention, class, version)
select fresh, 0, subscription, 0, retention, 0, version from new;
";

const IN_LANES: &str = r", lane as (
    insert into hookgate.lanes as l (lane, subscription, label, state, class, pending, next_seq, due)
    select lane, subscription, label, 'ready', 0, 1, (extract(epoch from clock_timestamp()) * 1000000)::bigint + 1, now()
      from new
        on conflict (lane) do update
       set pending = l.pending + 1, next_seq = l.next_seq + 1,
           state = case l.state when 'idle' then 'ready' else l.state end,
           due = case l.state when 'idle' then excluded.due else l.due end
    returning next_seq
)
insert into hookgate.jobs (delivery, event, subscription, run, retention, class, lane, seq, version)
select fresh, 0, subscription, 0, retention, 0, new.lane, next_seq - 1, version from new, lane;
";

/// Creates the templates from the deliveries that the gateway has recorded so far, which have `count` bodies.
pub(crate) async fn prepare(pool: &PgPool, count: usize) -> Result<(), BoxError> {
    for statement in TEMPLATES.split_terminator(";\n") {
        pool.execute(AssertSqlSafe(statement)).await?;
    }
    let rows = templates(pool).await?;
    if rows != count as i64 {
        return Err(format!("{rows} of {count} documents were recorded in the warm-up").into());
    }
    Ok(())
}

async fn templates(pool: &PgPool) -> Result<i64, BoxError> {
    Ok(sqlx::query_scalar("select count(*) from bench.rows")
        .fetch_one(pool)
        .await?)
}

/// Parses the number that follows the label `name` in pgbench's report.
pub(crate) fn figure(report: &str, name: &str) -> Option<f64> {
    report.lines().find_map(|line| {
        line.strip_prefix(name)?
            .split_ascii_whitespace()
            .next()?
            .parse()
            .ok()
    })
}

/// Runs pgbench for this many seconds. Each connection commits one row at a time.
pub(crate) async fn commit(
    postgres: &Postgres,
    clients: usize,
    seconds: u64,
    ordered: bool,
) -> Result<Committed, BoxError> {
    let scratch = postgres.folder().join("pgbench");
    let _ = std::fs::remove_dir_all(&scratch);
    std::fs::create_dir_all(&scratch)?;
    let script = scratch.join("one.sql");
    // `NEW` has no closing semicolon, so pgbench runs it and the appended SQL as one statement.
    std::fs::write(
        &script,
        format!("{NEW}{}", if ordered { IN_LANES } else { UNORDERED }),
    )?;

    let mut command = postgres.client("pgbench")?;
    command.args([
        "-n",
        "-M",
        "prepared",
        "-c",
        &clients.to_string(),
        "-j",
        "2",
        "-T",
        &seconds.to_string(),
    ]);
    command.args([
        "-D",
        &format!("templates={}", templates(&postgres.pool).await?),
    ]);
    // Log only 10% of the latencies. That is enough for a percentile and barely slows pgbench down.
    command
        .args(["-l", "--sampling-rate", "0.1", "--log-prefix"])
        .arg(scratch.join("log"));
    command.arg("-f").arg(&script).arg("hookgate");
    let output = command.output().await?;
    if !output.status.success() {
        return Err(format!(
            "pgbench failed: {}",
            String::from_utf8_lossy(&output.stderr)
        )
        .into());
    }
    let said = String::from_utf8(output.stdout)?;
    let transactions = figure(&said, "number of transactions actually processed: ")
        .ok_or("pgbench did not report how many transactions it processed")?
        as u64;
    // Use the rate that pgbench reports, because it excludes the time to connect.
    let rate = figure(&said, "tps = ").ok_or("pgbench did not report its rate")?;
    let mut latencies = Vec::new();
    for file in std::fs::read_dir(&scratch)?
        .filter_map(Result::ok)
        .filter(|f| f.path() != script)
    {
        let log = std::fs::read_to_string(file.path())?;
        latencies.extend(
            log.lines()
                .filter_map(|line| line.split(' ').nth(2)?.parse::<u32>().ok()),
        );
    }
    latencies.sort_unstable();
    let micros = |percent| Duration::from_micros(percentile(&latencies, percent).into());
    Ok(Committed {
        transactions,
        elapsed: Duration::from_secs_f64(transactions as f64 / rate),
        p50: micros(50),
        p99: micros(99),
    })
}
