//! Says what an operator must know about the active configuration. The log, `reload` and `status` use these words.

use hookgate_config::findings::kinds;
use hookgate_store::sql::config::processes::{self, ProcessRow};
use hookgate_store::sql::config::{configuration, renames};
use hookgate_store::sql::retention::partitions;
use sqlx::PgConnection;

use crate::announcement;

/// The most sources that a sentence names.
const MAX_LISTED: usize = 10;

/// Something about the configuration that needs attention.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    pub about: About,
    pub sentence: String,
    /// What to do.
    pub step: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum About {
    /// The file of a running process is not active.
    File,
    /// A shorter retention is announced.
    Retention,
    /// A source that has senders is missing in the file of every process that receives webhooks.
    Senders,
    /// The source of a legal hold is gone, and may have a new name that the hold does not cover.
    Holds,
}

impl Notice {
    /// The notice about a process whose file is not active.
    pub(super) fn for_process(process: &ProcessRow) -> Option<Self> {
        (!process.differences.is_empty()).then(|| Self {
            about: About::File,
            sentence: format!(
                "the configuration of {} is not active: {}",
                name(process),
                process.differences.join("; ")
            ),
            step: process.step.clone(),
        })
    }

    pub fn line(&self) -> String {
        format!("{}. {}", self.sentence, self.step)
    }
}

/// What it means that this many gateways share no intake log, and what to do.
pub fn unshared_logs(gateways: i64) -> (String, &'static str) {
    let summary = format!(
        "{gateways} gateways receive webhooks and share no intake log, so after a database outage events can reach \
         ordered handlers late, marked `out_of_order`"
    );
    (summary, kinds::INTAKE_NOT_SHARED.advice)
}

fn name(
    ProcessRow {
        host,
        pid,
        roles,
        address,
        ..
    }: &ProcessRow,
) -> String {
    let at = address
        .as_ref()
        .map(|address| format!(", {address}"))
        .unwrap_or_default();
    format!("process {pid} on {host} ({}{at})", roles.join(", "))
}

/// Everything about the configuration that needs attention, in any process.
pub async fn notices(conn: &mut PgConnection) -> sqlx::Result<Vec<Notice>> {
    let mut notices: Vec<Notice> = processes::running(conn)
        .await?
        .iter()
        .filter_map(Notice::for_process)
        .collect();
    notices.extend(shared(conn).await?);
    Ok(notices)
}

/// The notices that are not about one process.
pub(super) async fn shared(conn: &mut PgConnection) -> sqlx::Result<Vec<Notice>> {
    let mut announced = None;
    if let Some(one) = announcement::current(conn).await? {
        let asking = processes::running(conn)
            .await?
            .into_iter()
            .find(|process| process.asks_for_less);
        let by = asking
            .map(|process| format!("; it is configured in {}", name(&process)))
            .unwrap_or_default();
        announced = Some(Notice {
            about: About::Retention,
            sentence: one.sentence() + &by,
            step: one.step(),
        });
    }
    let lost = lost_sources(conn).await?;
    let lost = (!lost.is_empty()).then(|| {
        let more = if lost.len() > MAX_LISTED { format!(" and {} more", lost.len() - MAX_LISTED) } else { String::new() };
        let names = lost.iter().take(MAX_LISTED).map(String::as_str).collect::<Vec<_>>().join(", ");
        Notice {
            about: About::Senders,
            sentence: format!(
                "senders get 404, because no running process has these sources in its configuration: {names}{more}"
            ),
            step: kinds::SOURCE_MISSING.advice.to_owned(),
        }
    });
    Ok(announced
        .into_iter()
        .chain(lost)
        .chain(holds_left_behind(conn).await?)
        .collect())
}

async fn holds_left_behind(conn: &mut PgConnection) -> sqlx::Result<Option<Notice>> {
    let now = partitions::first_id_at(partitions::now(conn).await?);
    if !renames::any_hold_is_open(conn, now).await? {
        return Ok(None);
    }
    let gone = processes::unreceived(conn, false).await?;
    let holds = renames::holds_left_behind(conn, now, &gone).await?;
    let mut named: Vec<String> = holds
        .iter()
        .take(MAX_LISTED)
        .map(|(id, source)| format!("{id} (source {source})"))
        .collect();
    named.extend((holds.len() > MAX_LISTED).then(|| format!("{} more", holds.len() - MAX_LISTED)));
    Ok((!holds.is_empty()).then(|| Notice {
        about: About::Holds,
        sentence: format!(
            "these legal holds name a source that no running process has, and cover nothing under a new name: {}",
            named.join(", ")
        ),
        step: "If it was renamed, run `hookgate legal-holds add --source NEW --reason TEXT` with the hold's other filters; \
               otherwise this ends by itself in a week"
            .to_owned(),
    }))
}

/// The sources that have senders, and that went missing when a process started with another file.
pub async fn lost_sources(conn: &mut PgConnection) -> sqlx::Result<Vec<String>> {
    let unreceived = processes::unreceived(conn, true).await?;
    if unreceived.is_empty() {
        Ok(unreceived)
    } else {
        configuration::used(conn, &unreceived).await
    }
}
