//! Adds a failed event to a finding, and what waits behind that event.
//!
//! Alerts get the event's type and id, and the cause in hookgate's own words. The job's error and the event's object
//! may contain a customer's data, so they are only quoted to operators.

use hookgate_base::counted;
use hookgate_base::sealing::sealed_text;
use hookgate_store::sql::queue::blocked_lanes::{self, BlockedLanes};
use hookgate_store::sql::queue::streaks;
use hookgate_store::sql::sql;
use serde_json::json;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::Finding;
use super::overtaken::advice_to_forget;

/// How many characters of each text are quoted.
const MAX_QUOTED_CHARS: usize = 200;

/// Selects the jobs `j` that have failed and will be retried.
const RETRYING: &str = "\
     select j.delivery, j.event, j.retention, j.subscription, j.failing_since as failed_at, j.cause ->> 'text' as cause,
            (j.cause ->> 'is_no_longer_handled')::bool is true as is_no_longer_handled,
            (select error from hookgate.attempts a
              where (a.delivery, a.event, a.subscription, a.run) = (j.delivery, j.event, j.subscription, j.run)
              order by a.attempt desc limit 1) as error
       from hookgate.jobs j where j.failing_since is not null and j.state <> 'held'";

#[derive(Debug, FromRow)]
struct FailedEvent {
    delivery: Uuid,
    provider_id: Option<String>,
    event_type: Option<String>,
    error: Option<String>,
    cause: Option<String>,
    is_no_longer_handled: bool,
}

/// Describes a failing job of the finding's handler: one that blocks a lane, or else the one that last began to fail.
pub(super) async fn describe_retrying(
    conn: &mut PgConnection,
    finding: &mut Finding,
    blocked: Option<&BlockedLanes>,
) -> sqlx::Result<()> {
    if let Some(blocked) = blocked
        && describe_blocking(conn, finding, blocked).await?
    {
        return Ok(());
    }
    describe(conn, finding, RETRYING).await
}

/// Describes the job that has blocked one of these lanes the longest, and advises how to skip it. Returns `false` if that
/// lane has moved on meanwhile.
async fn describe_blocking(
    conn: &mut PgConnection,
    finding: &mut Finding,
    blocked: &BlockedLanes,
) -> sqlx::Result<bool> {
    let Some(job) = blocked_lanes::blocking_job(conn, &blocked.oldest).await? else {
        return Ok(false);
    };

    let query = format!(
        "select error, cause, is_no_longer_handled
           from ({RETRYING} and (j.lane, j.delivery, j.event) = ($1, $2, $3)) j"
    );
    let statement = sql!(
        AssertSqlSafe(query),
        &blocked.oldest,
        job.delivery,
        job.event
    );
    let (error, cause, is_no_longer_handled) = statement
        .optional(conn)
        .await?
        .unwrap_or((None, None, false));
    let event = FailedEvent {
        delivery: job.delivery,
        provider_id: job.event_id,
        event_type: job.event_type,
        error,
        cause,
        is_no_longer_handled,
    };
    add_event(finding, event);

    finding.add_quote("object", quotable(&job.object));
    let waiting = counted(job.waiting, "later event waits", "later events wait");
    finding.summary += &format!(". {waiting} behind it");
    if blocked.lanes > 1 {
        finding.summary += &format!(
            ". In all, {} events wait behind {} failed ones",
            blocked.waiting, blocked.lanes
        );
    }

    finding.detail["blocked"] = json!(job.waiting);
    finding.detail["skip_command"] = json!(job.skip_command);
    if is_no_longer_handled {
        return Ok(true);
    }

    let event = (job.delivery, job.event);
    let outlook = if streaks::has_accepted_type(conn, &blocked.handler, event).await? {
        "Fix the error, and the events are delivered in order"
    } else {
        "Fix the error. The handler has never accepted this type, so if it keeps rejecting the event, the later ones \
         will go ahead without it"
    };
    finding.advice = format!(
        "{outlook}. To skip the failed event instead, run `{}`",
        job.skip_command
    );
    if blocked.lanes > 1 {
        finding.advice += &format!(
            ". `hookgate lanes list --handler {} --state blocked` shows the others",
            blocked.handler
        );
    }
    Ok(true)
}

/// Describes the job of the finding's handler that died last.
pub(super) async fn describe_dead(
    conn: &mut PgConnection,
    finding: &mut Finding,
) -> sqlx::Result<()> {
    let jobs = "\
         select delivery, event, retention, subscription, died_at as failed_at, error, false as is_no_longer_handled,
                (select case when a.status is not null then 'status ' || a.status
                             when a.outcome = 'timeout' then 'timed out'
                             when a.called is false then 'nothing could be sent' end
                   from hookgate.attempts a
                  where (a.delivery, a.event, a.subscription, a.run) = (x.delivery, x.event, x.subscription, x.run)
                  order by a.attempt desc limit 1) as cause
           from hookgate.dead x where redriven_to is null and not erased and dismissed_at is null
          and reason = $2::jsonb ->> 'reason'";
    describe(conn, finding, jobs).await
}

async fn describe(conn: &mut PgConnection, finding: &mut Finding, jobs: &str) -> sqlx::Result<()> {
    let query = format!(
        "select j.delivery, j.error, j.cause, j.is_no_longer_handled,
                case when d.batch is null then d.provider_id else d.batch -> j.event ->> 'id' end as provider_id,
                case when d.batch is null then d.event_type else d.batch -> j.event ->> 'type' end as event_type
           from ({jobs}) j
           left join lateral (select provider_id, event_type, batch from hookgate.deliveries
                               where id = j.delivery and retention = j.retention limit 1) d on true
          where (select handler from hookgate.subscriptions where id = j.subscription)
                = (select id from hookgate.handlers where name = $1)
          order by j.failed_at desc limit 1"
    );
    let statement = sql!(AssertSqlSafe(query), &finding.about, &finding.detail);
    if let Some(event) = statement.optional(conn).await? {
        add_event(finding, event);
    }
    Ok(())
}

fn add_event(finding: &mut Finding, event: FailedEvent) {
    if event.is_no_longer_handled {
        let event_type = event.event_type.as_deref().unwrap_or_default();
        finding.advice = format!(
            "Deploy the function for this type again, and its events are delivered. {}",
            advice_to_forget(&finding.about, event_type)
        );
    }

    let error = event.error.filter(|error| sealed_text(error).is_none());
    let error = error.as_deref().map(quotable);
    let cause = event.cause.as_deref().map(quotable);
    let event_type = event.event_type.as_deref().map(quotable);
    let event_id = event.provider_id.as_deref().map(quotable);

    finding.summary += if finding.count == 1 {
        ". The event"
    } else {
        ". For example, the event"
    };
    for name in [&event_type, &event_id].into_iter().flatten() {
        finding.summary += &format!(" `{name}`");
    }
    finding.summary += &format!(" (delivery {}) failed", event.delivery);
    if let Some(cause) = &cause {
        finding.summary += &format!(": {cause}");
    }

    finding.detail["delivery"] = json!(event.delivery);
    finding.detail["event_type"] = json!(event_type);
    finding.detail["event_id"] = json!(event_id);
    finding.detail["error"] = json!(cause);
    if let Some(error) = error.filter(|error| Some(error) != cause.as_ref()) {
        finding.add_quote("error", error);
    }
}

/// If the finding describes a failed event, says where an operator can read its error.
pub(super) fn add_link(finding: &mut Finding, dashboard_url: Option<&str>) {
    let describes_event = finding.detail.get("event_id").is_some();
    let delivery = finding.detail["delivery"].as_str();
    let Some(delivery) = delivery.filter(|_| describes_event) else {
        return;
    };

    let url =
        dashboard_url.map(|base| format!("{}/#/deliveries/{delivery}", base.trim_end_matches('/')));
    finding.advice += &match &url {
        Some(url) => format!(". For the full error, see {url}"),
        None => format!(". For the full error, run `hookgate deliveries show {delivery}`"),
    };
    finding.detail["url"] = json!(url);
}

/// Shortens a sender's or an application's text to one line.
fn quotable(text: &str) -> String {
    without_markup(text)
        .chars()
        .take(MAX_QUOTED_CHARS)
        .collect()
}

/// Makes a text one that chat services show as it is. Slack would act on `<!channel>`:
/// <https://api.slack.com/docs/attachments/>.
pub(super) fn without_markup(text: &str) -> String {
    let harmless = |character: char| match character {
        '<' => '‹',
        '>' => '›',
        '`' => '\'',
        control if control.is_control() => ' ',
        other => other,
    };
    text.chars().map(harmless).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_text_is_one_short_line_without_markup() {
        assert_eq!(quotable("`<!channel>`\nnext"), "'‹!channel›' next");
        assert_eq!(quotable(&"é".repeat(500)).chars().count(), MAX_QUOTED_CHARS);
    }
}
