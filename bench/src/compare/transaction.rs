//! The baselines of `drain-tx` and `drain-batch`. In each transaction, pgbench deletes one job row and makes the same insert
//! as hookgate's benchmark handler.

use super::hookgate::Drained;
use super::testbed::Testbed;
use crate::BoxError;
use crate::baseline::figure;

/// The table that handlers write to.
pub(crate) const DONE: &str = "create table public.bench_done (id uuid primary key)";

const TO_DO: &str = "create table public.bench_to_do (id bigint primary key, event uuid not null)";

/// A pgbench script that runs a job in one statement, and so in one round trip. No two clients use the same job id.
const ONE: &str = r"\set n :n + 1
\set id :n * :clients + :client_id
with gone as (delete from public.bench_to_do where id = :id returning event)
insert into public.bench_done (id) select event from gone;
";

/// The same job as a program with a transaction would run it: begin, the handler's insert, the job's end, and commit.
const FOUR: &str = r"\set n :n + 1
\set id :n * :clients + :client_id
begin;
insert into public.bench_done (id) values (gen_random_uuid());
delete from public.bench_to_do where id = :id;
commit;
";

/// The number of statements, and so of round trips, for a job.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Statements {
    One,
    Four,
}

pub(crate) async fn fill(testbed: &Testbed<'_>, database: &str) -> Result<(), BoxError> {
    testbed.create(database).await?;
    let pool = testbed.connect(database).await?;
    let jobs =
        "insert into public.bench_to_do select n, gen_random_uuid() from generate_series(0, $1) n";
    for statement in [DONE, TO_DO] {
        sqlx::query(statement).execute(&pool).await?;
    }
    sqlx::query(jobs)
        .bind(testbed.jobs as i64 - 1)
        .execute(&pool)
        .await?;
    pool.close().await;
    testbed.vacuum_analyze(database).await
}

pub(crate) async fn drain(
    testbed: &Testbed<'_>,
    backlog: &str,
    statements: Statements,
) -> Result<Drained, BoxError> {
    testbed.copy(backlog, "leg").await?;
    let script = testbed.folder().join("one_job.sql");
    let text = match statements {
        Statements::One => ONE,
        Statements::Four => FOUR,
    };
    std::fs::write(&script, text)?;
    let each = testbed.jobs / testbed.places;
    let mut command = testbed.postgres.client("pgbench")?;
    command.args([
        "-n",
        "-M",
        "prepared",
        "-j",
        "2",
        "-D",
        "n=-1",
        "-D",
        &format!("clients={}", testbed.places),
    ]);
    command
        .args([
            "-c",
            &testbed.places.to_string(),
            "-t",
            &each.to_string(),
            "-f",
        ])
        .arg(&script)
        .arg("leg");
    let output = command.output().await?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let rate = figure(&said, "tps = ").filter(|_| output.status.success());
    let rate =
        rate.ok_or_else(|| format!("pgbench: {}", String::from_utf8_lossy(&output.stderr)))?;
    let pool = testbed.connect("leg").await?;
    let done: i64 = sqlx::query_scalar("select count(*) from public.bench_done")
        .fetch_one(&pool)
        .await?;
    pool.close().await;
    testbed.remove("leg").await?;
    if done as usize != each * testbed.places {
        return Err(format!(
            "pgbench did {done} jobs instead of {}",
            each * testbed.places
        )
        .into());
    }
    Ok(Drained {
        done: done.cast_unsigned(),
        seconds: done as f64 / rate,
        ..Drained::default()
    })
}
