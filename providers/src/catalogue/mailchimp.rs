//! Mailchimp Marketing is authenticated by a token in the callback URL (`?token=…`), or by an HMAC-SHA256 of the
//! timestamp and the body.
//! <https://mailchimp.com/developer/marketing/guides/sync-audience-data-webhooks/>
//!
//! - When you save a webhook, Mailchimp sends a GET request to its URL and expects a 200 response.
//! - Events have no id, so hookgate builds one from the audience, the member, the event type and the time.
//! - For Mailchimp Transactional, which has its own signature scheme, use the provider `mandrill`.
//! - Mailchimp shows a signing secret once, when the webhook is created. Mailchimp waits 10 seconds for a response and
//!   retries for 75 minutes. The source file of its documentation describes the signature's format:
//!   <https://github.com/mailchimp/fern-marketing-api-docs/blob/049af8b70f427c631313071890cabb20bea698f1/fern/docs/pages/api-concepts/webhooks.mdx>
//! - If the URL has a token, hookgate checks only the token, and the body counts as not signed. Any signature is
//!   ignored, because a source that uses a token might lack the signing secret.
//! - If the GET request that checks the URL has no token, hookgate responds without verifying it. Mailchimp shows the
//!   signing secret only after that check, so the source can't have the secret yet.

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Form, Join, Pair, Query};
use crate::scheme::{Part, Scheme, Signed, Timestamp, Token};
use crate::{Coverage, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "mailchimp",
    title: "Mailchimp Marketing",
    docs: "https://mailchimp.com/developer/marketing/guides/sync-audience-data-webhooks/",
    scheme: Scheme::FirstCarried(&[
        Scheme::Token(Token::at(Query("token"))),
        Scheme::Signed(
            Signed::hex(Pair("x-mailchimp-signature", "v1"))
                .signs(&[Part::Timestamp, Part::Lit("."), Part::Body])
                .timestamp(Timestamp::seconds(Pair("x-mailchimp-signature", "t"))),
        ),
    ]),
    delivery_id: &[
        Join(
            "/",
            &[
                Form("type"),
                Form("data[list_id]"),
                Form("data[id]"),
                Form("fired_at"),
            ],
        ),
        Join(
            "/",
            &[
                Form("type"),
                Form("data[list_id]"),
                Form("data[new_id]"),
                Form("fired_at"),
            ],
        ),
        Join(
            "/",
            &[
                Form("type"),
                Form("data[list_id]"),
                Form("data[email]"),
                Form("fired_at"),
            ],
        ),
        Join(
            "/",
            &[Form("type"), Form("data[list_id]"), Form("fired_at")],
        ),
    ],
    event_type: &[Form("type")],
    ordering_key: &[
        Join("/", &[Form("data[list_id]"), Form("data[id]")]),
        Join("/", &[Form("data[list_id]"), Form("data[new_id]")]),
        Form("data[list_id]"),
    ],
    version: &[Form("fired_at")],
    handshake: &[
        Handshake {
            when: &[When::Method("GET")],
            proof: Proof::Signature,
            answer: Answer::Empty,
        },
        Handshake {
            when: &[When::Method("GET"), When::Absent(Query("token"))],
            proof: Proof::Nothing,
            answer: Answer::Empty,
        },
    ],
    retry_period: Some(RetryPeriod::minutes(
        75,
        "https://mailchimp.com/developer/marketing/guides/sync-audience-data-webhooks/",
    )),
    retry_horizon: Duration::from_secs(75 * 60),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are authenticated by a token in the URL (`?token=…`) or by a signature. If the URL has a token, \
             hookgate checks no signature, so anyone who knows the URL can send any event. To check signatures \
             instead, remove the token from the URL. Then set the source's secret to the signing secret that Mailchimp \
             shows when you create the webhook. The body is a form. Its field `fired_at` is a time without a time \
             zone.",
    samples: &[
        Sample {
            event: "subscribe",
            headers: &[("content-type", "application/x-www-form-urlencoded")],
            body: r#"type=subscribe&fired_at=2026-11-30+21%3A40%3A36&data%5Bid%5D={{object}}&data%5Blist_id%5D=a6b5da1054&data%5Bemail%5D=ada%40example.com&data%5Bmerges%5D%5BORDER%5D={{id}}&data%5Bmerges%5D%5BFNAME%5D=Ada&data%5Bip_opt%5D=203.0.113.7"#,
            object: "8a25ff1d98",
        },
        Sample {
            event: "unsubscribe",
            headers: &[("content-type", "application/x-www-form-urlencoded")],
            body: r#"type=unsubscribe&fired_at=2026-11-30+21%3A41%3A02&data%5Baction%5D=unsub&data%5Breason%5D=manual&data%5Bid%5D={{object}}&data%5Blist_id%5D=a6b5da1054&data%5Bemail%5D=ada%40example.com&data%5Bmerges%5D%5BORDER%5D={{id}}"#,
            object: "8a25ff1d98",
        },
        Sample {
            event: "cleaned",
            headers: &[("content-type", "application/x-www-form-urlencoded")],
            body: r#"type=cleaned&fired_at=2026-11-30+21%3A42%3A37&data%5Blist_id%5D={{object}}&data%5Bcampaign_id%5D=4fjk2ma9xd&data%5Breason%5D=hard&data%5Bemail%5D=ada%40example.com&data%5Bmerges%5D%5BORDER%5D={{id}}"#,
            object: "a6b5da1054",
        },
    ],
    ..super::BUILT_IN
};
