//! Python tools for testing the AWS clients: moto emulates the services, and botocore gives reference signatures.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::process::{Child, Stdio};
use std::sync::OnceLock;

use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use super::python::python;
use super::scripted_server::ReceivedRequest;
use super::skipped::skipped;

fn run(script: &str) -> Option<Child> {
    python()
        .args(["-c", script])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .ok()
}

/// The address of moto's server. There is one for this process, and it ends when its standard input does.
pub fn moto() -> Option<SocketAddr> {
    static MOTO: OnceLock<Option<(SocketAddr, Child)>> = OnceLock::new();
    let moto = MOTO.get_or_init(|| {
        let mut child = run(include_str!("aws/server.py"))?;
        let port = BufReader::new(child.stdout.take()?).lines().next()?.ok()?;
        Some((
            SocketAddr::from(([127, 0, 0, 1], port.parse().ok()?)),
            child,
        ))
    });
    if moto.is_none() {
        skipped(
            "moto does not start: pip install 'moto[server]', and name that Python in HOOKGATE_TEST_PYTHON",
        );
    }
    moto.as_ref().map(|(addr, _)| *addr)
}

/// Checks that each request has the signature that botocore computes for its service, in this region and with this key.
pub fn assert_signed(
    requests: &[(ReceivedRequest, &str)],
    region: &str,
    (id, secret): (&str, &str),
) {
    let (mut input, mut signatures) = (Vec::new(), Vec::new());
    for (asked, service) in requests {
        let day = &asked.header("x-amz-date")[..8];
        let start = format!(
            "AWS4-HMAC-SHA256 Credential={id}/{day}/{region}/{service}/aws4_request, SignedHeaders="
        );
        let rest = asked
            .header("authorization")
            .strip_prefix(&start)
            .unwrap_or_else(|| panic!("{start}: {asked:?}"));
        let (names, signature) = rest.split_once(", Signature=").expect("a signature");
        let headers: Map<String, Value> = names
            .split(';')
            .map(|name| (name.into(), asked.header(name).into()))
            .collect();
        let mut names = asked.headers.keys().map(http::HeaderName::as_str);
        assert!(
            names.all(|name| !name.starts_with("x-amz-") || headers.contains_key(name)),
            "{asked:?}"
        );
        // botocore takes the body's hash from this header.
        assert_eq!(
            asked.header("x-amz-content-sha256"),
            hex::encode(Sha256::digest(&asked.body))
        );
        signatures.push(signature);
        input.push(json!({
            "method": asked.method, "target": asked.target, "headers": headers, "body": hex::encode(&asked.body),
            "service": service, "region": region, "secret": secret,
        }));
    }
    let computed = run(include_str!("aws/signatures.py")).and_then(|mut child| {
        let written = child
            .stdin
            .take()?
            .write_all(json!(input).to_string().as_bytes());
        child
            .wait_with_output()
            .ok()
            .filter(|output| written.is_ok() && output.status.success())
    });
    match computed {
        Some(output) => assert_eq!(
            Vec::from_iter(String::from_utf8_lossy(&output.stdout).lines()),
            signatures
        ),
        None => skipped(
            "botocore does not sign: pip install botocore, and name that Python in HOOKGATE_TEST_PYTHON",
        ),
    }
}
