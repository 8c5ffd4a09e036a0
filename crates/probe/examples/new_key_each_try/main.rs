//! A client with a bug: it generates a new idempotency key for each attempt. So the service can't know that a retry is
//! the same payment.
//!
//! ```sh
//! cargo build -p hookgate-probe --example new_key_each_try
//! hookgate probe crates/probe/examples/new_key_each_try/probe.toml
//! ```
//!
//! If you pass a key as the second argument, the client uses that key for every try, and the check passes.

use http::{Request, header};
use http_body_util::Full;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use uuid::Uuid;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut args = std::env::args().skip(1);
    let url = args.next().ok_or("usage: new_key_each_try URL [KEY]")?;
    let key = args.next();
    let client = Client::builder(TokioExecutor::new()).build_http::<Full<&[u8]>>();
    for _ in 0..3 {
        // This is the bug: the key should be generated once, before the loop.
        let key = key.clone().unwrap_or_else(|| Uuid::new_v4().to_string());
        let payment = Request::post(format!("{url}/payments"))
            .header("idempotency-key", key)
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::from(&br#"{"order": 7, "cents": 500}"#[..]))?;
        match client.request(payment).await {
            Ok(answer) if answer.status().is_success() => return Ok(()),
            Ok(answer) => eprintln!("the payment was answered {}", answer.status()),
            Err(error) => eprintln!("the payment got no answer: {error}"),
        }
    }
    Err("no try succeeded".into())
}
