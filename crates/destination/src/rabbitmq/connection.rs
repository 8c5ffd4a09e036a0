//! One connection to a broker, on which many attempts publish at once.
//!
//! Each message in flight has a channel to itself. The broker refuses some messages by closing their channel, which
//! loses all confirmations that are due on it, and a returned message does not say which one it was. This way, whatever
//! arrives on a channel is about one message, and no other suffers. Channels are opened on demand and used again.
//!
//! One task owns the socket, so an attempt that is dropped never leaves half a frame behind.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::time::Duration;

use bytes::BytesMut;
use hookgate_net::Reset;
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::MissedTickBehavior;

use super::handshake::Socket;
use super::wire::{self, Incoming, Outgoing, Publication, Reason, Tuning};
use crate::shared_connection::Shared;

/// How long the broker may take to close its end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A heartbeat is due twice in the agreed time, and a peer that is silent for twice that time is lost:
/// <https://www.rabbitmq.com/docs/heartbeats>.
const MAX_MISSED_HEARTBEATS: u8 = 4;

const READ_BUFFER_BYTES: usize = 4096;

/// What became of a message.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Confirmation {
    /// All its queues have it.
    Confirmed,
    /// It has no queue.
    Returned,
    /// One of its queues did not take it.
    Nacked,
    /// The broker closed its channel.
    Rejected(Reason),
    /// The connection ended.
    Lost { why: String, was_sent: bool },
}

/// The connection closes when this is dropped.
pub(super) struct Connection {
    requests: mpsc::UnboundedSender<Request>,
    /// Why the broker does not read from this connection, while that is so.
    pub(super) blocked: watch::Receiver<Option<String>>,
    pub(super) frame_max: usize,
    reset: Reset,
}

struct Request {
    message: Publication,
    reply: oneshot::Sender<Confirmation>,
}

impl Shared for Connection {
    fn is_open(&self) -> bool {
        !self.requests.is_closed()
    }

    fn reset(&self) -> &Reset {
        &self.reset
    }
}

impl Connection {
    pub(super) fn over(socket: Socket, tuning: Tuning, reset: Reset) -> Self {
        let (requests, inbox) = mpsc::unbounded_channel();
        let (blocked_sender, blocked) = watch::channel(None);
        tokio::spawn(run(socket, tuning, inbox, blocked_sender, reset.clone()));
        Self {
            requests,
            blocked,
            frame_max: tuning.frame,
            reset,
        }
    }

    pub(super) async fn publish(&self, message: Publication) -> Confirmation {
        let lost = |was_sent| Confirmation::Lost {
            why: "the connection has ended".to_owned(),
            was_sent,
        };
        let (reply, outcome) = oneshot::channel();
        if self.requests.send(Request { message, reply }).is_err() {
            return lost(false);
        }
        outcome.await.unwrap_or_else(|_| lost(true))
    }
}

/// Serves the connection until it breaks or nobody needs it.
async fn run(
    Socket {
        stream,
        mut input,
        output,
    }: Socket,
    tuning: Tuning,
    mut inbox: mpsc::UnboundedReceiver<Request>,
    blocked: watch::Sender<Option<String>>,
    reset: Reset,
) {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let mut channels = Channels::new(tuning, output, blocked);
    let mut beats = tokio::time::interval(Duration::from_secs(tuning.heartbeat.max(1).into()) / 2);
    beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut silent_beats = 0;
    let mut is_flushed = true;
    let why = loop {
        if let Err(why) = channels.receive_all(&mut input) {
            break why;
        }
        channels.assign();
        input.reserve(READ_BUFFER_BYTES);
        let has_output = !is_flushed || !channels.output.0.is_empty();
        tokio::select! {
            read = reader.read_buf(&mut input) => match read {
                Ok(0) => break "the broker closed the connection".to_owned(),
                Ok(_) => silent_beats = 0,
                Err(error) => break error.to_string(),
            },
            written = write_some(&mut writer, &mut channels.output.0), if has_output => match written {
                Ok(is_all) => is_flushed = is_all,
                Err(error) => break error.to_string(),
            },
            request = inbox.recv() => {
                let Some(request) = request else {
                    channels.output.method(0, &wire::close());
                    break "nobody needs it".to_owned();
                };
                channels.waiting.push_back(request);
                // Attempts that are ready join this write, and so the broker's next sync to its disk.
                tokio::task::yield_now().await;
                channels.waiting.extend(std::iter::from_fn(|| inbox.try_recv().ok()));
            }
            _ = beats.tick(), if tuning.heartbeat > 0 => {
                silent_beats += 1;
                if silent_beats > MAX_MISSED_HEARTBEATS {
                    break "the broker's heartbeats have stopped".to_owned();
                }
                if !has_output {
                    channels.output.heartbeat();
                }
            }
        }
    };
    inbox.close();

    // During an alarm, a message stays on its way after its attempt has ended.
    if !channels.sent.is_empty() {
        reset.now();
    }
    channels
        .waiting
        .extend(std::iter::from_fn(|| inbox.try_recv().ok()));
    let mut output = channels.end(&why);
    let farewell = async {
        writer.write_all_buf(&mut output.0).await?;
        writer.flush().await?;
        reader.read_buf(&mut input).await
    };

    // The socket closes in any case. This only spares the broker's log a warning.
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, farewell).await;
}

/// Makes some progress, and loses nothing if it is cancelled. Returns whether all has been sent.
async fn write_some(
    writer: &mut (impl AsyncWrite + Unpin),
    output: &mut BytesMut,
) -> io::Result<bool> {
    if output.is_empty() {
        // A large message must not leave a large buffer behind.
        *output = BytesMut::new();
        return writer.flush().await.map(|()| true);
    }
    match writer.write_buf(output).await? {
        0 => Err(io::ErrorKind::WriteZero.into()),
        _ => Ok(false),
    }
}

/// Which message is on which channel.
struct Channels {
    tuning: Tuning,
    output: Outgoing,
    blocked: watch::Sender<Option<String>>,
    waiting: VecDeque<Request>,
    sent: HashMap<u16, Sent>,
    idle: Vec<u16>,
    /// How many channels are being opened.
    opening: usize,
    /// The numbers that the broker has closed, and the highest that was ever used.
    closed: Vec<u16>,
    highest: u16,
}

struct Sent {
    reply: oneshot::Sender<Confirmation>,
    is_returned: bool,
}

impl Channels {
    fn new(tuning: Tuning, output: Outgoing, blocked: watch::Sender<Option<String>>) -> Self {
        let (waiting, sent, idle, closed) = Default::default();
        Self {
            tuning,
            output,
            blocked,
            waiting,
            sent,
            idle,
            opening: 0,
            closed,
            highest: 0,
        }
    }

    /// Publishes on the idle channels, and opens more for the messages that are left.
    fn assign(&mut self) {
        self.waiting.retain(|request| !request.reply.is_closed());
        while let Some(&channel) = self.idle.last()
            && let Some(Request { message, reply }) = self.waiting.pop_front()
        {
            self.idle.pop();
            self.output.publish(channel, &message, self.tuning.frame);
            self.sent.insert(
                channel,
                Sent {
                    reply,
                    is_returned: false,
                },
            );
        }

        while self.opening < self.waiting.len()
            && let Some(channel) = self.unused()
        {
            self.opening += 1;
            self.output.method(channel, &wire::open_channel());
        }
    }

    fn unused(&mut self) -> Option<u16> {
        if self.closed.is_empty() && self.highest < self.tuning.channels {
            self.highest += 1;
            return Some(self.highest);
        }
        self.closed.pop()
    }

    /// Fails if the connection can't go on.
    fn receive_all(&mut self, input: &mut BytesMut) -> Result<(), String> {
        while let Some((channel, frame)) = wire::take(input).map_err(|error| error.to_string())? {
            self.receive(channel, frame)?;
        }
        Ok(())
    }

    fn receive(&mut self, channel: u16, frame: Incoming) -> Result<(), String> {
        match frame {
            Incoming::ChannelOpened => self.output.method(channel, &wire::select_confirms()),
            Incoming::ConfirmsSelected => {
                self.opening = self.opening.saturating_sub(1);
                self.idle.push(channel);
            }
            // The broker returns a message before it acknowledges it: <https://www.rabbitmq.com/docs/confirms>.
            Incoming::Returned => {
                self.sent
                    .entry(channel)
                    .and_modify(|sent| sent.is_returned = true);
            }
            Incoming::Ack | Incoming::Nack => {
                let Some(Sent { reply, is_returned }) = self.sent.remove(&channel) else {
                    return Ok(());
                };
                self.idle.push(channel);
                let _ = reply.send(match frame {
                    Incoming::Ack if is_returned => Confirmation::Returned,
                    Incoming::Ack => Confirmation::Confirmed,
                    _ => Confirmation::Nacked,
                });
            }
            Incoming::ChannelClose(reason) => {
                self.output.method(channel, &wire::close_channel_ok());
                let Some(Sent { reply, .. }) = self.sent.remove(&channel) else {
                    return Err(format!(
                        "the broker closed a channel without a message ({})",
                        reason.text
                    ));
                };
                self.closed.push(channel);
                let _ = reply.send(Confirmation::Rejected(reason));
            }
            Incoming::Close(Reason { text, .. }) => {
                self.output.method(0, &wire::close_ok());
                let remedy = if text.contains("number of channels") {
                    ": lower the forward's `concurrency`"
                } else {
                    ""
                };
                return Err(format!("the broker closed the connection ({text}){remedy}"));
            }
            Incoming::Blocked(why) => drop(self.blocked.send_replace(Some(why))),
            Incoming::Unblocked => drop(self.blocked.send_replace(None)),
            Incoming::Start(_) | Incoming::Tune(_) | Incoming::Opened | Incoming::Other => {}
        }
        Ok(())
    }

    /// Tells all who wait that the connection has ended. Returns what is left to send.
    fn end(self, why: &str) -> Outgoing {
        let sent = self.sent.into_values().map(|sent| (sent.reply, true));
        for (reply, was_sent) in sent.chain(
            self.waiting
                .into_iter()
                .map(|request| (request.reply, false)),
        ) {
            let _ = reply.send(Confirmation::Lost {
                why: why.to_owned(),
                was_sent,
            });
        }
        self.output
    }
}
