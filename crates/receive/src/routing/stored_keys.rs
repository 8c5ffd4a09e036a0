//! Reads the ordering keys of stored requests, so that SQL can select requests by key (`store/sql/ordering/ordering_keys.rs`).
//!
//! A delivery lacks a handler's keys if it was stored before the handler was declared, or by an earlier release.
//! Whoever selects by key reads such deliveries first. Keys are only added, so a key stays known after its handler has
//! changed or gone.
//!
//! A refused request is read as if it were authentic, so it has the types and keys that it would have if released.

use std::collections::{BTreeSet, HashMap};
use std::time::Instant;

use hookgate_base::headers;
use hookgate_base::sealing::DataKeys;
use hookgate_providers::{Coding, Event, Placed, Provider, Request, find};
use hookgate_store::database::{begin, query, single};
use hookgate_store::hashes::storable_key;
use hookgate_store::registry::{OrderingLocations, RequestParts};
use hookgate_store::sql::ordering::ordering_keys::{self as store, Unread};
use hookgate_store::sql::requests::deliveries::{self, Locked, Stored};
use hookgate_store::sql::requests::refusals::{self, StoredRefusal};
use hookgate_store::sql::requests::tenants;
use hookgate_store::sql::search::hours;
use hookgate_store::sql::search::scan::{self, Order, Range, Window};
use hookgate_store::tenant::{self, Tenants};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

/// The number of requests that one query examines.
const SCAN_PAGE_SIZE: i64 = 5_000;
/// The number of deliveries whose keys one transaction stores.
const MAX_BATCH_SIZE: usize = 100;
/// The most bytes that a refused body is decompressed to. Anybody can send such a body, so the limit is low.
const MAX_DECODED_BYTES: usize = 4 << 20;
/// The most event types that are stored for a refused request.
const MAX_EVENT_TYPES: usize = 1_000;

/// Reads the missing keys of the deliveries in a range, of one source or of all. Returns `false` if the deadline passed
/// first; the keys that were read until then stay. Transaction: one for each batch.
pub async fn read_range(
    pool: &PgPool,
    keys: &DataKeys,
    (range, source): (Range, Option<i32>),
    deadline: Instant,
) -> sqlx::Result<bool> {
    let parts = unchecked(&mut *single(pool).await?, range).await?;
    for mut range in parts {
        loop {
            let mut tx = begin(pool).await?;
            store::without_jit(&mut tx).await?;
            let end = scan::nth(&mut tx, range, Order::OldestFirst, SCAN_PAGE_SIZE).await?;
            let window = Window::whole(range.up_to(end, Order::OldestFirst), Order::OldestFirst);
            let unread = store::unread_in(&mut tx, &window, source).await?;
            tx.commit().await?;
            for batch in unread.chunks(MAX_BATCH_SIZE) {
                read_batch(pool, keys, batch).await?;
                // Give up only after some progress, so that repeated calls come to an end.
                if Instant::now() > deadline {
                    return Ok(false);
                }
            }
            let Some(end) = end else { break };
            range.after = end;
        }
    }
    Ok(true)
}

/// The parts of a range in which keys may be missing, oldest first.
async fn unchecked(conn: &mut PgConnection, range: Range) -> sqlx::Result<Vec<Range>> {
    if store::are_defined(conn).await? {
        hours::with_unread_keys(conn, range).await
    } else {
        Ok(Vec::new())
    }
}

/// How far one step of a search by key may go, so that [`read_range`] has little to examine for it. `None` is the whole
/// range.
pub async fn scan_limit(
    conn: &mut PgConnection,
    range: Range,
    order: Order,
) -> sqlx::Result<Option<Uuid>> {
    let mut parts = unchecked(conn, range).await?;
    if order == Order::NewestFirst {
        parts.reverse();
    }
    for part in parts {
        if let Some(end) = scan::border(conn, part, order, SCAN_PAGE_SIZE).await? {
            return Ok(Some(end));
        }
    }
    Ok(None)
}

/// Reads the missing keys of these deliveries, and returns whether any were missing. Transaction: one for each batch.
pub async fn read(pool: &PgPool, keys: &DataKeys, ids: &[Uuid]) -> sqlx::Result<bool> {
    if ids.is_empty() {
        return Ok(false);
    }
    let mut tx = begin(pool).await?;
    store::without_jit(&mut tx).await?;
    let unread = store::unread_among(&mut tx, ids).await?;
    tx.commit().await?;
    for batch in unread.chunks(MAX_BATCH_SIZE) {
        read_batch(pool, keys, batch).await?;
    }
    Ok(!unread.is_empty())
}

/// Reads the missing keys of deliveries that the caller's transaction has locked. Call it before queuing jobs for them,
/// so that the key of each job's lane stays known, and they get their tenant.
pub async fn read_locked(
    tx: &mut PgConnection,
    keys: &DataKeys,
    locked: &mut [Locked],
) -> sqlx::Result<()> {
    if !store::are_defined(&mut *tx).await? {
        return Ok(());
    }
    let all: Vec<Uuid> = locked.iter().map(|one| one.id).collect();
    let unread = store::unread_among(&mut *tx, &all).await?;
    let (ids, found) = load_keys(&mut *tx, keys, &unread).await?;
    if !ids.is_empty() {
        store::add(tx, &ids, &found).await?;
    }
    let tenants: HashMap<_, _> = tenants::keys(tx, &all).await?.into_iter().collect();
    locked
        .iter_mut()
        .for_each(|one| one.tenant_key = tenants.get(&one.id).copied());
    Ok(())
}

async fn read_batch(pool: &PgPool, keys: &DataKeys, unread: &[Unread]) -> sqlx::Result<()> {
    let (ids, found) = load_keys(&mut *single(pool).await?, keys, unread).await?;
    let mut tx = begin(pool).await?;
    deliveries::lock(&mut tx, &ids).await?;
    store::add(&mut tx, &ids, &found).await?;
    tx.commit().await
}

/// Returns the ids of the deliveries that still exist, and for each the value of the column `handler_keys`.
async fn load_keys(
    conn: &mut PgConnection,
    keys: &DataKeys,
    unread: &[Unread],
) -> sqlx::Result<(Vec<Uuid>, Vec<Value>)> {
    let (mut ids, mut found) = (Vec::new(), Vec::new());
    for Unread {
        id,
        retention,
        places,
    } in unread
    {
        let Some(stored) = deliveries::load(&mut *conn, keys, *id, Some(retention)).await? else {
            continue;
        };

        let pointers = match &stored.batch {
            Some(events) => events
                .iter()
                .map(|event| event.pointer.as_deref())
                .collect(),
            None => vec![None],
        };

        let Stored {
            method,
            target,
            headers,
            body,
            ..
        } = &stored;
        let received = RequestParts {
            method,
            target,
            headers,
            body,
        };
        ids.push(*id);
        found.push(keys_for_request(
            received,
            &stored.provider,
            &pointers,
            places,
        ));
    }
    Ok((ids, found))
}

/// Returns the value of the column `handler_keys` for a delivery whose events are at `pointers`.
pub fn keys_for_request(
    received: RequestParts<'_>,
    provider: &str,
    pointers: &[Option<&str>],
    places: &[Vec<String>],
) -> Value {
    handler_keys(
        received,
        find(provider).unwrap_or(&Provider::DEFAULT),
        pointers,
        places,
        storable_key,
    )
}

/// Finds the keys of the events at `pointers`, for each list of locations. `stored` gives a key's stored form.
fn handler_keys(
    received: RequestParts<'_>,
    provider: &Provider,
    pointers: &[Option<&str>],
    places: &[Vec<String>],
    stored: fn(&str) -> String,
) -> Value {
    let placements: Vec<_> = places
        .iter()
        .map(|at| OrderingLocations::parse(at, &[]))
        .collect();
    let placed = received.extract(provider, pointers, &placements.iter().collect::<Vec<_>>());
    let members = |(at, placed): (&Vec<String>, &Vec<Placed>)| match at.first() {
        Some(first) if first == tenant::MEMBER => {
            tenant_members(at, &Tenants::from_events(placed), stored).to_vec()
        }
        _ => vec![member(at, placed, stored)],
    };
    Value::Object(
        places
            .iter()
            .zip(&placed)
            .flat_map(members)
            .collect::<Map<_, _>>(),
    )
}

/// Like [`member`], for the tenants at these locations.
pub(crate) fn tenant_members(
    place: &[String],
    tenants: &Tenants,
    stored: fn(&str) -> String,
) -> [(String, Value); 2] {
    let names: Value = tenants.marked().map(|name| stored(&name)).collect();
    [
        (member_name(place), names.clone()),
        (tenant::MEMBER.to_owned(), names),
    ]
}

/// Builds the member of the column `handler_keys` for the keys that were found at these locations.
pub(crate) fn member(
    locations: &[String],
    placed: &[Placed],
    stored: fn(&str) -> String,
) -> (String, Value) {
    let keys: BTreeSet<String> = placed
        .iter()
        .filter_map(|one| one.ordering_key.as_deref())
        .map(stored)
        .collect();
    (member_name(locations), json!(keys))
}

/// Writes a list of locations as Postgres writes it in a subscription's `routing`.
fn member_name(locations: &[String]) -> String {
    let quoted: Vec<String> = locations
        .iter()
        .map(|location| json!(location).to_string())
        .collect();
    format!("[{}]", quoted.join(", "))
}

/// Reads the types and keys of refused requests: of all, or of those in `only`. Skips requests that were already read
/// with the same settings. `provider_of` gives a source's provider, if this process has the source.
///
/// Transaction: one for each request.
pub async fn read_refusals(
    pool: &PgPool,
    keys: &DataKeys,
    only: Option<&[Uuid]>,
    provider_of: impl Fn(&str) -> Option<Provider>,
) -> sqlx::Result<()> {
    let mut after = Uuid::nil();
    loop {
        let page = store::refusals(&mut *single(pool).await?, after, only, SCAN_PAGE_SIZE).await?;
        let is_last = (page.len() as i64) < SCAN_PAGE_SIZE;
        for reading in page {
            after = reading.id;
            let configured = provider_of(&reading.source);
            let provider = configured
                .or_else(|| find(&reading.provider).copied())
                .unwrap_or(Provider::DEFAULT);
            let read_as = settings_hash(&provider);
            // Without the source's settings, an earlier reading is better than a new one.
            let is_current = reading
                .read_as
                .is_some_and(|was| configured.is_none() || was == read_as);
            if is_current && !reading.is_unread {
                continue;
            }
            let refusal = refusals::load(&mut *single(pool).await?, keys, reading.id).await?;
            let Some(refusal) = refusal else { continue };
            let places = reading.places.0;
            let parsing = tokio::task::spawn_blocking(move || claims(&refusal, &provider, &places));
            let (claims, handler_keys) = parsing
                .await
                .map_err(|error| sqlx::Error::Decode(error.into()))?;
            let claims = (!is_current).then_some((&claims, read_as.as_slice()));
            query(pool, async |conn| {
                store::describe_refusal(conn, reading.id, claims, &handler_keys).await
            })
            .await?;
        }

        if is_last {
            return Ok(());
        }
    }
}

/// A hash of the settings that decide which types and keys a request has.
fn settings_hash(provider: &Provider) -> Vec<u8> {
    let settings = (
        provider.name,
        provider.events,
        provider.event_type,
        provider.ordering_key,
    );
    Sha256::digest(format!("{settings:?}"))[..8].to_vec()
}

/// Returns the events that a refused request claims to have, and its body if that is safe to read.
pub(crate) fn claimed_events<'r>(
    refusal: &'r StoredRefusal,
    provider: &Provider,
) -> (Vec<Event>, &'r [u8]) {
    let headers = headers::decode(&refusal.headers);
    let is_readable = Coding::of(&headers)
        .is_none_or(|coding| coding.decode(&refusal.body, MAX_DECODED_BYTES).is_some());
    let body = if is_readable { &refusal.body[..] } else { &[] };
    let request = Request {
        method: &refusal.method,
        url: &refusal.target,
        headers: &headers,
        body,
    };
    (provider.claimed_events(&request), body)
}

/// Returns the values of a refused request's columns `claims` and `handler_keys`.
fn claims(refusal: &StoredRefusal, provider: &Provider, places: &[Vec<String>]) -> (Value, Value) {
    let (events, body) = claimed_events(refusal, provider);
    let hashed: fn(&str) -> String = |key| store::hash(&storable_key(key));
    let types = events
        .iter()
        .map(|event| storable_key(event.event_type.as_deref().unwrap_or_default()));
    let types: BTreeSet<String> = types
        .collect::<BTreeSet<_>>()
        .into_iter()
        .take(MAX_EVENT_TYPES)
        .collect();
    let keys: BTreeSet<String> = events
        .iter()
        .filter_map(|event| event.ordering_key.as_deref())
        .map(hashed)
        .collect();
    let claims = types
        .iter()
        .map(|name| json!({"type": name}))
        .chain(keys.iter().map(|key| json!({"key": key})));
    let pointers: Vec<_> = events
        .iter()
        .map(|event| event.pointer.as_deref())
        .collect();
    let received = RequestParts {
        method: &refusal.method,
        target: &refusal.target,
        headers: &refusal.headers,
        body,
    };
    (
        claims.collect(),
        handler_keys(received, provider, &pointers, places, hashed),
    )
}
