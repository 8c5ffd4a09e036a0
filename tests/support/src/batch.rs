//! Helpers that build batched webhook requests, and a handler that reports each event that it receives.

use hookgate::{Context, Handler, Named, Raw};
use hookgate_providers::{Headers, Secret, Unsigned, find, sign};
use serde_json::Value;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::eventually::TIME_LIMIT;
use super::gateway::{GatewayResponse, client};

/// A provider that puts many events in one request.
#[derive(Debug, Clone, Copy)]
pub struct Batching {
    pub provider: &'static str,
    pub secret: &'static str,
    /// The text in the request's body before and after the list of events.
    pub around: (&'static str, &'static str),
    /// The part of the URL after the source's name.
    pub query: &'static str,
}

impl Batching {
    /// A source of this provider, called `batch`.
    pub fn source(&self, more: &str) -> String {
        let Self {
            provider, secret, ..
        } = self;
        format!(
            "[source.batch]\nprovider = {provider:?}\nsecrets = [{{ literal = {secret:?} }}]\n{more}\n"
        )
    }

    pub fn body(&self, elements: &[String]) -> String {
        format!("{}{}{}", self.around.0, elements.join(" ,"), self.around.1)
    }

    /// Posts a batch with one event for each of `elements`, signed with the current time.
    pub async fn send(&self, gateway: &hookgate::Running, elements: &[String]) -> GatewayResponse {
        let body = self.body(elements);
        // Use port 0 in the signed URL. To verify the signature, the gateway rebuilds the URL with its configured port,
        // which is 0 in tests.
        let target = format!("/in/batch{}", self.query);
        let (headers, url) = (Headers::new(), format!("http://127.0.0.1:0{target}"));
        let now = chrono::Utc::now().timestamp();
        let unsigned = Unsigned {
            method: "POST",
            url: &url,
            headers: &headers,
            body: body.as_bytes(),
            id: "",
            now,
        };
        let secret = Secret::new(self.secret).expect("a secret");
        // Adyen needs no signature header, because each item in the body has its own signature.
        let signed = match self.provider {
            "adyen" => Headers::new(),
            name => sign(find(name).expect("a provider"), &unsigned, &secret).expect("sign"),
        };
        let url = format!(
            "http://{}{target}",
            gateway.ingest_addr().expect("it receives")
        );
        let mut request = client()
            .post(url)
            .header("content-type", "application/json")
            .body(body);
        for (name, value) in signed.iter() {
            request = request.header(name, value);
        }
        let response = request.send().await.expect("an answer");
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let text = response.text().await.expect("a body");
        GatewayResponse {
            status,
            headers,
            json: serde_json::from_str(&text).unwrap_or(Value::Null),
            text,
        }
    }
}

/// The data that a handler received for one event in a batch.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seen {
    pub event: u32,
    pub id: Option<String>,
    pub event_type: Option<String>,
    pub key: Option<String>,
    pub version: Option<i64>,
    pub element: String,
}

/// The runs of [`observer`], in the order they came.
pub struct Observed(UnboundedReceiver<Seen>);

impl Observed {
    /// Waits for the next `n` handler calls, and returns them sorted by the event's position in the batch.
    pub async fn next(&mut self, n: usize) -> Vec<Seen> {
        let mut seen = Vec::new();
        while seen.len() < n {
            let next = tokio::time::timeout(TIME_LIMIT, self.0.recv())
                .await
                .expect("the handler never ran");
            seen.push(next.expect("the handler is there"));
        }
        seen.sort();
        seen
    }

    /// Whether there are runs that the test has not read.
    pub fn has_more(&self) -> bool {
        !self.0.is_empty()
    }
}

/// A handler that succeeds and reports what it got.
pub fn observer(handler: Named) -> (Handler, Observed) {
    let (told, seen) = unbounded_channel();
    let handler = handler.run(move |Raw(bytes): Raw, cx: &mut Context| {
        let delivery = cx.delivery();
        let owned = |text: Option<&str>| text.map(str::to_owned);
        let _ = told.send(Seen {
            event: delivery.event(),
            id: owned(delivery.event_id()),
            event_type: owned(delivery.event_type()),
            key: owned(delivery.ordering_key()),
            version: delivery.version(),
            element: String::from_utf8_lossy(&bytes).into_owned(),
        });
        async { Ok(()) }
    });
    (handler, Observed(seen))
}
