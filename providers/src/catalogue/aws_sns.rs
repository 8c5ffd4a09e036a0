//! Amazon SNS signs the message's fields with RSA (SHA-1 or SHA-256). The message contains the signature and the URL of
//! the certificate. hookgate fetches certificates only from SNS hosts.
//! <https://docs.aws.amazon.com/sns/latest/dg/sns-verify-signature-of-message.html>
//!
//! - AWS signs the messages of every account, so a valid signature does not prove that a message is from your topic.
//!   The source's secrets therefore list the ARNs of the topics to accept.
//! - A subscription takes effect when the URL in its confirmation is visited. The confirmation is signed like other
//!   messages, and the URL must be on an SNS host. An unsubscribe confirmation also contains a URL, and visiting it
//!   would restore the subscription. So hookgate does not fetch that URL.
//! - Keep "Raw message delivery" disabled, because it removes the signature.
//! - A notification's signature covers `Message`, `MessageId`, `Subject`, `Timestamp`, `TopicArn` and `Type`. Other
//!   fields, such as `MessageAttributes` and `UnsubscribeURL`, are not signed. Neither are the JSON formatting and the
//!   headers. `covers.body` is true because the message and its id are signed. A changed copy of a stored notification
//!   is therefore a conflict.
//! - Each AWS partition (a group of regions, such as China) has its own domain for SNS hosts. `pinned.rs` lists all of
//!   them.
//! - Use topics with `SignatureVersion` 2, because version 1 uses SHA-1.

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::Json;
use crate::pinned::Hosts;
use crate::scheme::Scheme;
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "aws-sns",
    title: "Amazon SNS",
    docs: "https://docs.aws.amazon.com/sns/latest/dg/sns-verify-signature-of-message.html",
    scheme: Scheme::Sns,
    delivery_id: &[Json("/MessageId")],
    id_names: IdNames::Event(
        "https://docs.aws.amazon.com/sns/latest/dg/http-notification-json.html",
    ),
    event_type: &[Json("/Type")],
    ordering_key: &[Json("/TopicArn")],
    version: &[Json("/Timestamp")],
    handshake: &[
        Handshake {
            when: &[When::Is(Json("/Type"), "SubscriptionConfirmation")],
            proof: Proof::Signature,
            answer: Answer::Visit(Json("/SubscribeURL"), Hosts::Sns),
        },
        Handshake {
            when: &[When::Is(Json("/Type"), "UnsubscribeConfirmation")],
            proof: Proof::Signature,
            answer: Answer::Empty,
        },
    ],
    ack_deadline: Duration::from_secs(15),
    retry_period: Some(RetryPeriod::minutes(
        1,
        "https://docs.aws.amazon.com/sns/latest/dg/sns-message-delivery-retries.html",
    )),
    retry_horizon: Duration::from_secs(3600),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Use the ARN of your SNS topic as the secret. If you turn on raw message delivery in SNS, requests are \
             unsigned and hookgate rejects them. In a notification, only the JSON fields `Message`, `MessageId`, \
             `Subject`, `Timestamp`, `TopicArn` and `Type` are signed. Do not trust other fields, such as \
             `MessageAttributes` and `UnsubscribeURL`. A retry keeps the original timestamp, so hookgate cannot reject \
             a request for being old. If an attacker sends a captured request again, hookgate can detect that only by \
             the delivery id.",
    samples: &[Sample {
        event: "Notification",
        headers: &[
            ("content-type", "text/plain; charset=UTF-8"),
            ("x-amz-sns-message-type", "Notification"),
        ],
        body: r#"{"Type":"Notification","MessageId":"{{id}}","TopicArn":"{{object}}","Message":"order 7 was paid","Timestamp":"{{now_rfc3339}}","SignatureVersion":"2","Signature":"","SigningCertURL":"https://sns.eu-central-1.amazonaws.com/SimpleNotificationService-1.pem"}"#,
        object: "arn:aws:sns:eu-central-1:123456789012:orders",
    }],
    ..super::BUILT_IN
};
