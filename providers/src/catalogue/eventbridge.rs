//! Amazon EventBridge. Requests are not signed. Configure the EventBridge connection with HTTP Basic, or with an API
//! key named `x-api-key`.
//! <https://docs.aws.amazon.com/eventbridge/latest/userguide/eb-api-destinations.html>

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "eventbridge",
    title: "Amazon EventBridge",
    docs: "https://docs.aws.amazon.com/eventbridge/latest/userguide/eb-api-destinations.html",
    scheme: Scheme::FirstCarried(&[Scheme::Basic, Scheme::Token(Token::at(Header("x-api-key")))]),
    delivery_id: &[Json("/id")],
    id_names: IdNames::Event(
        "https://docs.aws.amazon.com/eventbridge/latest/userguide/eb-api-destinations.html",
    ),
    event_type: &[Json("/detail-type")],
    ordering_key: &[Json("/resources/0")],
    version: &[Json("/time")],
    ack_deadline: Duration::from_secs(5),
    retry_period: Some(RetryPeriod::hours(
        24,
        "https://docs.aws.amazon.com/eventbridge/latest/userguide/eb-api-destinations.html",
    )),
    retry_horizon: Duration::from_secs(86_400),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "EventBridge expects a response within 5 seconds. After a 429 or 5xx response, it retries for up to 24 \
             hours. Requests are not signed.",
    samples: &[Sample {
        event: "EC2 Instance State-change Notification",
        headers: &[("content-type", "application/json")],
        body: r#"{"time":"{{now_rfc3339}}","resources":["{{object}}"],"detail-type":"EC2 Instance State-change Notification","id":"{{id}}"}"#,
        object: "arn:aws:ec2:eu-west-1:111122223333:instance/i-07yk2nn5",
    }],
    ..super::BUILT_IN
};
