//! Records, their batches and their partitions. <https://kafka.apache.org/documentation/#recordbatch>

use std::io::Write as _;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use flate2::write::GzEncoder;
use hookgate_config::Compression;
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{self, RecordBatchEncoder, RecordEncodeOptions, TimestampType};

use super::sequence::SequenceNumber;
use crate::message::{Message, joined};

/// More than the encoding adds to a record in a batch of its own, and to each of its headers.
const FRAMING: (usize, usize) = (100, 10);

const UNSEQUENCED: SequenceNumber = SequenceNumber {
    producer: records::NO_PRODUCER_ID,
    epoch: records::NO_PRODUCER_EPOCH,
    sequence: records::NO_SEQUENCE,
};

/// This type has no `Debug`, because it contains the payload.
pub(super) struct Record {
    /// The same in every attempt of its job.
    pub(super) id: String,
    pub(super) is_retry: bool,
    key: Option<Bytes>,
    /// `None` is a tombstone, which deletes the key from a compacted topic.
    value: Option<Bytes>,
    headers: Vec<(StrBytes, Bytes)>,
}

impl Record {
    pub(super) fn new(message: &Message<'_>) -> Self {
        let headers = joined(message.spelled_attributes()).into_iter();
        Self {
            id: message.id.clone(),
            is_retry: message.attempt > 1,
            key: message.ordering_key().map(|key| key.to_owned().into()),
            value: (!message.route.is_null).then(|| message.body.clone()),
            headers: headers
                .map(|(name, value)| (name.to_owned().into(), value.into()))
                .collect(),
        }
    }

    /// A little more than it takes without compression.
    pub(super) fn size(&self) -> usize {
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| FRAMING.1 + name.len() + value.len());
        FRAMING.0
            + self
                .key
                .iter()
                .chain(&self.value)
                .map(Bytes::len)
                .chain(headers)
                .sum::<usize>()
    }
}

/// Encodes one batch, whose records all get the present time. `None` if it is too large for the format.
pub(super) fn batch(
    all: &[Arc<Record>],
    number: Option<SequenceNumber>,
    compression: Compression,
) -> Option<Bytes> {
    let SequenceNumber {
        producer,
        epoch,
        sequence,
    } = number.unwrap_or(UNSEQUENCED);
    let timestamp = chrono::Utc::now().timestamp_millis();
    let theirs = (0..)
        .zip(all)
        .map(|(position, record): (i32, _)| records::Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: records::NO_PARTITION_LEADER_EPOCH,
            producer_id: producer,
            producer_epoch: epoch,
            timestamp_type: TimestampType::Creation,
            offset: position.into(),
            sequence: sequence + position,
            timestamp,
            key: record.key.clone(),
            value: record.value.clone(),
            headers: record
                .headers
                .iter()
                .map(|(name, value)| (name.clone(), Some(value.clone())))
                .collect(),
        });

    let codec = match compression {
        Compression::None => records::Compression::None,
        Compression::Gzip => records::Compression::Gzip,
        Compression::Zstd => records::Compression::Zstd,
    };
    let compress = |plain: &mut BytesMut, out: &mut BytesMut, _| {
        if compression == Compression::Zstd {
            out.put_slice(&zstd::bulk::compress(
                plain,
                zstd::DEFAULT_COMPRESSION_LEVEL,
            )?);
            return Ok(());
        }

        let mut encoder = GzEncoder::new(out.writer(), flate2::Compression::default());
        encoder.write_all(plain)?;
        Ok(encoder.try_finish()?)
    };
    let mut out = BytesMut::with_capacity(all.iter().map(|record| record.size()).sum());
    let options = RecordEncodeOptions {
        version: 2,
        compression: codec,
    };
    let compress = (compression != Compression::None).then_some(compress);
    RecordBatchEncoder::encode_with_custom_compression(
        &mut out,
        &theirs.collect::<Vec<_>>(),
        &options,
        compress,
    )
    .ok()?;
    Some(out.freeze())
}

/// The partition that Kafka's Java client chooses for a key: `BuiltInPartitioner.partitionForKey` in
/// <https://github.com/apache/kafka>. `None` if there are no partitions.
pub(super) fn partition_of(key: &str, partitions: usize) -> Option<usize> {
    ((murmur2(key.as_bytes()) & 0x7fff_ffff) as usize).checked_rem(partitions)
}

/// MurmurHash2 with 32 bits and Kafka's seed.
fn murmur2(bytes: &[u8]) -> u32 {
    const FACTOR: u32 = 0x5bd1_e995;
    let (words, tail) = bytes.as_chunks::<4>();
    let mut hash = words
        .iter()
        .fold(0x9747_b28c_u32 ^ bytes.len() as u32, |hash, word| {
            let word = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
            hash.wrapping_mul(FACTOR) ^ (word ^ (word >> 24)).wrapping_mul(FACTOR)
        });
    if !tail.is_empty() {
        let word = tail
            .iter()
            .rfold(0_u32, |word, byte| (word << 8) | u32::from(*byte));
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(FACTOR);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values of `UtilsTest.testMurmur2` in <https://github.com/apache/kafka>.
    #[test]
    fn murmur2_key_hash_matches_the_java_client() {
        for (key, hash) in [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            (
                "lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8",
                -58_897_971,
            ),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(key.as_bytes()).cast_signed(), hash, "{key}");
        }
        // The sign is dropped, which is not the same as the absolute value.
        assert_eq!(partition_of("21", 1000), Some(340));
    }

    #[test]
    fn encoded_batch_is_no_larger_than_the_sum_of_its_record_sizes() {
        for (count, length) in [(1, 0), (1, 3_000_000), (300, 60)] {
            let (value, headers) = (Some(vec![7; length].into()), vec![("a".into(), "b".into())]);
            let record = Arc::new(Record {
                id: String::new(),
                is_retry: false,
                key: Some("k".into()),
                value,
                headers,
            });
            let size = batch(&vec![Arc::clone(&record); count], None, Compression::None)
                .unwrap()
                .len();
            assert!(
                (count * length..=count * record.size()).contains(&size),
                "{count} of {length}"
            );
        }
    }
}
