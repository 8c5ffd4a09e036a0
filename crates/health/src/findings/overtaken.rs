//! Reports the jobs that are dead because their handler rejected a type that it has never accepted or no longer handles,
//! and later events went ahead. Each type is a finding, because each needs its own decision:
//! to handle the type, or to give it up.

use hookgate_base::counted;
use hookgate_config::builtin_source::SOURCE;
use hookgate_config::findings::kinds;
use hookgate_store::sql::queue::streaks::EVENT_TYPE;
use hookgate_store::sql::sql;
use serde_json::json;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use super::Finding;
use super::handlers::RECENT;

/// A sender could put anything into the type. The other types are reported when these have been dealt with.
const MAX_TYPES: i64 = 20;
const MAX_TYPE_CHARS: usize = 100;

#[derive(Debug, FromRow)]
struct Overtaken {
    handler: String,
    takes_alerts: bool,
    event_type: String,
    /// Whether the handler has accepted the type, before or since.
    is_accepted: bool,
    jobs: i64,
    recent: i64,
}

pub(super) async fn overtaken_jobs(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let query = format!(
        "select h.name as handler, h.sources = $1 as takes_alerts, t.event_type,
                bool_or(t.event_type = any(s.accepted_types)) is true as is_accepted,
                count(*) as jobs, count(*) filter (where e.died_at > now() - $2) as recent
           from hookgate.dead e
           join hookgate.subscriptions u on u.id = e.subscription
           join hookgate.handlers h on h.id = u.handler
           left join hookgate.streaks s on s.handler = h.name
          cross join lateral (select coalesce({EVENT_TYPE}, '') as event_type offset 0) t
          where e.reason = 'overtaken' and e.redriven_to is null and not e.erased and e.dismissed_at is null
          group by 1, 2, 3 order by min(e.died_at), 1, 3 limit $3"
    );
    let rows = sql!(AssertSqlSafe(query), SOURCE, RECENT, MAX_TYPES)
        .all(conn)
        .await?;
    Ok(rows.into_iter().map(finding).collect())
}

fn finding(found: Overtaken) -> Finding {
    let handler = &found.handler;
    let pattern = pattern_for(&found.event_type);
    let summary = format!(
        "{} in handler {handler}: it did not accept `{pattern}`, and later events of the same record went ahead",
        counted(found.jobs, "job is dead", "jobs are dead")
    );

    let finding = Finding::new(
        &kinds::JOB_OVERTAKEN,
        &format!("{handler}:{pattern}"),
        summary,
    )
    .count(found.jobs)
    .detail(json!({ "handler": handler, "event_type": pattern, "jobs": found.recent }))
    .recent_if(found.recent > 0)
    .event_if(!found.takes_alerts);
    if !found.is_accepted {
        return finding;
    }

    finding.advice(format!(
        "Once the application handles this type, `hookgate replay --handler {handler} --event '{pattern}' --state dead \
         --run-later-events --plan` shows how to run these events and the later ones in order. {}",
        advice_to_forget(handler, &found.event_type)
    ))
}

pub(super) fn advice_to_forget(handler: &str, event_type: &str) -> String {
    format!(
        "If you removed the function on purpose, run `hookgate handlers forget-type {handler} '{}'`",
        pattern_for(event_type)
    )
}

/// Returns a pattern that matches the type, and is harmless in a shell's single quotes, in a chat and in a URL's path.
fn pattern_for(event_type: &str) -> String {
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || "._-:".contains(character);
    let mut pattern: String = event_type
        .chars()
        .take(MAX_TYPE_CHARS)
        .map(|character| if is_plain(character) { character } else { '*' })
        .collect();
    if event_type.is_empty() || event_type.chars().count() > MAX_TYPE_CHARS {
        pattern.push('*');
    }
    pattern
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_senders_type_stays_text_in_a_command() {
        assert_eq!(pattern_for("invoice.paid"), "invoice.paid");
        assert_eq!(pattern_for("a'; `b` <!c>#"), "a****b****c**");
        assert_eq!(pattern_for(""), "*");
    }
}
