//! A mock destination that responds with arbitrary bytes, optionally without end.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The answer to each request.
#[derive(Debug, Clone, Default)]
pub(super) struct ScriptedResponse {
    pub(super) first: Vec<u8>,
    /// Bytes to send repeatedly after `first`, and the pause between repetitions. If `None`, the server closes the
    /// connection instead.
    pub(super) then: Option<(Vec<u8>, Duration)>,
    /// If true, the server responds right after the request headers and never reads the body.
    pub(super) is_hasty: bool,
}

impl ScriptedResponse {
    pub(super) fn once(first: impl Into<Vec<u8>>) -> Self {
        Self {
            first: first.into(),
            ..Self::default()
        }
    }

    pub(super) fn endless(first: &str, then: &str, pause: Duration) -> Self {
        Self {
            first: first.into(),
            then: Some((then.into(), pause)),
            is_hasty: false,
        }
    }
}

/// A running server. Ends with the test.
pub(super) struct RawDestination {
    pub(super) addr: SocketAddr,
    heads: Arc<Mutex<Vec<String>>>,
}

impl RawDestination {
    pub(super) async fn saying(says: ScriptedResponse) -> Self {
        Self::at("127.0.0.1:0", says).await
    }

    pub(super) async fn at(addr: &str, says: ScriptedResponse) -> Self {
        let listener = TcpListener::bind(addr).await.expect("a port");
        let addr = listener.local_addr().expect("an address");
        let heads = Arc::new(Mutex::default());
        let seen = Arc::clone(&heads);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(speak(stream, says.clone(), Arc::clone(&seen)));
            }
        });
        Self { addr, heads }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}/hooks", self.addr)
    }

    /// Returns the raw request line and headers of each request received so far.
    pub(super) fn heads(&self) -> Vec<String> {
        self.heads.lock().expect("no panic").clone()
    }
}

async fn speak(
    mut stream: TcpStream,
    says: ScriptedResponse,
    heads: Arc<Mutex<Vec<String>>>,
) -> std::io::Result<()> {
    let mut request = Vec::new();
    let head = loop {
        if let Some(end) = request.windows(4).position(|four| four == b"\r\n\r\n") {
            break String::from_utf8_lossy(&request[..end]).into_owned();
        }
        if stream.read_buf(&mut request).await? == 0 {
            return Ok(());
        }
    };
    // Reads the whole body, because closing the connection earlier would reset it.
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
        .unwrap_or(0);
    while !says.is_hasty && request.len() < head.len() + 4 + length {
        stream.read_buf(&mut request).await?;
    }
    heads.lock().expect("no panic").push(head);
    stream.write_all(&says.first).await?;
    while let Some((again, pause)) = &says.then {
        tokio::time::sleep(*pause).await;
        stream.write_all(again).await?;
    }
    Ok(())
}
