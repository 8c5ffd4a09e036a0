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
use crate::api::{Endpoint, Listing, Pause, Remark};
use crate::compare::ties::Ties;
use crate::compare::window::{
    Bound, Cursor, LAG, Window, WindowRequest, before, initial_start, lagging,
};
use crate::sql::passes::{self, List, Pass, Summary};
use crate::sql::sources::SourceState;
use crate::sql::{gaps, missing, sources};
use crate::state::PassState;
use crate::turn::{Turn, TurnError};
use crate::webhooks::history::Hook;
use crate::webhooks::snapshot::Snapshot;

/// Some accounts can turn their event list off. An empty list is trusted if it went unpolled for at most this long,
/// plus two comparison intervals if it has been compared before.
const MAX_UNWATCHED_TIME: Duration = Duration::from_secs(60);

/// What a page has shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PageOutcome {
    AllThere,
    SomeMissing,
    /// An operator has cancelled the comparison.
    Cancelled,
}

/// The list that is being read.
#[derive(Clone, Copy)]
pub(crate) struct ListContext<'a> {
    pub(crate) pass: Pass,
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) endpoint: &'a Endpoint,
}

impl<'a> ListContext<'a> {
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
    pub(crate) async fn compare(&mut self) -> Result<bool, TurnError> {
        let Some(pass) = self.next_pass().await? else {
            return Ok(false);
        };
        self.has_advanced = false;
        let Err(turn_error) = self.read(pass).await else {
            return Ok(true);
        };

        let failures = if self.has_advanced { 0 } else { self.failures };
        if turn_error.is_final(failures, pass.is_command) {
            let (mut tx, _) = self.begin().await?;
            if pass.is_command {
                passes::set_state(
                    &mut tx,
                    pass.id,
                    PassState::Failed,
                    Some(&turn_error.text()),
                )
                .await?;
                // A regular comparison finds out when the failure is over.
                sources::schedule(&mut tx, self.claim.source, Duration::ZERO, false).await?;
            } else {
                passes::set_state(&mut tx, pass.id, PassState::Waiting, None).await?;
            }
            tx.commit().await?;
            self.recovery.follows_failure = true;
            while self.snapshot.is_some() && self.recover().await? == Some(Duration::ZERO) {}
        }
        Err(turn_error)
    }

    async fn next_pass(&mut self) -> Result<Option<Pass>, TurnError> {
        let source = self.claim.source;
        let (mut tx, source_state) = self.begin().await?;
        self.failures = source_state.failures;
        let mut pass = passes::next(&mut tx, source).await?;
        if pass.is_none() && (source_state.is_comparison_due || source_state.is_start_due) {
            pass = Some(passes::add(&mut tx, source, source_state.is_start_due).await?);
            gaps::purge(&mut tx, source).await?;
        }
        tx.commit().await?;
        Ok(pass)
    }

    async fn read(&mut self, pass: Pass) -> Result<(), TurnError> {
        let began = Instant::now();
        self.snapshot = None;
        let snapshot = self.take_snapshot().await?;
        let absence = snapshot.absence.clone().map(TurnError::SetUp);

        // If the source has no webhook to list, continue only after a recent change. An edited webhook may have pointed
        // here between two polls.
        let is_fresh = snapshot.history.noticed_at
            > snapshot
                .history
                .looked_at
                .map(|at| before(at, self.target.repair.overlap));
        let is_edited = is_fresh
            && snapshot
                .history
                .hooks
                .iter()
                .any(|hook| hook.spans.len() > 1);
        if snapshot.endpoints.is_empty() && !is_edited {
            return absence.map_or(Ok(()), Err);
        }

        if !pass.has_lists {
            self.choose_windows(pass, &snapshot).await?;
        }
        let (mut tx, _) = self.begin().await?;
        let lists = passes::lists(&mut tx, pass.id).await?;
        tx.commit().await?;

        let mut failed = None;
        for list in lists {
            let Some(endpoint) = snapshot.endpoint(&list.endpoint) else {
                continue;
            };
            let context = ListContext {
                pass,
                snapshot: &snapshot,
                endpoint,
            };
            match self.read_list(context, list).await {
                Ok(PageOutcome::Cancelled) => return Ok(()),
                Ok(_) => {}
                // The credentials need not reach a stranger's list. `status` has told of its edit.
                Err(TurnError::Api(error))
                    if concerns_one_list(&error)
                        && snapshot.endpoints.iter().all(|it| it.id != endpoint.id) => {}
                Err(TurnError::Api(error)) if concerns_one_list(&error) => {
                    failed = failed.or(Some(error))
                }
                Err(turn_error) => return Err(turn_error),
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
    ) -> Result<(), TurnError> {
        let source = self.claim.source;
        let (mut tx, source_state) = self.begin().await?;
        self.record_remarks(&mut tx, &source_state).await?;
        if !pass.is_plan {
            passes::sum_cursors(&mut tx, source, source_state.now).await?;
        }

        match (&failed, pass.is_plan, pass.is_command) {
            (Some(_), ..) => {}
            (None, true, _) => {
                passes::set_state(&mut tx, pass.id, PassState::Done, None).await?;
                sources::record_progress(&mut tx, source, true).await?;
            }
            (None, false, true) => {
                passes::set_state(&mut tx, pass.id, PassState::Recovering, None).await?;
                sources::compared(&mut tx, source, Duration::ZERO).await?;
                sources::record_progress(&mut tx, source, true).await?;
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

    /// Returns two lower bounds for a window: when the source and the webhook both existed, and how far back both the
    /// provider's events and our receipts are retained. Default reconciliation also raises the first to its own start,
    /// unless an operator asks for earlier events.
    async fn bounds(
        &self,
        tx: &mut PgConnection,
        ListContext {
            pass,
            snapshot,
            endpoint,
        }: ListContext<'_>,
        source_state: &SourceState,
    ) -> Result<(Bound, Bound), TurnError> {
        let now = source_state.now;
        let created_at = snapshot.source_facts.created_at;
        let inherited = snapshot
            .history
            .inherited
            .map(|time| snapshot.skew.earliest(time).min(created_at));
        let mut creation = match pass.before_source {
            true => Bound::from_creation(DateTime::UNIX_EPOCH, None),
            false => Bound::from_creation(inherited.unwrap_or(created_at), endpoint.created_at),
        };
        if self.target.is_default() && pass.asked_since.is_none() && !pass.before_source {
            // A renamed source continues where its former name stopped.
            creation = creation.max(Bound::from_default_start(
                inherited.unwrap_or(snapshot.skew.earliest(source_state.enrolled_at)),
                source_state.compared_to.is_some() || inherited.is_some(),
                snapshot.skew.earliest(now),
                self.target.repair.every,
            ));
        }
        Ok((
            creation,
            Bound::from_retention(
                now,
                self.api()?.abilities.keeps,
                sources::receipts_from(tx).await?,
            ),
        ))
    }

    /// Returns the lists to read, as pairs of a webhook's id and a list's name. The name is empty unless the provider
    /// has several lists, such as one for each connected account. A webhook that was replaced before the window is
    /// skipped.
    async fn lists(
        &self,
        pass: Pass,
        snapshot: &Snapshot,
    ) -> Result<Vec<(String, String)>, TurnError> {
        let regular = snapshot
            .compared_to
            .map(|time| before(snapshot.skew.earliest(time), self.target.repair.overlap));
        let since = regular.min(pass.asked_since.or(regular));
        let mut names = Vec::new();
        for endpoint in &snapshot.endpoints {
            let replaced_at = snapshot
                .history
                .hook(&endpoint.id)
                .and_then(|hook| snapshot.history.replaced_at(hook));
            if replaced_at.is_none_or(|time| Some(time) >= since) {
                let lists = self.api()?.provider.lists(endpoint).await?;
                names.extend(lists.into_iter().map(|list| (endpoint.id.clone(), list)));
            }
        }
        Ok(names)
    }

    /// Decides which period this pass reads from each list, and stores these windows so that any gateway can resume it.
    ///
    /// A window normally begins `repair.overlap` before the list's cursor, and ends shortly before now. An operator's
    /// command can set either end.
    ///
    /// Transaction: the windows commit together with the time of the next comparison.
    async fn choose_windows(&self, pass: Pass, snapshot: &Snapshot) -> Result<(), TurnError> {
        let source = self.claim.source;
        let repair = &self.target.repair;
        let names = self.lists(pass, snapshot).await?;
        let (mut tx, source_state) = self.begin().await?;
        self.report_removed_accounts(&mut tx, snapshot, &names, source_state.now)
            .await?;

        // Choose where the windows end. Webhooks for events after `settled` may be in flight rather than lost, so a
        // scheduled pass stops there. A command compares up to now, and so does a gateway that starts after an outage.
        // If a gateway was already receiving at that start, the pass covers at least the time before it began to
        // receive, and a second pass soon covers the rest.
        let is_regular = pass.is_regular && !source_state.is_start_due;
        let receiving_since = match is_regular || pass.is_command {
            true => None,
            false => sources::receiving_since(&mut tx, self.claim).await?,
        };
        let settled = lagging(source_state.now, repair.every);
        let (end, next_comparison) = match receiving_since {
            Some(since) => (settled.max(since), LAG.min(repair.every)),
            None if is_regular => (settled, repair.every),
            None => (source_state.now, repair.every),
        };
        let latest = snapshot.skew.latest(end);

        // If no webhook points to the source now (`absence`), stop at the last edit of its former webhooks. No cursor
        // moves in that case.
        let last_edit = |hook: &Hook| {
            hook.left_at()
                .map(|at| hook.edits().fold(at, |at, (_, until)| at.max(until)))
        };
        let left_at = snapshot
            .history
            .hooks
            .iter()
            .filter_map(last_edit)
            .max()
            .filter(|_| snapshot.absence.is_some());
        let until = pass
            .asked_until
            .into_iter()
            .chain(left_at)
            .fold(latest, DateTime::min);

        // A list without a cursor is compared for the first time. It starts at `first`, which is at least a day before
        // repair was enabled for the source.
        let cursors = passes::cursors(&mut tx, source, &names).await?;
        let mut first = initial_start(source_state.enrolled_at);
        if cursors.contains(&None) {
            // The database may be an old backup, or may have been out of use. So go back to its last delivery before
            // then.
            first = expired::last_received(&mut tx, first)
                .await?
                .unwrap_or(first);

            // A renamed source also covers everything since the last comparison under its former name.
            first = first.min(snapshot.history.inherited.unwrap_or(first));
        }
        let request = WindowRequest {
            since: pass.asked_since,
            until,
            overlap: repair.overlap,
            skew: snapshot.skew,
            first,
        };

        // No window begins before the source existed, or before events and receipts are retained.
        let mut lists = Vec::new();
        let mut cut = None;
        for endpoint in &snapshot.endpoints {
            let context = ListContext {
                pass,
                snapshot,
                endpoint,
            };
            let (creation, retention) = self.bounds(&mut tx, context, &source_state).await?;
            let floor = creation.max(retention);
            for ((_, list), cursor) in names
                .iter()
                .zip(&cursors)
                .filter(|((id, _), _)| *id == endpoint.id)
            {
                let cursor = cursor.map_or(Cursor::Enrolled(source_state.enrolled_at), Cursor::At);
                let endpoint = endpoint.id.clone();
                let mut window = Window::new(request, cursor, floor);
                window.moves_cursor &= snapshot.absence.is_none();

                // `cut` tells the operator why the pass did not begin earlier. A command reports it only if it asked
                // for a start time, or if events expired before they were compared.
                let reports_limit = !pass.is_command
                    || request.since.is_some()
                    || cursor.lost(creation, retention).is_some();
                if reports_limit && window.since == floor.at {
                    cut = Some(cut.map_or(floor, |cut: Bound| cut.min(floor)));
                }

                // The webhook may have been registered shortly before the source was created. The first comparison
                // includes that period, so that deliveries that failed in it are reported.
                if matches!(cursor, Cursor::Enrolled(_))
                    && window.since == creation.at
                    && !self.target.is_default()
                {
                    window.since = snapshot
                        .early_start(&endpoint)
                        .map_or(window.since, |start| {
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

        let until = pass
            .asked_until
            .map_or(latest, |request| request.min(latest));

        // Add the other webhooks that may have pointed here during an edit. Their `until` is not limited by `left_at`.
        lists.extend(
            self.lists_during_edits(
                &mut tx,
                (pass, snapshot),
                &names,
                WindowRequest { until, ..request },
                &source_state,
            )
            .await?,
        );

        lists.retain(|list| !list.window.is_empty());
        passes::set_lists(&mut tx, pass.id, &lists, cut.map(|cut| cut.why)).await?;
        if !pass.is_command {
            sources::schedule(&mut tx, source, next_comparison, source_state.is_start_due).await?;
        }

        // A command or a restart often follows a fix, so retry postponed events now. A plan is only a dry run.
        if !pass.is_plan && (pass.is_command || source_state.is_start_due) {
            missing::retry_now(&mut tx, source).await?;
        }
        Ok(tx.commit().await?)
    }

    /// Reports a gap for each connected account that was compared before, but is not among the lists `names`.
    async fn report_removed_accounts(
        &self,
        tx: &mut PgConnection,
        snapshot: &Snapshot,
        names: &[(String, String)],
        now: DateTime<Utc>,
    ) -> sqlx::Result<()> {
        let source = self.claim.source;
        for (id, account, compared_to) in passes::account_cursors(tx, source).await? {
            if snapshot.history.hook(&id).is_some_and(Hook::is_own)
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
        (pass, snapshot): (Pass, &Snapshot),
        read: &[(String, String)],
        request: WindowRequest,
        source_state: &SourceState,
    ) -> Result<Vec<List>, TurnError> {
        let cursor = snapshot
            .compared_to
            .map_or(Cursor::Enrolled(source_state.enrolled_at), Cursor::At);
        let is_unread = |hook: &&Hook| {
            let shows_more = hook.is_traceable()
                || snapshot.absence.is_some() && !hook.has_own_list && hook.scope == 0;
            shows_more && !pass.before_source && read.iter().all(|(id, _)| *id != hook.id)
        };
        let mut lists = Vec::new();
        for hook in snapshot.history.hooks.iter().filter(is_unread) {
            let Some(endpoint) = snapshot.endpoint(&hook.id) else {
                continue;
            };
            let context = ListContext {
                pass,
                snapshot,
                endpoint,
            };
            let (creation, retention) = self.bounds(tx, context, source_state).await?;
            if let Some(window) =
                Window::new(request, cursor, creation.max(retention)).around(hook.edits())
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
    async fn read_list(
        &mut self,
        context: ListContext<'_>,
        mut list: List,
    ) -> Result<PageOutcome, TurnError> {
        let api = self.api()?;
        let mut is_resumed = list.page.is_some();
        let mut may_restart = true;
        let mut is_empty = !is_resumed;
        let mut may_have_paused = is_resumed || context.endpoint.disabled.is_some();
        let mut tokens: HashSet<String> = list.page.iter().cloned().collect();
        loop {
            let response = api.provider.page(context.listing(&list)).await;
            let is_refused =
                |error: &ApiError| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Refused);

            // The page token may have expired. Start again from the first page, but only once.
            if may_restart && list.page.is_some() && response.as_ref().is_err_and(is_refused) {
                (list.page, list.ties, is_resumed, may_restart) =
                    (None, Json(Ties::default()), false, false);
                tokens.clear();
                self.has_advanced = false;
                continue;
            }

            let page = response?;

            // A remark needs a decision, such as whether handlers can read events of another API version. The default
            // does not make it for the operator.
            if self.target.is_default()
                && let Some(Remark { text, advice }) = api.provider.remarks().pop()
            {
                return Err(TurnError::SetUp(format!("{text}: {advice}")));
            }
            if page
                .next
                .as_ref()
                .is_some_and(|next| !tokens.insert(next.clone()))
            {
                return Err(TurnError::SetUp(
                    "the provider's pages go round in a circle: check `repair.api_url`".into(),
                ));
            }

            let is_last = page.next.is_none();
            is_empty &= page.events.is_empty();
            list.page = page.next;
            let outcome = self
                .store_page(
                    context,
                    &mut list,
                    page.events,
                    std::mem::take(&mut is_resumed),
                )
                .await?;
            self.has_advanced |= may_restart && !is_last;
            may_have_paused |= outcome == PageOutcome::SomeMissing;

            if outcome == PageOutcome::Cancelled {
                return Ok(outcome);
            }
            if is_last {
                let asks = may_have_paused && !context.pass.is_plan;
                let pauses = if asks {
                    api.provider.pauses(context.listing(&list)).await?
                } else {
                    Vec::new()
                };
                return self
                    .end_list(context, &list, &pauses, is_empty)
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
        context: ListContext<'_>,
        list: &List,
        pauses: &[Pause],
        is_empty: bool,
    ) -> Result<(), TurnError> {
        let (mut tx, source_state) = self.begin().await?;
        passes::end_list(&mut tx, context.pass.id, list).await?;
        if list.window.moves_cursor && !context.pass.is_plan {
            let cursor = passes::move_cursor(&mut tx, self.claim.source, list).await?;
            // These are today's bounds, because the comparison may have been interrupted for long.
            let (creation, retention) = self.bounds(&mut tx, context, &source_state).await?;
            let cursor = cursor.map_or(Cursor::Enrolled(source_state.enrolled_at), Cursor::At);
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
