//! Sample API responses for tests. A test gives only the fields that it cares about.

#![allow(
    clippy::unwrap_used,
    reason = "only tests call this, also those of another crate"
)]

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub const ID: &str = "01998f6e-7a11-7c3e-9d0b-2f4c1a7be502";
const AT: &str = "2026-01-31T12:00:01Z";

/// A delivery, which can be read in full or as a summary.
pub fn delivery<T: DeserializeOwned>(members: Value) -> T {
    let usual = json!({
        "id": ID, "source": "github", "provider": "github", "state": "done", "retrying": false, "held": false,
        "received_at": AT, "events": 1, "copies": 0, "body_size": 0, "retention": "short",
        "method": "POST", "target": "/in/github", "secret_index": 0, "deduplicated": true, "headers": [],
        "body": {"size": 0, "sha256": "", "preview": "", "encoding": "utf-8", "truncated": false},
        "jobs": [], "attempts": [], "answers": [], "received_again": [], "conflicts": [], "timeline": [],
    });
    read(usual, members)
}

pub fn job<T: DeserializeOwned>(members: Value) -> T {
    let usual = json!({
        "handler": "billing", "event": 0, "run": 0, "state": "done", "attempt": 1, "failures": 0, "rescues": 0,
        "out_of_order": false, "ambiguous": false,
    });
    read(usual, members)
}

pub fn attempt<T: DeserializeOwned>(members: Value) -> T {
    let usual = json!({
        "handler": "billing", "event": 0, "run": 0, "attempt": 1, "outcome": "ok", "started_at": AT, "ended_at": AT,
        "out_of_order": false, "ambiguous": false,
    });
    read(usual, members)
}

fn read<T: DeserializeOwned>(mut usual: Value, members: Value) -> T {
    usual
        .as_object_mut()
        .unwrap()
        .extend(members.as_object().unwrap().clone());
    serde_json::from_value(usual).unwrap()
}
