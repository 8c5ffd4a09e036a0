//! Records an event that repair has fetched from its provider's API.
//!
//! The event is signed with the source's own secret, as its provider would have signed it. It then passes the
//! verification of any webhook, and so does a forward to an application that checks the provider's signature.

use bytes::Bytes;
use chrono::{DateTime, Utc};
use hookgate_base::headers::URL_KEY_REMOVED as KEY_REMOVED;
use hookgate_providers::{Headers, Request, Unsigned, sign, signature_headers};
use hookgate_store::database::query;
use hookgate_store::hashes::receipt_key;
use hookgate_store::sql::missing;
use tokio::time::Instant;
use uuid::Uuid;

use super::Ingest;
use super::address::PathRules;
use super::arrival::{Arrival, RawRequest};
use super::database_timeouts::with_ingest_timeout;
use super::recorder::NotDurable;
use super::release::Receiving;
use super::reply::Status;
use super::request_spans::Spans;
use super::source::Source;
use super::verify::{Authentic, NotAccepted};

/// Headers that describe how the webhook's own bytes were sent.
const OF_TRANSPORT: [&str; 5] = ["host", "connection", "content-length", "content-encoding", "transfer-encoding"];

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

impl Receiving {
    /// Records a fetched event, unless the source has received it before. After an error, try again later. The event
    /// never goes to the intake log, because its provider still has it.
    pub async fn record_fetched(&self, source: &str, fetched: Fetched<'_>) -> Result<Admission, NotDurable> {
        let ingest = self.ingest.upgrade().ok_or(NotDurable::Failed)?;
        let source = ingest.directory.find(source).await.map_err(|_| NotDurable::Failed)?;
        if !is_unknown(&ingest, &source, &fetched).await? {
            return Ok(Admission::Known);
        }
        let size = fetched.body.len();
        if size > source.max_body {
            return Ok(Admission::Refused(format!("it has {size} bytes: raise the source's `max_body`")));
        }
        let memory = ingest.limits.hold(&fetched.body).map_err(|_| NotDurable::Busy)?;
        let arrival = match arrival(&ingest, &source, fetched).await? {
            Ok(arrival) => Box::new(arrival),
            Err(otherwise) => return Ok(otherwise),
        };
        let mut spans = Spans::begin(ingest.tracer.as_ref(), &arrival, None);
        let recorded = ingest.intake.record_or_refuse(arrival, memory).await;
        spans.recorded(&recorded);
        match recorded {
            Ok(recorded) if recorded.status == Status::Duplicate => Ok(Admission::Known),
            Ok(recorded) => Ok(Admission::Recorded(recorded.delivery)),
            Err(NotDurable::Unstorable) => {
                Ok(Admission::Refused("the database refuses its data; the log has the error".to_owned()))
            }
            Err(for_now) => Err(for_now),
        }
    }
}

/// Whether the event is still missing. It may have been erased since repair found it missing.
async fn is_unknown(ingest: &Ingest, source: &Source, fetched: &Fetched<'_>) -> Result<bool, NotDurable> {
    let writer = &ingest.writer;
    // Only a write notices that a reload has added the source, and no webhook of any source may have come since.
    if writer.routing_table().declared(&source.name).is_none() {
        writer.reload_routing_table().await.map_err(|_| NotDurable::Failed)?;
    }
    if !writer.startup.is_complete() {
        return Err(NotDurable::Failed);
    }
    let event = [(receipt_key(fetched.key), fetched.happened_at)];
    let asking = query(&writer.pool, async |conn| {
        let id = writer.source_id(&mut *conn, &source.name).await?.ok_or(sqlx::Error::RowNotFound)?;
        missing::unknown(conn, id, &event).await
    });
    with_ingest_timeout(asking).await.map(|unknown| !unknown.is_empty()).map_err(|_| NotDurable::Failed)
}

/// Signs and verifies the event. The inner error says why there is nothing to record.
async fn arrival(
    ingest: &Ingest,
    source: &Source,
    fetched: Fetched<'_>,
) -> Result<Result<Arrival, Admission>, NotDurable> {
    let url_key = source.url_key();
    let target = format!("/in/{}{}", source.name, url_key.map(|_| format!("/{KEY_REMOVED}")).unwrap_or_default());
    let base = source.public_url.as_ref().unwrap_or(&ingest.listens_at);
    let url = format!("{base}{}", PathRules::restore(&target, url_key));
    let now = ingest.clock.now();
    let body = &*fetched.body;
    let mut headers = unsigned_headers(source, fetched.headers);
    let unsigned = Unsigned { method: "POST", url: &url, headers: &headers, body, id: "", now: now.timestamp() };
    let signature = source.secrets.now().secrets().iter().find_map(|key| sign(&source.provider, &unsigned, key).ok());
    headers.extend(signature.iter().flat_map(|added| added.iter()).collect::<Vec<_>>());
    let request = Request { method: "POST", url: &url, headers: &headers, body };
    let (events, secret) = match signature {
        // Only the provider has the key, as with PayPal. The connection to its API vouches for the event instead.
        None => (source.provider.claimed_events(&request), 0),
        Some(_) => match ingest.verify_with_secrets(source, &request, now, Instant::now()).await {
            Ok(Authentic::Delivery { verified, secret, .. }) => (verified.into_events(), secret),
            Ok(Authentic::Handshake(_)) => return Ok(Err(Admission::Handshake)),
            Err(
                NotAccepted::KeyUnavailable | NotAccepted::NotOpened | NotAccepted::NoMemory | NotAccepted::Starting,
            ) => {
                return Err(NotDurable::Busy);
            }
            Err(why) => return Ok(Err(Admission::Refused(format!("the source refuses it as `{}`", why.as_str())))),
        },
    };
    // Under another id, the event would stay missing, and its webhook would run as well.
    let event = match <[_; 1]>::try_from(events) {
        Ok([event]) if event.dedup_key.as_deref() == Some(fetched.key) => event,
        _ => return Ok(Err(Admission::Refused("it lacks the id under which the provider lists it".to_owned()))),
    };
    let wire = RawRequest::new("POST", &target, &headers, fetched.body);
    let identified = (&source.provider, event, secret);
    Ok(Ok(Arrival::fetched(ingest.clock.stamp(), source.name.clone(), wire, identified, fetched.happened_at)))
}

/// Leaves out the headers that are true only of the webhook's own bytes. That includes signatures which hookgate does
/// not check, such as GitHub's older one.
fn unsigned_headers(source: &Source, listed: &[(String, String)]) -> Headers {
    let listed: Headers = listed.iter().map(|(name, value)| (name, value.as_str())).collect();
    let signatures = signature_headers(&source.provider, &listed);
    let is_void = |name: &str| signatures.contains(&name) || name.contains("signature") || OF_TRANSPORT.contains(&name);
    listed.iter().filter(|(name, _)| !is_void(name)).collect()
}
