//! Serializes arrivals for the intake log and reads them back. An entry keeps the verification result, time and
//! metadata of the original request, so the request is never verified again.
//!
//! An entry consists of a version byte, length-prefixed `Metadata` as JSON, length-prefixed headers, and the body as
//! received. New fields in `Metadata` need a default, since a newer release may read an older log. If payloads are
//! encrypted, an entry consists of the byte `SEALED`, the encryption key's id, and the ciphertext of all of the above.

use std::borrow::Cow;

use bytes::{BufMut, Bytes, BytesMut};
use chrono::{DateTime, Utc};
use hookgate_base::sealing::{DataKeys, KeyId, Sealed};
use hookgate_providers::Provider;
use hookgate_store::sql::ordering::place::Place;
use hookgate_store::sql::requests::deliveries::Sender;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::event::ArrivedEvent;
use super::{Arrival, RawRequest};
use crate::intake::{LogEntry, StoredEntry};

const VERSION: u8 = 1;
const SEALED: u8 = 2;

/// A request's metadata as stored in the intake log. The source and arrival time are left out, because they are
/// separate fields of the log's `Entry`. Values that come from the registry, such as the subscriptions that get jobs,
/// are left out too.
#[derive(Serialize, Deserialize)]
struct Metadata<'a> {
    id: Uuid,
    provider: Cow<'a, str>,
    method: Cow<'a, str>,
    target: Cow<'a, str>,
    secret: i16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sender: Option<Sender>,
    /// See [`Place::answered_at`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    answered_at: Option<DateTime<Utc>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tenant: Option<Cow<'a, str>>,
    content_type: Option<Cow<'a, str>>,
    events: Cow<'a, [ArrivedEvent]>,
}

impl Arrival {
    /// Serializes this request as an entry for a local log, and seals it if payloads are sealed.
    pub(crate) fn to_entry(&self, keys: &DataKeys) -> LogEntry {
        let mut entry = self.to_plain_entry();
        if let Some(Sealed { key, bytes }) =
            keys.seal_on_disk(&entry.bytes, &associated_data(&self.source))
        {
            entry.bytes = [&[SEALED][..], &key, &bytes].concat().into();
        }
        entry
    }

    /// Serializes this request as an entry for the bucket log, which seals whole objects.
    pub(crate) fn to_plain_entry(&self) -> LogEntry {
        let metadata = Metadata {
            id: self.id,
            provider: self.provider.name.into(),
            method: self.method.as_str().into(),
            target: self.target.as_str().into(),
            secret: self.secret,
            sender: self.sender.clone(),
            answered_at: self.place.map(|place| place.answered_at),
            tenant: self.tenant.as_deref().map(Cow::from),
            content_type: self.content_type.as_deref().map(Cow::from),
            events: self.events.as_slice().into(),
        };

        // `Metadata` contains only numbers and text, so serializing it can't fail.
        let metadata = serde_json::to_vec(&metadata).unwrap_or_default();
        let mut bytes =
            BytesMut::with_capacity(9 + metadata.len() + self.headers.len() + self.body.len());
        bytes.put_u8(VERSION);
        for part in [&metadata, &self.headers] {
            bytes.put_u32(part.len() as u32);
            bytes.put_slice(part);
        }
        bytes.put_slice(&self.body);
        LogEntry {
            source: self.source.clone(),
            received_at: self.received_at,
            bytes: bytes.freeze(),
        }
    }

    /// Rebuilds a request from an entry of the intake log, or explains why the entry can't be read. The request is not
    /// verified again, because only verified requests are written to the log. `provider` is the source's provider, if
    /// the source is still configured.
    pub(crate) fn from_log(
        stored: &StoredEntry,
        provider: Option<Provider>,
        keys: &DataKeys,
    ) -> Result<Self, String> {
        let LogEntry {
            source,
            received_at,
            bytes,
        } = stored.entry();
        let mut rest = decrypt(bytes, &associated_data(source), keys)?;
        let version = take(&mut rest, 1).ok_or("the entry is empty")?[0];
        if version != VERSION {
            return Err(format!(
                "the entry has format version {version}, which this release does not know"
            ));
        }

        let (metadata, headers) = take_length_prefixed(&mut rest)
            .zip(take_length_prefixed(&mut rest))
            .ok_or("the entry is truncated")?;
        // Report only the error's position. serde's message would quote request metadata, which must not reach the
        // logs.
        let unread = |error: serde_json::Error| {
            format!(
                "the entry's metadata can't be read from byte {} on",
                error.column()
            )
        };

        let metadata: Metadata<'_> = serde_json::from_slice(&metadata).map_err(unread)?;
        let known = provider.filter(|provider| provider.name == metadata.provider);
        let known = known.or_else(|| hookgate_providers::find(&metadata.provider).copied());
        let provider = known.unwrap_or(Provider::DEFAULT);
        let raw = RawRequest {
            method: metadata.method.into_owned(),
            target: metadata.target.into_owned(),
            headers: headers.into(),
            content_type: metadata.content_type.map(Cow::into_owned),
            body: rest,
        };

        let arrival = Self::from_events(
            (metadata.id, *received_at),
            source.clone(),
            raw,
            provider,
            metadata.events.into_owned(),
        );
        let answered_at = metadata.answered_at.unwrap_or(*received_at);
        let place = Some(Place {
            received_at: *received_at,
            answered_at,
            is_unsure: false,
        });
        let tenant = metadata
            .tenant
            .map(|tenant| tenant.into_owned().into_boxed_str());
        Ok(Self {
            tenant,
            secret: metadata.secret,
            sender: metadata.sender,
            is_late: true,
            place,
            ..arrival
        })
    }
}

/// Returns the associated data for encrypting a log entry. Decryption needs the same value, so the ciphertext can't be
/// reused for another source or purpose.
fn associated_data(source: &str) -> String {
    format!("{source}/intake")
}

fn decrypt(bytes: &Bytes, name: &str, keys: &DataKeys) -> Result<Bytes, String> {
    let Some((&SEALED, rest)) = bytes.split_first() else {
        return Ok(bytes.clone());
    };
    let (key, sealed) = rest
        .split_first_chunk::<{ size_of::<KeyId>() }>()
        .ok_or("the entry is truncated")?;
    Ok(keys
        .open_on_disk(key, sealed, name)
        .map_err(|why| why.to_string())?
        .into())
}

fn take_length_prefixed(rest: &mut Bytes) -> Option<Bytes> {
    let length = take(rest, 4)?;
    take(
        rest,
        u32::from_be_bytes(length[..].try_into().ok()?) as usize,
    )
}

fn take(rest: &mut Bytes, length: usize) -> Option<Bytes> {
    (rest.len() >= length).then(|| rest.split_to(length))
}
