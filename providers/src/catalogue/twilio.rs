//! Twilio signs the URL and the form's fields with an HMAC. If the body is not a form, Twilio adds the body's hash to
//! the URL and signs only the URL.
//! <https://www.twilio.com/docs/usage/security#validating-requests>
//!
//! - To use a Twilio shared key, add it to the source's secrets as `webhooks_sharedkey_…:SECRET`. A request that names
//!   a shared key is verified only with that key.
//! - The URL that you give to Twilio can end in a fragment (`#…`) that sets timeouts and retries. Twilio does not send
//!   the fragment in its requests.
//! - Twilio's Event Streams product sends an array of CloudEvents, and hookgate treats each element as one event. Other
//!   Twilio products send a form.
//! - Event Streams retries for up to four hours: <https://www.twilio.com/docs/events/event-delivery-and-duplication>.
//!   By default, other callbacks are retried once, and only if the connection failed. The URL's fragment can configure
//!   more retries: <https://www.twilio.com/docs/usage/webhooks/webhooks-connection-overrides>

use std::time::Duration;

use crate::locate::Condition::{Has, OneOf};
use crate::locate::Locate::{self, Form, Header, If, Join, Json};
use crate::scheme::Scheme;
use crate::{Acknowledgement, Coverage, Events, Provider, Sample};

const CALL_STATUS: Locate = Join("/", &[Form("CallStatus"), Form("CallSid")]);

pub(super) const PROVIDER: Provider = Provider {
    name: "twilio",
    title: "Twilio",
    docs: "https://www.twilio.com/docs/usage/security#validating-requests",
    scheme: Scheme::Twilio,
    methods: &["POST", "GET"],
    delivery_id: &[
        // Prefer the event's own id to the header `i-twilio-idempotency-token`. All events in a batch share that
        // header, so with the header as their id, they could be mistaken for duplicates.
        Json("/id"),
        Header("i-twilio-idempotency-token"),
        // A call ends once, and its status callbacks are numbered. Other requests during a call may be alike, as when
        // the caller presses the same key twice.
        If(
            &OneOf(
                Form("CallStatus"),
                &["completed", "busy", "failed", "no-answer", "canceled"],
            ),
            &CALL_STATUS,
        ),
        If(&Has(Form("SequenceNumber")), &CALL_STATUS),
        Join("/", &[Form("MessageStatus"), Form("MessageSid")]),
        Join("/", &[Form("SmsStatus"), Form("MessageSid")]),
    ],
    event_type: &[
        Form("MessageStatus"),
        Form("CallStatus"),
        Form("SmsStatus"),
        Form("EventType"),
        Json("/type"),
    ],
    ordering_key: &[
        Form("MessageSid"),
        Form("CallSid"),
        Form("ConversationSid"),
        Json("/data/messageSid"),
        Json("/data/callSid"),
    ],
    version: &[Form("SequenceNumber"), Json("/time")],
    events: Events::Each(""),
    reply: Acknowledgement {
        status: 200,
        body: Some(("text/xml", "<Response/>")),
    },
    ack_deadline: Duration::from_secs(15),
    retry_horizon: Duration::from_secs(4 * 3_600),
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: false,
    },
    quirks: "Twilio's Event Streams product retries after an error response, for up to 4 hours. By default, other \
             Twilio products do not retry after an error response. Requests have no timestamp. The signature covers \
             the request's URL. So the URL that you register with Twilio must exactly match the source's public URL. \
             Twilio signs the requests of your whole account with one key, the account's primary auth token. If you \
             create a secondary auth token, Twilio signs with it only after you make it the primary token.",
    samples: &[
        Sample {
            event: "delivered",
            headers: &[("content-type", "application/x-www-form-urlencoded")],
            body: include_str!("../samples/twilio_message_delivered.form"),
            object: "SM00000000000000000000000007yk2nn5",
        },
        Sample {
            event: "received",
            headers: &[("content-type", "application/x-www-form-urlencoded")],
            body: include_str!("../samples/twilio_message_received.form"),
            object: "SM00000000000000000000000007yk2nn5",
        },
        Sample {
            event: "completed",
            headers: &[("content-type", "application/x-www-form-urlencoded")],
            body: include_str!("../samples/twilio_call_completed.form"),
            object: "CA00000000000000000000000007yk2nn5",
        },
        Sample {
            event: "undelivered",
            headers: &[("content-type", "application/x-www-form-urlencoded")],
            body: include_str!("../samples/twilio_undelivered.form"),
            object: "SM00000000000000000000000007yk2nn5",
        },
        Sample {
            event: "failed",
            headers: &[("content-type", "application/x-www-form-urlencoded")],
            body: include_str!("../samples/twilio_failed.form"),
            object: "SM00000000000000000000000007yk2nn5",
        },
    ],
    ..super::BUILT_IN
};
