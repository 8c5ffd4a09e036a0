//! Recognises the retry of a request that has no event id and was not acknowledged.
//!
//! A commit can succeed after its sender got 503 or gave up. The sender then retries, and only the content shows that
//! this is the same event. But separate events may have the same content too. So each unacknowledged request passes its
//! receipt keys on to one identical request: that one is a duplicate if the first was stored, and new otherwise. Handlers
//! still run once for every acknowledged request.
//!
//! A request that is released from the quarantine was not acknowledged either, so its retry may still come.
//!
//! The list is in memory, because the database is failing when it is written.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use hookgate_base::locked;
use uuid::Uuid;

use crate::arrival::Arrival;

/// How long a retry is expected. It is short, because the retry may have gone to another gateway. The next identical
/// event would then be taken for it.
const EXPIRY: Duration = Duration::from_secs(3_600);
/// A secret may have been wrong for long, so the sender's retries may be hours apart by the time of a release.
const EXPIRY_OF_RELEASED: Duration = Duration::from_secs(86_400);
const PURGE_INTERVAL: Duration = Duration::from_secs(60);
/// A full list keeps its oldest requests. Those from the start of an outage are the ones that may have been stored.
const MAX_REQUESTS: usize = 50_000;

/// A hash of a request's source and events.
type Content = [u8; 16];

/// The requests that this process has not acknowledged, and in which an event has no id.
#[derive(Debug, Default)]
pub(crate) struct Unacknowledged(Mutex<Requests>);

impl Unacknowledged {
    /// Gives `arrival` the receipt keys of an identical unacknowledged request, if there is one. Returns `None` if all
    /// of its events have an id, or if its provider never retries.
    pub(crate) fn track(&self, arrival: &mut Arrival) -> Option<Box<OpenRequest<'_>>> {
        let content = arrival.retry_content()?;
        let earlier = locked(&self.0).take(content, Instant::now());
        if let Some(delivery) = earlier {
            arrival.use_keys_of(delivery);
        }
        Some(Box::new(OpenRequest {
            list: self,
            content,
            first_delivery: earlier.unwrap_or(arrival.id),
            is_acknowledged: false,
        }))
    }

    /// Takes the next request with this content for the retry of a released one.
    pub(crate) fn expect_retry_of_released(&self, content: Content) {
        locked(&self.0).add(content, released_id(content), Instant::now());
    }
}

/// The id from which a released request's receipt keys are derived, in place of its delivery id. Identical requests have
/// the same, so only one of them is recorded, whichever gateway releases them.
pub(crate) fn released_id(content: Content) -> Uuid {
    Uuid::from_bytes(content)
}

/// A request whose sender is waiting. Dropping it adds it to the list, which also covers a request that is cancelled.
pub(crate) struct OpenRequest<'a> {
    list: &'a Unacknowledged,
    content: Content,
    /// The delivery id from which the request's receipt keys are derived.
    first_delivery: Uuid,
    is_acknowledged: bool,
}

impl OpenRequest<'_> {
    pub(crate) fn is_retry_of_released(&self) -> bool {
        self.first_delivery == released_id(self.content)
    }

    pub(crate) fn acknowledge(&mut self) {
        self.is_acknowledged = true;
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        if !self.is_acknowledged {
            locked(&self.list.0).add(self.content, self.first_delivery, Instant::now());
        }
    }
}

#[derive(Debug, Default)]
struct Requests {
    expires_at: BTreeMap<(Content, Uuid), Instant>,
    next_purge: Option<Instant>,
}

impl Requests {
    fn add(&mut self, content: Content, delivery: Uuid, now: Instant) {
        if self.next_purge.is_none_or(|next| next <= now) {
            self.expires_at.retain(|_, expires_at| *expires_at > now);
            self.next_purge = Some(now + PURGE_INTERVAL);
        }
        if self.expires_at.len() < MAX_REQUESTS {
            let expiry = if delivery == released_id(content) {
                EXPIRY_OF_RELEASED
            } else {
                EXPIRY
            };
            self.expires_at.insert((content, delivery), now + expiry);
        }
    }

    /// Removes the oldest request with this content, and returns its delivery id.
    fn take(&mut self, content: Content, now: Instant) -> Option<Uuid> {
        let (&(_, delivery), _) = self
            .expires_at
            .range((content, Uuid::nil())..=(content, Uuid::max()))
            .find(|(_, expires_at)| **expires_at > now)?;
        self.expires_at.remove(&(content, delivery));
        Some(delivery)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTENT: Content = [1; 16];

    #[test]
    fn each_request_is_taken_once_and_only_by_the_same_content() {
        let (mut requests, now) = (Requests::default(), Instant::now());
        let (first, second) = (Uuid::from_u128(1), Uuid::from_u128(2));
        requests.add(CONTENT, second, now);
        requests.add(CONTENT, first, now);

        assert_eq!(requests.take([2; 16], now), None);
        assert_eq!(requests.take(CONTENT, now), Some(first));
        assert_eq!(requests.take(CONTENT, now), Some(second));
        assert_eq!(requests.take(CONTENT, now), None);
    }

    #[test]
    fn a_full_list_keeps_its_oldest_requests_until_they_expire() {
        let (mut requests, now) = (Requests::default(), Instant::now());
        for number in 0..MAX_REQUESTS as u128 {
            requests.add(CONTENT, Uuid::from_u128(number), now);
        }
        requests.add([2; 16], Uuid::nil(), now);
        assert_eq!(requests.take([2; 16], now), None);

        let later = now + EXPIRY;
        assert_eq!(requests.take(CONTENT, later), None);
        requests.add([2; 16], Uuid::nil(), later);
        assert_eq!(requests.expires_at.len(), 1);
    }
}
