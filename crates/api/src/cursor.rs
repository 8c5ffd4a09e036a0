//! Encodes and decodes the cursors of paginated lists. A cursor is opaque to clients, and holds the key after which the
//! next page starts.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hookgate_store::sql::{JobKey, LaneKey};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::ApiError;

/// A page of a list. If `next` is set there may be more rows, even if this page is short or empty.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Page<T> {
    pub items: Vec<T>,
    pub next: Option<String>,
}

impl<T> Page<T> {
    /// Builds a page from up to `limit` + 1 rows. The extra row only shows that there is a next page.
    pub fn cut(mut items: Vec<T>, limit: i64, cursor: impl Fn(&T) -> String) -> Self {
        let more = items.len() as i64 > limit;
        items.truncate(limit as usize);
        let next = items.last().filter(|_| more).map(cursor);
        Self { items, next }
    }
}

pub fn encode_delivery(id: Uuid) -> String {
    URL_SAFE_NO_PAD.encode(id.as_bytes())
}

pub fn decode_delivery(cursor: &str) -> Result<Uuid, ApiError> {
    Ok(Uuid::from_bytes(bytes(cursor)?))
}

pub fn encode_lane(lane: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(lane)
}

pub fn decode_lane(cursor: &str) -> Result<LaneKey, ApiError> {
    bytes(cursor)
}

pub fn encode_job(key: JobKey) -> String {
    let numbers = [key.event, key.subscription, key.run]
        .map(i32::to_be_bytes)
        .concat();
    URL_SAFE_NO_PAD.encode([key.delivery.as_bytes().as_slice(), &numbers].concat())
}

/// Decodes a job's key: 16 bytes for the delivery id, then four bytes each for the event, subscription and run.
pub fn decode_job(cursor: &str) -> Result<JobKey, ApiError> {
    let bytes: [u8; 28] = bytes(cursor)?;
    let number =
        |at: usize| i32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
    let delivery = Uuid::from_bytes(std::array::from_fn(|at| bytes[at]));
    Ok(JobKey {
        delivery,
        event: number(16),
        subscription: number(20),
        run: number(24),
    })
}

pub fn encode_number(id: i64) -> String {
    URL_SAFE_NO_PAD.encode(id.to_be_bytes())
}

pub fn decode_number(cursor: &str) -> Result<i64, ApiError> {
    Ok(i64::from_be_bytes(bytes(cursor)?))
}

fn bytes<const N: usize>(cursor: &str) -> Result<[u8; N], ApiError> {
    let decoded = URL_SAFE_NO_PAD
        .decode(cursor)
        .ok()
        .and_then(|bytes| bytes.try_into().ok());
    decoded.ok_or_else(invalid)
}

/// The error for a cursor that can't be decoded.
pub fn invalid() -> ApiError {
    ApiError::invalid("cursor is not valid for this list; use the 'next' of the previous page")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_round_trips_and_invalid_cursors_are_rejected() {
        let key = JobKey {
            delivery: Uuid::from_u128(7),
            event: -1,
            subscription: 2,
            run: i32::MAX,
        };
        assert_eq!(decode_job(&encode_job(key)).unwrap(), key);
        assert_eq!(
            decode_delivery(&encode_delivery(key.delivery)).unwrap(),
            key.delivery
        );
        assert!(decode_delivery(&encode_job(key)).is_err());
        assert!(decode_delivery("?").is_err());
    }
}
