//! Asks the provider for a source's endpoints, and stores what is wrong with them.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use hookgate_base::condition::Pattern;
use hookgate_store::sql::storable;
use sqlx::PgConnection;

use super::api::{Endpoint, Listed, Remark};
use super::client::ErrorKind;
use super::endpoint::{self, Remembered};
use super::sql::{gaps, missing, sources};
use super::state::{EndpointProblem, ProblemKind};
use super::turn::{TEXT, Trouble, Turn};
use super::window::Skew;

/// The source's endpoints, of which there is at least one, and the types that matter.
pub(super) struct Survey {
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) skew: Skew,
    remembered: Vec<Remembered>,
    /// `repair.events`.
    only: Vec<Pattern>,
    handled: Vec<Pattern>,
}

impl Survey {
    pub(super) fn endpoint(&self, id: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.id == id)
    }

    /// Whether the provider was to send this event to the endpoint.
    pub(super) fn was_meant(&self, endpoint: &Endpoint, event: &Listed) -> bool {
        let took = |known: &Remembered| known.id == endpoint.id && known.took(event.event_type.as_deref(), event.at);
        (self.only.is_empty() || has_type(event, &self.only))
            && (endpoint.has_own_list || self.remembered.iter().any(took))
    }

    pub(super) fn is_handled(&self, event: &Listed) -> bool {
        has_type(event, &self.handled)
    }
}

fn has_type(event: &Listed, patterns: &[Pattern]) -> bool {
    patterns.iter().any(|pattern| pattern.matches(event.event_type.as_deref().unwrap_or_default()))
}

impl Turn<'_> {
    /// Transaction: the endpoints commit together with their problems, and with the gaps that they show.
    pub(super) async fn survey(&mut self) -> Result<Arc<Survey>, Trouble> {
        let all = match self.api()?.provider.endpoints().await {
            Err(error) if matches!(error.kind(), ErrorKind::Forbidden | ErrorKind::NotFound) => {
                let described = self.api()?.provider.described(&self.target.repair).ok_or(error)?;
                vec![Endpoint { url: self.target.url.assumed(), ..described }]
            }
            all => all?,
        };
        let id = self.claim.source;
        let source = &self.target.source;
        let url = &self.target.url;
        let named = self.target.repair.endpoint.as_deref();
        let early = self.api()?.client.clock();
        let (mut tx, standing) = self.begin().await?;
        let clock = early.zip(self.api()?.client.clock()).map(|(early, late)| early.start..late.end);
        let skew = clock.map(|clock| Skew::of(clock, standing.now)).unwrap_or_default();
        let (known, told) = sources::endpoints(&mut tx, id).await?;
        let handled = sources::handled(&mut tx, id).await?;
        let mut own = endpoint::choose(all, named, url, &known);
        let ceded = endpoint::cede(&mut own, url, &self.tools.urls.load());
        let before = |endpoint: &Endpoint| known.iter().find(|known| known.id == endpoint.id);
        let (mut remembered, mut problems): (Vec<Remembered>, _) = if own.is_empty() {
            (known.clone(), vec![ceded.unwrap_or_else(|| endpoint::absence(named, url, &known, source))])
        } else {
            let remembered = own.iter().map(|it| Remembered::of(it, before(it), source, skew.earliest(standing.now)));
            (remembered.collect(), endpoint::problems(&own, url, &handled, source))
        };
        let is_one_gone = known.iter().any(|known| own.iter().all(|endpoint| endpoint.id != known.id));
        for (endpoint, remembered) in own.iter_mut().zip(&mut remembered) {
            remembered.inherit(endpoint, standing.compared_to.filter(|_| is_one_gone));
        }
        problems.extend(told.iter().filter(|problem| problem.kind == ProblemKind::Remark).cloned());
        for problem in &mut problems {
            problem.text = storable(&problem.text, TEXT);
        }
        // A list of what was sent has nothing while nothing is sent.
        for endpoint in &own {
            let was_disabled = before(endpoint).is_some_and(|before| before.is_disabled);
            if endpoint.has_own_list && (was_disabled || endpoint.disabled.is_some()) {
                let since = before(endpoint).map_or(standing.now, |before| before.seen_at);
                let reason =
                    format!("the endpoint {} was disabled, so the provider kept no events for it", endpoint.id);
                self.report_gap(&mut tx, (since, standing.now), &reason).await?;
            }
        }
        let created = own.iter().map(|endpoint| endpoint.created_at.filter(|_| before(endpoint).is_none())).min();
        if let Some(range) = standing.compared_to.zip(created.flatten()).filter(|(since, until)| since < until) {
            self.report_gap(&mut tx, range, "the endpoint was deleted, and the new one did not exist yet").await?;
        }
        if told.iter().any(|problem| !problems.contains(problem)) {
            missing::hurry(&mut tx, id).await?;
        }
        sources::set_endpoints(&mut tx, id, &remembered, &problems).await?;
        tx.commit().await?;
        self.log_new(&problems, &told);
        if let Some(absence) = problems.first().filter(|_| own.is_empty()) {
            return Err(Trouble::SetUp(format!("{}: {}", absence.text, absence.advice)));
        }
        let only: Vec<String> = self.target.repair.events.iter().map(ToString::to_string).collect();
        let (only, handled) = (endpoint::patterns(&only, source), endpoint::patterns(&handled, source));
        Ok(Arc::clone(self.survey.insert(Arc::new(Survey { endpoints: own, skew, remembered, only, handled }))))
    }

    /// Stores what the provider's file has noticed while it read the lists.
    pub(super) async fn note_remarks(&self, tx: &mut PgConnection) -> Result<(), Trouble> {
        let (known, told) = sources::endpoints(tx, self.claim.source).await?;
        let mut problems: Vec<_> = told.iter().filter(|problem| problem.kind != ProblemKind::Remark).cloned().collect();
        for Remark { text, advice } in self.api()?.provider.remarks() {
            problems.push(EndpointProblem { kind: ProblemKind::Remark, text: storable(&text, TEXT), advice });
        }
        if problems != told {
            sources::set_endpoints(tx, self.claim.source, &known, &problems).await?;
            self.log_new(&problems, &told);
        }
        Ok(())
    }

    fn log_new(&self, problems: &[EndpointProblem], told: &[EndpointProblem]) {
        for problem in problems.iter().filter(|problem| !told.contains(problem)) {
            tracing::warn!(source = self.claim.name, "repair.endpoint: {}: {}", problem.text, problem.advice);
        }
    }

    /// Reports a time whose events can't be known.
    pub(super) async fn report_gap(
        &self,
        tx: &mut PgConnection,
        (since, until): (DateTime<Utc>, DateTime<Utc>),
        reason: &str,
    ) -> sqlx::Result<()> {
        let reason = storable(reason, TEXT);
        if gaps::add_range(tx, self.claim.source, (since, until), &reason).await? {
            tracing::error!(source = self.claim.name, %since, %until, reason, "repair.gap: events of this time may be lost");
        }
        Ok(())
    }
}
