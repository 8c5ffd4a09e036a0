//! Plivo (voice) signs three parts with HMAC-SHA256: the URL with sorted query parameters, the sorted form fields, and
//! a nonce. The key is the auth token.
//! <https://www.plivo.com/docs/voice/concepts/signature-validation>
//!
//! - A caller who presses the same key twice causes two requests with the same fields, so the nonce is part of their
//!   id. Whether a retry keeps its nonce is not documented.

use crate::locate::Condition::OneOf;
use crate::locate::Locate::{self, Form, Header, If, Join, Occasion, Query};
use crate::scheme::{Listing, Part, Scheme, Signed};
use crate::{Coverage, Provider, Sample};

const WITH_STATUS: Locate = Join("/", &[Form("CallUUID"), Form("Event"), Form("CallStatus")]);
const IN_FORM: Locate = Join("/", &[Form("CallUUID"), Form("Event")]);
const IN_QUERY: Locate = Join("/", &[Query("CallUUID"), Query("Event")]);
/// The events that happen once in a call.
const ONCE: &[&str] = &["Ring", "StartApp", "Hangup"];

pub(super) const PROVIDER: Provider = Provider {
    name: "plivo-v3",
    title: "Plivo (voice)",
    docs: "https://www.plivo.com/docs/voice/concepts/signature-validation",
    scheme: Scheme::Signed(
        Signed::base64(Header("x-plivo-signature-v3"))
            .listing(Listing::Separated(","))
            .signs(&[
                Part::UrlAndFormSorted,
                Part::Lit("."),
                Part::Header("x-plivo-signature-v3-nonce"),
            ]),
    ),
    methods: &["POST", "GET"],
    delivery_id: &[
        If(&OneOf(Form("Event"), ONCE), &WITH_STATUS),
        If(&OneOf(Form("Event"), ONCE), &IN_FORM),
        If(&OneOf(Query("Event"), ONCE), &IN_QUERY),
        Occasion(
            "x-plivo-signature-v3-nonce",
            &[WITH_STATUS, IN_FORM, IN_QUERY],
        ),
    ],
    event_type: &[Form("Event"), Query("Event")],
    ordering_key: &[Form("CallUUID"), Query("CallUUID")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Use this provider only for events about calls. If a request controls a call, Plivo expects XML in the \
             HTTP response. To supply that response, use a hookgate handler with the option `respond`. The body is a \
             form. To compute the signature, Plivo joins the form's field names and values without separators.",
    samples: &[Sample {
        event: "Hangup",
        headers: &[
            ("content-type", "application/x-www-form-urlencoded"),
            ("x-plivo-signature-v3-nonce", "05429567804466091622"),
        ],
        body: "CallUUID={{object}}-{{id}}&Event=Hangup&From=15553334444&To=15551112222",
        object: "call",
    }],
    ..super::BUILT_IN
};
