//! Sends events at a steady rate, whatever the gateways answer, and notes each answer.
//!
//! Each event takes the key that was answered last, and goes to the other gateway than that key's previous event. So it
//! follows an acknowledgement within milliseconds, which is when order is hardest to keep.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::SendRequest;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{interval, timeout};

use super::ledger::{Reply, Response, Sent};
use crate::load::{Signed, connect};
use crate::tally::KEY;
use crate::{BoxError, documents};

/// A key is retired after so many events. Otherwise one lane would get them all while answers are quick.
const EVENTS_OF_A_KEY: usize = 20;
/// A request without an answer counts as refused after this time.
const GIVE_UP: Duration = Duration::from_secs(60);
/// An older connection is not used again, because the gateway might be closing it.
const IDLE: Duration = Duration::from_secs(10);

type Connection = SendRequest<Full<Bytes>>;

/// The running senders.
pub(super) struct Traffic {
    shared: Arc<Shared>,
    stop: oneshot::Sender<()>,
    sending: JoinHandle<()>,
}

struct Shared {
    signed: Signed,
    addresses: [SocketAddr; 2],
    began: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    sent: Vec<Sent>,
    /// The keys that have no open request.
    free: Vec<Key>,
    keys: usize,
    idle: [Vec<(Connection, Instant)>; 2],
    is_lost: [bool; 2],
}

#[derive(Clone, Copy)]
struct Key {
    number: usize,
    events: usize,
}

impl Traffic {
    pub(super) fn start(addresses: [SocketAddr; 2], rate: u32) -> Result<Self, BoxError> {
        let signed = Signed::new(documents::all())?;
        let shared = Arc::new(Shared {
            signed,
            addresses,
            began: Instant::now(),
            state: Mutex::default(),
        });
        let (stop, stopped) = oneshot::channel();
        let sending = tokio::spawn(send_until(stopped, Arc::clone(&shared), rate));
        Ok(Self {
            shared,
            stop,
            sending,
        })
    }

    /// The time since the start, as in [`Sent::began`].
    pub(super) fn now(&self) -> Duration {
        self.shared.began.elapsed()
    }

    /// Looks at the requests so far.
    pub(super) fn inspect<T>(&self, look: impl FnOnce(&[Sent]) -> T) -> T {
        look(&self.shared.state().sent)
    }

    /// While a gateway is marked as lost, a request that it cuts off is repeated on the other, as a load balancer does.
    /// At all other times, that request counts as refused.
    pub(super) fn mark_lost(&self, gateway: usize, is_lost: bool) {
        let mut state = self.shared.state();
        state.is_lost[gateway] = is_lost;
        state.idle[gateway].clear();
    }

    /// Waits for the open requests, and returns all.
    pub(super) async fn stop(self) -> Result<Vec<Sent>, BoxError> {
        drop(self.stop);
        self.sending.await?;
        Ok(std::mem::take(&mut self.shared.state().sent))
    }
}

async fn send_until(mut stopped: oneshot::Receiver<()>, shared: Arc<Shared>, rate: u32) {
    let mut beat = interval(Duration::from_secs(1) / rate);
    let mut open = JoinSet::new();
    loop {
        tokio::select! {
            _ = &mut stopped => break,
            _ = beat.tick() => drop(open.spawn(Arc::clone(&shared).send_one())),
            Some(_) = open.join_next() => {}
        }
    }
    open.join_all().await;
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn send_one(self: Arc<Self>) {
        let (event, key, began) = self.begin();
        let mut gateway = (key.number + key.events) % 2;
        let was_lost = self.state().is_lost[gateway];
        let mut answer = self.post(gateway, event, key).await;
        let is_retried = answer.is_err() && (was_lost || self.state().is_lost[gateway]);
        if is_retried {
            gateway = 1 - gateway;
            answer = self.post(gateway, event, key).await;
        }
        let (answer, took) = (
            answer.unwrap_or(Response::Refused),
            self.began.elapsed() - began,
        );
        let mut state = self.state();
        state.sent[event].reply = Some(Reply {
            answer,
            gateway,
            is_retried,
            took,
        });
        if key.events + 1 < EVENTS_OF_A_KEY {
            state.free.push(Key {
                events: key.events + 1,
                ..key
            });
        }
    }

    fn begin(&self) -> (usize, Key, Duration) {
        let mut state = self.state();
        let key = state.free.pop().unwrap_or_else(|| {
            state.keys += 1;
            Key {
                number: state.keys,
                events: 0,
            }
        });
        let began = self.began.elapsed();
        state.sent.push(Sent {
            key: key.number,
            began,
            reply: None,
        });
        (state.sent.len() - 1, key, began)
    }

    /// Fails if the connection does.
    async fn post(&self, gateway: usize, event: usize, key: Key) -> Result<Response, BoxError> {
        let mut request = self.signed.request(event)?;
        request
            .headers_mut()
            .insert("x-github-delivery", event.into());
        request.headers_mut().insert(KEY, key.number.into());
        let mut connection = self.connection(gateway).await?;
        let Ok(response) = timeout(GIVE_UP, connection.send_request(request)).await else {
            return Ok(Response::Refused);
        };
        let (head, body) = response?.into_parts();
        let body = body.collect().await?.to_bytes();
        if !head.status.is_success() {
            return Ok(Response::Refused);
        }
        self.state().idle[gateway].push((connection, Instant::now()));
        Ok(if body.ends_with(br#""status":"spooled"}"#) {
            Response::Spooled
        } else {
            Response::Direct
        })
    }

    async fn connection(&self, gateway: usize) -> Result<Connection, BoxError> {
        let idle = {
            let mut state = self.state();
            state.idle[gateway].retain(|(_, since)| since.elapsed() < IDLE);
            state.idle[gateway].pop()
        };
        if let Some((mut connection, _)) = idle
            && connection.ready().await.is_ok()
        {
            return Ok(connection);
        }
        connect(self.addresses[gateway]).await
    }
}
