//! CloudEvents over HTTP, from any sender, in structured, binary or batch mode. The sender puts a shared token in
//! `Authorization: Bearer` or, if it cannot set that header, in `?access_token=`.
//! <https://github.com/cloudevents/spec/blob/main/cloudevents/http-webhook.md>
//!
//! - The handshake (`OPTIONS`) succeeds for origins that are listed in the source's secrets. Write `verify:ORIGIN`,
//!   optionally followed by the allowed requests per minute, or `verify:*` for any origin.
//! - **Nothing is signed**: anyone who has the token can send anything.
//! - A request with a token in both the header and the URL is refused, as the specification requires.

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Header, Join, Json, Query};
use crate::scheme::{Scheme, Token};
use crate::{Acknowledgement, Coverage, Events, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "cloudevents",
    title: "CloudEvents",
    docs: "https://github.com/cloudevents/spec/blob/main/cloudevents/http-webhook.md",
    scheme: Scheme::OnlyCarried(&[
        Scheme::Token(Token::at(Header("authorization")).prefix("Bearer ")),
        Scheme::Token(Token::at(Query("access_token"))),
    ]),
    delivery_id: &[
        Join("|", &[Header("ce-source"), Header("ce-id")]),
        Join("|", &[Json("/source"), Json("/id")]),
    ],
    id_names: IdNames::Event(
        "https://github.com/cloudevents/spec/blob/main/cloudevents/spec.md#id",
    ),
    event_type: &[Header("ce-type"), Json("/type")],
    ordering_key: &[Header("ce-subject"), Json("/subject")],
    version: &[Header("ce-time"), Json("/time")],
    events: Events::EachIn("application/cloudevents-batch+json", ""),
    handshake: &[Handshake {
        when: &[
            When::Method("OPTIONS"),
            When::Present(Header("webhook-request-origin")),
        ],
        proof: Proof::Nothing,
        answer: Answer::AllowOrigin,
    }],
    reply: Acknowledgement {
        status: 202,
        body: None,
    },
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. They carry a shared token, and anyone who has that token can send any event. \
             Every CloudEvent has the attributes `id` and `source`. An `id` is unique only among events with the same \
             `source`, so the delivery id combines both.",
    samples: &[
        Sample {
            event: "com.example.order.paid",
            headers: &[(
                "content-type",
                "application/cloudevents+json; charset=utf-8",
            )],
            body: r#"{"specversion":"1.0","type":"com.example.order.paid","source":"/shop","subject":"{{object}}","id":"{{id}}","time":"{{now_rfc3339}}","datacontenttype":"application/json","data":{"amount":1999}}"#,
            object: "order-7",
        },
        Sample {
            event: "com.example.order.shipped",
            headers: &[
                ("content-type", "application/json"),
                ("ce-specversion", "1.0"),
                ("ce-type", "com.example.order.shipped"),
                ("ce-source", "/shop"),
                ("ce-subject", "{{object}}"),
                ("ce-id", "{{id}}"),
                ("ce-time", "{{now_rfc3339}}"),
            ],
            body: r#"{"carrier":"demo"}"#,
            object: "order-7",
        },
    ],
    ..super::BUILT_IN
};
