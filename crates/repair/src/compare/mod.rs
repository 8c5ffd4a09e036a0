//! Finds missing events: compares a provider's lists of events with the receipts, page by page.
//!
//! One comparison is a *pass*. It polls the webhooks, chooses a *window* of time for each list, and reads the pages, whose
//! missing events `classify.rs` stores. A list's *cursor* is the time up to which it has been compared. It moves only after
//! every page of the window has been read and stored, so a crash skips nothing.

pub(crate) mod classify;
pub(crate) mod ties;
pub(crate) mod window;

use std::collections::HashSet;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use hookgate_store::sql::retention::expired;
use sqlx::PgConnection;
use sqlx::types::Json;
use tracing::field::display;

use crate::api::client::{ApiError, ErrorKind};
use crate::api::{Endpoint, Listing, Pause};
use crate::compare::ties::Ties;
use crate::compare::window::{Asked, Bound, Cursor, LAG, Window, before, first_look, lagging};
use crate::sql::passes::{self, List, Pass, Summary};
use crate::sql::sources::Standing;
use crate::sql::{gaps, missing, sources};
use crate::state::PassState;
use crate::turn::{Trouble, Turn};
use crate::webhooks::history::Hook;
use crate::webhooks::snapshot::Survey;

/// A list that may be turned off is believed for a time this short.
const MAX_UNWATCHED_TIME: Duration = Duration::from_secs(60);

/// What a page has shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shown {
    AllThere,
    SomeMissing,
    /// An operator has cancelled the comparison.
    Cancelled,
}

/// The list that is being read.
#[derive(Clone, Copy)]
pub(crate) struct Reading<'a> {
    pub(crate) pass: Pass,
    pub(crate) survey: &'a Survey,
    pub(crate) endpoint: &'a Endpoint,
}

impl<'a> Reading<'a> {
    pub(crate) fn listing(self, list: &'a List) -> Listing<'a> {
        let Window { since, until, .. } = list.window;
        Listing {
            endpoint: self.endpoint,
            list: &list.list,
            since,
            until,
            page: list.page.as_deref(),
        }
    }
}

/// Whether the provider's other lists may still be readable.
fn concerns_one_list(error: &ApiError) -> bool {
    matches!(
        error.kind(),
        ErrorKind::Forbidden | ErrorKind::NotFound | ErrorKind::Refused | ErrorKind::Unreadable
    )
}

impl Turn<'_> {
    /// Works through one comparison, if one is open or due. Returns whether there was one.
    ///
    /// After a failure, the next turn goes on at the same page. If that keeps failing, the comparison is given up, so that
    /// one bad page holds up neither the other lists nor the events that were found.
    pub(crate) async fn compare(&mut self) -> Result<bool, Trouble> {
        let Some(pass) = self.next_pass().await? else {
            return Ok(false);
        };
        self.has_turned_page = false;
        let Err(trouble) = self.read(pass).await else {
            return Ok(true);
        };

        let failures = if self.has_turned_page {
            0
        } else {
            self.failures
        };
        if trouble.is_final(failures, pass.is_command) {
            let (mut tx, _) = self.begin().await?;
            if pass.is_command {
                passes::enter(&mut tx, pass.id, PassState::Failed, Some(&trouble.text())).await?;
                // A regular comparison finds out when the failure is over.
                sources::schedule(&mut tx, self.claim.source, Duration::ZERO, false).await?;
            } else {
                passes::enter(&mut tx, pass.id, PassState::Waiting, None).await?;
            }
            tx.commit().await?;
            self.recovery.follows_failure = true;
            while self.survey.is_some() && self.recover().await? == Some(Duration::ZERO) {}
        }
        Err(trouble)
    }

    async fn next_pass(&mut self) -> Result<Option<Pass>, Trouble> {
        let source = self.claim.source;
        let (mut tx, standing) = self.begin().await?;
        self.failures = standing.failures;
        let mut pass = passes::next(&mut tx, source).await?;
        if pass.is_none() && (standing.is_comparison_due || standing.is_start_due) {
            pass = Some(passes::add(&mut tx, source, standing.is_start_due).await?);
            gaps::purge(&mut tx, source).await?;
        }
        tx.commit().await?;
        Ok(pass)
    }

    async fn read(&mut self, pass: Pass) -> Result<(), Trouble> {
        let began = Instant::now();
        self.survey = None;
        let survey = self.survey().await?;
        let absence = survey.absence.clone().map(Trouble::SetUp);
        let is_fresh = survey.history.noticed_at
            > survey
                .history
                .looked_at
                .map(|at| before(at, self.target.repair.overlap));
        let is_edited = is_fresh && survey.history.hooks.iter().any(|hook| hook.spans.len() > 1);
        if survey.endpoints.is_empty() && !is_edited {
            return absence.map_or(Ok(()), Err);
        }

        if !pass.has_lists {
            self.choose_windows(pass, &survey).await?;
        }
        let (mut tx, _) = self.begin().await?;
        let lists = passes::lists(&mut tx, pass.id).await?;
        tx.commit().await?;

        let mut failed = None;
        for list in lists {
            let Some(endpoint) = survey.endpoint(&list.endpoint) else {
                continue;
            };
            let reading = Reading {
                pass,
                survey: &survey,
                endpoint,
            };
            match self.read_list(reading, list).await {
                Ok(Shown::Cancelled) => return Ok(()),
                Ok(_) => {}
                // The credentials need not reach a stranger's list. `status` has told of its edit.
                Err(Trouble::Api(error))
                    if concerns_one_list(&error)
                        && survey.endpoints.iter().all(|it| it.id != endpoint.id) => {}
                Err(Trouble::Api(error)) if concerns_one_list(&error) => {
                    failed = failed.or(Some(error))
                }
                Err(trouble) => return Err(trouble),
            }
        }

        if let Some(absence) = absence {
            return Err(absence);
        }
        self.finish_pass(pass, began, failed).await
    }

    /// Ends the comparison and updates the source's state in one transaction. `failed` is the first error of a list.
    async fn finish_pass(
        &self,
        pass: Pass,
        began: Instant,
        failed: Option<ApiError>,
    ) -> Result<(), Trouble> {
        let source = self.claim.source;
        let (mut tx, standing) = self.begin().await?;
        self.note_remarks(&mut tx, &standing).await?;
        if !pass.is_plan {
            passes::sum_cursors(&mut tx, source, standing.now).await?;
        }

        match (&failed, pass.is_plan, pass.is_command) {
            (Some(_), ..) => {}
            (None, true, _) => {
                passes::enter(&mut tx, pass.id, PassState::Done, None).await?;
                sources::got_on(&mut tx, source, true).await?;
            }
            (None, false, true) => {
                passes::enter(&mut tx, pass.id, PassState::Recovering, None).await?;
                sources::compared(&mut tx, source, Duration::ZERO).await?;
                sources::got_on(&mut tx, source, true).await?;
            }
            (None, false, false) => {
                let Summary {
                    since,
                    until,
                    cut,
                    listed,
                    missing,
                } = passes::delete(&mut tx, pass.id).await?;
                if !pass.is_regular || missing > 0 {
                    let source = &self.claim.name;
                    let [since, until] = [since, until].map(|time| time.map(display));
                    tracing::info!(
                        source,
                        since,
                        until,
                        listed,
                        missing,
                        not_earlier_because = cut,
                        "repair.compared"
                    );
                }
                sources::compared(&mut tx, source, began.elapsed()).await?;
            }
        }
        tx.commit().await?;
        failed.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Since when the source and the endpoint exist, and since when events are remembered.
    async fn bounds(
        &self,
        tx: &mut PgConnection,
        Reading {
            pass,
            survey,
            endpoint,
        }: Reading<'_>,
        now: DateTime<Utc>,
    ) -> Result<(Bound, Bound), Trouble> {
        let created_at = survey.circumstances.created_at;
        let inherited = survey
            .history
            .inherited
            .map(|time| survey.skew.earliest(time).min(created_at));
        let creation = match pass.before_source {
            true => Bound::of_creation(DateTime::UNIX_EPOCH, None),
            false => Bound::of_creation(inherited.unwrap_or(created_at), endpoint.created_at),
        };
        Ok((
            creation,
            Bound::of_memory(
                now,
                self.api()?.abilities.keeps,
                sources::receipts_from(tx).await?,
            ),
        ))
    }

    /// The lists to read, as pairs of endpoint and list. A former webhook is read until another has long taken its place.
    async fn lists(&self, pass: Pass, survey: &Survey) -> Result<Vec<(String, String)>, Trouble> {
        let regular = survey
            .compared_to
            .map(|time| before(survey.skew.earliest(time), self.target.repair.overlap));
        let since = regular.min(pass.asked_since.or(regular));
        let mut names = Vec::new();
        for endpoint in &survey.endpoints {
            let replaced_at = survey
                .history
                .hook(&endpoint.id)
                .and_then(|hook| survey.history.replaced_at(hook));
            if replaced_at.is_none_or(|time| Some(time) >= since) {
                let lists = self.api()?.provider.lists(endpoint).await?;
                names.extend(lists.into_iter().map(|list| (endpoint.id.clone(), list)));
            }
        }
        Ok(names)
    }

    /// Transaction: the windows commit together with the time of the next comparison.
    async fn choose_windows(&self, pass: Pass, survey: &Survey) -> Result<(), Trouble> {
        let source = self.claim.source;
        let repair = &self.target.repair;
        let names = self.lists(pass, survey).await?;
        let (mut tx, standing) = self.begin().await?;
        self.report_removed_accounts(&mut tx, survey, &names, standing.now)
            .await?;

        // After an outage, a start compares up to now. If a gateway was already receiving, the newest webhooks are in
        // flight rather than lost, so they are left to a second comparison.
        let is_regular = pass.is_regular && !standing.is_start_due;
        let receiving_since = match is_regular || pass.is_command {
            true => None,
            false => sources::receiving_since(&mut tx, self.claim).await?,
        };
        let settled = lagging(standing.now, repair.every);
        let (end, next_comparison) = match receiving_since {
            Some(since) => (settled.max(since), LAG.min(repair.every)),
            None if is_regular => (settled, repair.every),
            None => (standing.now, repair.every),
        };
        let latest = survey.skew.latest(end);

        // Without a webhook, only the time up to the last edit of a former one is read, and no cursor moves.
        let last_edit = |hook: &Hook| {
            hook.left_at()
                .map(|at| hook.edits().fold(at, |at, (_, until)| at.max(until)))
        };
        let left_at = survey
            .history
            .hooks
            .iter()
            .filter_map(last_edit)
            .max()
            .filter(|_| survey.absence.is_some());
        let until = pass
            .asked_until
            .into_iter()
            .chain(left_at)
            .fold(latest, DateTime::min);

        // A list without a cursor is compared for the first time.
        let cursors = passes::cursors(&mut tx, source, &names).await?;
        let mut first = first_look(standing.enrolled_at);
        if cursors.contains(&None) {
            // The database may be an old backup, or may have been out of use.
            first = expired::last_received(&mut tx, first)
                .await?
                .unwrap_or(first);
            first = first.min(survey.history.inherited.unwrap_or(first));
        }
        let asked = Asked {
            since: pass.asked_since,
            until,
            overlap: repair.overlap,
            skew: survey.skew,
            first,
        };

        // No window begins before the source existed, or before events and receipts are retained.
        let mut lists = Vec::new();
        let mut cut = None;
        for endpoint in &survey.endpoints {
            let reading = Reading {
                pass,
                survey,
                endpoint,
            };
            let (creation, retention) = self.bounds(&mut tx, reading, standing.now).await?;
            let floor = creation.max(retention);
            for ((_, list), cursor) in names
                .iter()
                .zip(&cursors)
                .filter(|((id, _), _)| *id == endpoint.id)
            {
                let cursor = cursor.map_or(Cursor::Enrolled(standing.enrolled_at), Cursor::At);
                let endpoint = endpoint.id.clone();
                let mut window = Window::of(asked, cursor, floor);
                window.moves_cursor &= survey.absence.is_none();

                // A command says where it begins, and why only if that is later than was asked.
                let reports_limit = !pass.is_command
                    || asked.since.is_some()
                    || cursor.lost(creation, retention).is_some();
                if reports_limit && window.since == floor.at {
                    cut = Some(cut.map_or(floor, |cut: Bound| cut.min(floor)));
                }
                if matches!(cursor, Cursor::Enrolled(_)) && window.since == creation.at {
                    window.since = survey.early_start(&endpoint).map_or(window.since, |start| {
                        start.max(retention.at).min(window.since)
                    });
                }
                lists.push(List {
                    endpoint,
                    list: list.clone(),
                    window,
                    page: None,
                    ties: Json(Ties::default()),
                });
            }
        }

        let until = pass.asked_until.map_or(latest, |asked| asked.min(latest));
        lists.extend(
            self.lists_during_edits(
                &mut tx,
                (pass, survey),
                &names,
                Asked { until, ..asked },
                &standing,
            )
            .await?,
        );

        lists.retain(|list| !list.window.is_empty());
        passes::set_lists(&mut tx, pass.id, &lists, cut.map(|cut| cut.why)).await?;
        if !pass.is_command {
            sources::schedule(&mut tx, source, next_comparison, standing.is_start_due).await?;
        }
        if !pass.is_plan && (pass.is_command || standing.is_start_due) {
            missing::hurry(&mut tx, source).await?;
        }
        Ok(tx.commit().await?)
    }

    /// Reports a gap for each connected account that was compared before, but is not among the lists `names`.
    async fn report_removed_accounts(
        &self,
        tx: &mut PgConnection,
        survey: &Survey,
        names: &[(String, String)],
        now: DateTime<Utc>,
    ) -> sqlx::Result<()> {
        let source = self.claim.source;
        for (id, account, compared_to) in passes::of_accounts(tx, source).await? {
            if survey.history.hook(&id).is_some_and(Hook::is_own)
                && names.iter().all(|(_, list)| *list != account)
            {
                let why = format!(
                    "the account {account} has disconnected or is no longer named, so its events can't be listed"
                );
                self.report_gap(tx, (compared_to, now), &why).await?;
            }
        }
        Ok(())
    }

    /// The lists of the webhooks that are not in `read`, for the periods of their edits, in which they may have pointed
    /// here. While the source has a webhook, the account's shared list already covers that.
    async fn lists_during_edits(
        &self,
        tx: &mut PgConnection,
        (pass, survey): (Pass, &Survey),
        read: &[(String, String)],
        asked: Asked,
        standing: &Standing,
    ) -> Result<Vec<List>, Trouble> {
        let cursor = survey
            .compared_to
            .map_or(Cursor::Enrolled(standing.enrolled_at), Cursor::At);
        let is_unread = |hook: &&Hook| {
            let shows_more = hook.is_traceable()
                || survey.absence.is_some() && !hook.has_own_list && hook.scope == 0;
            shows_more && !pass.before_source && read.iter().all(|(id, _)| *id != hook.id)
        };
        let mut lists = Vec::new();
        for hook in survey.history.hooks.iter().filter(is_unread) {
            let Some(endpoint) = survey.endpoint(&hook.id) else {
                continue;
            };
            let reading = Reading {
                pass,
                survey,
                endpoint,
            };
            let (creation, retention) = self.bounds(tx, reading, standing.now).await?;
            if let Some(window) =
                Window::of(asked, cursor, creation.max(retention)).around(hook.edits())
            {
                let ties = Json(Ties::default());
                lists.push(List {
                    endpoint: hook.id.clone(),
                    list: String::new(),
                    window,
                    page: None,
                    ties,
                });
            }
        }
        Ok(lists)
    }

    /// Reads a list from the page at which it was left. Returns what the last page has shown.
    async fn read_list(&mut self, reading: Reading<'_>, mut list: List) -> Result<Shown, Trouble> {
        let api = self.api()?;
        let mut is_resumed = list.page.is_some();
        let mut may_restart = true;
        let mut is_empty = !is_resumed;
        let mut may_have_paused = is_resumed || reading.endpoint.disabled.is_some();
        let mut tokens: HashSet<String> = list.page.iter().cloned().collect();
        loop {
            let response = api.provider.page(reading.listing(&list)).await;
            let is_refused =
                |error: &ApiError| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Refused);
            // Tokens expire.
            if may_restart && list.page.is_some() && response.as_ref().is_err_and(is_refused) {
                (list.page, list.ties, is_resumed, may_restart) =
                    (None, Json(Ties::default()), false, false);
                tokens.clear();
                self.has_turned_page = false;
                continue;
            }

            let page = response?;
            if page
                .next
                .as_ref()
                .is_some_and(|next| !tokens.insert(next.clone()))
            {
                return Err(Trouble::SetUp(
                    "the provider's pages go round in a circle: check `repair.api_url`".into(),
                ));
            }

            let is_last = page.next.is_none();
            is_empty &= page.events.is_empty();
            list.page = page.next;
            let outcome = self
                .store_page(
                    reading,
                    &mut list,
                    page.events,
                    std::mem::take(&mut is_resumed),
                )
                .await?;
            self.has_turned_page |= may_restart && !is_last;
            may_have_paused |= outcome == Shown::SomeMissing;

            if outcome == Shown::Cancelled {
                return Ok(outcome);
            }
            if is_last {
                let asks = may_have_paused && !reading.pass.is_plan;
                let pauses = if asks {
                    api.provider.pauses(reading.listing(&list)).await?
                } else {
                    Vec::new()
                };
                return self
                    .end_list(reading, &list, &pauses, is_empty)
                    .await
                    .map(|()| outcome);
            }
        }
    }

    /// Reports the time of an empty list that may have been turned off: if repair did not watch it, or if webhooks came.
    async fn report_suspicious_empty_list(
        &self,
        tx: &mut PgConnection,
        window: Window,
        cursor: Cursor,
    ) -> sqlx::Result<()> {
        let (since, watched) = match cursor {
            Cursor::At(time) => (time, 2 * self.target.repair.every + MAX_UNWATCHED_TIME),
            Cursor::Enrolled(_) => (window.since, MAX_UNWATCHED_TIME),
        };
        if since < before(window.until, watched)
            || sources::has_received(tx, self.claim.source, since, window.until).await?
        {
            let why =
                "the provider lists no events, and does not say whether its list was turned on";
            self.report_gap(tx, (since, window.until), why).await?;
        }
        Ok(())
    }

    /// Transaction: the cursor moves together with the report of any time that it skips.
    async fn end_list(
        &self,
        reading: Reading<'_>,
        list: &List,
        pauses: &[Pause],
        is_empty: bool,
    ) -> Result<(), Trouble> {
        let (mut tx, standing) = self.begin().await?;
        passes::end_list(&mut tx, reading.pass.id, list).await?;
        if list.window.moves_cursor && !reading.pass.is_plan {
            let cursor = passes::move_cursor(&mut tx, self.claim.source, list).await?;
            // These are today's bounds, because the comparison may have been interrupted for long.
            let (creation, retention) = self.bounds(&mut tx, reading, standing.now).await?;
            let cursor = cursor.map_or(Cursor::Enrolled(standing.enrolled_at), Cursor::At);
            if let Some(lost) = cursor.lost(creation, retention) {
                self.report_gap(
                    &mut tx,
                    lost,
                    &format!("it was not compared in time, and {}", retention.why),
                )
                .await?;
            }
            if is_empty && self.api()?.provider.may_list_nothing() {
                self.report_suspicious_empty_list(&mut tx, list.window, cursor)
                    .await?;
            }
        }
        for pause in pauses {
            self.report_gap(&mut tx, (pause.since, pause.until), &pause.why)
                .await?;
        }
        Ok(tx.commit().await?)
    }
}
