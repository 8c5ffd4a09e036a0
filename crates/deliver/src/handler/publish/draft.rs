//! The rules for a message that a job publishes, whether a Rust handler or a pull worker runs that job.

use hookgate_base::hops;
use hookgate_config::OUTBOX;
use hookgate_store::sql::requests::outbox::Message;
use uuid::Uuid;

use crate::handler::message_ids::{MessageContent, MessageIds};
use crate::handler::{Delivery, HandlerError, downstream_key};
use crate::internal::*;

/// The longest topic, in bytes.
const MAX_TOPIC_BYTES: usize = 200;

/// A message with a valid topic, and without an id yet. It has no `Debug`, because it contains the payload.
pub struct Draft {
    topic: String,
    /// JSON text.
    payload: String,
    key: Option<String>,
    name: Option<String>,
}

/// Why a message can't be published.
#[derive(Debug, thiserror::Error)]
pub enum DraftError {
    #[error("`{}` is not a topic: use 1 to {MAX_TOPIC_BYTES} bytes without spaces, such as `order.paid`", .0.escape_debug())]
    Topic(String),
    #[error("topics that begin with `compensate.` undo the steps of handlers: choose another")]
    Reserved,
    #[error("the id is empty: send one that names this message, or none")]
    EmptyId,
}

impl Draft {
    /// Fails if `topic` is not a topic. The SQL function `hookgate.publish` has the same rule, and a test compares them.
    pub(super) fn new(
        topic: String,
        payload: String,
        key: Option<String>,
        name: Option<String>,
    ) -> Result<Self, DraftError> {
        let is_usable = |c: char| !c.is_control() && !c.is_whitespace();
        if topic.is_empty() || topic.len() > MAX_TOPIC_BYTES || !topic.chars().all(is_usable) {
            return Err(DraftError::Topic(
                topic[..topic.floor_char_boundary(2 * MAX_TOPIC_BYTES)].to_owned(),
            ));
        }
        Ok(Self {
            topic,
            payload,
            key,
            name,
        })
    }

    /// A pull worker's message. Such a worker must not start the compensations of other handlers.
    pub fn from_pull_worker(
        topic: String,
        payload: String,
        key: Option<String>,
        name: Option<String>,
    ) -> Result<Self, DraftError> {
        if topic.starts_with("compensate.") {
            return Err(DraftError::Reserved);
        }
        if name.as_deref() == Some("") {
            return Err(DraftError::EmptyId);
        }
        Self::new(topic, payload, key, name)
    }

    /// Completes the messages of one run of a pull handler's job.
    pub fn all(
        drafts: Vec<Self>,
        cause: &Delivery,
        handler: &str,
    ) -> Result<Vec<Message>, HandlerError> {
        let job = downstream_key(cause, handler, 0);
        let mut ids = MessageIds::default();
        let complete = |draft: Self| {
            let id = ids.next(job, draft.content());
            draft.complete(id, cause)
        };
        drafts.into_iter().map(complete).collect()
    }

    pub(super) fn content(&self) -> MessageContent<'_> {
        let Self {
            topic,
            payload,
            key,
            name,
        } = self;
        MessageContent {
            topic,
            key: key.as_deref(),
            payload,
            name: name.as_deref(),
        }
    }

    /// Adds what a message inherits from the event that is being handled. Fails if the chain of messages gets too long.
    pub(super) fn complete(self, id: Uuid, cause: &Delivery) -> Result<Message, HandlerError> {
        let Self {
            topic,
            payload,
            key,
            ..
        } = self;
        let received = || {
            cause
                .facts
                .headers
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_bytes()))
        };

        // Handling a message can publish another message, and so on. To detect endless loops, a header counts the
        // messages in such a chain. Trust the header only on outbox messages, where hookgate wrote it. On a webhook,
        // the sender could forge the header.
        let before = if cause.facts.source == OUTBOX {
            hops::chain_length(received())
        } else {
            0
        };
        if before >= hops::MAX_CHAIN_LENGTH {
            let why = format!(
                "`{topic}` would be message {} in a row, each published while handling the previous message. The \
                 handlers probably trigger each other, or themselves, in an endless loop: change their topics to \
                 break the loop",
                before + 1
            );
            return Err(HandlerError::permanently(why));
        }

        let key = key.or_else(|| cause.ordering_key().map(str::to_owned));
        Ok(Message {
            id,
            topic,
            // Postgres can't store U+0000 in text, so replace it with the visible symbol for NUL.
            ordering_key: key.map(|key| key.replace('\0', "\u{2400}")),
            payload,
            operation: cause.operation(),
            hops: i32::try_from(hops::hop_count(received())).unwrap_or(i32::MAX),
            depth: before as i32 + 1,
        })
    }
}
