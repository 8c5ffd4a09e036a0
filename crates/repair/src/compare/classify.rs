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
use crate::compare::{Reading, Shown};
use crate::sql::missing::{self, Found};
use crate::sql::passes::{self, List};
use crate::sql::{gaps, sources};
use crate::turn::{TEXT, Trouble, Turn};
use crate::webhooks::attribution::{Case, Doubt, Meant};

type Key = [u8; 16];

/// A page's events by their receipt keys, each with its place in order by the database's clock.
type Events = BTreeMap<Key, (Listed, DateTime<Utc>)>;

/// A page's events without a receipt.
#[derive(Default)]
struct Sifted {
    missing: Vec<Found>,
    /// Those of them that run only because the command asks for them.
    chosen: Vec<Key>,
    doubted: BTreeMap<Doubt, Vec<Found>>,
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
        reading: Reading<'_>,
        list: &mut List,
        events: Vec<Listed>,
        is_resumed: bool,
    ) -> Result<Shown, Trouble> {
        let Reading {
            pass,
            survey,
            endpoint,
        } = reading;
        let source = self.claim.source;
        let is_only_page = list.page.is_none() && list.ties.0 == Default::default();
        let mut events = self.in_window(reading, list, events)?;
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
            &survey.receivers(&endpoint.id),
            keys_and_times(&events),
        )
        .await?;
        events.retain(|key, _| unreceived.contains(key));

        // Get the provider's delivery records where they matter, outside the transaction.
        let is_unclear = |event: &&mut Listed| {
            survey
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
                .trace(reading.listing(list), unclear)
                .await?;
            (tx, _) = self.begin().await?;
        }

        let mut sifted = self.sift(&mut tx, reading, events).await?;
        sifted.foreign.extend(absent.difference(&unreceived));
        listed.retain(|(key, _)| !sifted.foreign.contains(key));
        if !passes::count(&mut tx, pass.id, listed.len()).await? {
            return Ok(Shown::Cancelled);
        }

        let has_missing = !sifted.missing.is_empty() || !sifted.doubted.is_empty();
        if !pass.is_plan {
            self.store_sifted(&mut tx, reading, &sifted).await?;
            if has_whole_seconds && (has_missing || !is_only_page) {
                listed_order::note(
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
            passes::note(&mut tx, pass.id, &sifted.missing, None).await?;
            for (doubt, found) in &sifted.doubted {
                passes::note(&mut tx, pass.id, found, Some(&storable(&doubt.why, TEXT))).await?;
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
        Ok(if has_missing {
            Shown::SomeMissing
        } else {
            Shown::AllThere
        })
    }

    fn in_window(
        &self,
        reading: Reading<'_>,
        list: &mut List,
        events: Vec<Listed>,
    ) -> Result<Events, Trouble> {
        let times: Vec<_> = events.iter().map(|event| event.at).collect();
        let times = list
            .ties
            .resolve(&times, self.api()?.provider.lists_oldest_first());
        // A list may have an event once for each attempt to send it. The first says when it happened.
        let mut kept = Events::new();
        for (event, at) in events.into_iter().zip(
            times
                .into_iter()
                .map(|at| reading.survey.skew.corrected(at)),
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

    async fn sift(
        &mut self,
        tx: &mut PgConnection,
        reading: Reading<'_>,
        events: Events,
    ) -> sqlx::Result<Sifted> {
        let Reading {
            pass,
            survey,
            endpoint,
        } = reading;
        let owners = self
            .owners(
                tx,
                events
                    .values()
                    .filter_map(|(event, _)| event.trace.url.as_deref())
                    .collect(),
            )
            .await?;

        let mut sifted = Sifted::default();
        for (key, (event, happened_at)) in events {
            let sent_to = event
                .trace
                .url
                .as_ref()
                .map(|url| owners.of_delivery(url, &endpoint.id, &survey.history));
            let verdict = match survey.case(&endpoint.id, &event).map(|case| Case {
                sent_to: sent_to.as_ref(),
                ..case
            }) {
                Some(case) if pass.before_source && case.is_before_source() => {
                    sifted.chosen.push(key);
                    Meant::Surely
                }
                Some(case) => {
                    let verdict = case.judge();
                    if let Some(assumption) = case.assumption().filter(|_| verdict == Meant::Surely)
                    {
                        sifted.assumed.entry(assumption).or_default().push(event.at);
                    }
                    verdict
                }
                None => continue,
            };

            let found = Found {
                key,
                event_id: storable(&event.key, TEXT),
                event_type: event.event_type.as_deref().map(|name| storable(name, TEXT)),
                endpoint: endpoint.id.clone(),
                handle: storable(&event.handle, usize::MAX),
                listed_at: event.at,
                happened_at,
                is_wanted: survey.is_handled(&event),
            };
            match verdict {
                Meant::Not => sifted.foreign.push(key),
                Meant::Perhaps(doubt) => sifted.doubted.entry(doubt).or_default().push(found),
                Meant::Surely => {
                    sifted.missing.push(found);
                    if let Some(webhook) = event.webhook.filter(|_| !pass.is_plan) {
                        self.recovery.keep(key, webhook);
                    }
                }
            }
        }
        Ok(sifted)
    }

    /// Among a source's webhooks, one that an event was surely meant for outweighs the others.
    async fn store_sifted(
        &self,
        tx: &mut PgConnection,
        reading: Reading<'_>,
        sifted: &Sifted,
    ) -> sqlx::Result<()> {
        let source = self.claim.source;
        let mut has_left_gap = false;
        if !sifted.missing.is_empty() {
            missing::add(tx, source, &sifted.missing).await?;
            has_left_gap |=
                missing::take_up(tx, source, &sifted.missing, reading.pass.is_command).await?;
        }
        if !sifted.chosen.is_empty() {
            missing::choose(tx, source, &sifted.chosen).await?;
            has_left_gap = true;
        }
        if !sifted.foreign.is_empty() {
            has_left_gap |=
                missing::disown(tx, source, &reading.endpoint.id, &sifted.foreign).await?;
        }

        for (doubt, found) in &sifted.doubted {
            let new = missing::add(tx, source, found).await?;
            self.put_in_doubt(tx, &new, doubt).await?;
        }

        for (assumption, times) in &sifted.assumed {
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
                &format!("Repair of {source} has assumed that {assumption}"),
            )
            .await?;
        }

        if has_left_gap {
            gaps::recount(tx, source).await
        } else {
            Ok(())
        }
    }

    pub(crate) async fn put_in_doubt(
        &self,
        tx: &mut PgConnection,
        keys: &[Key],
        doubt: &Doubt,
    ) -> sqlx::Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        let reason = storable(&doubt.why, TEXT);
        gaps::add_events(tx, self.claim.source, keys, &reason, Some(doubt)).await?;
        tracing::warn!(
            source = self.claim.name,
            events = keys.len(),
            reason,
            "repair.gap: events are in doubt"
        );
        gaps::recount(tx, self.claim.source).await
    }
}

/// The events of a page's first and last second, whose others may be on another page.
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
