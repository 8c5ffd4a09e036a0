//! The protocol's primitive types. <https://kafka.apache.org/protocol#protocol_types>

use bytes::BufMut;

/// Writes the types that [`BufMut`] lacks.
pub(super) trait Put: BufMut {
    /// Names are checked before they get here, and are far shorter than the type allows.
    fn put_string(&mut self, text: &str) {
        self.put_i16(i16::try_from(text.len()).unwrap_or(i16::MAX));
        self.put_slice(text.as_bytes());
    }

    /// The length of an array or of bytes.
    fn put_length(&mut self, length: usize) {
        self.put_i32(i32::try_from(length).unwrap_or(i32::MAX));
    }

    /// A number of variable length that is not negative, in zigzag encoding.
    fn put_varint(&mut self, number: usize) {
        let mut rest = number << 1;
        while rest >= 0x80 {
            self.put_u8(rest.to_le_bytes()[0] | 0x80);
            rest >>= 7;
        }
        self.put_u8(rest.to_le_bytes()[0]);
    }

    fn put_varbytes(&mut self, bytes: &[u8]) {
        self.put_varint(bytes.len());
        self.put_slice(bytes);
    }
}

impl Put for Vec<u8> {}

/// How many bytes [`Put::put_varint`] writes.
pub(super) fn varint_size(number: usize) -> usize {
    (number << 1).max(1).ilog2() as usize / 7 + 1
}

/// The unread part of a response. Each method returns `None` if the response ends too early.
pub(in super::super) struct Reader<'a>(pub(in super::super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    pub(super) fn i16(&mut self) -> Option<i16> {
        self.take(2)?.try_into().ok().map(i16::from_be_bytes)
    }

    pub(super) fn i32(&mut self) -> Option<i32> {
        self.take(4)?.try_into().ok().map(i32::from_be_bytes)
    }

    pub(super) fn i64(&mut self) -> Option<i64> {
        self.take(8)?.try_into().ok().map(i64::from_be_bytes)
    }

    /// Null, which has the length -1, is read as empty. The same holds for bytes and arrays.
    pub(super) fn string(&mut self) -> Option<String> {
        let length = usize::try_from(self.i16()?).unwrap_or(0);
        Some(String::from_utf8_lossy(self.take(length)?).into_owned())
    }

    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.i32()?).unwrap_or(0);
        self.take(length)
    }

    pub(super) fn array<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.i32()?).map(|_| item(self)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// <https://protobuf.dev/programming-guides/encoding/#signed-ints>
    #[test]
    fn a_varint_has_seven_bits_a_byte() {
        let cases: [(usize, &[u8]); 5] =
            [(0, &[0]), (63, &[0x7e]), (64, &[0x80, 1]), (8191, &[0xfe, 0x7f]), (8192, &[0x80, 0x80, 1])];
        for (number, expected) in cases {
            let mut written = Vec::new();
            written.put_varint(number);
            assert_eq!((&written[..], varint_size(number)), (expected, expected.len()), "{number}");
        }
    }

    #[test]
    fn a_length_beyond_the_response_is_not_believed() {
        assert_eq!(Reader(&[0x7f, 0xff, 0xff, 0xff, 0, 0]).array(Reader::i16), None);
        assert_eq!(Reader(&[0, 2, b'a']).string(), None);
        assert_eq!(Reader(&[0xff, 0xff]).string().as_deref(), Some(""));
    }
}
