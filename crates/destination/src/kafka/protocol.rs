//! What a producer asks of a broker, and what it needs of each answer. `kafka-protocol` has their encodings, from
//! <https://github.com/apache/kafka/tree/trunk/clients/src/main/resources/common/message>. This module does no I/O.
//!
//! Every Kafka from 1.1 to 4 takes one of the versions of each.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
pub(super) use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{self as wire, ApiKey, RequestHeader, ResponseHeader, TopicName};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};

use super::sequence::SequenceNumber;

pub(super) trait Request: Sync {
    const KEY: ApiKey;
    const VERSIONS: RangeInclusive<i16>;
    type WireResponse: Decodable + HeaderVersion;
    type Response: Send;

    fn message(&self) -> impl Encodable;

    /// `None` if it makes no sense.
    fn read(heard: Self::WireResponse) -> Option<Self::Response>;
}

/// A request as it is sent: its length, its header and its body. `None` if a part is too long for its field.
pub(super) fn frame<R: Request>(request: &R, version: i16, number: i32) -> Option<Vec<u8>> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY as i16)
        .with_request_api_version(version)
        .with_correlation_id(number)
        .with_client_id(Some("hookgate".into()));
    let mut out = vec![0; 4];
    header
        .encode(&mut out, R::KEY.request_header_version(version))
        .ok()?;
    request.message().encode(&mut out, version).ok()?;
    let length = i32::try_from(out.len() - 4).ok()?;
    out[..4].copy_from_slice(&length.to_be_bytes());
    Some(out)
}

/// Reads the response to the request with this number.
pub(super) fn response<R: Request>(
    mut bytes: Bytes,
    version: i16,
    number: i32,
) -> Option<R::Response> {
    ResponseHeader::decode(&mut bytes, R::WireResponse::header_version(version))
        .ok()
        .filter(|it| it.correlation_id == number)?;
    R::read(R::WireResponse::decode(&mut bytes, version).ok()?)
}

/// Asks which requests a broker takes.
pub(super) struct ApiVersions;

/// The versions that a broker takes, by the request's key.
#[derive(Default)]
pub(super) struct Versions(BTreeMap<i16, RangeInclusive<i16>>);

impl Versions {
    /// The newest version of a request that both sides know.
    pub(super) fn negotiate<R: Request>(&self) -> Option<i16> {
        let theirs = self.0.get(&(R::KEY as i16))?;
        R::VERSIONS.rev().find(|version| theirs.contains(version))
    }
}

impl Request for ApiVersions {
    const KEY: ApiKey = ApiKey::ApiVersions;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    type WireResponse = wire::ApiVersionsResponse;
    type Response = Versions;

    fn message(&self) -> impl Encodable {
        wire::ApiVersionsRequest::default()
    }

    fn read(heard: Self::WireResponse) -> Option<Versions> {
        let each = heard
            .api_keys
            .iter()
            .map(|api| (api.api_key, api.min_version..=api.max_version));
        (heard.error_code == 0).then(|| Versions(each.collect()))
    }
}

/// Chooses a mechanism. The response has the mechanisms that the broker offers.
pub(super) struct SaslHandshake(pub(super) &'static str);

impl Request for SaslHandshake {
    const KEY: ApiKey = ApiKey::SaslHandshake;
    const VERSIONS: RangeInclusive<i16> = 1..=1;
    type WireResponse = wire::SaslHandshakeResponse;
    type Response = (Option<Code>, Vec<String>);

    fn message(&self) -> impl Encodable {
        wire::SaslHandshakeRequest::default().with_mechanism(self.0.into())
    }

    fn read(heard: Self::WireResponse) -> Option<Self::Response> {
        Some((
            Code::try_from_code(heard.error_code),
            heard.mechanisms.iter().map(ToString::to_string).collect(),
        ))
    }
}

/// One message of the mechanism. The response is `None` if the login is refused.
pub(super) struct SaslAuthenticate<'a>(pub(super) &'a str);

pub(super) struct Authenticated {
    pub(super) reply: Bytes,
    /// How long the login is valid. After that, the broker closes the connection at the next request.
    pub(super) lifetime: Option<Duration>,
}

impl Request for SaslAuthenticate<'_> {
    const KEY: ApiKey = ApiKey::SaslAuthenticate;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    type WireResponse = wire::SaslAuthenticateResponse;
    type Response = Option<Authenticated>;

    fn message(&self) -> impl Encodable {
        wire::SaslAuthenticateRequest::default().with_auth_bytes(self.0.to_owned().into())
    }

    fn read(heard: Self::WireResponse) -> Option<Self::Response> {
        let lifetime = milliseconds(heard.session_lifetime_ms);
        Some((heard.error_code == 0).then_some(Authenticated {
            reply: heard.auth_bytes,
            lifetime,
        }))
    }
}

/// Asks for a producer id. The response is the number of its first batch.
pub(super) struct InitProducer;

impl Request for InitProducer {
    const KEY: ApiKey = ApiKey::InitProducerId;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    type WireResponse = wire::InitProducerIdResponse;
    type Response = Result<SequenceNumber, Code>;

    fn message(&self) -> impl Encodable {
        wire::InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(i32::MAX)
    }

    fn read(heard: Self::WireResponse) -> Option<Self::Response> {
        let first = SequenceNumber {
            producer: heard.producer_id.0,
            epoch: heard.producer_epoch,
            sequence: 0,
        };
        let error = Code::try_from_code(heard.error_code)
            .or((first.producer < 0).then_some(Code::UnsupportedVersion));
        Some(error.map_or(Ok(first), Err))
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
        if host.contains(':') {
            write!(f, "[{host}]:{port}")
        } else {
            write!(f, "{}:{port}", host.escape_debug())
        }
    }
}

pub(super) struct Topic {
    pub(super) error: Option<Code>,
    /// The id of its cluster, and from Kafka 2.8 on its own.
    pub(super) id: Arc<str>,
    /// The leader of each partition, if it has one.
    pub(super) leaders: Vec<Option<Address>>,
    /// All brokers that are alive.
    pub(super) brokers: Vec<Address>,
}

impl Request for Metadata<'_> {
    const KEY: ApiKey = ApiKey::Metadata;
    const VERSIONS: RangeInclusive<i16> = 4..=12;
    type WireResponse = wire::MetadataResponse;
    type Response = Topic;

    fn message(&self) -> impl Encodable {
        let topic =
            MetadataRequestTopic::default().with_name(Some(TopicName(self.0.to_owned().into())));
        wire::MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(true)
    }

    fn read(heard: Self::WireResponse) -> Option<Topic> {
        let brokers = heard.brokers.iter().map(|broker| {
            let host = broker.host.trim_matches(['[', ']']).to_owned();
            Some((
                broker.node_id.0,
                Address {
                    host,
                    port: broker.port.try_into().ok()?,
                },
            ))
        });
        let brokers: BTreeMap<i32, Address> = brokers.collect::<Option<_>>()?;
        let [mut topic] = <[_; 1]>::try_from(heard.topics).ok()?;
        topic
            .partitions
            .sort_by_key(|partition| partition.partition_index);
        Some(Topic {
            error: Code::try_from_code(topic.error_code),
            id: format!(
                "{} {}",
                heard.cluster_id.unwrap_or_default(),
                topic.topic_id
            )
            .into(),
            leaders: topic
                .partitions
                .iter()
                .map(|partition| brokers.get(&partition.leader_id.0).cloned())
                .collect(),
            brokers: brokers.into_values().collect(),
        })
    }
}

/// Asks for a topic's `max.message.bytes`. The response is `None` if the broker does not tell.
pub(super) struct DescribeLimit<'a>(pub(super) &'a str);

const LIMIT: &str = "max.message.bytes";

impl Request for DescribeLimit<'_> {
    const KEY: ApiKey = ApiKey::DescribeConfigs;
    const VERSIONS: RangeInclusive<i16> = 1..=2;
    type WireResponse = wire::DescribeConfigsResponse;
    type Response = Option<usize>;

    fn message(&self) -> impl Encodable {
        const TOPIC: i8 = 2;
        let topic = DescribeConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(self.0.to_owned().into());
        wire::DescribeConfigsRequest::default().with_resources(vec![
            topic.with_configuration_keys(Some(vec![LIMIT.into()])),
        ])
    }

    fn read(heard: Self::WireResponse) -> Option<Option<usize>> {
        let setting = heard
            .results
            .first()?
            .configs
            .iter()
            .find(|setting| setting.name == *LIMIT);
        Some(setting.and_then(|setting| setting.value.as_ref()?.parse().ok()))
    }
}

/// Appends one batch to each of some partitions, and waits until all replicas that are in sync have it.
pub(super) struct Produce<'a> {
    /// The batches by topic and partition.
    pub(super) batches: BTreeMap<&'a str, Vec<(usize, Bytes)>>,
    /// How long the broker may wait for the replicas.
    pub(super) timeout: Duration,
}

pub(super) struct Produced {
    /// What became of each batch, by topic and partition.
    pub(super) verdicts: BTreeMap<(String, usize), PartitionResponse>,
    /// How long the producer must wait before its next request, because it exceeds a quota. The records are stored.
    pub(super) throttle: Option<Duration>,
}

/// What a broker says of a batch.
#[derive(Debug, Clone)]
pub(super) struct PartitionResponse {
    pub(super) error: Option<Code>,
    /// Whether a leader has given the batch an offset, or may have. It can do so and still report an error, if it then
    /// loses the partition or its replicas: see `DelayedProduce` in Kafka's source.
    pub(super) is_appended: bool,
    pub(super) message: String,
}

impl From<Code> for PartitionResponse {
    fn from(error: Code) -> Self {
        Self {
            error: Some(error),
            is_appended: false,
            message: String::new(),
        }
    }
}

impl Request for Produce<'_> {
    const KEY: ApiKey = ApiKey::Produce;
    const VERSIONS: RangeInclusive<i16> = 3..=8;
    type WireResponse = wire::ProduceResponse;
    type Response = Produced;

    fn message(&self) -> impl Encodable {
        const ALL_IN_SYNC: i16 = -1;
        let partition = |(index, batch): &(usize, Bytes)| {
            PartitionProduceData::default()
                .with_index(*index as i32)
                .with_records(Some(batch.clone()))
        };
        let topics = self.batches.iter().map(|(&name, batches)| {
            let topic = TopicProduceData::default().with_name(TopicName(name.to_owned().into()));
            topic.with_partition_data(batches.iter().map(partition).collect())
        });
        let timeout = i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX);
        wire::ProduceRequest::default()
            .with_acks(ALL_IN_SYNC)
            .with_timeout_ms(timeout)
            .with_topic_data(topics.collect())
    }

    fn read(heard: Self::WireResponse) -> Option<Produced> {
        let mut verdicts = BTreeMap::new();
        for topic in heard.responses {
            for partition in topic.partition_responses {
                let of_records = partition
                    .record_errors
                    .into_iter()
                    .filter_map(|it| it.batch_index_error_message);
                let message = of_records
                    .chain(partition.error_message)
                    .find(|text| !text.is_empty());
                let verdict = PartitionResponse {
                    // As `Sender.completeBatch` of the Java client reads it: the broker has the batch already.
                    error: Code::try_from_code(partition.error_code)
                        .filter(|it| *it != Code::DuplicateSequenceNumber),
                    is_appended: partition.base_offset >= 0,
                    message: message.unwrap_or_default().to_string(),
                };
                verdicts.insert(
                    (topic.name.to_string(), partition.index.try_into().ok()?),
                    verdict,
                );
            }
        }
        Some(Produced {
            verdicts,
            throttle: milliseconds(heard.throttle_time_ms.into()),
        })
    }
}

/// A duration that is set if it is above zero.
fn milliseconds(count: i64) -> Option<Duration> {
    u64::try_from(count)
        .ok()
        .filter(|count| *count > 0)
        .map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn read_in_every_version<R: Request>(bytes: &[u8]) {
        for version in R::VERSIONS {
            response::<R>([&[0; 4], bytes].concat().into(), version, 0);
        }
    }

    proptest! {
        /// Most bytes are 0 or 1, because random lengths would end the reading at once.
        #[test]
        fn parsing_arbitrary_kafka_responses_never_panics(bytes in vec(prop_oneof![12 => Just(0_u8), 3 => Just(1_u8), 1 => Just(255_u8), 1 => any::<u8>()], 0..200)) {
            read_in_every_version::<ApiVersions>(&bytes);
            read_in_every_version::<SaslHandshake>(&bytes);
            read_in_every_version::<SaslAuthenticate<'_>>(&bytes);
            read_in_every_version::<InitProducer>(&bytes);
            read_in_every_version::<Metadata<'_>>(&bytes);
            read_in_every_version::<DescribeLimit<'_>>(&bytes);
            read_in_every_version::<Produce<'_>>(&bytes);
        }
    }

    #[test]
    fn produce_response_parses_in_each_version_unless_truncated() {
        for (version, middle) in [(3, &[0; 8][..]), (5, &[0; 16]), (8, &[0; 22])] {
            let start = [
                0, 0, 0, 9, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 2, 0, 6, 0, 0, 0, 0, 0, 0,
                0, 0,
            ];
            let whole = Bytes::from([&start[..], middle, &[0, 0, 0, 50]].concat());
            let Produced { verdicts, throttle } =
                response::<Produce<'_>>(whole.clone(), version, 9).unwrap();
            let PartitionResponse {
                error, is_appended, ..
            } = verdicts[&("t".to_owned(), 2)];
            assert_eq!(
                (error, is_appended, throttle),
                (
                    Some(Code::NotLeaderOrFollower),
                    true,
                    Some(Duration::from_millis(50))
                )
            );
            assert!(
                response::<Produce<'_>>(whole.clone(), version, 10).is_none(),
                "the answer to another request"
            );
            assert!(
                (0..whole.len())
                    .all(|end| response::<Produce<'_>>(whole.slice(..end), version, 9).is_none())
            );
        }
    }
}
