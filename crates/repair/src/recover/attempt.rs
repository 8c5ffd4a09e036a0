//! Tries to get one missing event from its provider, by a resend or by fetching it.

use std::sync::Arc;
use std::time::Duration;

use crate::api::client::ErrorKind;
use crate::api::{Asked, Endpoint, Listed, Trace, Webhook};
use crate::compare::window::end_of;
use crate::recover::strategy::{Situation, Way};
use crate::sql::missing::{Due, Found};
use crate::turn::{Trouble, Turn};
use crate::webhooks::attribution::{Case, Doubt, Meant};
use crate::webhooks::history::Span;
use crate::webhooks::snapshot::Survey;

/// A longer wait for the rate of resends is not sat out.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// A resend goes to whatever URL the webhook has by then, so it must have been looked at this recently.
const FRESH: Duration = Duration::from_secs(1);
/// The same for a fetch, whose event the provider may be trying again at another URL.
const RECENT: Duration = Duration::from_secs(30);

/// What came of trying one event.
pub(crate) enum Tried {
    /// With the reason why it can't be fetched, if that is known.
    Resent(Option<String>),
    /// It has yet to be recorded.
    Fetched(Webhook),
    Doubted(Doubt),
    Later(String),
    Never(String),
    /// Nothing was tried, because the next resend must wait this long.
    Paced(Duration),
}

impl Turn<'_> {
    /// A survey that is at most this old.
    pub(crate) async fn surveyed(&mut self, age: Duration) -> Result<Arc<Survey>, Trouble> {
        match self.survey.clone() {
            Some(survey) if survey.made_at.elapsed() < age => Ok(survey),
            _ => self.survey().await,
        }
    }

    /// The situation of an event that has been sent again so many times, if its endpoint can be reached.
    pub(crate) fn situation(&self, resends: i32) -> Result<Situation, Trouble> {
        let api = self.api()?;
        let are_resends_poor =
            resends > 0 || api.resend_wait() > LONGEST_PAUSE || self.recovery.has_resend_failed;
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
    ) -> Result<Tried, Trouble> {
        let api = self.api()?;
        let pause = Some(api.resend_wait()).filter(|wait| *wait > LONGEST_PAUSE);
        self.recovery.has_resend_failed |= due.resends > 0 && !self.recovery.has_resend_arrived;
        let mut situation = self.situation(due.resends)?;
        if let Some(pause) = pause.filter(|_| !situation.fetches()) {
            return Ok(Tried::Paced(pause));
        }

        // Make sure that the webhook's settings are recent enough.
        let mut survey = self.surveyed(RECENT).await?;
        let url = &self.target.url;
        let is_reachable = |it: &Endpoint| it.disabled.is_none() && url.matches(&it.url);
        let resends = (situation.ways().first() == Some(&Way::Resend)
            || due.tries > 0 && api.abilities.resends.is_some())
            && survey
                .endpoint(&due.event.endpoint)
                .is_some_and(is_reachable);
        // The webhook may have been edited between the look and the event.
        let is_unseen = survey.history.looked_at < Some(end_of(due.event.listed_at));
        if is_unseen || resends {
            survey = self
                .surveyed(
                    if Some(survey.made_at) < self.recovery.batch_at && is_unseen {
                        Duration::ZERO
                    } else {
                        FRESH
                    },
                )
                .await?;
        }

        // If its own is gone, one that reads the same list will do.
        let other = || {
            survey
                .endpoints
                .iter()
                .find(|it| is_reachable(it) && !api.provider.has_own_lists())
        };
        let own = survey.endpoint(&due.event.endpoint);
        let Some(endpoint) = own.filter(|it| !it.url.is_empty()).or_else(other).or(own) else {
            return Ok(Tried::Never("their endpoint was deleted".to_owned()));
        };
        if let Some(doubt) = second_thought(&survey, due) {
            return Ok(Tried::Doubted(doubt));
        }

        // Try each method in turn. The event is given up only if none can ever succeed.
        situation.is_reachable = is_reachable(endpoint);
        let mut later = situation.obstacle().map(str::to_owned);
        let mut never = None;
        let mut outage = None;
        for way in situation.ways() {
            let tried = match way {
                Way::Resend if pause.is_some() => Ok(Tried::Later(
                    "the provider allows no more resends for now".into(),
                )),
                Way::Resend => self.resend(endpoint, &due.event, situation.fetches()).await,
                Way::Fetch => match refusal {
                    Some(why) => Ok(Tried::Never(why.to_owned())),
                    None => self.fetch(endpoint, &due.event).await,
                },
            };
            match tried {
                Ok(Tried::Later(why)) => later = later.or(Some(why)),
                Ok(Tried::Never(why)) => never = Some(why),
                Ok(Tried::Resent(_)) => return Ok(Tried::Resent(never)),
                // One part of an API can be down while the other way works.
                Err(Trouble::Api(error))
                    if due.tries > 0
                        && error.kind() == ErrorKind::Unavailable
                        && error.retry_after().is_none() =>
                {
                    self.recovery.has_resend_failed |= *way == Way::Resend;
                    outage = Some(error);
                }
                done => return done,
            }
        }

        match outage {
            Some(error) => Err(error.into()),
            None => Ok(later.map_or(Tried::Never(never.unwrap_or_default()), Tried::Later)),
        }
    }

    async fn resend(
        &mut self,
        endpoint: &Endpoint,
        event: &Found,
        may_fetch: bool,
    ) -> Result<Tried, Trouble> {
        let error = match self.api()?.resend(endpoint, &listed(event)).await {
            Ok(Asked::Done(())) => return Ok(Tried::Resent(None)),
            Ok(Asked::Later(why)) => return Ok(Tried::Later(why)),
            Ok(Asked::Never(why)) => return Ok(Tried::Never(why)),
            Err(error) => error,
        };
        match error.kind() {
            ErrorKind::Limited | ErrorKind::Credentials | ErrorKind::Unavailable => {
                Err(error.into())
            }
            ErrorKind::NotFound => Ok(Tried::Later(error.to_string())),
            // For example, the credentials may only read.
            _ if may_fetch => {
                self.recovery.has_resend_failed = true;
                Ok(Tried::Later(error.to_string()))
            }
            ErrorKind::Refused => Err(Trouble::Unreached(error)),
            _ => Err(error.into()),
        }
    }

    async fn fetch(&mut self, endpoint: &Endpoint, event: &Found) -> Result<Tried, Trouble> {
        let answer = match self.recovery.take(&event.key) {
            Some(webhook) => Ok(Asked::Done(webhook)),
            None => self.api()?.provider.fetch(endpoint, &listed(event)).await,
        };
        match answer {
            Ok(Asked::Done(webhook)) => Ok(Tried::Fetched(webhook)),
            Ok(Asked::Later(why)) => Ok(Tried::Later(why)),
            Ok(Asked::Never(why)) => Ok(Tried::Never(why)),
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::Refused | ErrorKind::Unreadable
                ) =>
            {
                Ok(Tried::Later(error.to_string()))
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// What speaks against an event, if the webhook has changed since it was found missing.
fn second_thought(survey: &Survey, due: &Due) -> Option<Doubt> {
    let hook = survey.history.hook(&due.event.endpoint);
    let is_away = |span: &Span| {
        !span.state.owner.is_own()
            && span.until.max(span.since) > survey.skew.earliest(due.found_at)
    };
    if due.resends > 0
        && hook.is_some_and(|hook| !hook.is_deleted() && hook.spans.iter().any(is_away))
    {
        let why = format!(
            "the endpoint {} moved while they were sent again, so its other URL may have them",
            due.event.endpoint
        );
        return Some(Doubt { why, lasts: false });
    }

    if due.is_chosen || survey.history.noticed_at <= Some(due.found_at) {
        return None;
    }
    // It has failed, but a retry may have succeeded since.
    let event = Listed {
        trace: Trace::of(survey.circumstances.retries.is_zero().then_some(false)),
        ..listed(&due.event)
    };
    match survey.case(&due.event.endpoint, &event).map(Case::judge) {
        Some(Meant::Surely) => None,
        Some(Meant::Perhaps(doubt)) => Some(doubt),
        _ => Some(Doubt {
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
