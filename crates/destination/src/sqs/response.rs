//! Reads SQS's answer to `SendMessage`. This module does no I/O.
//!
//! <https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/CommonErrors.html>

use hookgate_config::Permanent;
use hookgate_net::aws::element;
use hookgate_net::{Failure, Refusal, Retry};
use http::StatusCode;
use md5::{Digest, Md5};
use serde::Deserialize;

/// Checks that a successful answer is SQS's, and is about this body. The checksum of the attributes is not compared,
/// because they differ between attempts, and a FIFO queue keeps those of the first.
pub(super) fn confirmation(answer: &[u8], body: &str) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Sent {
        #[serde(rename = "MD5OfMessageBody")]
        md5: String,
    }
    let why = match serde_json::from_slice(answer) {
        Ok(Sent { md5 }) if md5.eq_ignore_ascii_case(&hex::encode(Md5::digest(body))) => {
            return Ok(());
        }
        Ok(_) => {
            "SQS confirmed a message with another MD5 than the one that was sent, so the queue may hold a damaged copy"
        }
        Err(_) => {
            "the answer is no confirmation in SQS's JSON protocol, so the queue may or may not have the event: is `to` right?"
        }
    };
    Err(Failure::Unanswered(why.to_owned()))
}

/// An answer that is no success.
pub(super) struct Error {
    status: StatusCode,
    /// Empty if the answer has none.
    pub(super) code: String,
    message: String,
}

impl Error {
    pub(super) fn read(status: StatusCode, body: &[u8]) -> Self {
        let text = String::from_utf8_lossy(body);
        let json: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        // What stands in front of the service may answer in XML.
        let code = json["__type"]
            .as_str()
            .and_then(|name| name.rsplit('#').next())
            .or(element(&text, "Code"));
        let message = json["message"]
            .as_str()
            .or(json["Message"].as_str())
            .or(element(&text, "Message"));
        Self {
            status,
            code: code.unwrap_or_default().to_owned(),
            message: message.unwrap_or(&text).to_owned(),
        }
    }

    /// What the server said. It may repeat secrets.
    pub(super) fn description(&self) -> String {
        if self.code.is_empty() {
            self.message.clone()
        } else {
            format!("{}: {}", self.code, self.message)
        }
    }

    /// Judges the refusal of a message of `size` bytes. `why` quotes it.
    pub(super) fn judge(&self, why: String, size: usize, permanent: &Permanent) -> Failure {
        let status = self.status.as_u16();
        let code = self.code.as_str();
        let limit = self
            .message
            .split_once("must be shorter than ")
            .and_then(|(_, rest)| rest.split(' ').next());
        if let Some(limit) = limit.and_then(|limit| limit.parse().ok()) {
            return Failure::too_large(size, limit, "the queue's `MaximumMessageSize`");
        }

        let refusal = |status, why, retry, proves_no_effect| {
            Failure::Refused(Refusal {
                status,
                why,
                retry,
                proves_no_effect,
                is_by_rule: false,
                is_handler_failure: false,
            })
        };
        if status == 429 || code.contains("Throttl") || code == "OverLimit" {
            refusal(429, why, Retry::AfterPause(None), true)
        } else if status >= 500 {
            refusal(status, why, Retry::Later(None), false)
        } else if status == 413 {
            refusal(
                status,
                format!("{why}; the message has {size} bytes"),
                Retry::Never,
                true,
            )
        } else if code.ends_with("QueueDoesNotExist") || code.ends_with("NonExistentQueue") {
            // No event can be sent until somebody creates it, so this counts against the breaker.
            let advice = "create the queue, or correct the region, account and name in `to`";
            Failure::refused(503, format!("{why}; {advice}"), permanent)
        } else if code.to_ascii_lowercase().starts_with("kms") {
            let advice = "the queue's key must be enabled, and allow the sender kms:GenerateDataKey and kms:Decrypt";
            Failure::refused(403, format!("{why}; {advice}"), permanent)
        } else if code.starts_with("AccessDenied") {
            let advice =
                "allow sqs:SendMessage on the queue, in the sender's policy or in the queue's";
            Failure::refused(403, format!("{why}; {advice}"), permanent)
        } else if self.status.is_client_error() && status != 408 {
            Failure::refused(status, why, permanent)
        } else {
            refusal(status, why, Retry::Later(None), false)
        }
    }
}
