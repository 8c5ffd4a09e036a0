//! Revises the findings about handlers that have no worker.
//!
//! If another handler has taken the place of one, the advice is to move its jobs there. Otherwise, a forward that a newer
//! release has removed is only a notice: its jobs keep queuing, so that a rollback loses nothing.

use hookgate_base::counted;
use hookgate_config::findings::{IncidentKind, kinds};
use hookgate_store::sql::config::former_names::PAIRS;
use hookgate_store::sql::config::processes::RUNNING;
use hookgate_store::sql::sql;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use super::Finding;

#[derive(Debug, FromRow)]
struct Unserved {
    name: String,
    /// The handlers that have replaced it, or that may be it under a new name and lack some of its jobs.
    successors: Vec<String>,
    is_replaced: bool,
    /// Whether the files of all running processes have dropped it. That never holds for a Rust handler, which may belong
    /// to another program.
    is_removed: bool,
}

pub(super) async fn revise(conn: &mut PgConnection, found: &mut Vec<Finding>) -> sqlx::Result<()> {
    let is_failing =
        |finding: &Finding| finding.incident_kind() == Some(IncidentKind::HandlerFailing);
    if !found
        .iter()
        .any(|finding| is_failing(finding) || finding.is(&kinds::JOB_DEAD))
    {
        return Ok(());
    }

    for handler in unserved(conn).await? {
        if !handler.successors.is_empty() {
            let needs_moving = |finding: &Finding| {
                finding.is(&kinds::HANDLER_UNSERVED)
                    || handler.is_replaced && (is_failing(finding) || finding.is(&kinds::JOB_DEAD))
            };
            for finding in found
                .iter_mut()
                .filter(|it| it.subject() == handler.name && needs_moving(it))
            {
                finding.advice = advice_to_move(&handler);
            }
        } else if handler.is_removed {
            let symptoms: Vec<Finding> = found
                .extract_if(.., |finding| {
                    is_failing(finding) && finding.subject() == handler.name
                })
                .collect();
            let unserved = symptoms
                .into_iter()
                .find(|finding| finding.is(&kinds::HANDLER_UNSERVED));
            found.extend(unserved.map(to_notice));
        }
    }
    Ok(())
}

fn advice_to_move(
    Unserved {
        name,
        successors,
        is_replaced,
        ..
    }: &Unserved,
) -> String {
    let commands: Vec<String> = successors
        .iter()
        .map(|to| format!("`hookgate handlers redrive {name} --to {to}`"))
        .collect();
    if *is_replaced {
        let commands = commands.join(" and ");
        format!(
            "This forward was replaced, and these jobs may have had an effect, are outdated, or were meant for another destination. Move them with {commands}"
        )
    } else {
        let commands = commands.join(" or ");
        format!(
            "Start a worker that has this handler. If a newer handler has replaced it, move its jobs with {commands}"
        )
    }
}

fn to_notice(unserved: Finding) -> Finding {
    let handler = &unserved.about;
    let jobs = unserved.detail["jobs"].as_i64().unwrap_or_default();
    let summary = format!(
        "A newer release has removed handler {handler}, and {} kept for a rollback",
        counted(jobs, "job is", "jobs are")
    );
    let advice = format!(
        "Run `hookgate handlers retire {handler}` to cancel its jobs and stop queuing new ones"
    );
    Finding {
        summary,
        advice,
        ..unserved
    }
    .notice()
}

async fn unserved(conn: &mut PgConnection) -> sqlx::Result<Vec<Unserved>> {
    let first_later_id = "(lpad(to_hex((extract(epoch from n.created_at) * 1000)::bigint), 12, '0') || repeat('0', 20))::uuid";
    let query = format!(
        "select h.name, h.replaced_at is not null as is_replaced,
                array(select n.name from hookgate.handlers n
                       where n.retired_at is null and n.replaced_at is null
                         and case when h.replaced_at is not null then n.id = any(h.replaced_by)
                                  else (n.id, h.id) in ({PAIRS})
                                       and exists (select from hookgate.jobs j
                                                    where j.delivery < {first_later_id}
                                                      and (select handler from hookgate.subscriptions
                                                            where id = j.subscription) = h.id) end
                       order by n.name) as successors,
                h.kind <> 'rust' and coalesce(h.release < (select min(release) from hookgate.processes where {RUNNING}), false)
                -- A process without workers may have a file without handlers.
                and exists (select from hookgate.processes where {RUNNING} and 'worker' = any(roles)) as is_removed
           from hookgate.handlers h where h.unserved_since is not null"
    );
    sql!(AssertSqlSafe(query)).all(conn).await
}
