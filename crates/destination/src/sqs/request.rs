//! Turns a message into the parameters of `SendMessage`, within SQS's rules. This module does no I/O.
//!
//! - <https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_SendMessage.html>
//! - <https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-message-metadata.html>

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hookgate_net::Failure;
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::Message;

/// The most bytes of a message, with its attributes. A queue may allow fewer.
const MAX_MESSAGE_BYTES: usize = 1024 * 1024;
const MAX_ATTRIBUTES: usize = 10;
const MAX_NAME_LENGTH: usize = 256;
const MAX_ID_LENGTH: usize = 128;
const TYPE: &str = "String";

/// The attribute with the downstream key.
const ID: &str = "webhook-id";
/// The attribute that says how the body is encoded, if it is.
const ENCODING: &str = "hookgate-body-encoding";
/// The attribute with a JSON object of the headers that did not become attributes.
const OVERFLOW_ATTRIBUTE: &str = "hookgate-headers";

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SendMessage<'a> {
    queue_url: &'a str,
    pub(super) message_body: Cow<'a, str>,
    message_attributes: BTreeMap<&'a str, Attribute<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message_group_id: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message_deduplication_id: Option<Cow<'a, str>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Attribute<'a> {
    data_type: &'static str,
    string_value: Cow<'a, str>,
}

impl<'a> SendMessage<'a> {
    pub(super) fn new(queue_url: &'a str, message: &'a Message<'_>) -> Result<Self, Failure> {
        let is_fifo = queue_url.ends_with(".fifo");
        let group = if is_fifo {
            // One group is consumed one message at a time, so an event without a key gets a group of its own.
            Some(message.ordering_key().unwrap_or(message.key))
        } else {
            // In a standard queue, a group is a tenant that gets a fair share. Only a script knows what that is.
            message.route.key.as_deref()
        };
        let (body, encoding) = text(&message.body);
        let first = [(ID, message.key)]
            .into_iter()
            .chain(encoding.map(|encoding| (ENCODING, encoding)));
        let headers = message
            .spelled_attributes()
            .filter(|(name, _)| ![ID, ENCODING, OVERFLOW_ATTRIBUTE].contains(name));
        let request = Self {
            queue_url,
            message_body: body,
            message_attributes: attributes(first.chain(headers)),
            message_group_id: group.map(id),
            message_deduplication_id: is_fifo.then(|| id(&message.id)),
        };
        match request.size() {
            size if size > MAX_MESSAGE_BYTES => Err(Failure::too_large(
                size,
                MAX_MESSAGE_BYTES,
                "SQS's limit for a message with its attributes",
            )),
            _ => Ok(request),
        }
    }

    /// The bytes that count towards the limit.
    pub(super) fn size(&self) -> usize {
        let each = self
            .message_attributes
            .iter()
            .map(|(name, it)| name.len() + TYPE.len() + it.string_value.len());
        self.message_body.len() + each.sum::<usize>()
    }
}

/// Whether SQS takes this as a body or as an attribute's value: it must have characters, and only those of XML.
fn is_taken(text: &str) -> bool {
    // Bytes are faster to search than characters.
    let has_control = text
        .bytes()
        .any(|byte| byte < b' ' && !matches!(byte, b'\t' | b'\n' | b'\r'));
    !(text.is_empty() || has_control || text.contains('\u{fffe}') || text.contains('\u{ffff}'))
}

/// The body as text that SQS takes, and the name of its encoding if it needs one.
fn text(body: &[u8]) -> (Cow<'_, str>, Option<&'static str>) {
    match std::str::from_utf8(body) {
        Ok(text) if is_taken(text) => (text.into(), None),
        // The base64 of nothing would be empty too.
        Ok("") => ("-".into(), Some("empty")),
        _ => (BASE64_STANDARD.encode(body).into(), Some("base64")),
    }
}

/// A group's or a message's id. Text that SQS would refuse is replaced by its hash.
fn id(text: &str) -> Cow<'_, str> {
    let is_valid = (1..=MAX_ID_LENGTH).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_graphic());
    if is_valid {
        text.into()
    } else {
        hex::encode(Sha256::digest(text)).into()
    }
}

fn is_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_part = |part: &str| {
        !part.is_empty()
            && part
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    name.len() <= MAX_NAME_LENGTH
        && name.split('.').all(is_part)
        && !name.starts_with("aws.")
        && !name.starts_with("amazon.")
}

/// Makes attributes of the first headers that can be one. The last attribute holds all the others.
fn attributes<'a>(
    headers: impl Iterator<Item = (&'a str, &'a str)>,
) -> BTreeMap<&'a str, Attribute<'a>> {
    let mut own: BTreeMap<&str, Cow<'_, str>> = BTreeMap::new();
    let mut rest: BTreeMap<&str, Cow<'_, str>> = BTreeMap::new();
    for (name, value) in headers {
        if let Some(earlier) = own.get_mut(name).or(rest.get_mut(name)) {
            // As HTTP joins a repeated header.
            *earlier = format!("{earlier}, {value}").into();
        } else if own.len() < MAX_ATTRIBUTES - 1 && is_name(name) && is_taken(value) {
            own.insert(name, value.into());
        } else {
            rest.insert(name, value.into());
        }
    }

    // A later value of a repeated header may have spoiled the first.
    rest.extend(own.extract_if(.., |_, value| !is_taken(value)));
    if !rest.is_empty() {
        // JSON escapes the other characters that SQS refuses.
        let json = serde_json::to_string(&rest).unwrap_or_default();
        own.insert(
            OVERFLOW_ATTRIBUTE,
            json.replace('\u{fffe}', "\\ufffe")
                .replace('\u{ffff}', "\\uffff")
                .into(),
        );
    }
    own.into_iter()
        .map(|(name, string_value)| {
            (
                name,
                Attribute {
                    data_type: TYPE,
                    string_value,
                },
            )
        })
        .collect()
}
