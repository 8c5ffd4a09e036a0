//! Classifies the events on one page of a provider's list, and stores the result.
//!
//! An event with a receipt has arrived. For the others, `webhooks/attribution.rs` decides: they are missing and will be
//! recovered, or uncertain and reported in a gap for an operator, or were never addressed to the source.

use std::collections::{BTreeMap, HashSet};

use chrono::{DateTime, Utc};
use hookgate_store::sql::admin::notices;
use hookgate_store::sql::effects::derived_keys::receipt_key;
use hookgate_store::sql::ordering::listed_order;
use hookgate_store::sql::requests::missing::unknown;
use hookgate_store::sql::storable;
use sqlx::PgConnection;
use tracing::field::display;

use crate::api::Listed;
use crate::compare::{ListContext, PageOutcome};
use crate::sql::missing::{self, Found};
use crate::sql::passes::{self, List};
use crate::sql::{gaps, sources};
use crate::turn::{MAX_TEXT_BYTES, Turn, TurnError};
use crate::webhooks::attribution::{Attribution, Case, Uncertainty};

type Key = [u8; 16];

/// A page's events by their receipt keys, each with its place in order by the database's clock.
type Events = BTreeMap<Key, (Listed, DateTime<Utc>)>;

/// A page's events without a receipt.
#[derive(Default)]
struct Classified {
    missing: Vec<Found>,
    /// Those of them that run only because the command asks for them.
    chosen: Vec<Key>,
    uncertain: BTreeMap<Uncertainty, Vec<Found>>,
    /// The events that were not addressed to this source.
    foreign: Vec<Key>,
    /// The times of the missing events that rest on each assumption.
    assumed: BTreeMap<&'static str, Vec<DateTime<Utc>>>,
}

/// Those of these events that none of the `sources` has received.
pub(crate) async fn unknown_to(
    tx: &mut PgConnection,
    sources: &[i32],
    mut events: Vec<(Key, DateTime<Utc>)>,
) -> sqlx::Result<HashSet<Key>> {
    for source in sources {
        if !events.is_empty() {
            let absent = unknown(tx, *source, &events).await?;
            events.retain(|(key, _)| absent.contains(key));
        }
    }
    Ok(events.into_iter().map(|(key, _)| key).collect())
}

fn keys_and_times(events: &Events) -> Vec<(Key, DateTime<Utc>)> {
    events.iter().map(|(key, (_, at))| (*key, *at)).collect()
}

impl Turn<'_> {
    /// Transaction: a page's missing events commit together with the token of the next page.
    pub(crate) async fn store_page(
        &mut self,
        context: ListContext<'_>,
        list: &mut List,
        events: Vec<Listed>,
        is_resumed: bool,
    ) -> Result<PageOutcome, TurnError> {
        let ListContext {
            pass,
            snapshot,
            endpoint,
        } = context;
        let source = self.claim.source;
        let is_only_page = list.page.is_none() && list.ties.0 == Default::default();
        let mut events = self.in_window(context, list, events)?;
        let has_whole_seconds = events
            .values()
            .all(|(event, _)| event.at.timestamp_subsec_nanos() == 0);
        let mut listed = keys_and_times(&events);

        // Keep the events that neither this source nor another owner of the webhook has received.
        let (mut tx, _) = self.begin().await?;
        let absent = unknown_to(&mut tx, &[source], listed.clone()).await?;
        events.retain(|key, _| absent.contains(key));
        let unreceived = unknown_to(
            &mut tx,
            &snapshot.receivers(&endpoint.id),
            keys_and_times(&events),
        )
        .await?;
        events.retain(|key, _| unreceived.contains(key));

        // Get the provider's delivery records where they matter, outside the transaction.
        let is_unclear = |event: &&mut Listed| {
            snapshot
                .case(&endpoint.id, event)
                .is_some_and(Case::needs_trace)
        };
        let unclear: Vec<&mut Listed> = events
            .values_mut()
            .map(|(event, _)| event)
            .filter(is_unclear)
            .collect();
        if !unclear.is_empty() {
            tx.commit().await?;
            self.api()?
                .provider
                .trace(context.listing(list), unclear)
                .await?;
            (tx, _) = self.begin().await?;
        }

        let mut classified = self.classify(&mut tx, context, events).await?;
        classified.foreign.extend(absent.difference(&unreceived));
        listed.retain(|(key, _)| !classified.foreign.contains(key));
        if !passes::count(&mut tx, pass.id, listed.len()).await? {
            return Ok(PageOutcome::Cancelled);
        }

        let has_missing = !classified.missing.is_empty() || !classified.uncertain.is_empty();
        if !pass.is_plan {
            self.store_classified(&mut tx, context, &classified).await?;
            if has_whole_seconds && (has_missing || !is_only_page) {
                listed_order::record(
                    &mut tx,
                    source,
                    &if has_missing {
                        listed
                    } else {
                        at_edges(listed)
                    },
                )
                .await?;
            }
        }
        if pass.is_command && has_missing {
            passes::record_found(&mut tx, pass.id, &classified.missing, None).await?;
            for (uncertainty, found) in &classified.uncertain {
                passes::record_found(
                    &mut tx,
                    pass.id,
                    found,
                    Some(&storable(&uncertainty.why, MAX_TEXT_BYTES)),
                )
                .await?;
            }
        }

        // The last page's own token stays stored until the list has ended.
        if list.page.is_some() {
            passes::save_position(&mut tx, pass.id, list).await?;
        }
        if is_resumed {
            sources::record_progress(&mut tx, source, false).await?;
            self.failures = 0;
        }
        tx.commit().await?;
        Ok(if has_missing {
            PageOutcome::SomeMissing
        } else {
            PageOutcome::AllThere
        })
    }

    fn in_window(
        &self,
        context: ListContext<'_>,
        list: &mut List,
        events: Vec<Listed>,
    ) -> Result<Events, TurnError> {
        let times: Vec<_> = events.iter().map(|event| event.at).collect();
        let times = list
            .ties
            .resolve(&times, self.api()?.provider.lists_oldest_first());
        // A list may have an event once for each attempt to send it. The first says when it happened.
        let mut kept = Events::new();
        for (event, at) in events.into_iter().zip(
            times
                .into_iter()
                .map(|at| context.snapshot.skew.corrected(at)),
        ) {
            let key = receipt_key(&event.key);
            let is_first = kept.get(&key).is_none_or(|(_, other)| at < *other);
            // No receipt has a placeholder id, so such an event would be sent again for ever.
            let is_placeholder = self.target.source.provider.is_test_id(&event.key);
            if is_first && !is_placeholder && list.window.holds(event.at) {
                kept.insert(key, (event, at));
            }
        }
        Ok(kept)
    }

    async fn classify(
        &mut self,
        tx: &mut PgConnection,
        context: ListContext<'_>,
        events: Events,
    ) -> sqlx::Result<Classified> {
        let ListContext {
            pass,
            snapshot,
            endpoint,
        } = context;
        let owners = self
            .owners(
                tx,
                events
                    .values()
                    .filter_map(|(event, _)| event.trace.url.as_deref())
                    .collect(),
            )
            .await?;

        let mut classified = Classified::default();
        for (key, (event, happened_at)) in events {
            let sent_to = event
                .trace
                .url
                .as_ref()
                .map(|url| owners.owner_of_delivery(url, &endpoint.id, &snapshot.history));
            let verdict = match snapshot.case(&endpoint.id, &event).map(|case| Case {
                sent_to: sent_to.as_ref(),
                ..case
            }) {
                Some(case) if pass.before_source && case.is_before_source() => {
                    classified.chosen.push(key);
                    Attribution::Certain
                }
                Some(case) => {
                    let verdict = case.judge();
                    if let Some(assumption) = case
                        .assumption()
                        .filter(|_| verdict == Attribution::Certain)
                    {
                        classified
                            .assumed
                            .entry(assumption)
                            .or_default()
                            .push(event.at);
                    }
                    verdict
                }
                None => continue,
            };

            let found = Found {
                key,
                event_id: storable(&event.key, MAX_TEXT_BYTES),
                event_type: event
                    .event_type
                    .as_deref()
                    .map(|name| storable(name, MAX_TEXT_BYTES)),
                endpoint: endpoint.id.clone(),
                handle: storable(&event.handle, usize::MAX),
                listed_at: event.at,
                happened_at,
                is_wanted: snapshot.is_handled(&event),
            };
            match verdict {
                Attribution::Unrelated => classified.foreign.push(key),
                Attribution::Uncertain(uncertainty) => classified
                    .uncertain
                    .entry(uncertainty)
                    .or_default()
                    .push(found),
                Attribution::Certain => {
                    classified.missing.push(found);
                    if let Some(webhook) = event.webhook.filter(|_| !pass.is_plan) {
                        self.recovery.keep(key, webhook);
                    }
                }
            }
        }
        Ok(classified)
    }

    /// Among a source's webhooks, one that an event was surely meant for outweighs the others.
    async fn store_classified(
        &self,
        tx: &mut PgConnection,
        context: ListContext<'_>,
        classified: &Classified,
    ) -> sqlx::Result<()> {
        let source = self.claim.source;
        let mut has_left_gap = false;
        if !classified.missing.is_empty() {
            missing::add(tx, source, &classified.missing).await?;
            has_left_gap |=
                missing::remove_from_gaps(tx, source, &classified.missing, context.pass.is_command)
                    .await?;
        }
        if !classified.chosen.is_empty() {
            missing::approve(tx, source, &classified.chosen).await?;
            has_left_gap = true;
        }
        if !classified.foreign.is_empty() {
            has_left_gap |=
                missing::delete_foreign(tx, source, &context.endpoint.id, &classified.foreign)
                    .await?;
        }

        for (uncertainty, found) in &classified.uncertain {
            let new = missing::add(tx, source, found).await?;
            self.mark_uncertain(tx, &new, uncertainty).await?;
        }

        for (assumption, times) in &classified.assumed {
            let source = &self.claim.name;
            let [since, until] =
                [times.iter().min(), times.iter().max()].map(|time| time.map(display));
            tracing::info!(
                source,
                events = times.len(),
                since,
                until,
                assumption,
                "repair.assumed"
            );
            self.notice(
                tx,
                notices::ASSUMED,
                &format!("Reconciliation of {source} has assumed that {assumption}"),
            )
            .await?;
        }

        if has_left_gap {
            gaps::recount(tx, source).await
        } else {
            Ok(())
        }
    }

    pub(crate) async fn mark_uncertain(
        &self,
        tx: &mut PgConnection,
        keys: &[Key],
        uncertainty: &Uncertainty,
    ) -> sqlx::Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        let reason = storable(&uncertainty.why, MAX_TEXT_BYTES);
        gaps::add_events(tx, self.claim.source, keys, &reason, Some(uncertainty)).await?;
        tracing::warn!(
            source = self.claim.name,
            events = keys.len(),
            reason,
            "repair.gap: events are in doubt"
        );
        gaps::recount(tx, self.claim.source).await
    }
}

/// Keeps the events of a page's first and last second, because these seconds may continue on another page. Times within
/// one second differ only by the small offsets from `ties.rs`, so a distance under 500 ms means the same second.
fn at_edges(mut events: Vec<(Key, DateTime<Utc>)>) -> Vec<(Key, DateTime<Utc>)> {
    let times = || events.iter().map(|(_, at)| *at);
    let edges = [times().min(), times().max()];
    events.retain(|(_, at)| {
        edges
            .iter()
            .flatten()
            .any(|edge| (*at - *edge).num_milliseconds().abs() < 500)
    });
    events
}
