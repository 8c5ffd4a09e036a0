//! Forwards to SQS. moto stands in for the service, and a scripted server for the answers that moto never gives.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use axum::Json;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::StatusCode;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::faulty_proxy::FaultyProxy;
use super::{Fault, Received, SECRET, Server};
use crate::support::aws::{assert_signed, moto};
use crate::support::gateway::{Signed, client};
use crate::support::one_forward::{OneForward, event};
use crate::support::scripted_server::{ReceivedRequest, ScriptedServer};

super::conformance::conformance!(
    #[ignore = "system: needs a broker"]
    Queue
);

const KEY: (&str, &str) = ("AKIDEXAMPLE", SECRET);
const SESSION: &str = "sess1on-token";

fn settings(addr: SocketAddr, queue: &str) -> String {
    format!(
        "to = 'sqs+http://{addr}/123456789012/{queue}'\naws = {{ region = 'eu-west-1', access_key_id = '{}', \
         secret_access_key = '{}', session_token = '{SESSION}' }}",
        KEY.0, KEY.1
    )
}

/// A queue of this test's own.
struct Queue {
    moto: SocketAddr,
    proxy: FaultyProxy,
    name: String,
    fault: Fault,
    /// The messages that were taken out of it.
    taken: Mutex<Vec<Value>>,
}

impl Queue {
    async fn new(suffix: &str, fault: Fault) -> Option<Self> {
        let moto = tokio::task::spawn_blocking(moto).await.unwrap()?;
        let name = format!("{}{suffix}", uuid::Uuid::new_v4());
        let queue = Self {
            moto,
            proxy: FaultyProxy::to(moto, fault),
            name,
            fault,
            taken: Mutex::default(),
        };
        if fault != Fault::Refusing {
            queue.create().await;
        }
        Some(queue)
    }

    async fn create(&self) {
        let attributes = if self.name.ends_with(".fifo") {
            json!({ "FifoQueue": "true" })
        } else {
            json!({})
        };
        self.call(
            "CreateQueue",
            json!({ "QueueName": self.name, "Attributes": attributes }),
        )
        .await;
    }

    async fn call(&self, action: &str, mut parameters: Value) -> Value {
        if action != "CreateQueue" {
            parameters["QueueUrl"] =
                format!("http://{}/123456789012/{}", self.moto, self.name).into();
        }
        // moto reads the service and the region from a signature, and checks nothing else of it.
        let scope = "AWS4-HMAC-SHA256 Credential=test/20260101/eu-west-1/sqs/aws4_request, SignedHeaders=host, Signature=0";
        let request = client()
            .post(format!("http://{}/", self.moto))
            .header("authorization", scope);
        let request = request
            .header("content-type", "application/x-amz-json-1.0")
            .body(parameters.to_string());
        let answer = request
            .header("x-amz-target", format!("AmazonSQS.{action}"))
            .send()
            .await
            .unwrap();
        answer
            .error_for_status()
            .unwrap()
            .json()
            .await
            .unwrap_or_default()
    }

    /// The next messages, which stay in the queue.
    async fn next(&self) -> Vec<Value> {
        let all = json!({
            "MaxNumberOfMessages": 10, "VisibilityTimeout": 0, "MessageAttributeNames": ["All"], "AttributeNames": ["All"],
        });
        self.call("ReceiveMessage", all).await["Messages"]
            .as_array()
            .cloned()
            .unwrap_or_default()
    }

    async fn messages(&self) -> Vec<Value> {
        loop {
            let next = self.next().await;
            // Unlike SQS, moto forgets the deduplication id of a deleted message.
            if self.fault == Fault::LosesAnswer {
                return next;
            }
            if next.is_empty() {
                return self.taken.lock().unwrap().clone();
            }
            for message in next {
                self.call(
                    "DeleteMessage",
                    json!({ "ReceiptHandle": message["ReceiptHandle"] }),
                )
                .await;
                self.taken.lock().unwrap().push(message);
            }
        }
    }
}

/// Reads a message as the guide says.
fn decoded(message: &Value) -> Received {
    let attributes = message["MessageAttributes"].as_object().unwrap().iter();
    let mut headers: BTreeMap<String, String> = attributes
        .map(|(name, it)| (name.clone(), it["StringValue"].as_str().unwrap().to_owned()))
        .collect();
    assert!(
        headers.len() <= 10 && !headers.values().any(String::is_empty),
        "{headers:?}"
    );
    let text = message["Body"].as_str().unwrap();
    let body = match headers.get("hookgate-body-encoding").map(String::as_str) {
        None => text.into(),
        Some("empty") => Vec::new(),
        Some(_) => BASE64_STANDARD.decode(text).unwrap(),
    };
    let rest = headers.remove("hookgate-headers");
    headers.extend(
        rest.iter()
            .flat_map(|json| serde_json::from_str::<BTreeMap<String, String>>(json).unwrap()),
    );
    Received { headers, body }
}

impl Server for Queue {
    const UNREACHABLE: &str = "nothing is listening at 127.0.0.1:";
    const DEDUPLICATES: bool = true;
    const KEY_TTL: Duration = Duration::from_secs(300);
    // The body alone would fit.
    const TOO_LARGE: Option<(usize, &str)> = Some((1024 * 1024 - 100, "1048576 bytes"));

    async fn with(fault: Fault) -> Option<Self> {
        Self::new(".fifo", fault).await
    }

    async fn recover(&mut self) {
        self.proxy.open();
        if std::mem::replace(&mut self.fault, Fault::None) == Fault::Refusing {
            self.create().await;
        }
    }

    fn settings(&self) -> String {
        settings(self.proxy.addr, &self.name)
    }

    fn proxies(&self) -> &[FaultyProxy] {
        std::slice::from_ref(&self.proxy)
    }

    async fn received(&self) -> Vec<Received> {
        self.messages().await.iter().map(decoded).collect()
    }
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn any_body_and_header_reaches_a_standard_queue_intact_within_the_queues_own_limit() {
    let Some(queue) = Queue::new("", Fault::None).await else {
        return;
    };
    queue
        .call(
            "SetQueueAttributes",
            json!({ "Attributes": { "MaximumMessageSize": "4096" } }),
        )
        .await;
    let gateway = OneForward::start(
        &format!("{}\nheaders = {{ 'aws.x' = 'a' }}", queue.settings()),
        &[],
    )
    .await;
    let bodies: [(&[u8], _); 5] = [
        ("\t\r\n<é😀\u{7f}\u{fffd}>".as_bytes(), None),
        (b"", Some("empty")),
        (b"\xff\xfe", Some("base64")),
        (b"a\0b", Some("base64")),
        ("\u{ffff}".as_bytes(), Some("base64")),
    ];
    let odd = [
        ("x-empty", ""),
        ("x..dots", "1"),
        ("x+plus", "1"),
        ("x-no-character", "\u{fffe}"),
    ];
    for (n, (body, _)) in bodies.iter().enumerate() {
        let event = Signed::standard(&format!("evt_{n}"), *body)
            .with("x-twice", "a")
            .with("x-twice", "b");
        let attempt = gateway
            .attempt(
                odd.iter()
                    .fold(event, |event, (name, value)| event.with(name, value)),
            )
            .await;
        assert_eq!(attempt.outcome, "ok", "{attempt:?}");
    }
    let messages = queue.messages().await;
    assert_eq!(messages.len(), bodies.len());
    for (message, (body, encoding)) in messages.iter().zip(bodies) {
        let (
            Received {
                headers,
                body: read,
            },
            attributes,
        ) = (decoded(message), &message["MessageAttributes"]);
        assert_eq!(
            (
                &read[..],
                attributes["hookgate-body-encoding"]["StringValue"].as_str()
            ),
            (body, encoding)
        );
        assert!(
            attributes.get("webhook-id").is_some() && attributes.get("aws.x").is_none(),
            "{attributes}"
        );
        assert!(
            !message.to_string().contains(['\u{fffe}', '\u{ffff}']),
            "{message}"
        );
        assert!(
            message["Attributes"].get("MessageGroupId").is_none(),
            "{message}"
        );
        for (name, value) in odd.into_iter().chain([("x-twice", "a, b"), ("aws.x", "a")]) {
            assert_eq!(headers[name], value, "{name}");
        }
    }
    let attempt = gateway
        .attempt(Signed::github("evt_large", "push", "x".repeat(5000)))
        .await;
    assert!(
        attempt.outcome == "permanent" && attempt.error.contains("`MaximumMessageSize` is 4096"),
        "{attempt:?}"
    );
    gateway.running.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_group_is_the_ordering_key_or_its_hash_and_events_without_a_key_share_none() {
    let Some(queue) = Queue::new(".fifo", Fault::None).await else {
        return;
    };
    let gateway = OneForward::start(&queue.settings(), &[]).await;
    let keys = [
        "k".repeat(128),
        "k".repeat(129),
        "a b".to_owned(),
        "é".to_owned(),
    ];
    for (n, key) in keys.iter().enumerate() {
        gateway
            .send(Signed::stripe_event(&format!("evt_{n}"), "a.b", key))
            .await;
    }
    for id in ["evt_a", "evt_b"] {
        gateway.send(Signed::standard(id, "{}")).await;
    }
    gateway.finish().await;
    let messages = queue.messages().await;
    let group = |message: &Value| {
        message["Attributes"]["MessageGroupId"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let groups: BTreeSet<String> = messages.iter().map(group).collect();
    assert_eq!(groups.len(), 6, "{groups:?}");
    assert!(groups.contains(&keys[0]), "{groups:?}");
    assert!(
        keys[1..]
            .iter()
            .all(|key| groups.contains(&hex::encode(Sha256::digest(key)))),
        "{groups:?}"
    );
    gateway.running.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn requests_are_signed_and_each_sqs_error_has_its_outcome_and_suggested_fix() {
    /// What SQS answers, and the attempt's outcome, status and error.
    type Case<'a> = (u16, &'a str, &'a str, &'a str, Option<i32>, &'a str);
    const CASES: [Case<'_>; 9] = [
        (200, "", "", "failed", None, "another MD5"),
        (
            400,
            "QueueDoesNotExist",
            "No queue.",
            "failed",
            Some(503),
            "create the queue",
        ),
        (
            403,
            "AccessDenied",
            "Not authorized.",
            "permanent",
            Some(403),
            "allow sqs:SendMessage",
        ),
        (
            400,
            "KmsAccessDenied",
            "No key.",
            "permanent",
            Some(403),
            "kms:GenerateDataKey",
        ),
        (
            400,
            "InvalidSignatureException",
            "Signature expired: …",
            "failed",
            Some(403),
            "clock",
        ),
        (
            403,
            "ExpiredToken",
            "Expired.",
            "failed",
            Some(403),
            "replace them and reload",
        ),
        (
            403,
            "SignatureDoesNotMatch",
            SESSION,
            "failed",
            Some(403),
            "SignatureDoesNotMatch: ***; check",
        ),
        (
            500,
            "InternalFailure",
            "Oops.",
            "failed",
            Some(500),
            "InternalFailure: Oops.",
        ),
        (
            400,
            "RequestThrottled",
            "Slow down.",
            "snoozed",
            Some(429),
            "this forward pauses",
        ),
    ];
    let sqs = ScriptedServer::start(async |asked: ReceivedRequest| {
        let (status, code, message, ..) = CASES[asked.index.min(CASES.len() - 1)];
        let body =
            json!({ "__type": format!("com.amazonaws.sqs#{code}"), "message": message, "MD5OfMessageBody": "0" });
        (StatusCode::from_u16(status).unwrap(), Json(body))
    })
    .await;
    let gateway = OneForward::start(
        &format!("{}\npermanent = '4xx'", settings(sqs.addr, "orders")),
        &[],
    )
    .await;
    for (n, (.., outcome, status, part)) in CASES.into_iter().enumerate() {
        let attempt = gateway.attempt(event(n)).await;
        assert_eq!(
            (attempt.outcome.as_str(), attempt.status),
            (outcome, status),
            "{attempt:?}"
        );
        assert!(attempt.error.contains(part), "{attempt:?}");
        assert_eq!(
            attempt.called == Some(false),
            !matches!(status, None | Some(500)),
            "{attempt:?}"
        );
    }
    gateway.running.shutdown().await;
    assert_signed(&[(sqs.asked().remove(0), "sqs")], "eu-west-1", KEY);
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn the_error_for_a_port_without_tls_suggests_the_sqs_http_scheme() {
    let Some(queue) = Queue::new("", Fault::None).await else {
        return;
    };
    let gateway = OneForward::start(&queue.settings().replace("sqs+http://", "sqs://"), &[]).await;
    let attempt = gateway.attempt(Signed::standard("evt_1", "{}")).await;
    assert!(
        attempt.error.contains("has to begin with sqs+http://"),
        "{attempt:?}"
    );
    gateway.running.shutdown().await;
}
