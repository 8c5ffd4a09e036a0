//! Lets a handler publish messages, which are sent if, and only if, the handler's transaction commits.

mod draft;

use std::fmt;
use std::pin::Pin;

use serde::Serialize;

use super::journal::Journal;
use super::{Context, HandlerError, message_ids};
use crate::internal::*;
pub use draft::Draft;
use hookgate_store::sql::requests::outbox;

/// A message, made by [`Context::publish`]. It is published when it is awaited.
#[must_use = "a message is not published until it is awaited"]
pub struct Publish<'a> {
    cx: &'a mut Context,
    topic: String,
    /// The payload as JSON, or the serialization error.
    payload: Result<String, serde_json::Error>,
    key: Option<String>,
    name: Option<String>,
}

impl Context {
    /// Publishes a message in the handler's transaction. If the handler fails, nothing is sent. Once the transaction
    /// has committed, the message will be sent, even if the process crashes immediately afterwards.
    ///
    /// Forwards and handlers receive the message from the source `@outbox`, with the topic as the event type:
    ///
    /// ```no_run
    /// # use hookgate_deliver::handler as hookgate;
    /// # use hookgate::{Context, HandlerError, Raw, on};
    /// # async fn pay(order_id: &str, cx: &mut Context) -> Result<(), HandlerError> {
    /// cx.publish("order.paid", serde_json::json!({ "order": order_id })).key(order_id).await?;
    /// # Ok(())
    /// # }
    /// # async fn ship(_: Raw, _: &mut Context) -> Result<(), HandlerError> { Ok(()) }
    /// let ship = on("@outbox", &["order.paid"]).name("ship").run(ship);
    /// ```
    ///
    /// The payload can be any value that serializes to JSON. A message with the same topic, key and payload gets the
    /// same id each time the handler runs on this event. hookgate ignores a message with a known id, so a replay sends
    /// only new messages. If the payload changes between runs, as a timestamp does, use [`Publish::id`]. Like
    /// [`Context::tx`], this method opens the transaction, so call external systems first.
    ///
    /// Equal messages of one run are all sent. A chain of messages, each published by the handler of the one before, is
    /// limited to 16. The job that would publish the 17th fails permanently.
    pub fn publish(&mut self, topic: impl Into<String>, payload: impl Serialize) -> Publish<'_> {
        Publish {
            cx: self,
            topic: topic.into(),
            payload: serde_json::to_string(&payload),
            key: None,
            name: None,
        }
    }
}

impl Publish<'_> {
    /// Sets the ordering key. Ordered handlers process messages with the same key one at a time, in publishing order.
    /// The default is the ordering key of the event that is being handled.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Names the message, for example after the invoice line that it is about. A handler sends one message for each
    /// event, topic and name, even if a replay publishes it with another payload.
    pub fn id(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    async fn run(self) -> Result<(), HandlerError> {
        let Self {
            cx,
            topic,
            payload,
            key,
            name,
        } = self;
        let payload = payload.map_err(|error| {
            let kind = error.classify();
            HandlerError::permanently(format!(
                "the message on `{topic}` can't be written as JSON ({kind:?})"
            ))
        })?;

        let draft = Draft::new(topic, payload, key, name)
            .map_err(|why| HandlerError::permanently(why.to_string()))?;
        let id = message_ids::next(cx, draft.content()).await?;
        let message = draft.complete(id, cx.delivery())?;
        match cx.journal().clone() {
            Journal::Stored { data_keys, .. } => {
                let delivery = cx.delivery().facts.id;
                outbox::add(cx.tx().await?, &data_keys, delivery, &message).await?;
            }
            Journal::Rehearsed(rehearsal) => {
                cx.tx().await?;
                rehearsal.publish(message).await;
            }
        }
        Ok(())
    }
}

impl<'a> IntoFuture for Publish<'a> {
    type Output = Result<(), HandlerError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl fmt::Debug for Publish<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Publish")
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}
