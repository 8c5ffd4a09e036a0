//! Finds handlers whose condition excludes every event, because it tests a field that the events do not have.

use std::collections::{BTreeMap, HashMap};

use hookgate_base::condition::{Filter, Flaw, Miss, Pattern};
use hookgate_base::headers;
use hookgate_base::sealing::DataKeys;
use hookgate_config::findings::kinds;
use hookgate_providers::{Coding, Provider, find};
use hookgate_receive::rejected::release::Receiving;
use hookgate_receive::routing::matching;
use hookgate_store::sql::config::registry::{self, SubscriptionRow};
use hookgate_store::sql::requests::deliveries::{self, Stored};
use hookgate_store::sql::search::filtered::{self, Recent};
use serde_json::json;
use sqlx::PgConnection;
use uuid::Uuid;

use super::Finding;

/// Fewer excluded events may be chance.
const MIN_EXCLUDED_EVENTS: usize = 5;
/// How many deliveries of each kind, filtered or not, are read for one handler, and how many events of each.
const SAMPLE_SIZE: usize = 10;
/// The most deliveries that are read for all handlers together.
const MAX_DELIVERIES_READ: usize = 400;
/// The largest body that is read, as it is unpacked.
pub(super) const MAX_BODY_BYTES: usize = 1 << 20;

pub(super) async fn unmatched(
    conn: &mut PgConnection,
    receiving: &Receiving,
) -> sqlx::Result<Vec<Finding>> {
    let Some(keys) = &receiving.data_keys else {
        return Ok(Vec::new());
    };

    let recent = filtered::recent(conn, MAX_BODY_BYTES as i32).await?;
    if recent.iter().all(|delivery| delivery.filtered.is_empty()) {
        return Ok(Vec::new());
    }

    let mut handlers = BTreeMap::<String, HashMap<i32, SubscriptionRow>>::new();
    for row in registry::subscriptions(conn, false).await? {
        if row.active && row.routing.when.is_some() {
            handlers
                .entry(row.handler.clone())
                .or_default()
                .insert(row.source, row);
        }
    }

    let mut found = Vec::new();
    let mut budget = MAX_DELIVERIES_READ;
    for (handler, by_source) in &handlers {
        found.extend(examine(conn, keys, handler, by_source, &recent, &mut budget).await?);
    }
    Ok(found)
}

/// Evaluates one handler's condition on a sample of recent deliveries. Returns a finding if the same test fails on all
/// of them because its field is missing or has another type. `budget` is the number of deliveries that may still be read.
async fn examine(
    conn: &mut PgConnection,
    keys: &DataKeys,
    handler: &str,
    by_source: &HashMap<i32, SubscriptionRow>,
    recent: &[Recent],
    budget: &mut usize,
) -> sqlx::Result<Option<Finding>> {
    let Some(row) = by_source.values().min_by_key(|row| row.id) else {
        return Ok(None);
    };

    let patterns: Vec<Pattern> = row
        .patterns
        .iter()
        .filter_map(|pattern| pattern.parse().ok())
        .collect();
    let wants = |event_type: Option<&str>| {
        patterns
            .iter()
            .any(|it| it.matches(event_type.unwrap_or_default()))
    };

    let (mut excluded, mut others) = (Vec::new(), Vec::new());
    for delivery in recent {
        match by_source.get(&delivery.source) {
            Some(row) if delivery.filtered.contains(&row.id) => excluded.push(delivery),
            Some(_) if wants(delivery.event_type.as_deref()) => others.push(delivery),
            _ => {}
        }
    }

    let (Some(newest), Some(when)) = (excluded.first(), &row.routing.when) else {
        return Ok(None);
    };
    let filter = Filter::stored(when);

    // The deliveries in `others` either met the condition, or arrived before it was configured. They are read first,
    // because a single match shows that the condition works.
    let sample: Vec<&Recent> = others
        .iter()
        .take(SAMPLE_SIZE)
        .chain(excluded.iter().take(SAMPLE_SIZE))
        .copied()
        .collect();

    // The tests that have failed in this way on every event so far.
    let mut flawed = None::<Vec<Miss>>;
    let mut events = 0;
    let mut is_only_cause = false;
    for delivery in sample {
        let Some(fewer) = budget.checked_sub(1) else {
            return Ok(None);
        };
        *budget = fewer;
        let Some(stored) = load_if_small(conn, keys, delivery.id).await? else {
            continue;
        };

        let count = stored.batch.as_ref().map_or(1, |batch| batch.len());
        let wanted = (0..)
            .take(count)
            .filter(|event| wants(matching::type_of(&stored, *event)));
        let asked: Vec<_> = wanted
            .take(SAMPLE_SIZE * SAMPLE_SIZE)
            .map(|event| (event, &filter))
            .collect();
        for misses in matching::misses(
            find(&stored.provider).unwrap_or(&Provider::DEFAULT),
            &stored,
            &asked,
        ) {
            let Some(mut misses) = misses else {
                return Ok(None);
            };
            // If another test fails too, the field may belong to a kind of event that has not come yet.
            is_only_cause |= misses.iter().all(|miss| miss.flaw.is_some());
            let was_flawed = |miss: &Miss| {
                flawed
                    .as_ref()
                    .is_none_or(|all| all.iter().any(|it| it.test == miss.test))
            };
            misses.retain(|miss| miss.flaw.is_some() && was_flawed(miss));
            if misses.is_empty() {
                return Ok(None);
            }
            flawed = Some(misses);
            events += 1;
        }
    }

    let flawed = flawed
        .filter(|_| is_only_cause && events >= MIN_EXCLUDED_EVENTS)
        .unwrap_or_default();
    let miss = flawed
        .iter()
        .find(|miss| miss.flaw == Some(Flaw::Awaited))
        .or(flawed.first());
    Ok(miss.map(|miss| finding(handler, miss, newest, excluded.len())))
}

/// The request, unless it is too large, or is sealed with a key that this process lacks.
pub(super) async fn load_if_small(
    conn: &mut PgConnection,
    keys: &DataKeys,
    delivery: Uuid,
) -> sqlx::Result<Option<Stored>> {
    let stored = match deliveries::load(conn, keys, delivery, None).await {
        Err(error @ (sqlx::Error::Database(_) | sqlx::Error::Io(_))) => return Err(error),
        loaded => loaded.ok().flatten(),
    };
    Ok(stored.filter(|stored| {
        let coding = Coding::of(&headers::decode(&stored.headers));
        coding.is_some_and(|coding| {
            coding.decoded_len(&stored.body, MAX_BODY_BYTES + 1) <= MAX_BODY_BYTES
        })
    }))
}

fn finding(
    handler: &str,
    Miss { test, flaw, .. }: &Miss,
    newest: &Recent,
    deliveries: usize,
) -> Finding {
    let (why, rare) = match flaw {
        Some(Flaw::Type(kind)) => (
            format!("can't match {kind}, which the events have there"),
            "",
        ),
        Some(Flaw::Absent) => (
            "tests a field that none of them has".to_owned(),
            ". If the field is only rare, add a test with exists = true",
        ),
        _ => ("requires a field that none of them has".to_owned(), ""),
    };

    let summary =
        format!("The condition of handler {handler} excludes all its recent events: {test} {why}");
    let mut finding = Finding::new(&kinds::CONDITION_UNMATCHED, handler, summary)
        .count(deliveries as i64)
        .detail(json!({ "test": test, "delivery": newest.id }));
    finding.advice.push_str(rare);
    // `Awaited` means that the condition tests whether the field exists. Its author expects events without the field,
    // so no alert is sent.
    if *flaw == Some(Flaw::Awaited) {
        finding.info().event_if(false)
    } else {
        finding
    }
}
