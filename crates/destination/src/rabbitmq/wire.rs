//! The frames of AMQP 0-9-1 that a publisher sends and receives. This module does no I/O.
//!
//! Numbers and fields follow <https://github.com/rabbitmq/rabbitmq-server/blob/main/deps/rabbitmq_codegen/amqp-rabbitmq-0.9.1.json>.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut, TryGetError};

/// What a client sends first.
pub(super) const GREETING: &[u8] = b"AMQP\0\0\x09\x01";

/// The largest frame that hookgate agrees to, which is RabbitMQ's default.
pub(super) const MAX_FRAME_BYTES: usize = 128 * 1024;

/// The bytes of a frame besides its payload: type, channel and length before it, and [`END`] after it.
pub(super) const FRAMING: usize = 8;

const METHOD: u8 = 1;
const HEADER: u8 = 2;
const BODY: u8 = 3;
const HEARTBEAT: u8 = 8;
const END: u8 = 0xce;

const CONNECTION: u16 = 10;
const CHANNEL: u16 = 20;
const BASIC: u16 = 60;
const CONFIRM: u16 = 85;

/// Text of at most 255 bytes, as AMQP needs it for all names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Short<'a>(&'a str);

impl<'a> Short<'a> {
    pub(super) fn new(text: &'a str) -> Option<Self> {
        u8::try_from(text.len()).is_ok().then_some(Self(text))
    }
}

/// The payload of a frame, or the content of a table.
#[derive(Default)]
pub(super) struct Fields(Vec<u8>);

impl Fields {
    fn method(class: u16, method: u16) -> Self {
        Self::default()
            .raw(class.to_be_bytes())
            .raw(method.to_be_bytes())
    }

    fn raw(mut self, bytes: impl AsRef<[u8]>) -> Self {
        self.0.extend_from_slice(bytes.as_ref());
        self
    }

    fn short(self, Short(text): Short<'_>) -> Self {
        self.raw([text.len() as u8]).raw(text)
    }

    fn optional(self, text: Option<Short<'_>>) -> Self {
        text.into_iter().fold(self, Self::short)
    }

    fn long(self, bytes: &[u8]) -> Self {
        self.raw((bytes.len() as u32).to_be_bytes()).raw(bytes)
    }

    /// Adds an entry to a table.
    pub(super) fn entry(self, name: Short<'_>, text: &str) -> Self {
        self.short(name).raw(b"S").long(text.as_bytes())
    }

    pub(super) fn frame_size(&self) -> usize {
        self.0.len() + FRAMING
    }
}

/// The limits of a connection. In the broker's proposal, 0 means none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tuning {
    pub(super) channels: u16,
    pub(super) frame: usize,
    /// In seconds.
    pub(super) heartbeat: u16,
}

/// Logs in. RabbitMQ reports alarms, and says that a login is wrong, only to clients that ask for it here:
/// <https://www.rabbitmq.com/docs/connection-blocked>, <https://www.rabbitmq.com/docs/auth-notification>.
pub(super) fn start_ok(name: &str, mechanism: Short<'_>, response: &str) -> Fields {
    let options = [
        "connection.blocked",
        "authentication_failure_close",
        "publisher_confirms",
        "basic.nack",
    ];
    let capabilities = options.iter().fold(Fields::default(), |table, wish| {
        table.short(Short(wish)).raw(b"t\x01")
    });
    let client = Fields::default()
        .entry(Short("product"), "hookgate")
        .entry(Short("version"), env!("CARGO_PKG_VERSION"))
        .entry(Short("connection_name"), name)
        .short(Short("capabilities"))
        .raw(b"F")
        .long(&capabilities.0);
    Fields::method(CONNECTION, 11)
        .long(&client.0)
        .short(mechanism)
        .long(response.as_bytes())
        .short(Short("en_US"))
}

pub(super) fn tune_ok(
    Tuning {
        channels,
        frame,
        heartbeat,
    }: Tuning,
) -> Fields {
    let method = Fields::method(CONNECTION, 31);
    method
        .raw(channels.to_be_bytes())
        .raw((frame as u32).to_be_bytes())
        .raw(heartbeat.to_be_bytes())
}

pub(super) fn open(vhost: Short<'_>) -> Fields {
    Fields::method(CONNECTION, 40).short(vhost).raw([0, 0])
}

pub(super) fn close() -> Fields {
    Fields::method(CONNECTION, 50)
        .raw(200_u16.to_be_bytes())
        .short(Short("OK"))
        .raw([0; 4])
}

pub(super) fn close_ok() -> Fields {
    Fields::method(CONNECTION, 51)
}

pub(super) fn open_channel() -> Fields {
    Fields::method(CHANNEL, 10).raw([0])
}

pub(super) fn close_channel_ok() -> Fields {
    Fields::method(CHANNEL, 41)
}

pub(super) fn select_confirms() -> Fields {
    Fields::method(CONFIRM, 10).raw([0])
}

/// The properties of a message, which is always persistent.
pub(super) struct Properties<'a> {
    pub(super) content_type: Option<Short<'a>>,
    pub(super) content_encoding: Option<Short<'a>>,
    pub(super) headers: Fields,
    pub(super) message_id: Option<Short<'a>>,
    /// In Unix seconds.
    pub(super) timestamp: i64,
    pub(super) kind: Option<Short<'a>>,
}

/// A message, ready for any channel.
pub(super) struct Publication {
    method: Fields,
    /// It can't be split, so it must fit into one frame.
    pub(super) header: Fields,
    body: Bytes,
}

impl Publication {
    /// The message is `mandatory`: the broker returns it if no queue takes it.
    pub(super) fn new(
        exchange: Short<'_>,
        routing_key: Short<'_>,
        properties: Properties<'_>,
        body: Bytes,
    ) -> Self {
        const PERSISTENT: u8 = 2;
        let Properties {
            content_type,
            content_encoding,
            headers,
            message_id,
            timestamp,
            kind,
        } = properties;

        // One bit for each property that is present. Always there: headers, delivery mode, timestamp and app id.
        let optional = [
            (15, content_type),
            (14, content_encoding),
            (7, message_id),
            (5, kind),
        ];
        let present = optional
            .iter()
            .filter_map(|(bit, value)| value.and(Some(*bit)))
            .chain([13, 12, 6, 3]);
        let flags: u16 = present.map(|bit| 1_u16 << bit).sum();
        let header = Fields::default()
            .raw(BASIC.to_be_bytes())
            .raw([0, 0])
            .raw((body.len() as u64).to_be_bytes())
            .raw(flags.to_be_bytes())
            .optional(content_type)
            .optional(content_encoding)
            .long(&headers.0)
            .raw([PERSISTENT])
            .optional(message_id)
            .raw(timestamp.to_be_bytes())
            .optional(kind)
            .short(Short("hookgate"));
        let method = Fields::method(BASIC, 40)
            .raw([0, 0])
            .short(exchange)
            .short(routing_key)
            .raw([1]);
        Self {
            method,
            header,
            body,
        }
    }
}

/// The bytes that wait to be sent.
#[derive(Default)]
pub(super) struct Outgoing(pub(super) BytesMut);

impl Outgoing {
    fn frame(&mut self, kind: u8, channel: u16, payload: &[u8]) {
        self.0.put_u8(kind);
        self.0.put_u16(channel);
        self.0.put_u32(payload.len() as u32);
        self.0.put_slice(payload);
        self.0.put_u8(END);
    }

    pub(super) fn method(&mut self, channel: u16, method: &Fields) {
        self.frame(METHOD, channel, &method.0);
    }

    pub(super) fn heartbeat(&mut self) {
        self.frame(HEARTBEAT, 0, &[]);
    }

    pub(super) fn publish(&mut self, channel: u16, message: &Publication, frame_max: usize) {
        self.method(channel, &message.method);
        self.frame(HEADER, channel, &message.header.0);
        for part in message.body.chunks(frame_max - FRAMING) {
            self.frame(BODY, channel, part);
        }
    }
}

/// Why the broker closes a channel or the connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Reason {
    pub(super) code: u16,
    pub(super) text: String,
}

/// A frame from the broker.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Incoming {
    /// With the login mechanisms that it offers, separated by spaces.
    Start(String),
    Tune(Tuning),
    Opened,
    /// With the cause, such as "low on memory".
    Blocked(String),
    Unblocked,
    Close(Reason),
    ChannelOpened,
    ConfirmsSelected,
    ChannelClose(Reason),
    Returned,
    Ack,
    Nack,
    /// A heartbeat, the content of a returned message, or a method that does not concern a publisher.
    Other,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the answer is not AMQP 0-9-1: check the port, which is usually 5672 for amqp:// and 5671 for amqps://"
)]
pub(super) struct NotAmqp;

impl From<TryGetError> for NotAmqp {
    fn from(_: TryGetError) -> Self {
        Self
    }
}

/// Takes the next frame and its channel from `input`, if all of it has arrived.
pub(super) fn take(input: &mut BytesMut) -> Result<Option<(u16, Incoming)>, NotAmqp> {
    let Some(mut rest) = input.get(..).filter(|rest| rest.len() >= FRAMING - 1) else {
        return Ok(None);
    };
    let kind = rest.get_u8();
    let channel = rest.get_u16();
    let length = rest.get_u32() as usize;
    if ![METHOD, HEADER, BODY, HEARTBEAT].contains(&kind) || length > MAX_FRAME_BYTES {
        return Err(NotAmqp);
    }

    let frame = match rest.get(..=length).and_then(<[u8]>::split_last) {
        None => return Ok(None),
        Some((&END, payload)) if kind == METHOD => method(payload)?,
        Some((&END, _)) => Incoming::Other,
        Some(_) => return Err(NotAmqp),
    };
    input.advance(length + FRAMING);
    Ok(Some((channel, frame)))
}

fn method(mut payload: &[u8]) -> Result<Incoming, NotAmqp> {
    let rest = &mut payload;
    Ok(match (rest.try_get_u16()?, rest.try_get_u16()?) {
        (CONNECTION, 10) => {
            let _version = rest.try_get_u16()?;
            let _properties = long(rest)?;
            Incoming::Start(long(rest)?)
        }
        (CONNECTION, 30) => Incoming::Tune(Tuning {
            channels: rest.try_get_u16()?,
            frame: rest.try_get_u32()? as usize,
            heartbeat: rest.try_get_u16()?,
        }),
        (CONNECTION, 41) => Incoming::Opened,
        (CONNECTION, 50) => Incoming::Close(Reason {
            code: rest.try_get_u16()?,
            text: short(rest)?,
        }),
        (CONNECTION, 60) => Incoming::Blocked(short(rest)?),
        (CONNECTION, 61) => Incoming::Unblocked,
        (CHANNEL, 11) => Incoming::ChannelOpened,
        (CHANNEL, 40) => Incoming::ChannelClose(Reason {
            code: rest.try_get_u16()?,
            text: short(rest)?,
        }),
        (CONFIRM, 11) => Incoming::ConfirmsSelected,
        (BASIC, 50) => Incoming::Returned,
        (BASIC, 80) => Incoming::Ack,
        (BASIC, 120) => Incoming::Nack,
        _ => Incoming::Other,
    })
}

fn short(rest: &mut &[u8]) -> Result<String, NotAmqp> {
    let length = rest.try_get_u8()?;
    text(rest, length.into())
}

fn long(rest: &mut &[u8]) -> Result<String, NotAmqp> {
    let length = rest.try_get_u32()?;
    text(rest, length as usize)
}

/// The broker's texts end up in logs and terminals, so they lose their control characters.
fn text(rest: &mut &[u8], length: usize) -> Result<String, NotAmqp> {
    let bytes = rest.split_off(..length).ok_or(NotAmqp)?;
    Ok(String::from_utf8_lossy(bytes).replace(char::is_control, " "))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn frame_is_parsed_only_after_its_last_byte_arrives() {
        let frame =
            b"\x01\x00\x07\x00\x00\x00\x0d\x00\x14\x00\x28\x01\x94\x02no\x00\x3c\x00\x28\xce";
        let mut input = BytesMut::new();
        for byte in frame {
            assert_eq!(take(&mut input), Ok(None));
            input.put_u8(*byte);
        }
        let reason = Reason {
            code: 404,
            text: "no".to_owned(),
        };
        assert_eq!(
            take(&mut input),
            Ok(Some((7, Incoming::ChannelClose(reason))))
        );
        assert!(input.is_empty());
    }

    #[test]
    fn other_protocols_and_oversized_frames_are_rejected() {
        for answer in [
            &b"HTTP/1.1 400"[..],
            b"AMQP\0\x01\0\0",
            b"\x15\x03\x03\0\x02\x02\x0a",
            b"\x01\0\0\xff\0\0\0",
        ] {
            assert_eq!(take(&mut BytesMut::from(answer)), Err(NotAmqp));
        }
    }

    proptest! {
        #[test]
        fn arbitrary_method_frame_is_fully_consumed_or_rejected(
            class in prop::sample::select(vec![CONNECTION, CHANNEL]),
            number in prop::sample::select(vec![10_u16, 30, 40, 50, 60]),
            bytes in prop::collection::vec(prop_oneof![0_u8..4, any::<u8>()], 0..16),
        ) {
            let mut out = Outgoing::default();
            out.method(0, &Fields::method(class, number).raw(bytes));
            prop_assert!(take(&mut out.0).is_err() || out.0.is_empty());
        }
    }
}
