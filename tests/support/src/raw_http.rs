//! A raw HTTP client, for sending requests that a normal client would not send, and for comparing responses byte by
//! byte.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use super::eventually::TIME_LIMIT;

/// The timeout for the server to close a connection.
const CLOSE_TIME_LIMIT: Duration = Duration::from_secs(10);

/// Sends exactly these bytes and reads one complete response, keeping the connection open meanwhile. The `date` header
/// is removed from the response.
pub async fn exchange(to: SocketAddr, request: &[u8]) -> RawResponse {
    let mut connection = Connection::open(to).await;
    connection.send(request).await;
    connection.read_response().await
}

/// A raw connection that lets a test send a request in several pieces.
#[derive(Debug)]
pub struct Connection<S = TcpStream> {
    stream: S,
    heard: Vec<u8>,
}

impl Connection {
    pub async fn open(to: SocketAddr) -> Self {
        Self::over(TcpStream::connect(to).await.expect("connect"))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    pub fn over(stream: S) -> Self {
        Self {
            stream,
            heard: Vec::new(),
        }
    }

    pub async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.try_send(bytes).await.expect("send");
    }

    pub async fn try_send(&mut self, bytes: impl AsRef<[u8]>) -> std::io::Result<()> {
        self.stream.write_all(bytes.as_ref()).await?;
        self.stream.flush().await
    }

    /// Waits for the next whole answer.
    pub async fn read_response(&mut self) -> RawResponse {
        tokio::time::timeout(TIME_LIMIT, self.read())
            .await
            .expect("an answer in time")
    }

    async fn read(&mut self) -> RawResponse {
        loop {
            if let Some((answer, length)) = RawResponse::first(&self.heard) {
                self.heard.drain(..length);
                return answer;
            }
            let read = self.stream.read_buf(&mut self.heard).await.expect("read");
            assert!(
                read > 0,
                "closed before a whole answer: {:?}",
                String::from_utf8_lossy(&self.heard)
            );
        }
    }

    /// Waits until the server closes the connection. Returns the unread data that the server sent before closing.
    pub async fn end(mut self) -> String {
        // Ignore read errors, because a reset also means that the connection is closed.
        let read = self.stream.read_to_end(&mut self.heard);
        let _ = tokio::time::timeout(CLOSE_TIME_LIMIT, read)
            .await
            .expect("an end in time");
        String::from_utf8_lossy(&self.heard).into_owned()
    }
}

/// A raw HTTP response, without the `Date` header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawResponse {
    pub status: u16,
    pub headers: Vec<String>,
    pub body: String,
}

impl RawResponse {
    /// The first whole answer in these bytes, and where it ends.
    fn first(bytes: &[u8]) -> Option<(Self, usize)> {
        let end = bytes.windows(4).position(|four| four == b"\r\n\r\n")?;
        let (head, body) = (String::from_utf8_lossy(&bytes[..end]), &bytes[end + 4..]);
        let mut lines = head.lines();
        let status = lines.next()?.split(' ').nth(1)?.parse().ok()?;
        let headers: Vec<String> = lines
            .map(str::to_ascii_lowercase)
            .filter(|line| !line.starts_with("date:"))
            .collect();
        let length = headers
            .iter()
            .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
            .unwrap_or(0);
        let body = String::from_utf8_lossy(body.get(..length)?).into_owned();
        Some((
            Self {
                status,
                headers,
                body,
            },
            end + 4 + length,
        ))
    }

    /// The value of a header, lower-cased.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }
}
