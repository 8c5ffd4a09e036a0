//! Reads what a program prints, and masks its secrets before anything is kept.

use bytes::Bytes;
use hookgate_base::answers::{Answer, MAX_ANSWER_BYTES};
use hookgate_deliver::handler::Printed;
use hookgate_net::masking::MaskedSecrets;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, StatusCode};
use serde::de::IgnoredAny;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The capacity of a pipe on Linux.
const READ_BUFFER_BYTES: usize = 64 * 1024;
/// How much of standard error is searched for its last line.
pub(super) const STDERR_TAIL_BYTES: usize = 4096;
/// One byte more than an answer may have, which shows that it is too large.
pub(super) const RESPONSE_BUFFER_BYTES: usize = MAX_ANSWER_BYTES + 1;
/// How many characters of the last line an error quotes.
const MAX_QUOTED_CHARS: usize = 300;

/// Standard output or standard error.
pub(super) struct Stream<'a> {
    secrets: &'a MaskedSecrets,
    printed: &'a Printed,
    /// What was read and may be the beginning of a secret.
    unmasked: Vec<u8>,
    /// The last `keeps` bytes, masked.
    end: Vec<u8>,
    keeps: usize,
}

impl<'a> Stream<'a> {
    pub(super) fn new(secrets: &'a MaskedSecrets, printed: &'a Printed, keeps: usize) -> Self {
        Self {
            secrets,
            printed,
            unmasked: Vec::new(),
            end: Vec::new(),
            keeps,
        }
    }

    /// Reads until every process has closed the pipe.
    pub(super) async fn read(&mut self, mut pipe: impl AsyncRead + Unpin) {
        loop {
            self.unmasked.reserve(READ_BUFFER_BYTES);
            if !pipe
                .read_buf(&mut self.unmasked)
                .await
                .is_ok_and(|read| read > 0)
            {
                return;
            }

            let (masked, rest) = self.secrets.mask_partial(&self.unmasked);
            let settled = self.unmasked.len() - rest.len();
            self.unmasked.drain(..settled);
            self.keep(&masked);

            // A program that prints without a pause must not hold this thread.
            tokio::task::yield_now().await;
        }
    }

    fn keep(&mut self, masked: &[u8]) {
        self.printed.push(masked);
        self.end.extend_from_slice(masked);
        self.end.drain(..self.end.len().saturating_sub(self.keeps));
    }

    /// Keeps what was held back, and returns the end of the stream.
    pub(super) fn finish(mut self) -> Vec<u8> {
        let masked = self.secrets.mask(&self.unmasked);
        self.keep(&masked);
        self.end
    }
}

/// The last line that is not blank, without colours and other control characters.
pub(super) fn last_line(errors: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(errors);
    text.rsplit(['\n', '\r'])
        .map(plain)
        .find(|line| !line.is_empty())
}

fn plain(line: &str) -> String {
    let mut pieces = line.split("\x1b[");
    let first = pieces.next().unwrap_or_default();
    // Such a sequence ends with its first letter.
    let rest = pieces.map(|piece| {
        piece
            .split_once(|c: char| c.is_ascii_alphabetic())
            .map_or("", |(_, text)| text)
    });
    let text: String = [first].into_iter().chain(rest).collect();
    text.replace(char::is_control, " ")
        .trim()
        .chars()
        .take(MAX_QUOTED_CHARS)
        .collect()
}

/// Standard output as the answer to the event's sender.
pub(super) fn answer(output: Vec<u8>) -> Option<Answer> {
    if output.len() > MAX_ANSWER_BYTES {
        let why = format!(
            "the command printed more than {} kB",
            MAX_ANSWER_BYTES / 1024
        );
        tracing::warn!(
            why,
            "answer.not_relayed: the destination's answer can't be passed on"
        );
        return None;
    }

    let is_json = serde_json::from_slice::<IgnoredAny>(&output).is_ok();
    let content_type = if is_json {
        "application/json"
    } else {
        "text/plain; charset=utf-8"
    };
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(content_type))]);
    Some(Answer {
        status: StatusCode::OK,
        headers,
        body: Bytes::from(output),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_is_plain_text() {
        let errors = b"10%\r20%\r\x1b[1;31mfatal:\x1b[0m\tno \xff\r\n\x1b[0m\n \n";
        assert_eq!(last_line(errors).as_deref(), Some("fatal: no \u{fffd}"));
        assert_eq!(last_line(b"\n"), None);
    }
}
