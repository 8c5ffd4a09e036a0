//! Records, their batches and their partitions. <https://kafka.apache.org/documentation/#recordbatch>

use bytes::{BufMut, Bytes};

use super::wire::{Put, varint_size};

/// The bytes of a batch before its first record.
const BATCH_HEADER: usize = 61;

/// A record's key, value and headers, encoded. This type has no `Debug`, because it contains the payload.
#[derive(Clone)]
pub(in super::super) struct Record(Bytes);

impl Record {
    pub(in super::super) fn new(key: Option<&str>, value: &[u8], headers: &[(&str, &str)]) -> Self {
        let mut out = Vec::with_capacity(value.len() + 1024);
        match key {
            Some(key) => out.put_varbytes(key.as_bytes()),
            // The length -1.
            None => out.put_u8(1),
        }
        out.put_varbytes(value);
        out.put_varint(headers.len());
        for (name, value) in headers {
            out.put_varbytes(name.as_bytes());
            out.put_varbytes(value.as_bytes());
        }
        Self(out.into())
    }

    /// The size of a batch with only this record, which a broker compares with the topic's `max.message.bytes`.
    pub(in super::super) fn size(&self) -> usize {
        BATCH_HEADER + varint_size(self.length(0)) + self.length(0)
    }

    fn length(&self, position: usize) -> usize {
        2 + varint_size(position) + self.0.len()
    }
}

/// Appends one uncompressed batch, with its length before it. All its records get the time `now`, in milliseconds.
pub(super) fn put_batch(out: &mut Vec<u8>, records: &[&Record], now: i64) {
    let sizes = records.iter().enumerate().map(|(position, record)| record.length(position));
    let size = BATCH_HEADER + sizes.map(|length| varint_size(length) + length).sum::<usize>();
    out.reserve(4 + size);
    out.put_length(size);
    out.put_i64(0); // The broker sets the first offset.
    out.put_length(size - 12);
    out.put_i32(-1); // No epoch of the leader.
    out.put_i8(2); // The format's version.
    let checksum = out.len();
    out.put_u32(0);
    out.put_i16(0); // No compression and no transaction.
    out.put_length(records.len().saturating_sub(1));
    out.put_i64(now);
    out.put_i64(now);
    out.put_bytes(0xff, 8 + 2 + 4); // No producer id, epoch or sequence number.
    out.put_length(records.len());
    for (position, record) in records.iter().enumerate() {
        out.put_varint(record.length(position));
        out.put_slice(&[0, 0]); // No attributes, and the batch's time.
        out.put_varint(position);
        out.put_slice(&record.0);
    }
    let sum = crc32c::crc32c(&out[checksum + 4..]);
    out[checksum..checksum + 4].copy_from_slice(&sum.to_be_bytes());
}

/// The partition that Kafka's Java client chooses for a key: `BuiltInPartitioner.partitionForKey` in
/// <https://github.com/apache/kafka>. `None` if there are no partitions.
pub(in super::super) fn partition_of(key: &str, partitions: usize) -> Option<usize> {
    ((murmur2(key.as_bytes()) & 0x7fff_ffff) as usize).checked_rem(partitions)
}

/// MurmurHash2 with 32 bits and Kafka's seed.
fn murmur2(bytes: &[u8]) -> u32 {
    const FACTOR: u32 = 0x5bd1_e995;
    let (words, tail) = bytes.as_chunks::<4>();
    let mut hash = words.iter().fold(0x9747_b28c_u32 ^ bytes.len() as u32, |hash, word| {
        let word = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash.wrapping_mul(FACTOR) ^ (word ^ (word >> 24)).wrapping_mul(FACTOR)
    });
    if !tail.is_empty() {
        let word = tail.iter().rfold(0_u32, |word, byte| (word << 8) | u32::from(*byte));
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
    fn a_key_has_the_hash_that_java_clients_give_it() {
        for (key, hash) in [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(key.as_bytes()).cast_signed(), hash, "{key}");
        }
        // The sign is dropped, which is not the same as the absolute value.
        assert_eq!(partition_of("21", 1000), Some(340));
    }

    #[test]
    fn a_records_size_is_that_of_its_batch() {
        for length in [0, 50, 60, 9000] {
            let record = Record::new(Some("k"), &vec![7; length], &[("a", "b")]);
            let mut batch = Vec::new();
            put_batch(&mut batch, &[&record], 0);
            assert_eq!(batch.len() - 4, record.size(), "{length}");
            assert_eq!(batch[..4], u32::try_from(record.size()).unwrap().to_be_bytes());
        }
    }
}
