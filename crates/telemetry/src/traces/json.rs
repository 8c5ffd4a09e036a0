//! OTLP's messages as JSON: <https://opentelemetry.io/docs/specs/otlp/#json-protobuf-encoding>.

use serde_json::{Value, json};

use super::{Answer, Attribute, AttributeValue, Ended, nanos};

pub(super) const CONTENT_TYPE: &str = "application/json";

pub(super) fn request(resource: &[Attribute], spans: &[Ended]) -> Vec<u8> {
    let scope = json!({ "name": "hookgate", "version": env!("CARGO_PKG_VERSION") });
    let mut body = json!({
        "resourceSpans": [{ "resource": { "attributes": attributes(resource) }, "scopeSpans": [{ "scope": scope }] }]
    });
    body["resourceSpans"][0]["scopeSpans"][0]["spans"] = spans.iter().map(span).collect();
    body.to_string().into_bytes()
}

/// Like all 64-bit numbers, the times are written as text.
fn span(Ended { span, at }: &Ended) -> Value {
    let mut encoded = json!({
        "traceId": format!("{:032x}", span.context.trace_id),
        "spanId": format!("{:016x}", span.context.span_id),
        "name": span.name,
        "kind": span.kind as u8,
        "startTimeUnixNano": nanos(span.started).to_string(),
        "endTimeUnixNano": nanos(*at).to_string(),
        "attributes": attributes(&span.attributes),
    });
    if let Some(parent) = span.parent {
        encoded["parentSpanId"] = format!("{:016x}", parent.span_id).into();
    }
    if let Some(error) = span.error {
        encoded["status"] = json!({ "code": super::STATUS_ERROR, "message": error });
    }
    encoded
}

fn attributes(attributes: &[Attribute]) -> Value {
    let each = attributes.iter().map(|Attribute { key, value }| match value {
        AttributeValue::Text(text) => json!({ "key": key, "value": { "stringValue": text } }),
        AttributeValue::Number(number) => json!({ "key": key, "value": { "intValue": number.to_string() } }),
    });
    each.collect()
}

/// Reads the body of a success or of a failure.
pub(super) fn answer(body: &[u8], is_success: bool) -> Option<Answer> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let partial = &body["partialSuccess"];
    let text = |text: &Value| text.as_str().unwrap_or_default().to_owned();
    if !is_success {
        return Some(Answer { rejected: 0, message: text(&body["message"]) });
    }
    let rejected = partial["rejectedSpans"].as_u64().or_else(|| text(&partial["rejectedSpans"]).parse().ok());
    Some(Answer { rejected: rejected.unwrap_or(0), message: text(&partial["errorMessage"]) })
}
