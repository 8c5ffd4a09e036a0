//! Reads request bodies, enforcing a size limit, a timeout and a memory budget that all requests share.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use hookgate_base::unpack::{self, Packed, UnpackLimiter};
use http::request::Parts;
use http::{HeaderMap, Version};
use http_body_util::{BodyExt, Limited};
use memmap2::{MmapMut, MmapOptions};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// The memory budget is a semaphore with one permit per page of this many bytes. With one permit per byte, a large
/// budget would exceed the maximum number of permits.
const PAGE_BYTES: usize = 1024;
/// Bodies larger than this many bytes are buffered in a memory map instead of on the heap.
const MAX_HEAP_BYTES: usize = 256 << 10;
/// How long a compressed body waits for others to be unpacked. After that, the sender is asked to retry.
const UNPACKING_WAIT: Duration = Duration::from_secs(5);

/// Why a body was not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyError {
    /// The body exceeds the source's size limit.
    TooLarge,
    /// The body did not arrive in time.
    TooSlow,
    /// The sender disconnected, or the body's framing was broken.
    Broken,
    /// The bodies of requests in progress have used up the memory budget.
    NoMemory,
}

impl BodyError {
    /// Returns the label that appears in metrics and in the admin API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::TooLarge => "too_large",
            Self::TooSlow => "too_slow",
            Self::Broken => "broken",
            Self::NoMemory => "no_memory",
        }
    }
}

/// A body's reservation from the shared memory budget. The memory is released when the last clone is dropped.
pub type Memory = Arc<OwnedSemaphorePermit>;

/// The limits on reading bodies.
#[derive(Debug, Clone)]
pub struct BodyLimits {
    timeout: Duration,
    /// The longest wait between two parts of a body.
    stall_timeout: Duration,
    memory: Arc<Semaphore>,
    unpacking: Arc<UnpackLimiter>,
}

impl BodyLimits {
    pub fn new(bytes_in_flight: usize, timeout: Duration, stall_timeout: Duration) -> Self {
        let memory = Arc::new(Semaphore::new(bytes_in_flight.div_ceil(PAGE_BYTES)));
        Self {
            timeout,
            stall_timeout,
            memory,
            unpacking: Arc::new(UnpackLimiter::shared()),
        }
    }

    /// Reads a body of at most `limit` bytes.
    ///
    /// If `Content-Length` exceeds the limit, the request is refused before any byte is read. Memory is reserved only
    /// as bytes arrive. Otherwise senders could exhaust the budget merely by announcing large bodies.
    pub async fn read(
        &self,
        parts: &Parts,
        body: Body,
        limit: usize,
    ) -> Result<(Bytes, Memory), BodyError> {
        if content_length(&parts.headers).is_some_and(|length| length > limit as u64) {
            return Err(BodyError::TooLarge);
        }

        let _head = self.reserve(header_memory(parts), 0)?;
        let mut permit = self.reserve(0, 0)?;
        let read = async {
            let mut body = Limited::new(body, limit);
            let mut bytes = BodyBuffer::Small(Vec::new());
            while let Some(frame) = timeout(self.stall_timeout, body.frame())
                .await
                .map_err(|_| BodyError::TooSlow)?
            {
                let frame = frame.map_err(|error| {
                    if error.is::<http_body_util::LengthLimitError>() {
                        BodyError::TooLarge
                    } else {
                        BodyError::Broken
                    }
                })?;
                let Ok(data) = frame.into_data() else {
                    continue;
                };
                bytes.push(&data, limit)?;
                let held = permit.num_permits() * PAGE_BYTES;
                if bytes.len() > held {
                    permit.merge(self.reserve(bytes.len() - held, permit.num_permits())?);
                }
            }
            Ok(bytes.into())
        };

        let bytes = timeout(self.timeout, read)
            .await
            .map_err(|_| BodyError::TooSlow)??;
        Ok((bytes, Arc::new(permit)))
    }

    /// Runs `work`, which unpacks the body, when the sender has a turn among its `own` bodies and all others. First
    /// reserves the unpacked size. Keep that memory for as long as the body may be unpacked again.
    pub async fn unpacking<T>(
        &self,
        packed: Packed<'_>,
        own: &UnpackLimiter,
        work: impl FnOnce() -> T,
    ) -> Result<(T, Memory), BodyError> {
        let turns = [own, &*self.unpacking];
        let (size, _turn) = timeout(UNPACKING_WAIT, packed.weigh(&turns))
            .await
            .map_err(|_| BodyError::TooSlow)?;
        let memory = Arc::new(self.reserve(size, 0)?);
        Ok((unpack::run_blocking_if(true, work), memory))
    }

    /// Reserves memory for a body that did not come from a connection: a quarantined request, or an event that hookgate
    /// itself created.
    pub(crate) fn reserve_for(&self, body: &[u8]) -> Result<Memory, BodyError> {
        self.reserve(body.len(), 0).map(Arc::new)
    }

    /// Reserves more memory for a body that already holds `held` pages. Fails if, after the reservation, the body would
    /// be larger than the free part of the budget. Large bodies are thus refused while there is still room for small
    /// ones.
    fn reserve(&self, bytes: usize, held: usize) -> Result<OwnedSemaphorePermit, BodyError> {
        let pages = bytes.div_ceil(PAGE_BYTES);
        if held + 2 * pages > self.memory.available_permits() {
            return Err(BodyError::NoMemory);
        }
        let pages = u32::try_from(pages).map_err(|_| BodyError::TooLarge)?;
        Arc::clone(&self.memory)
            .try_acquire_many_owned(pages)
            .map_err(|_| BodyError::NoMemory)
    }
}

/// The bytes of a body while it is being read.
///
/// Large bodies use a memory map. On the heap, a large body can use twice its size in memory, because the allocator
/// retains freed blocks of mixed sizes. A memory map uses only the pages written, grows without copying, and is
/// returned to the operating system in full.
enum BodyBuffer {
    Small(Vec<u8>),
    Large { map: MmapMut, len: usize },
}

impl BodyBuffer {
    fn len(&self) -> usize {
        match self {
            Self::Small(bytes) => bytes.len(),
            Self::Large { len, .. } => *len,
        }
    }

    /// Appends to a body that will have at most `limit` bytes.
    fn push(&mut self, data: &[u8], limit: usize) -> Result<(), BodyError> {
        if let Self::Small(bytes) = self
            && bytes.len() + data.len() > MAX_HEAP_BYTES
        {
            let map = MmapOptions::new().len(limit).no_reserve_swap().map_anon();
            let mut map = map.map_err(|_| BodyError::NoMemory)?;
            map[..bytes.len()].copy_from_slice(bytes);
            *self = Self::Large {
                len: bytes.len(),
                map,
            };
        }

        match self {
            Self::Small(bytes) => bytes.extend_from_slice(data),
            Self::Large { map, len } => {
                map[*len..][..data.len()].copy_from_slice(data);
                *len += data.len();
            }
        }
        Ok(())
    }
}

impl From<BodyBuffer> for Bytes {
    fn from(body: BodyBuffer) -> Self {
        match body {
            BodyBuffer::Small(bytes) => bytes.into(),
            BodyBuffer::Large { map, len } => Self::from_owner(map).slice(..len),
        }
    }
}

/// Estimates the memory that a request's headers use while the body is being read. They count twice, because hookgate
/// keeps a copy. Returns 0 for HTTP/1, where a connection has only one request at a time. On HTTP/2, a sender can
/// cheaply fill memory with headers: one connection carries up to 100 requests at once, and their headers are
/// compressed.
fn header_memory(parts: &Parts) -> usize {
    if parts.version < Version::HTTP_2 {
        return 0;
    }
    2 * parts
        .headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum::<usize>()
}

fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers
        .get(http::header::CONTENT_LENGTH)?
        .to_str()
        .ok()?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// B03 in docs/CASES.md: a small body is accepted even after many large uploads have taken all the memory they can.
    #[test]
    fn many_large_bodies_leave_room_for_a_small_one() {
        for strangers in [1, 10, 100] {
            let limits = BodyLimits::new(1 << 20, SECOND, SECOND);
            let mut held: Vec<_> = (0..strangers)
                .map(|_| limits.reserve(0, 0).unwrap())
                .collect();
            let grows = |held: &mut OwnedSemaphorePermit| {
                limits
                    .reserve(4096, held.num_permits())
                    .map(|more| held.merge(more))
                    .is_ok()
            };
            while held
                .iter_mut()
                .filter_map(|held| grows(held).then_some(()))
                .count()
                > 0
            {}
            assert!(limits.reserve(4096, 0).is_ok(), "{strangers}");
        }
    }

    #[test]
    fn large_body_is_buffered_intact_beyond_the_heap_limit() {
        for size in [0, 1, MAX_HEAP_BYTES, MAX_HEAP_BYTES + 1, 3 * MAX_HEAP_BYTES] {
            let sent: Vec<u8> = (0..size).map(|n| (n % 251) as u8).collect();
            let mut body = BodyBuffer::Small(Vec::new());
            for part in sent.chunks(70_001) {
                body.push(part, size).unwrap();
            }
            assert_eq!((body.len(), Bytes::from(body)), (size, Bytes::from(sent)));
        }
    }

    #[test]
    fn one_body_can_use_at_most_half_of_the_memory_limit() {
        let limits = BodyLimits::new(1 << 20, SECOND, SECOND);
        let held = limits.reserve(1 << 18, 0).unwrap();
        assert!(limits.reserve((1 << 18) + 1, held.num_permits()).is_err());
        assert!(limits.reserve(1 << 18, held.num_permits()).is_ok());
    }
}
