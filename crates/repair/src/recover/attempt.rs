//! Tries to get one missing event from its provider, by a resend or by fetching it.

use std::sync::Arc;
use std::time::Duration;

use crate::api::client::ErrorKind;
use crate::api::{Endpoint, EventResult, Listed, Trace, Webhook};
use crate::compare::window::end_of;
use crate::recover::strategy::{RecoveryMethod, Situation};
use crate::sql::missing::{Due, Found};
use crate::turn::{Turn, TurnError};
use crate::webhooks::attribution::{Attribution, Case, Uncertainty};
use crate::webhooks::history::Span;
use crate::webhooks::snapshot::Snapshot;

/// A longer wait for the rate of resends is not sat out.
const MAX_RESEND_WAIT: Duration = Duration::from_secs(2);
/// A resend goes to whatever URL the webhook has by then, so it must have been looked at this recently.
const MAX_SNAPSHOT_AGE_FOR_RESEND: Duration = Duration::from_secs(1);
/// The same for a fetch, whose event the provider may be trying again at another URL.
const MAX_SNAPSHOT_AGE_FOR_FETCH: Duration = Duration::from_secs(30);

/// What came of trying one event.
pub(crate) enum AttemptOutcome {
    /// With the reason why it can't be fetched, if that is known.
    Resent(Option<String>),
    /// It has yet to be recorded.
    Fetched(Webhook),
    Uncertain(Uncertainty),
    Later(String),
    Never(String),
    /// Nothing was tried, because the next resend must wait this long.
    Paced(Duration),
}

impl Turn<'_> {
    /// A snapshot that is at most this old.
    pub(crate) async fn recent_snapshot(
        &mut self,
        age: Duration,
    ) -> Result<Arc<Snapshot>, TurnError> {
        match self.snapshot.clone() {
            Some(snapshot) if snapshot.made_at.elapsed() < age => Ok(snapshot),
            _ => self.take_snapshot().await,
        }
    }

    /// The situation of an event that has been sent again so many times, if its endpoint can be reached.
    pub(crate) fn situation(&self, resends: i32) -> Result<Situation, TurnError> {
        let api = self.api()?;
        let are_resends_poor =
            resends > 0 || api.resend_wait() > MAX_RESEND_WAIT || self.recovery.has_resend_failed;
        Ok(Situation {
            method: self.target.repair.method,
            abilities: api.abilities,
            is_reachable: true,
            are_resends_poor,
        })
    }

    /// `refusal` says why the event could not be recorded when it was fetched.
    pub(crate) async fn try_event(
        &mut self,
        due: &Due,
        refusal: Option<&str>,
    ) -> Result<AttemptOutcome, TurnError> {
        let api = self.api()?;
        let pause = Some(api.resend_wait()).filter(|wait| *wait > MAX_RESEND_WAIT);
        self.recovery.has_resend_failed |= due.resends > 0 && !self.recovery.has_resend_arrived;
        let mut situation = self.situation(due.resends)?;
        if let Some(pause) = pause.filter(|_| !situation.fetches()) {
            return Ok(AttemptOutcome::Paced(pause));
        }

        // Make sure that the webhook's settings are recent enough.
        let mut snapshot = self.recent_snapshot(MAX_SNAPSHOT_AGE_FOR_FETCH).await?;
        let url = &self.target.url;
        let is_reachable = |it: &Endpoint| it.disabled.is_none() && url.matches(&it.url);
        let resends = (situation.methods().first() == Some(&RecoveryMethod::Resend)
            || due.tries > 0 && api.abilities.resends.is_some())
            && snapshot
                .endpoint(&due.event.endpoint)
                .is_some_and(is_reachable);
        // The webhook may have been edited between the poll and the event.
        let is_unseen = snapshot.history.looked_at < Some(end_of(due.event.listed_at));
        if is_unseen || resends {
            snapshot = self
                .recent_snapshot(
                    if Some(snapshot.made_at) < self.recovery.batch_at && is_unseen {
                        Duration::ZERO
                    } else {
                        MAX_SNAPSHOT_AGE_FOR_RESEND
                    },
                )
                .await?;
        }

        // If its own is gone, one that reads the same list will do.
        let other = || {
            snapshot
                .endpoints
                .iter()
                .find(|it| is_reachable(it) && !api.provider.has_own_lists())
        };
        let own = snapshot.endpoint(&due.event.endpoint);
        let Some(endpoint) = own.filter(|it| !it.url.is_empty()).or_else(other).or(own) else {
            return Ok(AttemptOutcome::Never(
                "their endpoint was deleted".to_owned(),
            ));
        };
        if let Some(uncertainty) = recheck_attribution(&snapshot, due) {
            return Ok(AttemptOutcome::Uncertain(uncertainty));
        }

        // Try each method in turn. The event is given up only if none can ever succeed.
        situation.is_reachable = is_reachable(endpoint);
        let mut later = situation.obstacle().map(str::to_owned);
        let mut never = None;
        let mut outage = None;
        for method in situation.methods() {
            let tried = match method {
                RecoveryMethod::Resend if pause.is_some() => Ok(AttemptOutcome::Later(
                    "the provider allows no more resends for now".into(),
                )),
                RecoveryMethod::Resend => {
                    self.resend(endpoint, &due.event, situation.fetches()).await
                }
                RecoveryMethod::Fetch => match refusal {
                    Some(why) => Ok(AttemptOutcome::Never(why.to_owned())),
                    None => self.fetch(endpoint, &due.event).await,
                },
            };
            match tried {
                Ok(AttemptOutcome::Later(why)) => later = later.or(Some(why)),
                Ok(AttemptOutcome::Never(why)) => never = Some(why),
                Ok(AttemptOutcome::Resent(_)) => return Ok(AttemptOutcome::Resent(never)),
                // One part of an API can be down while the other way works.
                Err(TurnError::Api(error))
                    if due.tries > 0
                        && error.kind() == ErrorKind::Unavailable
                        && error.retry_after().is_none() =>
                {
                    self.recovery.has_resend_failed |= *method == RecoveryMethod::Resend;
                    outage = Some(error);
                }
                done => return done,
            }
        }

        match outage {
            Some(error) => Err(error.into()),
            None => Ok(later.map_or(
                AttemptOutcome::Never(never.unwrap_or_default()),
                AttemptOutcome::Later,
            )),
        }
    }

    async fn resend(
        &mut self,
        endpoint: &Endpoint,
        event: &Found,
        may_fetch: bool,
    ) -> Result<AttemptOutcome, TurnError> {
        let error = match self.api()?.resend(endpoint, &listed(event)).await {
            Ok(EventResult::Done(())) => return Ok(AttemptOutcome::Resent(None)),
            Ok(EventResult::Later(why)) => return Ok(AttemptOutcome::Later(why)),
            Ok(EventResult::Never(why)) => return Ok(AttemptOutcome::Never(why)),
            Err(error) => error,
        };
        match error.kind() {
            ErrorKind::Limited | ErrorKind::Credentials | ErrorKind::Unavailable => {
                Err(error.into())
            }
            ErrorKind::NotFound => Ok(AttemptOutcome::Later(error.to_string())),
            // For example, the credentials may only read.
            _ if may_fetch => {
                self.recovery.has_resend_failed = true;
                Ok(AttemptOutcome::Later(error.to_string()))
            }
            ErrorKind::Refused => Err(TurnError::Unreached(error)),
            _ => Err(error.into()),
        }
    }

    async fn fetch(
        &mut self,
        endpoint: &Endpoint,
        event: &Found,
    ) -> Result<AttemptOutcome, TurnError> {
        let response = match self.recovery.take(&event.key) {
            Some(webhook) => Ok(EventResult::Done(webhook)),
            None => self.api()?.provider.fetch(endpoint, &listed(event)).await,
        };
        match response {
            Ok(EventResult::Done(webhook)) => Ok(AttemptOutcome::Fetched(webhook)),
            Ok(EventResult::Later(why)) => Ok(AttemptOutcome::Later(why)),
            Ok(EventResult::Never(why)) => Ok(AttemptOutcome::Never(why)),
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::Refused | ErrorKind::Unreadable
                ) =>
            {
                Ok(AttemptOutcome::Later(error.to_string()))
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// What speaks against an event, if the webhook has changed since it was found missing.
fn recheck_attribution(snapshot: &Snapshot, due: &Due) -> Option<Uncertainty> {
    let hook = snapshot.history.hook(&due.event.endpoint);
    let is_away = |span: &Span| {
        !span.state.owner.is_own()
            && span.until.max(span.since) > snapshot.skew.earliest(due.found_at)
    };
    if due.resends > 0
        && hook.is_some_and(|hook| !hook.is_deleted() && hook.spans.iter().any(is_away))
    {
        let why = format!(
            "the endpoint {} moved while they were sent again, so its other URL may have them",
            due.event.endpoint
        );
        return Some(Uncertainty { why, lasts: false });
    }

    if due.is_chosen || snapshot.history.noticed_at <= Some(due.found_at) {
        return None;
    }
    // It has failed, but a retry may have succeeded since.
    let event = Listed {
        trace: Trace::from_delivered(snapshot.source_facts.retries.is_zero().then_some(false)),
        ..listed(&due.event)
    };
    match snapshot.case(&due.event.endpoint, &event).map(Case::judge) {
        Some(Attribution::Certain) => None,
        Some(Attribution::Uncertain(uncertainty)) => Some(uncertainty),
        _ => Some(Uncertainty {
            why: format!("the endpoint {} was edited around then", due.event.endpoint),
            lasts: false,
        }),
    }
}

fn listed(event: &Found) -> Listed {
    let (key, event_type, handle) = (
        event.event_id.clone(),
        event.event_type.clone(),
        event.handle.clone(),
    );
    Listed {
        key,
        event_type,
        at: event.listed_at,
        handle,
        webhook: None,
        trace: Trace::default(),
    }
}
