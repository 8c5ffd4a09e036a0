//! `hookgate mcp`.

use std::process::Stdio;

use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::{ACME, PAYMENTS, ToolFixture, state};

/// The lines that the bridge writes for these, once its input has ended.
async fn bridged(url: &str, token: &str, lines: &str) -> Vec<Value> {
    let mut command = Command::new(crate::support::built::hookgate());
    command
        .args(["mcp", url, "--task", "ticket-1", "--step", "refund"])
        .env("HOOKGATE_MCP_TOKEN", token);
    let mut bridge = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    bridge
        .stdin
        .take()
        .unwrap()
        .write_all(lines.as_bytes())
        .await
        .unwrap();
    let output = bridge.wait_with_output().await.unwrap();
    assert!(output.status.success());
    String::from_utf8(output.stdout)
        .unwrap()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[tokio::test]
async fn the_bridge_responds_to_every_request_and_derives_the_key_from_its_flags() {
    let offer = ToolFixture::start(&PAYMENTS.replace("key = [\"order\"]", ""), &[]).await;
    let params = json!({"name": "refund", "arguments": {"order": 7, "amount": 1}});
    let call = json!({"jsonrpc": "2.0", "id": "a", "method": "tools/call", "params": params});
    for is_repeated in [false, true] {
        let answers = bridged(&offer.url, ACME, &format!("\nnot JSON\n{call}\n")).await;
        assert_eq!(
            json!([answers.len(), answers[0]["error"]["code"], answers[1]["id"]]),
            json!([2, -32700, "a"])
        );
        assert_eq!(
            state(&answers[1]["result"]["structuredContent"]),
            ("completed", is_repeated)
        );
    }
    let refused = bridged(&offer.url, "token-of-nobody-01", &call.to_string()).await;
    assert!(
        refused[0]["error"]["message"]
            .as_str()
            .unwrap()
            .contains("HOOKGATE_MCP_TOKEN"),
        "{refused:?}"
    );
    offer.running.shutdown().await;
}

#[tokio::test]
async fn initialize_accepts_every_protocol_version_with_a_handshake() {
    let offer = ToolFixture::start(PAYMENTS, &[]).await;
    for version in ["2024-11-05", "2025-03-26", "2025-06-18", "2025-11-25"] {
        let params = json!({"protocolVersion": version, "capabilities": {}, "clientInfo": {"name": "a", "version": "1"}});
        let hello = json!({"jsonrpc": "2.0", "id": 0, "method": "initialize", "params": params});
        assert_eq!(
            bridged(&offer.url, ACME, &hello.to_string()).await[0]["result"]["protocolVersion"],
            version
        );
    }
    offer.running.shutdown().await;
}
