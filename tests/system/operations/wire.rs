//! Writes events as their providers send them. Each event has a text of its own, by which it is found anywhere.

use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::ledger::{Event, Source};

/// The secret of every source, and the token of the caller of commands.
pub(crate) const SECRET: &str = "whsec_0123456789abcdef0123456789abcdef";
/// A secret that the gateway knows only while it releases the quarantine.
pub(crate) const LATE_SECRET: &str = "whsec_fedcba9876543210fedcba9876543210";

/// Letters and digits only, so that no URL encoding changes it.
pub(crate) fn content(event: usize) -> String {
    format!("content{event}x")
}

pub(crate) fn query_content(event: usize) -> String {
    format!("query{event}x")
}

/// The events whose content is in `text`, in order.
pub(crate) fn events_in(text: &str) -> Vec<usize> {
    let mut events = Vec::new();
    for event in text
        .split("content")
        .skip(1)
        .filter_map(|rest| rest.split_once('x')?.0.parse().ok())
    {
        if !events.contains(&event) {
            events.push(event);
        }
    }
    events
}

pub(crate) struct Wire {
    /// The path and query.
    pub(crate) target: String,
    pub(crate) headers: Vec<(&'static str, String)>,
    /// `None` for a GET.
    pub(crate) body: Option<String>,
}

/// The body of a shop's event, as its provider has it.
pub(crate) fn notification(event: &Event) -> Value {
    let object = json!({"id": event.key, "account": event.account, "note": content(event.number)});
    json!({"event_id": format!("evt_{}", event.number), "event_type": event.kind, "object": object})
}

/// Builds one request with these events of one source.
pub(crate) fn request(events: &[&Event], secret: &str) -> Wire {
    let (event, now) = (events[0], chrono::Utc::now().timestamp());
    let (number, text) = (event.number, content(event.number));
    let sign = |text: &str| {
        let mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes())
            .unwrap()
            .chain_update(text);
        hex::encode(mac.finalize().into_bytes())
    };
    let path = format!("/in/{}", event.sent_to);
    match event.source {
        Source::Shop if event.is_listed => {
            let body = notification(event).to_string();
            let signature = format!("ts={now};h1={}", sign(&format!("{now}:{body}")));
            Wire {
                target: path,
                headers: vec![("paddle-signature", signature)],
                body: Some(body),
            }
        }
        Source::Shop => {
            let object =
                json!({"id": event.key, "account": event.account, "owner": "cus_1", "note": text});
            let body = json!({"id": format!("evt_{number}"), "type": event.kind, "object": object})
                .to_string();
            Wire {
                target: path,
                headers: vec![("x-signature", sign(&body))],
                body: Some(body),
            }
        }
        Source::Bank | Source::Customer => {
            let element = |event: &&Event| {
                json!({
                    "id": format!("EV{}", event.number), "resource_type": "payments", "action": "confirmed",
                    "links": {"payment": event.key}, "note": content(event.number),
                })
            };
            let body =
                json!({"events": events.iter().map(element).collect::<Vec<Value>>()}).to_string();
            Wire {
                target: path,
                headers: vec![("webhook-signature", sign(&body))],
                body: Some(body),
            }
        }
        Source::Sms => {
            let query = format!(
                "messageId=M{number}&msisdn={}&text={text}&timestamp={now}&type=text",
                event.key
            );
            let target = format!("{path}?{query}&sig={}", sign(&format!("&{query}")));
            Wire {
                target,
                headers: Vec::new(),
                body: None,
            }
        }
        Source::App => unreachable!("a message is no request"),
        Source::Pay if event.is_call => {
            let params = json!({"name": "order", "arguments": {"note": text}});
            let call =
                json!({"jsonrpc": "2.0", "id": now, "method": "tools/call", "params": params});
            let accept = ("accept", "application/json, text/event-stream".to_owned());
            let headers = vec![("authorization", format!("Bearer {secret}")), accept];
            Wire {
                target: "/mcp/pay".to_owned(),
                headers,
                body: Some(call.to_string()),
            }
        }
        Source::Pay => {
            let query = if event.has_query {
                format!("?note={}", query_content(number))
            } else {
                String::new()
            };
            let query = if event.is_large {
                query + "&amount=501"
            } else {
                query
            };
            let headers = vec![
                ("authorization", format!("Bearer {secret}")),
                ("idempotency-key", format!("k{number}")),
            ];
            Wire {
                target: format!("{path}/order{query}"),
                headers,
                body: Some(json!({"note": text}).to_string()),
            }
        }
    }
}

/// Asks for the state of a command.
pub(crate) fn command_state(event: &Event) -> Wire {
    let key = match event.is_call {
        true => hex::encode(Sha256::digest(
            json!({"key": [content(event.number)]}).to_string(),
        )),
        false => format!("k{}", event.number),
    };
    let headers = vec![("authorization", format!("Bearer {SECRET}"))];
    Wire {
        target: format!("/in/pay/order/{key}"),
        headers,
        body: None,
    }
}
