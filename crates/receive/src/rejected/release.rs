//! Verifies quarantined requests again, either to explain why they are refused or to release them. Releasing a request
//! records it as a delivery if it now passes verification.

use std::sync::{Arc, Weak};
use std::time::Duration;

use hookgate_base::sealing::DataKeys;
use hookgate_base::{headers, hops};
use hookgate_config::explain::{self, CapturedRequest, RequestOutcome};
use hookgate_config::is_endpoint;
use hookgate_idempotency::Problem;
use hookgate_providers::Request;
use hookgate_store::database::{begin, partition_creation, query, single};
use hookgate_store::registry;
use hookgate_store::sql::admin::audit;
use hookgate_store::sql::requests::refusals::{self as store, DUPLICATE, StoredRefusal};
use serde_json::{Value, json};
use sqlx::PgPool;
use tokio::sync::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::duplicates::DuplicateFinder;
use crate::arrival::{Arrival, RawRequest, Verification};
use crate::intake::Logs;
use crate::observe::request_spans::Spans;
use crate::record::recorder::{NotDurable, Recorded};
use crate::record::unacknowledged::released_id;
use crate::request::verify::Authentic;
use crate::response::Status;
use crate::sources::directory::LookupError;
use crate::sources::path::PathRules;
use crate::sources::source::Source;
use crate::{Ingest, command};

/// The time limit for one API call that releases quarantined requests.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// Why a request could not be verified again. These say nothing about the request, so it keeps its stored reason.
const NO_SOURCE: &str = "unknown_source";
const NO_ENDPOINT: &str = "unknown_endpoint";
const UNREADABLE: &str = "endpoint_unreadable";

/// Gives the admin API access to this process's ingest role. Empty if the process does not receive webhooks, or is
/// stopping.
#[derive(Debug, Clone, Default)]
pub struct Receiving {
    pub(crate) ingest: Weak<Ingest>,
    /// Ensures that only one refused request is diagnosed at a time, because a diagnosis hashes the body hundreds of
    /// times.
    explaining: Arc<Mutex<()>>,
    /// A process knows of the bucket log also if it does not receive webhooks.
    pub logs: Logs,
    pub stores: crate::ownership::Stores,
    /// Every process can read sealed payloads, whatever its roles.
    pub data_keys: Option<Arc<DataKeys>>,
}

/// The result of releasing a refused request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Released {
    /// The request was recorded as a new delivery or as a duplicate.
    Recorded(Recorded),
    /// The request is an authentic handshake, so there is nothing to record.
    Handshake,
    /// The request is still refused, for this reason.
    Refused(&'static str),
}

/// What a release does with the requests that already have the reason [`DUPLICATE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KnownDuplicates {
    Keep,
    /// An operator has named them, so they are separate events.
    Run,
}

impl Receiving {
    pub fn of(ingest: &Arc<Ingest>) -> Self {
        Self {
            ingest: Arc::downgrade(ingest),
            ..Self::default()
        }
    }

    /// Why this process must refuse the requests of all endpoints, if it must.
    pub fn obstacle_to_endpoints(&self) -> Option<&'static str> {
        self.ingest.upgrade()?.directory.unavailable_reason()
    }

    /// Whether this process receives webhooks.
    pub fn is_on(&self) -> bool {
        self.ingest.strong_count() > 0
    }

    /// Whether this process listens for webhooks, but has neither a configuration file nor a source.
    pub fn is_unconfigured(&self) -> bool {
        self.ingest
            .upgrade()
            .is_some_and(|ingest| ingest.sources.is_unconfigured())
    }

    /// Explains how the gateway would treat the request under the current configuration. The signature's timestamp is
    /// checked against the request's original arrival time. Returns `None` if this process does not serve the request's
    /// source.
    pub async fn explain(&self, refusal: &StoredRefusal) -> Option<RequestOutcome> {
        let ingest = self.ingest.upgrade()?;
        let source = verifier(&ingest, refusal).await.ok()?.ok()?;
        let url = url(&ingest, &source, refusal).await;

        // A shutdown waits for the `Ingest` to be dropped.
        drop(ingest);
        let live = source.secrets.current();
        let refusal = refusal.clone();
        let _alone = self.explaining.lock().await;
        let explaining = tokio::task::spawn_blocking(move || {
            let headers = headers::decode(&refusal.headers);
            explain::evaluate(&CapturedRequest {
                provider: &source.provider,
                request: Request {
                    method: &refusal.method,
                    url: &url,
                    headers: &headers,
                    body: &refusal.body,
                },
                secrets: live.secrets(),
                retired: &[],
                max_body: source.max_body,
                now: refusal.received_at.timestamp(),
            })
        });
        explaining.await.ok()
    }

    /// Returns the arrival that a release would record, if the current secrets verify the request as an event.
    pub(super) async fn arrival(&self, refusal: StoredRefusal) -> sqlx::Result<Option<Arrival>> {
        let ingest = self.ingest.upgrade().ok_or(sqlx::Error::PoolClosed)?;
        let mut arrival = verify(&ingest, refusal).await?.ok();
        if let Some(arrival) = &mut arrival {
            use_keys_of_identical_requests(arrival);
        }
        Ok(arrival)
    }

    /// Verifies a refused request again, and records it if it passes. The new delivery reuses the refused request's id,
    /// so releasing a request twice records it only once.
    async fn release(
        &self,
        refusal: StoredRefusal,
        known_duplicates: KnownDuplicates,
        finder: &mut DuplicateFinder,
        keys: &DataKeys,
    ) -> Result<Released, NotDurable> {
        let ingest = self.ingest.upgrade().ok_or(NotDurable::Failed)?;
        let is_known_duplicate = refusal.reason == DUPLICATE;
        if is_known_duplicate && known_duplicates == KnownDuplicates::Keep {
            return Ok(Released::Refused(DUPLICATE));
        }

        let (source, received_at) = (refusal.source.clone(), refusal.received_at);
        let verified = verify(&ingest, refusal).await;
        let released = match verified.map_err(|_| NotDurable::Failed)? {
            Err(not_an_event) => not_an_event,
            Ok(arrival) if is_known_duplicate => record(&ingest, arrival).await?,
            Ok(arrival) => record_once(&ingest, arrival, finder, keys).await?,
        };
        if !matches!(released, Released::Refused(_)) {
            ingest.refusals.mark_released(&source, received_at);
        }
        Ok(released)
    }
}

/// Verifies a refused request with the current secrets and its original arrival time. The inner error is the result of
/// a request that has nothing to record.
async fn verify(
    ingest: &Ingest,
    refusal: StoredRefusal,
) -> sqlx::Result<Result<Arrival, Released>> {
    let source = match verifier(ingest, &refusal).await? {
        Ok(source) => source,
        Err(why) => return Ok(Err(Released::Refused(why))),
    };

    let received = headers::decode(&refusal.headers);
    let url = url(ingest, &source, &refusal).await;
    let request = Request {
        method: &refusal.method,
        url: &url,
        headers: &received,
        body: &refusal.body,
    };

    let (verified, secret, unpacked) = match ingest
        .verify_with_secrets(&source, &request, refusal.received_at, Instant::now())
        .await
    {
        Ok(Authentic::Delivery { .. }) if hops::hop_count(received.iter()) >= hops::MAX_HOPS => {
            return Ok(Err(Released::Refused("circle")));
        }
        Ok(Authentic::Delivery {
            verified,
            secret,
            unpacked,
            ..
        }) => (verified, secret, unpacked),
        Ok(Authentic::Handshake(_)) => return Ok(Err(Released::Handshake)),
        Err(why) => return Ok(Err(Released::Refused(why.as_str()))),
    };

    let raw = RawRequest::new(
        &refusal.method,
        &refusal.target,
        &received,
        refusal.body.into(),
    );
    let verification = Verification {
        provider: &source.provider,
        verified: &verified,
        secret,
    };

    let stamp = (refusal.id, refusal.received_at);
    let mut arrival = Arrival::new(stamp, refusal.source.as_str().into(), raw, verification);
    arrival.mark_released();
    if !arrival.is_command() {
        return Ok(Ok(arrival.with_dedup_rules(&source.config)));
    }

    let map = headers::decode_map(&refusal.headers);
    let target = refusal.target.replacen(
        &format!("/in/{}", refusal.source),
        &format!("/in/{}", source.name),
        1,
    );
    let parse = || {
        command::parse(
            &source,
            source.caller(secret),
            &target,
            (&received, &map),
            &arrival.body,
        )
    };
    let parsed = hookgate_base::unpack::run_blocking_if(unpacked.is_some(), parse);
    Ok(match parsed {
        Ok(command) => Ok(arrival.into_command(&command)),
        Err(problem) => Err(Released::Refused(command::problem_label(&problem))),
    })
}

/// Gives the events without an id the receipt keys that all identical released requests share.
fn use_keys_of_identical_requests(arrival: &mut Arrival) {
    if let Some(content) = arrival.retry_content() {
        arrival.use_keys_of(released_id(content));
    }
}

/// Like [`record`], but leaves a request without an id in the quarantine if an identical one has been recorded.
async fn record_once(
    ingest: &Ingest,
    mut arrival: Arrival,
    finder: &mut DuplicateFinder,
    keys: &DataKeys,
) -> Result<Released, NotDurable> {
    let Some(content) = arrival.retry_content() else {
        return record(ingest, arrival).await;
    };

    use_keys_of_identical_requests(&mut arrival);
    let is_duplicate = query(&ingest.writer.pool, async |conn| {
        finder.is_duplicate(conn, keys, &arrival).await
    });
    if is_duplicate.await.map_err(|_| NotDurable::Failed)? {
        return Ok(Released::Refused(DUPLICATE));
    }

    match record(ingest, arrival).await? {
        // An identical request was released at the same time.
        Released::Recorded(Recorded {
            status: Status::Duplicate | Status::Requeued,
            ..
        }) => Ok(Released::Refused(DUPLICATE)),
        released => {
            let unacknowledged = &ingest.writer.unacknowledged;
            unacknowledged.expect_retry_of_released(content);
            Ok(released)
        }
    }
}

async fn record(ingest: &Ingest, arrival: Arrival) -> Result<Released, NotDurable> {
    let memory = ingest
        .limits
        .reserve_for(&arrival.body)
        .map_err(|_| NotDurable::Busy)?;
    let is_command = arrival.is_command();

    let mut spans = Spans::begin(ingest.tracer.as_ref(), &arrival, None);
    // Not through the intake log: the quarantine keeps the request meanwhile, and the log does not store that a
    // request was released.
    let recorded = ingest
        .intake
        .record_directly(Box::new(arrival), memory)
        .await;
    spans.recorded(&recorded);
    let recorded = recorded?;

    // A command is a request to a source with `provider = "api"`. If it reuses an idempotency key with a different
    // body, no delivery is stored. Report it as refused, so that it stays in the quarantine.
    if is_command && recorded.status == Status::Conflict {
        return Ok(Released::Refused(command::problem_label(
            &Problem::KeyReused,
        )));
    }
    Ok(Released::Recorded(recorded))
}

/// Releases refused requests in the order of `ids`. Stops early when [`TIME_LIMIT`] has elapsed or recording fails, and
/// returns the results so far.
///
/// The audit entry is committed first, so that no release goes unaudited. Each request is then recorded like a new
/// webhook. A final transaction deletes the released requests from the quarantine, updates the refusal reasons of
/// the rest, and adds the outcome to the audit entry. If that transaction fails, the same requests can safely be released
/// again.
///
/// `selection` is a JSON object that tells the audit log how the requests were chosen.
pub async fn release(
    receiving: &Receiving,
    pool: &PgPool,
    keys: &DataKeys,
    ids: &[Uuid],
    known_duplicates: KnownDuplicates,
    (actor, selection): (&str, &Value),
) -> sqlx::Result<Vec<(Uuid, Released)>> {
    let mut unfinished = selection.clone();
    unfinished["requests"] = json!(ids.len());
    unfinished["outcome"] = json!("unknown");
    let audit_entry = query(pool, async |conn| {
        audit::insert(conn, actor, "refusals.release", "refusals", &unfinished).await
    })
    .await?;

    let begun = Instant::now();
    let mut results = Vec::with_capacity(ids.len());
    let mut ensured = None;
    let mut finder = DuplicateFinder::default();
    for id in ids {
        let refusal = store::load(&mut *single(pool).await?, keys, *id).await?;

        // Another operator may have released the request meanwhile.
        let Some(refusal) = refusal else { continue };
        // The request's day may have been dropped, if a legal hold or a longer retention has kept the request.
        let day = refusal.received_at.date_naive();
        if ensured.replace(day) != Some(day) {
            partition_creation::ensure_day(pool, day).await?;
        }

        let releasing = receiving.release(refusal, known_duplicates, &mut finder, keys);
        match releasing.await {
            Ok(released) => results.push((*id, released)),
            Err(_) if results.is_empty() => return Err(sqlx::Error::PoolTimedOut),
            Err(_) => break,
        }

        if begun.elapsed() > TIME_LIMIT {
            break;
        }
    }

    let mut tx = begin(pool).await?;
    let (mut gone, mut refused) = (Vec::new(), Vec::new());
    for (id, result) in &results {
        match result {
            Released::Refused(NO_SOURCE | NO_ENDPOINT | UNREADABLE) => {}
            Released::Refused(why) => refused.push((*id, *why)),
            Released::Recorded(_) | Released::Handshake => gone.push(*id),
        }
    }
    store::delete(&mut tx, &gone).await?;
    store::refuse_again(&mut tx, &refused).await?;

    let mut finished = selection.clone();
    finished["requests"] = json!(results.len());
    finished["released"] = json!(gone.len());
    finished["still_rejected"] = json!(results.len() - gone.len());
    audit::set_detail(&mut tx, audit_entry, &finished).await?;
    tx.commit().await?;
    Ok(results)
}

/// Finds the source whose secrets verify a refused request: the one that it was sent to, under its new name if it was
/// renamed. If several sources could be that one, none is chosen, because one sender's secret must not vouch for another.
async fn verifier(
    ingest: &Ingest,
    refusal: &StoredRefusal,
) -> sqlx::Result<Result<Arc<Source>, &'static str>> {
    match ingest.directory.find(&refusal.source).await {
        Ok(source) => return Ok(Ok(source)),
        Err(LookupError::Unavailable) => return Err(sqlx::Error::PoolTimedOut),
        Err(LookupError::Undecryptable) => return Ok(Err(UNREADABLE)),
        // Endpoints are never renamed.
        Err(LookupError::Unknown) if is_endpoint(&refusal.source) => return Ok(Err(NO_ENDPOINT)),
        Err(LookupError::Unknown) => {}
    }

    let names = registry::new_names(&ingest.writer.pool, &refusal.source).await?;
    let mut sources = ingest.sources.all();
    sources.retain(|source| {
        source.provider.name == refusal.provider
            && names.iter().any(|name| name.matches(&source.name))
    });
    Ok(sources
        .pop()
        .filter(|_| sources.is_empty())
        .ok_or(NO_SOURCE))
}

/// Reconstructs the URL that the sender requested, as closely as possible. An endpoint may have got another URL
/// since. Some providers sign the URL, so the signature tells which one it was.
async fn url(ingest: &Ingest, source: &Source, refusal: &StoredRefusal) -> String {
    let base = source
        .public_url
        .as_ref()
        .or(refusal.base.as_ref())
        .unwrap_or(&ingest.listens_at);
    let keys = ingest.directory.all_url_keys(&refusal.source);
    if keys.len() > 1 {
        let headers = headers::decode(&refusal.headers);
        let started = Instant::now();
        for key in &keys {
            let url = format!(
                "{base}{}",
                PathRules::restore(&refusal.target, Some(key.expose()))
            );
            let request = Request {
                method: &refusal.method,
                url: &url,
                headers: &headers,
                body: &refusal.body,
            };
            let verdict = ingest
                .verify_with_secrets(source, &request, refusal.received_at, started)
                .await;
            if !verdict.is_err_and(|why| why.may_need_new_secret()) {
                return url;
            }
        }
    }
    format!(
        "{base}{}",
        PathRules::restore(&refusal.target, source.url_key())
    )
}
