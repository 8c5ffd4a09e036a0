//! The requests that a producer needs, and their responses. This module does no I/O.
//!
//! The versions are those without tagged fields that every Kafka from 1.1 to 4 takes. Each message is defined in
//! <https://github.com/apache/kafka/tree/trunk/clients/src/main/resources/common/message>.

mod record;
mod wire;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::BufMut;

pub(super) use record::{Record, partition_of};
use wire::Put;
pub(super) use wire::Reader;

/// The codes of errors that get special treatment. <https://kafka.apache.org/protocol#protocol_error_codes>
pub(super) mod code {
    pub(in super::super) const NONE: i16 = 0;
    pub(in super::super) const CORRUPT_MESSAGE: i16 = 2;
    pub(in super::super) const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
    pub(in super::super) const LEADER_NOT_AVAILABLE: i16 = 5;
    pub(in super::super) const NOT_LEADER_OR_FOLLOWER: i16 = 6;
    pub(in super::super) const REQUEST_TIMED_OUT: i16 = 7;
    pub(in super::super) const MESSAGE_TOO_LARGE: i16 = 10;
    pub(in super::super) const INVALID_TOPIC: i16 = 17;
    pub(in super::super) const RECORD_LIST_TOO_LARGE: i16 = 18;
    pub(in super::super) const NOT_ENOUGH_REPLICAS: i16 = 19;
    pub(in super::super) const NOT_ENOUGH_REPLICAS_AFTER_APPEND: i16 = 20;
    pub(in super::super) const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
    pub(in super::super) const INVALID_TIMESTAMP: i16 = 32;
    pub(in super::super) const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
    pub(in super::super) const ILLEGAL_SASL_STATE: i16 = 34;
    pub(in super::super) const KAFKA_STORAGE_ERROR: i16 = 56;
    pub(in super::super) const INVALID_RECORD: i16 = 87;
}

pub(super) trait Request: Sync {
    const NAME: &'static str;
    const KEY: i16;
    const VERSIONS: RangeInclusive<i16>;
    type Response: Send;

    fn write(&self, out: &mut Vec<u8>);

    /// `None` if the response is malformed.
    fn read(response: &mut Reader<'_>, version: i16) -> Option<Self::Response>;
}

/// A request as it is sent: its length, its header and its body.
pub(super) fn frame<R: Request>(request: &R, version: i16, number: i32) -> Vec<u8> {
    let mut out = vec![0; 4];
    out.put_i16(R::KEY);
    out.put_i16(version);
    out.put_i32(number);
    out.put_string("hookgate");
    request.write(&mut out);
    let length = i32::try_from(out.len() - 4).unwrap_or(i32::MAX);
    out[..4].copy_from_slice(&length.to_be_bytes());
    out
}

/// Reads the response to the request with this number.
pub(super) fn response<R: Request>(bytes: &[u8], version: i16, number: i32) -> Option<R::Response> {
    let mut reader = Reader(bytes);
    reader.i32().filter(|answered| *answered == number)?;
    R::read(&mut reader, version)
}

/// Asks which requests a broker takes.
pub(super) struct ApiVersions;

/// The versions that a broker takes, by the request's key.
#[derive(Default)]
pub(super) struct Versions(BTreeMap<i16, RangeInclusive<i16>>);

impl Versions {
    /// The newest version of a request that both sides know.
    pub(super) fn of<R: Request>(&self) -> Option<i16> {
        R::VERSIONS.rev().find(|version| self.0.get(&R::KEY).is_some_and(|theirs| theirs.contains(version)))
    }
}

impl Request for ApiVersions {
    const NAME: &'static str = "ApiVersions";
    const KEY: i16 = 18;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    type Response = Versions;

    fn write(&self, _: &mut Vec<u8>) {}

    fn read(response: &mut Reader<'_>, _: i16) -> Option<Versions> {
        response.i16().filter(|error| *error == code::NONE)?;
        Some(Versions(response.array(|api| Some((api.i16()?, api.i16()?..=api.i16()?)))?.into_iter().collect()))
    }
}

/// Chooses a mechanism. The response is an error code, and the mechanisms that the broker offers.
pub(super) struct SaslHandshake(pub(super) &'static str);

impl Request for SaslHandshake {
    const NAME: &'static str = "SaslHandshake";
    const KEY: i16 = 17;
    const VERSIONS: RangeInclusive<i16> = 1..=1;
    type Response = (i16, Vec<String>);

    fn write(&self, out: &mut Vec<u8>) {
        out.put_string(self.0);
    }

    fn read(response: &mut Reader<'_>, _: i16) -> Option<Self::Response> {
        Some((response.i16()?, response.array(Reader::string)?))
    }
}

/// One message of the mechanism.
pub(super) struct SaslAuthenticate<'a>(pub(super) &'a str);

pub(super) struct Authenticated {
    pub(super) error: i16,
    pub(super) reply: Vec<u8>,
    /// How long the login is valid. After that, the broker closes the connection at the next request.
    pub(super) lifetime: Option<Duration>,
}

impl Request for SaslAuthenticate<'_> {
    const NAME: &'static str = "SaslAuthenticate";
    const KEY: i16 = 36;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    type Response = Authenticated;

    fn write(&self, out: &mut Vec<u8>) {
        out.put_length(self.0.len());
        out.put_slice(self.0.as_bytes());
    }

    fn read(response: &mut Reader<'_>, version: i16) -> Option<Authenticated> {
        let error = response.i16()?;
        let _message = response.string()?;
        let reply = response.bytes()?.to_vec();
        let lifetime = if version >= 1 { milliseconds(response.i64()?) } else { None };
        Some(Authenticated { error, reply, lifetime })
    }
}

/// Asks for the leaders of a topic's partitions. A broker with `auto.create.topics.enable` creates the topic.
pub(super) struct Metadata<'a>(pub(super) &'a str);

/// Where a broker listens.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{}:{port}", host.escape_debug()) }
    }
}

pub(super) struct Topic {
    pub(super) error: i16,
    /// The leader of each partition, if it has one.
    pub(super) leaders: Vec<Option<Address>>,
    /// All brokers that are alive.
    pub(super) brokers: Vec<Address>,
}

impl Request for Metadata<'_> {
    const NAME: &'static str = "Metadata";
    const KEY: i16 = 3;
    const VERSIONS: RangeInclusive<i16> = 4..=4;
    type Response = Topic;

    fn write(&self, out: &mut Vec<u8>) {
        out.put_length(1);
        out.put_string(self.0);
        out.put_u8(1);
    }

    fn read(response: &mut Reader<'_>, _: i16) -> Option<Topic> {
        let _throttle = response.i32()?;
        let brokers = response.array(|broker| {
            let (id, host, port, _rack) = (broker.i32()?, broker.string()?, broker.i32()?, broker.string()?);
            Some((id, Address { host: host.trim_matches(['[', ']']).to_owned(), port: port.try_into().ok()? }))
        })?;
        let brokers: BTreeMap<i32, Address> = brokers.into_iter().collect();
        let (_cluster, _controller) = (response.string()?, response.i32()?);
        response.i32().filter(|topics| *topics == 1)?;
        let error = response.i16()?;
        let _name = response.string()?;
        let _is_internal = response.take(1)?;
        let mut partitions = response.array(|partition| {
            let (_error, index, leader) = (partition.i16()?, partition.i32()?, partition.i32()?);
            let (_replicas, _in_sync) = (partition.array(Reader::i32)?, partition.array(Reader::i32)?);
            Some((index, brokers.get(&leader).cloned()))
        })?;
        partitions.sort();
        let leaders = partitions.into_iter().map(|(_, leader)| leader).collect();
        Some(Topic { error, leaders, brokers: brokers.into_values().collect() })
    }
}

/// Asks for a topic's `max.message.bytes`. The response is `None` if the broker does not tell.
pub(super) struct DescribeLimit<'a>(pub(super) &'a str);

impl Request for DescribeLimit<'_> {
    const NAME: &'static str = "DescribeConfigs";
    const KEY: i16 = 32;
    const VERSIONS: RangeInclusive<i16> = 1..=2;
    type Response = Option<usize>;

    fn write(&self, out: &mut Vec<u8>) {
        out.put_length(1);
        out.put_i8(2); // The resource is a topic.
        out.put_string(self.0);
        out.put_length(1);
        out.put_string("max.message.bytes");
        out.put_u8(0); // No synonyms.
    }

    fn read(response: &mut Reader<'_>, _: i16) -> Option<Option<usize>> {
        let _throttle = response.i32()?;
        response.i32().filter(|results| *results == 1)?;
        let (_error, _message) = (response.i16()?, response.string()?);
        let _type = response.take(1)?;
        let _name = response.string()?;
        let settings = response.array(|setting| {
            let name = setting.string()?;
            let value = setting.string()?;
            let _flags = setting.take(3)?;
            setting.array(|synonym| Some((synonym.string()?, synonym.string()?, synonym.take(1)?)))?;
            Some((name, value))
        })?;
        Some(settings.iter().find(|(name, _)| name == "max.message.bytes").and_then(|(_, value)| value.parse().ok()))
    }
}

/// Appends one batch to each of some partitions, and waits until all replicas that are in sync have it.
pub(super) struct Produce<'a> {
    /// The records by topic and partition.
    pub(super) batches: BTreeMap<&'a str, BTreeMap<usize, Vec<&'a Record>>>,
    /// How long the broker may wait for the replicas.
    pub(super) timeout: Duration,
    /// The records' time, in milliseconds since 1970.
    pub(super) now: i64,
}

pub(super) struct Produced {
    /// What became of each batch, by topic and partition.
    pub(super) verdicts: BTreeMap<String, BTreeMap<usize, Verdict>>,
    /// How long the producer must wait before its next request, because it exceeds a quota. The records are stored.
    pub(super) throttle: Option<Duration>,
}

/// What a broker says of a batch.
#[derive(Debug, Clone, Default)]
pub(super) struct Verdict {
    pub(super) error: i16,
    /// Whether the leader gave the batch an offset. It may do so and still report an error, if it then loses the
    /// partition or its replicas: see `DelayedProduce` in Kafka's source.
    pub(super) is_appended: bool,
    pub(super) message: String,
}

impl Request for Produce<'_> {
    const NAME: &'static str = "Produce";
    const KEY: i16 = 0;
    const VERSIONS: RangeInclusive<i16> = 3..=8;
    type Response = Produced;

    fn write(&self, out: &mut Vec<u8>) {
        out.put_i16(-1); // No transaction.
        out.put_i16(-1); // `acks=all`.
        out.put_i32(i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX));
        out.put_length(self.batches.len());
        for (topic, partitions) in &self.batches {
            out.put_string(topic);
            out.put_length(partitions.len());
            for (partition, records) in partitions {
                out.put_length(*partition);
                record::put_batch(out, records, self.now);
            }
        }
    }

    fn read(response: &mut Reader<'_>, version: i16) -> Option<Produced> {
        let partition = |partition: &mut Reader<'_>| -> Option<(usize, Verdict)> {
            let (index, error, offset) = (partition.i32()?, partition.i16()?, partition.i64()?);
            let _time_and_first_offset = partition.take(if version >= 5 { 16 } else { 8 })?;
            let mut message = String::new();
            if version >= 8 {
                let of_records = partition.array(|record| record.i32().and_then(|_| record.string()))?;
                let of_batch = partition.string()?;
                message = of_records.into_iter().find(|text| !text.is_empty()).unwrap_or(of_batch);
            }
            Some((index.try_into().ok()?, Verdict { error, is_appended: offset >= 0, message }))
        };
        let topics = response.array(|topic| Some((topic.string()?, BTreeMap::from_iter(topic.array(partition)?))))?;
        Some(Produced { verdicts: topics.into_iter().collect(), throttle: milliseconds(response.i32()?.into()) })
    }
}

/// A duration that is set if it is above zero.
fn milliseconds(count: i64) -> Option<Duration> {
    u64::try_from(count).ok().filter(|count| *count > 0).map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn read_in_every_version<R: Request>(bytes: &[u8]) {
        for version in R::VERSIONS {
            R::read(&mut Reader(bytes), version);
        }
    }

    proptest! {
        /// Most bytes are 0 or 1, because random lengths would end the reading at once.
        #[test]
        fn no_response_panics(bytes in vec(prop_oneof![12 => Just(0_u8), 3 => Just(1_u8), 1 => Just(255_u8), 1 => any::<u8>()], 0..200)) {
            read_in_every_version::<ApiVersions>(&bytes);
            read_in_every_version::<SaslHandshake>(&bytes);
            read_in_every_version::<SaslAuthenticate<'_>>(&bytes);
            read_in_every_version::<Metadata<'_>>(&bytes);
            read_in_every_version::<DescribeLimit<'_>>(&bytes);
            read_in_every_version::<Produce<'_>>(&bytes);
        }
    }

    #[test]
    fn each_version_of_a_confirmation_is_read_and_no_part_of_one() {
        for (version, middle) in [(3, &[0; 8][..]), (5, &[0; 16]), (8, &[0; 22])] {
            let start = [0, 0, 0, 9, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 2, 0, 6, 0, 0, 0, 0, 0, 0, 0, 0];
            let whole = [&start[..], middle, &[0, 0, 0, 50]].concat();
            let Produced { verdicts, throttle } = response::<Produce<'_>>(&whole, version, 9).unwrap();
            let Verdict { error, is_appended, .. } = verdicts["t"][&2];
            assert_eq!((error, is_appended, throttle), (6, true, Some(Duration::from_millis(50))));
            assert!(response::<Produce<'_>>(&whole, version, 10).is_none(), "the answer to another request");
            assert!((0..whole.len()).all(|end| response::<Produce<'_>>(&whole[..end], version, 9).is_none()));
        }
    }
}
