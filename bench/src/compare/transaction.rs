//! The baselines of `drain-tx` and `drain-batch`. In each transaction, pgbench deletes one job row and makes the same insert
//! as hookgate's benchmark handler.

use super::hookgate::Drained;
use super::stage::Stage;
use crate::Failed;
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

pub(crate) async fn fill(stage: &Stage<'_>, database: &str) -> Result<(), Failed> {
    stage.create(database).await?;
    let pool = stage.connect(database).await?;
    let jobs =
        "insert into public.bench_to_do select n, gen_random_uuid() from generate_series(0, $1) n";
    for statement in [DONE, TO_DO] {
        sqlx::query(statement).execute(&pool).await?;
    }
    sqlx::query(jobs)
        .bind(stage.jobs as i64 - 1)
        .execute(&pool)
        .await?;
    pool.close().await;
    stage.settle(database).await
}

pub(crate) async fn drain(
    stage: &Stage<'_>,
    backlog: &str,
    statements: Statements,
) -> Result<Drained, Failed> {
    stage.copy(backlog, "leg").await?;
    let script = stage.folder().join("one_job.sql");
    let text = match statements {
        Statements::One => ONE,
        Statements::Four => FOUR,
    };
    std::fs::write(&script, text)?;
    let each = stage.jobs / stage.places;
    let mut command = stage.postgres.client("pgbench")?;
    command.args([
        "-n",
        "-M",
        "prepared",
        "-j",
        "2",
        "-D",
        "n=-1",
        "-D",
        &format!("clients={}", stage.places),
    ]);
    command
        .args([
            "-c",
            &stage.places.to_string(),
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
    let pool = stage.connect("leg").await?;
    let done: i64 = sqlx::query_scalar("select count(*) from public.bench_done")
        .fetch_one(&pool)
        .await?;
    pool.close().await;
    stage.remove("leg").await?;
    if done as usize != each * stage.places {
        return Err(format!("pgbench did {done} jobs instead of {}", each * stage.places).into());
    }
    Ok(Drained {
        done: done.cast_unsigned(),
        seconds: done as f64 / rate,
        ..Drained::default()
    })
}
