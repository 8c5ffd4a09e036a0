//! A handler that the test controls step by step, so that no test has to wait for time to pass.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use hookgate::{Context, Handler, HandlerError, Named, Raw};
use sqlx::{AssertSqlSafe, Executor};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use super::eventually::TIME_LIMIT;

/// Builds a handler that the test controls. Each call appears in the returned `Calls` and waits for the test's
/// instructions.
pub fn controlled_handler(handler: Named) -> (Handler, Calls) {
    let (called, calls) = unbounded_channel();
    let handler = handler.run(lending(move |raw, cx| {
        let called = called.clone();
        Box::pin(async move { obey(&called, &raw, cx).await })
    }));
    (handler, Calls(calls))
}

/// Returns `function` unchanged. The trait bound lets the compiler infer that the closure's future borrows the context.
fn lending<F>(function: F) -> F
where
    F: for<'a> Fn(Raw, &'a mut Context) -> BoxFuture<'a, Result<(), HandlerError>>
        + Send
        + Sync
        + 'static,
{
    function
}

enum Order {
    Execute(String, oneshot::Sender<Result<(), String>>),
    Respond(u16, &'static str, Vec<u8>),
    End(Result<(), HandlerError>),
    Panic,
}

async fn obey(
    called: &UnboundedSender<Call>,
    raw: &Raw,
    cx: &mut Context,
) -> Result<(), HandlerError> {
    let (orders, mut given) = unbounded_channel();
    let call = Call {
        object: object_of(raw),
        delivery: cx.delivery().id(),
        attempt: cx.attempt(),
        sequence: cx.delivery().sequence(),
        replay: cx.delivery().is_replay(),
        key: cx.idempotency_key().into(),
        orders,
    };
    called
        .send(call)
        .map_err(|_| HandlerError::because("the test has ended"))?;
    while let Some(order) = given.recv().await {
        match order {
            Order::Execute(sql, done) => {
                let result = cx.tx().await?.execute(AssertSqlSafe(sql)).await;
                let _ = done.send(result.map(|_| ()).map_err(|error| error.to_string()));
            }
            Order::Respond(status, content_type, body) => cx.respond(status, content_type, body)?,
            Order::End(result) => return result,
            Order::Panic => panic!("as the test told it"),
        }
    }
    Err(HandlerError::because("the test let go of the call"))
}

/// The id of the object that a Stripe event is about.
fn object_of(raw: &Raw) -> String {
    let event: serde_json::Value = serde_json::from_slice(&raw.0).unwrap_or_default();
    event["data"]["object"]["id"]
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

/// The calls to a test-controlled handler, in the order in which they started.
#[derive(Debug)]
pub struct Calls(UnboundedReceiver<Call>);

impl Calls {
    /// Waits for the next run.
    pub async fn next(&mut self) -> Call {
        let next = tokio::time::timeout(TIME_LIMIT, self.0.recv())
            .await
            .expect("no run began");
        next.expect("the handler is registered")
    }

    /// Whether a handler call has started that the test has not fetched yet.
    pub fn has_more(&mut self) -> bool {
        !self.0.is_empty()
    }

    /// The next run, if it has begun already.
    pub fn try_next(&mut self) -> Option<Call> {
        self.0.try_recv().ok()
    }
}

/// A running handler call that waits for instructions from the test.
#[derive(Debug)]
pub struct Call {
    pub object: String,
    pub delivery: uuid::Uuid,
    pub attempt: u32,
    pub sequence: Option<i64>,
    pub replay: bool,
    pub key: Arc<str>,
    orders: UnboundedSender<Order>,
}

impl Call {
    /// Executes SQL through `cx.tx()`.
    pub async fn execute(&self, sql: &str) -> Result<(), String> {
        self.try_execute(sql).await.expect("the run goes on")
    }

    /// Executes SQL through `cx.tx()`. Returns `None` if the handler call was cancelled in the meantime.
    pub async fn try_execute(&self, sql: &str) -> Option<Result<(), String>> {
        let (done, result) = oneshot::channel();
        self.order(Order::Execute(sql.to_owned(), done));
        result.await.ok()
    }

    /// Inserts a row into the table `effect`, whose rows [`super::work::effects`] counts.
    pub async fn write_effect(&self) {
        let sql = format!(
            "insert into effect (object, attempt) values ('{}', {})",
            self.object, self.attempt
        );
        self.execute(&sql).await.expect("write the effect");
    }

    /// Makes the handler call `cx.respond`. The sender gets the response only after the handler succeeds.
    pub fn respond(&self, status: u16, content_type: &'static str, body: impl Into<Vec<u8>>) {
        self.order(Order::Respond(status, content_type, body.into()));
    }

    pub fn succeed(self) {
        self.order(Order::End(Ok(())));
    }

    pub fn fail(self) {
        self.end(HandlerError::because("as the test told it"));
    }

    pub fn end(self, error: HandlerError) {
        self.order(Order::End(Err(error)));
    }

    pub fn panic(self) {
        self.order(Order::Panic);
    }

    /// Sends an instruction to the handler call. Does nothing if the call has already ended or was cancelled.
    fn order(&self, order: Order) {
        let _ = self.orders.send(order);
    }
}
