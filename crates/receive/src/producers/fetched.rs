//! Records an event that repair has fetched from its provider's API.
//!
//! The event is signed with the source's own secret, as its provider would have signed it. It then passes the
//! verification of any webhook, and so does a forward to an application that checks the provider's signature.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use hookgate_base::headers::URL_KEY_REMOVED as KEY_REMOVED;
use hookgate_providers::{Event, Headers, Request, Unsigned, sign, signature_headers};
use hookgate_store::database::query;
use hookgate_store::hashes::receipt_key;
use hookgate_store::sql::requests::missing;
use tokio::sync::oneshot;
use tokio::time::Instant;
use uuid::Uuid;

use crate::Ingest;
use crate::arrival::{Arrival, RawRequest};
use crate::database::timeouts::with_ingest_timeout;
use crate::limits::body::Memory;
use crate::observe::request_spans::Spans;
use crate::record::pending::{NotDurable, Pending, Recorded};
use crate::rejected::release::Receiving;
use crate::request::verify::{Authentic, VerifyError};
use crate::response::Status;
use crate::sources::path::PathRules;
use crate::sources::source::Source;

/// Headers that describe how the webhook's own bytes were sent.
const TRANSPORT_HEADERS: [&str; 5] = [
    "host",
    "connection",
    "content-length",
    "content-encoding",
    "transfer-encoding",
];

/// An event as its webhook would have been, but for the signature. It has no `Debug`, because it holds a payload.
pub struct Fetched<'a> {
    /// The dedup key under which the provider lists the event.
    pub key: &'a str,
    pub happened_at: DateTime<Utc>,
    pub headers: &'a [(String, String)],
    pub body: Bytes,
}

/// What became of a fetched event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    /// It was recorded as this new delivery.
    Recorded(Uuid),
    /// It was received before, and nothing has changed. It may have expired or been erased since.
    Known,
    /// It is a handshake, such as GitHub's `ping`, which is never recorded.
    Handshake,
    /// It can't be recorded, for this reason.
    Refused(String),
}

/// The outcome for one fetched event. After an error, try again later.
pub type Admitted = Result<Admission, NotDurable>;

/// Why a fetched event is not written.
enum Skipped {
    Handshake,
    Rejected(String),
    RetryLater(NotDurable),
}

/// An event that is being written.
struct InFlight {
    /// The event's position among the outcomes.
    index: usize,
    result: oneshot::Receiver<Result<Recorded, NotDurable>>,
    spans: Spans,
    _memory: Memory,
}

impl Receiving {
    /// Records fetched events together and in this order, but none that the source has received before. They never go to
    /// the intake log, because their provider still has them. There is no outcome for those after one that must wait.
    pub async fn record_fetched(
        &self,
        source: &str,
        events: Vec<Fetched<'_>>,
    ) -> Result<Vec<Admitted>, NotDurable> {
        let ingest = self.ingest.upgrade().ok_or(NotDurable::Failed)?;
        let source = ingest
            .directory
            .find(source)
            .await
            .map_err(|_| NotDurable::Failed)?;
        let unknown = still_missing(&ingest, &source, &events).await?;

        let mut outcomes = Vec::new();
        let mut batch = Vec::new();
        let mut in_flight = Vec::new();
        for fetched in events {
            if !unknown.contains(&receipt_key(fetched.key)) {
                outcomes.push(Ok(Admission::Known));
                continue;
            }

            match prepare(&ingest, &source, fetched).await {
                Ok((arrival, memory)) => {
                    let spans = Spans::begin(ingest.tracer.as_ref(), &arrival, None);
                    let (pending, result) = Pending::new(arrival, None);
                    batch.push(pending);
                    in_flight.push(InFlight {
                        index: outcomes.len(),
                        result,
                        spans,
                        _memory: memory,
                    });
                    // A placeholder for the result of the write.
                    outcomes.push(Err(NotDurable::Failed));
                }
                Err(Skipped::Handshake) => outcomes.push(Ok(Admission::Handshake)),
                Err(Skipped::Rejected(why)) => outcomes.push(Ok(Admission::Refused(why))),
                Err(Skipped::RetryLater(error)) if outcomes.is_empty() => return Err(error),
                Err(Skipped::RetryLater(_)) => break,
            }
        }

        if !batch.is_empty() {
            // The recorder's writers work side by side, and could commit a key's events in another order. The task lets
            // the write end even if the caller is dropped.
            let writer = Arc::clone(&ingest.writer);
            tokio::spawn(async move { writer.write(batch).await });
        }

        for mut event in in_flight {
            let recorded = event.result.await.unwrap_or(Err(NotDurable::Failed));
            event.spans.recorded(&recorded);
            outcomes[event.index] = admission(recorded);
        }
        Ok(outcomes)
    }
}

fn admission(recorded: Result<Recorded, NotDurable>) -> Admitted {
    match recorded {
        Ok(recorded) if recorded.status == Status::Duplicate => Ok(Admission::Known),
        Ok(recorded) => Ok(Admission::Recorded(recorded.delivery)),
        Err(NotDurable::Unstorable) => Ok(Admission::Refused(
            "the database refuses its data; the log has the error".to_owned(),
        )),
        Err(error) => Err(error),
    }
}

/// Makes an event ready to be written, and reserves memory for it.
async fn prepare(
    ingest: &Ingest,
    source: &Source,
    fetched: Fetched<'_>,
) -> Result<(Box<Arrival>, Memory), Skipped> {
    let size = fetched.body.len();
    if size > source.max_body {
        return Err(Skipped::Rejected(format!(
            "it has {size} bytes: raise the source's `max_body`"
        )));
    }

    let memory = ingest
        .limits
        .reserve_for(&fetched.body)
        .map_err(|_| Skipped::RetryLater(NotDurable::Busy))?;

    let mut arrival = Box::new(build_arrival(ingest, source, fetched).await?);
    arrival
        .prepare(&ingest.writer.routing_table(), &ingest.writer.data_keys)
        .map_err(|_| Skipped::RetryLater(NotDurable::Failed))?;
    Ok((arrival, memory))
}

/// The keys of the events that are still missing. One may have been erased since repair found it missing.
async fn still_missing(
    ingest: &Ingest,
    source: &Source,
    events: &[Fetched<'_>],
) -> Result<HashSet<[u8; 16]>, NotDurable> {
    let writer = &ingest.writer;

    // Only a write notices that a reload has added the source, and no webhook of any source may have come since.
    if writer.routing_table().declared(&source.name).is_none() {
        writer
            .reload_routing_table()
            .await
            .map_err(|_| NotDurable::Failed)?;
    }

    if !writer.startup.is_complete() {
        return Err(NotDurable::Failed);
    }
    let events: Vec<_> = events
        .iter()
        .map(|event| (receipt_key(event.key), event.happened_at))
        .collect();
    let asking = query(&writer.pool, async |conn| {
        let id = writer
            .source_id(&mut *conn, &source.name)
            .await?
            .ok_or(sqlx::Error::RowNotFound)?;
        missing::unknown(conn, id, &events).await
    });
    with_ingest_timeout(asking)
        .await
        .map_err(|_| NotDurable::Failed)
}

/// Builds the request that the provider would have sent, signs it and verifies it.
async fn build_arrival(
    ingest: &Ingest,
    source: &Source,
    fetched: Fetched<'_>,
) -> Result<Arrival, Skipped> {
    let url_key = source.url_key();
    let target = match url_key {
        Some(_) => format!("/in/{}/{KEY_REMOVED}", source.name),
        None => format!("/in/{}", source.name),
    };

    let base = source.public_url.as_ref().unwrap_or(&ingest.listens_at);
    let url = format!("{base}{}", PathRules::restore(&target, url_key));

    let now = ingest.clock.now();
    let body = &*fetched.body;
    let mut headers = unsigned_headers(source, fetched.headers);
    let unsigned = Unsigned {
        method: "POST",
        url: &url,
        headers: &headers,
        body,
        id: "",
        now: now.timestamp(),
    };

    let signature = source
        .secrets
        .current()
        .secrets()
        .iter()
        .find_map(|key| sign(&source.provider, &unsigned, key).ok());
    if let Some(signature) = &signature {
        headers.extend(signature.iter());
    }

    let request = Request {
        method: "POST",
        url: &url,
        headers: &headers,
        body,
    };

    let (events, secret) = match signature {
        // Only the provider has the key, as with PayPal. The connection to its API vouches for the event instead.
        None => (source.provider.claimed_events(&request), 0),
        Some(_) => verify(ingest, source, &request, now).await?,
    };

    // Under another id, the event would stay missing, and its webhook would run as well.
    let event = match <[_; 1]>::try_from(events) {
        Ok([event]) if event.dedup_key.as_deref() == Some(fetched.key) => event,
        _ => {
            return Err(Skipped::Rejected(
                "it lacks the id under which the provider lists it".to_owned(),
            ));
        }
    };

    let raw = RawRequest::new("POST", &target, &headers, fetched.body);
    Ok(Arrival::fetched(
        ingest.clock.stamp(),
        source.name.clone(),
        raw,
        &source.provider,
        event,
        secret,
        fetched.happened_at,
    ))
}

/// Verifies the request like a webhook. Returns its events, and the number of the secret that verified it.
async fn verify(
    ingest: &Ingest,
    source: &Source,
    request: &Request<'_>,
    now: DateTime<Utc>,
) -> Result<(Vec<Event>, i16), Skipped> {
    let result = ingest
        .verify_with_secrets(source, request, now, Instant::now())
        .await;
    match result {
        Ok(Authentic::Delivery {
            verified, secret, ..
        }) => Ok((verified.into_events(), secret)),
        Ok(Authentic::Handshake(_)) => Err(Skipped::Handshake),
        Err(
            VerifyError::KeyUnavailable
            | VerifyError::DecompressionBusy
            | VerifyError::NoMemory
            | VerifyError::Starting,
        ) => Err(Skipped::RetryLater(NotDurable::Busy)),
        Err(why) => Err(Skipped::Rejected(format!(
            "the source rejects it as `{}`",
            why.as_str()
        ))),
    }
}

/// Leaves out the headers that are true only of the webhook's own bytes. That includes signatures which hookgate does
/// not check, such as GitHub's older one.
fn unsigned_headers(source: &Source, listed: &[(String, String)]) -> Headers {
    let listed: Headers = listed
        .iter()
        .map(|(name, value)| (name, value.as_str()))
        .collect();
    let signatures = signature_headers(&source.provider, &listed);
    let is_void = |name: &str| {
        signatures.contains(&name)
            || name.contains("signature")
            || TRANSPORT_HEADERS.contains(&name)
    };
    listed.iter().filter(|(name, _)| !is_void(name)).collect()
}
