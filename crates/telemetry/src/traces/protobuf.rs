//! OTLP's messages in [Protocol Buffers' encoding](https://protobuf.dev/programming-guides/encoding/). The numbers of
//! the fields are those of <https://github.com/open-telemetry/opentelemetry-proto/tree/main/opentelemetry/proto>.

use super::{Answer, Attribute, AttributeValue, Ended, nanos};

pub(super) const CONTENT_TYPE: &str = "application/x-protobuf";

// The wire types.
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const BYTES: u64 = 2;
const FIXED_32: u64 = 5;

/// An `ExportTraceServiceRequest`.
pub(super) fn request(resource: &[Attribute], spans: &[Ended]) -> Vec<u8> {
    let scope = Message::default().bytes(1, "hookgate").bytes(2, env!("CARGO_PKG_VERSION"));
    let scope_spans = spans.iter().fold(Message::default().bytes(1, scope.0), |all, one| all.bytes(2, span(one).0));
    let resource = Message::default().attributes(1, resource);
    let resource_spans = Message::default().bytes(1, resource.0).bytes(2, scope_spans.0);
    Message::default().bytes(1, resource_spans.0).0
}

fn span(Ended { span, at }: &Ended) -> Message {
    let mut message =
        Message::default().bytes(1, span.context.trace_id.to_be_bytes()).bytes(2, span.context.span_id.to_be_bytes());
    if let Some(parent) = span.parent {
        message = message.bytes(4, parent.span_id.to_be_bytes());
    }
    message = message.bytes(5, &span.name).number(6, span.kind as u64);
    message = message.fixed(7, nanos(span.started)).fixed(8, nanos(*at)).attributes(9, &span.attributes);
    match span.error {
        Some(error) => message.bytes(15, Message::default().bytes(2, error).number(3, super::STATUS_ERROR).0),
        None => message,
    }
}

#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn attributes(self, field: u64, attributes: &[Attribute]) -> Self {
        attributes.iter().fold(self, |message, Attribute { key, value }| {
            let value = match value {
                AttributeValue::Text(text) => Self::default().bytes(1, text),
                AttributeValue::Number(number) => Self::default().number(3, number.cast_unsigned()),
            };
            message.bytes(field, Self::default().bytes(1, key.as_bytes()).bytes(2, value.0).0)
        })
    }

    fn bytes(self, field: u64, bytes: impl AsRef<[u8]>) -> Self {
        self.varint((field << 3) | BYTES).varint(bytes.as_ref().len() as u64).raw(bytes.as_ref())
    }

    fn number(self, field: u64, number: u64) -> Self {
        self.varint((field << 3) | VARINT).varint(number)
    }

    fn fixed(self, field: u64, number: u64) -> Self {
        self.varint((field << 3) | FIXED_64).raw(&number.to_le_bytes())
    }

    fn varint(mut self, mut number: u64) -> Self {
        while number >= 0x80 {
            self.0.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.raw(&[number as u8])
    }

    fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }
}

/// Reads an `ExportTraceServiceResponse`, or the `google.rpc.Status` of a failure. The message is field 2 of the
/// partial success, and of the status.
pub(super) fn answer(body: &[u8], is_success: bool) -> Option<Answer> {
    let body = if is_success { field(body, 1, BYTES)? } else { body };
    let rejected = field(body, 1, VARINT).filter(|_| is_success).and_then(|mut digits| varint(&mut digits));
    let message = String::from_utf8_lossy(field(body, 2, BYTES).unwrap_or_default()).into_owned();
    Some(Answer { rejected: rejected.unwrap_or(0), message })
}

/// The bytes of a field's value. `None` if the field is missing, or the message is damaged before it.
fn field(mut message: &[u8], number: u64, wire_type: u64) -> Option<&[u8]> {
    loop {
        let tag = varint(&mut message)?;
        let length = match tag & 7 {
            VARINT => message.iter().position(|byte| *byte < 0x80)? + 1,
            FIXED_64 => 8,
            BYTES => varint(&mut message)?.try_into().ok()?,
            FIXED_32 => 4,
            _ => return None,
        };
        let value = message.split_off(..length)?;
        if tag == (number << 3) | wire_type {
            return Some(value);
        }
    }
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let length = bytes.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    Some(bytes.split_off(..length)?.iter().rev().fold(0, |number, byte| (number << 7) | u64::from(byte & 0x7f)))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::traces::{Span, SpanContext, SpanKind, attribute, number};

    #[test]
    fn a_span_has_the_bytes_that_the_official_python_package_writes() {
        let context = SpanContext { trace_id: 0x0102, span_id: 3, is_sampled: true };
        let ended = Ended {
            at: UNIX_EPOCH + Duration::from_secs(2),
            span: Span {
                context,
                parent: Some(SpanContext { span_id: 4, ..context }),
                name: "attempt".into(),
                kind: SpanKind::Client,
                started: UNIX_EPOCH + Duration::from_secs(1),
                attributes: vec![attribute("a", "é"), number("b", 503), number("c", -1)],
                error: Some("failed"),
            },
        };
        let expected = "0a100000000000000000000000000000010212080000000000000003220800000000000000042a0761747465\
            6d707430033900ca9a3b000000004100943577000000004a090a016112040a02c3a94a080a0162120318f703\
            4a100a0163120b18ffffffffffffffffff017a0a12066661696c65641802";
        assert_eq!(hex::encode(span(&ended).0), expected);
    }

    proptest::proptest! {
        #[test]
        fn no_answer_panics(body: Vec<u8>, is_success: bool) {
            answer(&body, is_success);
        }
    }
}
