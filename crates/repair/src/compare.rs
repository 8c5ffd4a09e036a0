//! Compares a provider's lists with the receipts, page by page, and stores what is missing.
//!
//! Promise: a list's cursor moves only after every page of its window has been read, and its missing events are rows.

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use hookgate_store::sql::derived_keys::receipt_key;
use hookgate_store::sql::missing::unknown;
use hookgate_store::sql::{expired, place, storable};
use sqlx::PgConnection;
use sqlx::types::Json;
use tracing::field::display;

use super::api::{Endpoint, Listed, Listing, Pause};
use super::client::{ApiError, ErrorKind};
use super::sql::missing::{self, Found};
use super::sql::passes::{self, List, Pass, Summary};
use super::sql::{gaps, sources};
use super::state::PassState;
use super::survey::Survey;
use super::ties::{Tied, Ties, place_among_received};
use super::turn::{TEXT, Trouble, Turn};
use super::window::{Asked, Bound, Cursor, Window, first_look, lagging};

/// What a page has shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shown {
    AllThere,
    SomeMissing,
    /// An operator has cancelled the comparison.
    Cancelled,
}

/// The list that is being read.
#[derive(Clone, Copy)]
struct Reading<'a> {
    pass: Pass,
    survey: &'a Survey,
    endpoint: &'a Endpoint,
}

impl<'a> Reading<'a> {
    fn listing(self, list: &'a List) -> Listing<'a> {
        let Window { since, until, .. } = list.window;
        Listing { endpoint: self.endpoint, list: &list.list, since, until, page: list.page.as_deref() }
    }
}

/// Whether the provider's other lists may still be readable.
fn concerns_one_list(error: &ApiError) -> bool {
    matches!(error.kind(), ErrorKind::Forbidden | ErrorKind::NotFound | ErrorKind::Refused | ErrorKind::Unreadable)
}

/// Corrects the times of the `absent` events by the places of the others that are listed with the same whole second.
async fn place_missing(
    tx: &mut PgConnection,
    source: i32,
    page: &mut BTreeMap<[u8; 16], (Listed, Tied)>,
    absent: &HashSet<[u8; 16]>,
) -> sqlx::Result<()> {
    let seconds: HashSet<_> = absent.iter().filter_map(|key| page.get(key)).map(|(_, tied)| tied.second).collect();
    let beside = page.iter().filter(|(key, (_, tied))| !absent.contains(*key) && seconds.contains(&tied.second));
    let beside: Vec<_> = beside.map(|(key, _)| *key).collect();
    if beside.is_empty() {
        return Ok(());
    }
    let taken = place::taken(tx, source, &beside).await?;
    for (key, (_, tied)) in page.iter_mut() {
        tied.taken = taken.get(key).copied();
    }
    place_among_received(page.values_mut().map(|(_, tied)| tied).collect());
    Ok(())
}

impl Turn<'_> {
    /// Works through one comparison, if one is open or due. Returns whether there was one.
    ///
    /// After a failure, the next turn goes on at the same page. If that keeps failing, the comparison is given up, so that
    /// one bad page holds up neither the other lists nor the events that were found.
    pub(super) async fn compare(&mut self) -> Result<bool, Trouble> {
        let Some(pass) = self.next_pass().await? else { return Ok(false) };
        self.has_turned_page = false;
        let Err(trouble) = self.read(pass).await else { return Ok(true) };
        if trouble.is_final(if self.has_turned_page { 0 } else { self.failures }, pass.is_command) {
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
        let source = self.claim.source;
        let began = Instant::now();
        self.survey = None;
        let survey = self.survey().await?;
        if !pass.has_lists {
            self.choose_windows(pass, &survey).await?;
        }
        let (mut tx, _) = self.begin().await?;
        let lists = passes::lists(&mut tx, pass.id).await?;
        tx.commit().await?;
        let mut failed = None;
        for list in lists {
            let Some(endpoint) = survey.endpoint(&list.endpoint) else { continue };
            match self.read_list(Reading { pass, survey: &survey, endpoint }, list).await {
                Ok(Shown::Cancelled) => return Ok(()),
                Ok(_) => {}
                Err(Trouble::Api(error)) if concerns_one_list(&error) => failed = failed.or(Some(error)),
                Err(trouble) => return Err(trouble),
            }
        }
        // Transaction: the comparison ends together with what it says of the source.
        let (mut tx, standing) = self.begin().await?;
        self.note_remarks(&mut tx).await?;
        if !pass.is_plan {
            passes::sum_cursors(&mut tx, source, standing.now).await?;
        }
        match (&failed, pass.is_plan, pass.is_command) {
            (Some(_), ..) => {}
            (None, true, _) => passes::enter(&mut tx, pass.id, PassState::Done, None).await?,
            (None, false, true) => {
                passes::enter(&mut tx, pass.id, PassState::Recovering, None).await?;
                sources::compared(&mut tx, source, Duration::ZERO).await?;
                sources::got_on(&mut tx, source, true).await?;
            }
            (None, false, false) => {
                let Summary { since, until, cut, listed, missing } = passes::delete(&mut tx, pass.id).await?;
                if !pass.is_regular || missing > 0 {
                    let source = &self.claim.name;
                    let [since, until] = [since, until].map(|time| time.map(display));
                    tracing::info!(source, since, until, listed, missing, not_earlier_because = cut, "repair.compared");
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
        Reading { pass, survey, endpoint }: Reading<'_>,
        now: DateTime<Utc>,
    ) -> Result<(Bound, Bound), Trouble> {
        let source = match pass.before_source {
            true => DateTime::UNIX_EPOCH,
            false => survey.skew.earliest(sources::created_at(tx, self.claim.source).await?),
        };
        let creation = Bound::of_creation(source, endpoint.created_at);
        Ok((creation, Bound::of_memory(now, self.api()?.abilities.keeps, sources::receipts_from(tx).await?)))
    }

    /// Transaction: the windows commit together with the time of the next comparison.
    async fn choose_windows(&self, pass: Pass, survey: &Survey) -> Result<(), Trouble> {
        let source = self.claim.source;
        let repair = &self.target.repair;
        let mut names = Vec::new();
        for endpoint in &survey.endpoints {
            names.extend(
                self.api()?.provider.lists(endpoint).await?.into_iter().map(|list| (endpoint.id.clone(), list)),
            );
        }
        let (mut tx, standing) = self.begin().await?;
        let is_regular = pass.is_regular && !standing.is_start_due;
        let latest = survey.skew.latest(if is_regular { lagging(standing.now, repair.every) } else { standing.now });
        let until = pass.asked_until.map_or(latest, |until| until.min(latest));
        let cursors = passes::cursors(&mut tx, source, &names).await?;
        let mut first = first_look(standing.enrolled_at);
        if cursors.contains(&None) {
            // The database may be an old backup, or may have been out of use.
            first = expired::last_received(&mut tx, first).await?.unwrap_or(first);
        }
        let asked = Asked { since: pass.asked_since, until, overlap: repair.overlap, skew: survey.skew, first };
        let mut lists = Vec::new();
        let mut cut = None;
        for endpoint in &survey.endpoints {
            let (creation, memory) = self.bounds(&mut tx, Reading { pass, survey, endpoint }, standing.now).await?;
            let floor = creation.max(memory);
            for ((_, list), cursor) in names.iter().zip(&cursors).filter(|((id, _), _)| *id == endpoint.id) {
                let cursor = cursor.map_or(Cursor::Enrolled(standing.enrolled_at), Cursor::At);
                let endpoint = endpoint.id.clone();
                let window = Window::of(asked, cursor, floor);
                // A command says where it begins, and why only if that is later than was asked.
                let is_told = !pass.is_command || asked.since.is_some() || cursor.lost(creation, memory).is_some();
                if is_told && window.since == floor.at {
                    cut = Some(cut.map_or(floor, |cut: Bound| cut.min(floor)));
                }
                lists.push(List { endpoint, list: list.clone(), window, page: None, ties: Json(Ties::default()) });
            }
        }
        lists.retain(|list| !list.window.is_empty());
        passes::set_lists(&mut tx, pass.id, &lists, cut.map(|cut| cut.why)).await?;
        if !pass.is_command {
            sources::schedule(&mut tx, source, repair.every, standing.is_start_due).await?;
        }
        if !pass.is_plan && (pass.is_command || standing.is_start_due) {
            missing::hurry(&mut tx, source).await?;
        }
        Ok(tx.commit().await?)
    }

    /// Reads a list from the page at which it was left. Returns what the last page has shown.
    async fn read_list(&mut self, reading: Reading<'_>, mut list: List) -> Result<Shown, Trouble> {
        let api = self.api()?;
        let mut is_resumed = list.page.is_some();
        let mut may_restart = true;
        let mut may_have_paused = is_resumed || reading.endpoint.disabled.is_some();
        let mut tokens: HashSet<String> = list.page.iter().cloned().collect();
        loop {
            let answer = api.provider.page(reading.listing(&list)).await;
            let is_refused = |error: &ApiError| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Refused);
            // Tokens expire.
            if may_restart && list.page.is_some() && answer.as_ref().is_err_and(is_refused) {
                (list.page, list.ties, is_resumed, may_restart) = (None, Json(Ties::default()), false, false);
                tokens.clear();
                self.has_turned_page = false;
                continue;
            }
            let page = answer?;
            if page.next.as_ref().is_some_and(|next| !tokens.insert(next.clone())) {
                return Err(Trouble::SetUp("the provider's pages go round in a circle: check `repair.api_url`".into()));
            }
            let is_last = page.next.is_none();
            list.page = page.next;
            let shown = self.store_page(reading, &mut list, page.events, std::mem::take(&mut is_resumed)).await?;
            self.has_turned_page |= may_restart && !is_last;
            may_have_paused |= shown == Shown::SomeMissing;
            if shown == Shown::Cancelled {
                return Ok(shown);
            }
            if is_last {
                let asks = may_have_paused && !reading.pass.is_plan;
                let pauses = if asks { api.provider.pauses(reading.listing(&list)).await? } else { Vec::new() };
                return self.end_list(reading, &list, &pauses).await.map(|()| shown);
            }
        }
    }

    /// Transaction: a page's missing events commit together with the token of the next page.
    async fn store_page(
        &mut self,
        Reading { pass, survey, endpoint }: Reading<'_>,
        list: &mut List,
        events: Vec<Listed>,
        is_resumed: bool,
    ) -> Result<Shown, Trouble> {
        let times: Vec<_> = events.iter().map(|event| event.at).collect();
        let times = list.ties.resolve(&times, self.api()?.provider.lists_oldest_first());
        // A list may have an event once for each attempt to send it. The first says when it happened.
        let mut meant: BTreeMap<[u8; 16], (Listed, Tied)> = BTreeMap::new();
        for (event, at) in events.into_iter().zip(times.into_iter().map(|at| survey.skew.corrected(at))) {
            let key = receipt_key(&event.key);
            let is_first = meant.get(&key).is_none_or(|(_, other)| at < other.at);
            // No receipt has a placeholder id, so such an event would be sent again for ever.
            let is_placeholder = self.target.source.provider.is_test_id(&event.key);
            if is_first && !is_placeholder && list.window.holds(event.at) && survey.was_meant(endpoint, &event) {
                let tied = Tied { second: survey.skew.corrected(event.at), at, taken: None };
                meant.insert(key, (event, tied));
            }
        }
        let source = self.claim.source;
        let (mut tx, _) = self.begin().await?;
        if !passes::count(&mut tx, pass.id, meant.len()).await? {
            return Ok(Shown::Cancelled);
        }
        let keys: Vec<_> = meant.iter().map(|(key, (_, tied))| (*key, tied.at)).collect();
        let absent = unknown(&mut tx, source, &keys).await?;
        if meant.values().all(|(event, _)| event.at.timestamp_subsec_nanos() == 0) {
            place_missing(&mut tx, source, &mut meant, &absent).await?;
        }
        let mut found = Vec::new();
        for (key, (event, Tied { at: happened_at, .. })) in meant.into_iter().filter(|(key, _)| absent.contains(key)) {
            found.push(Found {
                key,
                event_id: storable(&event.key, TEXT),
                event_type: event.event_type.as_deref().map(|name| storable(name, TEXT)),
                endpoint: endpoint.id.clone(),
                handle: storable(&event.handle, usize::MAX),
                listed_at: event.at,
                happened_at,
                is_wanted: survey.is_handled(&event),
            });
            if let Some(webhook) = event.webhook.filter(|_| !pass.is_plan) {
                self.recovery.keep(key, webhook);
            }
        }
        if !found.is_empty() && pass.is_command {
            passes::note(&mut tx, pass.id, &found).await?;
        }
        if !found.is_empty() && !pass.is_plan {
            missing::add(&mut tx, source, &found).await?;
            if pass.is_command && missing::take_up(&mut tx, source, &found).await? {
                gaps::recount(&mut tx, source).await?;
            }
        }
        // The last page's own token stays stored until the list has ended.
        if list.page.is_some() {
            passes::turn_page(&mut tx, pass.id, list).await?;
        }
        if is_resumed {
            sources::got_on(&mut tx, source, false).await?;
            self.failures = 0;
        }
        tx.commit().await?;
        Ok(if found.is_empty() { Shown::AllThere } else { Shown::SomeMissing })
    }

    /// Transaction: the cursor moves together with the report of any time that it skips.
    async fn end_list(&self, reading: Reading<'_>, list: &List, pauses: &[Pause]) -> Result<(), Trouble> {
        let (mut tx, standing) = self.begin().await?;
        passes::end_list(&mut tx, reading.pass.id, list).await?;
        if list.window.moves_cursor && !reading.pass.is_plan {
            let cursor = passes::move_cursor(&mut tx, self.claim.source, list).await?;
            // These are today's bounds, because the comparison may have been interrupted for long.
            let (creation, memory) = self.bounds(&mut tx, reading, standing.now).await?;
            let cursor = cursor.map_or(Cursor::Enrolled(standing.enrolled_at), Cursor::At);
            if let Some(lost) = cursor.lost(creation, memory) {
                self.report_gap(&mut tx, lost, &format!("it was not compared in time, and {}", memory.why)).await?;
            }
        }
        for pause in pauses {
            self.report_gap(&mut tx, (pause.since, pause.until), &pause.why).await?;
        }
        Ok(tx.commit().await?)
    }
}
