//! Resend signs with Standard Webhooks, using Svix's header names.
//! <https://resend.com/docs/dashboard/webhooks/introduction>
//!
//! - Header names can start with `svix-` or `webhook-`. hookgate reads only the headers that have the same prefix as
//!   the signature header.

use std::time::Duration;

use crate::locate::Locate::Json;
use crate::{Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "resend",
    title: "Resend",
    docs: "https://resend.com/docs/dashboard/webhooks/introduction",
    families: &["webhook-", "svix-"],
    event_type: &[Json("/type")],
    ordering_key: &[Json("/data/email_id")],
    version: &[Json("/created_at")],
    retry_period: Some(RetryPeriod::hours(
        27,
        "https://resend.com/docs/webhooks/retries-and-replays",
    )),
    retry_horizon: Duration::from_secs(2 * 86_400),
    quirks: "Resend sends its webhooks through the service Svix, so header names can start with `svix-` instead of \
             `webhook-`. hookgate accepts both.",
    samples: &[
        Sample {
            event: "email.delivered",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/resend_email_delivered.json"),
            object: "56761188-7520-42d8",
        },
        Sample {
            event: "email.bounced",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/resend_email_bounced.json"),
            object: "56761188-7520-42d8",
        },
        Sample {
            event: "email.opened",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/resend_email_opened.json"),
            object: "56761188-7520-42d8",
        },
        Sample {
            event: "email.sent",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/resend_email_sent.json"),
            object: "56761188-7520-42d8",
        },
        Sample {
            event: "email.complained",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/resend_email_complained.json"),
            object: "56761188-7520-42d8",
        },
        Sample {
            event: "email.clicked",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/resend_email_clicked.json"),
            object: "56761188-7520-42d8",
        },
    ],
    ..super::STANDARD_WEBHOOKS
};
