//! Reports what a poll has found: problems for `status`, such as a webhook that is disabled or points elsewhere, notices
//! of edits, and gaps. A *gap* is a period whose events repair can't recover by itself.

use chrono::{DateTime, TimeDelta, Utc};
use hookgate_store::sql::admin::notices;
use hookgate_store::sql::storable;
use sqlx::PgConnection;

use crate::api::{Endpoint, Remark};
use crate::sql::sources::SourceState;
use crate::sql::{gaps, sources};
use crate::state::{EndpointProblem, ProblemKind};
use crate::turn::{MAX_TEXT_BYTES, Turn, TurnError};
use crate::webhooks::endpoint;
use crate::webhooks::history::{History, Hook};

impl Turn<'_> {
    pub(super) fn problems(
        &self,
        all: &[Endpoint],
        history: &History,
        handled: &[String],
        reported: &[EndpointProblem],
    ) -> Vec<EndpointProblem> {
        let target = self.target;
        let own: Vec<Endpoint> = all
            .iter()
            .filter(|it| history.hook(&it.id).is_some_and(Hook::is_own))
            .cloned()
            .collect();
        let mut problems = match own.is_empty() {
            true => vec![endpoint::absence(
                target.repair.endpoint.as_deref(),
                &target.url,
                history,
                &target.source,
            )],
            false => endpoint::problems(&own, &target.url, handled, &target.source),
        };
        problems.extend(
            reported
                .iter()
                .filter(|problem| problem.kind == ProblemKind::Remark)
                .cloned(),
        );
        for problem in &mut problems {
            problem.text = storable(&problem.text, MAX_TEXT_BYTES);
        }
        problems
    }

    /// Stores what the provider's file has noticed while it read the lists.
    pub(crate) async fn record_remarks(
        &self,
        tx: &mut PgConnection,
        source_state: &SourceState,
    ) -> Result<(), TurnError> {
        let reported = sources::problems(tx, self.claim.source).await?;
        let mut problems: Vec<_> = reported
            .iter()
            .filter(|problem| problem.kind != ProblemKind::Remark)
            .cloned()
            .collect();

        let mut remarks = self.api()?.provider.remarks();
        let is_described = self
            .snapshot
            .iter()
            .flat_map(|snapshot| &snapshot.endpoints)
            .any(|endpoint| endpoint.is_described);
        let since = source_state.now - TimeDelta::days(3);
        if is_described
            && source_state.has_recovered
            && !sources::has_received(tx, self.claim.source, since, source_state.now).await?
        {
            remarks.push(Remark {
                text: "events are fetched, but no webhook arrives, and the credentials may not see where it points"
                    .to_owned(),
                advice: "check its URL at the provider: if it leads elsewhere, each event runs in both places"
                    .to_owned(),
            });
        }

        for Remark { text, advice } in remarks {
            problems.push(EndpointProblem {
                kind: ProblemKind::Remark,
                text: storable(&text, MAX_TEXT_BYTES),
                advice,
            });
        }
        if problems != reported {
            sources::set_problems(tx, self.claim.source, &problems).await?;
            self.log_new(&problems, &reported);
        }
        Ok(())
    }

    pub(super) fn log_new(&self, problems: &[EndpointProblem], reported: &[EndpointProblem]) {
        for problem in problems
            .iter()
            .filter(|problem| !reported.contains(problem))
        {
            tracing::warn!(
                source = self.claim.name,
                "repair.endpoint: {}: {}",
                problem.text,
                problem.advice
            );
        }
    }

    /// Tells of the webhooks that have changed since the poll at `since`.
    pub(super) async fn report_edits(
        &self,
        tx: &mut PgConnection,
        history: &History,
        since: DateTime<Utc>,
    ) -> sqlx::Result<()> {
        let edited = history
            .hooks
            .iter()
            .filter(|hook| hook.edits().any(|(_, until)| until > since));
        let ids = edited
            .map(|hook| hook.id.as_str())
            .collect::<Vec<_>>()
            .join(", ");
        if ids.is_empty() {
            return Ok(());
        }
        let source = &self.claim.name;
        tracing::info!(source, endpoints = ids, %since, "repair.edited");
        let since = since.format("%Y-%m-%d %H:%M UTC");
        self.notice(
            tx,
            notices::EDITED,
            &format!("Webhook {ids} of source {source} was edited after {since}"),
        )
        .await
    }

    /// A template's endpoints share one notice of each kind.
    pub(crate) async fn notice(
        &self,
        tx: &mut PgConnection,
        kind: &str,
        text: &str,
    ) -> sqlx::Result<()> {
        notices::record(
            tx,
            kind,
            self.claim.name.split('.').next().unwrap_or_default(),
            &storable(text, MAX_TEXT_BYTES),
        )
        .await
    }

    /// Reports a time whose events can't be known.
    pub(crate) async fn report_gap(
        &self,
        tx: &mut PgConnection,
        (since, until): (DateTime<Utc>, DateTime<Utc>),
        reason: &str,
    ) -> sqlx::Result<()> {
        let reason = storable(reason, MAX_TEXT_BYTES);
        if gaps::add_range(tx, self.claim.source, (since, until), &reason).await? {
            tracing::error!(source = self.claim.name, %since, %until, reason, "repair.gap: events of this time may be lost");
        }
        Ok(())
    }
}
