//! Dropbox Sign (HelloSign) signs the event's time and type with HMAC-SHA256. The signature is inside the JSON
//! document, which is the field `json` of a multipart form. The key is the API key of the account, or of the app's
//! owner.
//! <https://developers.hellosign.com/docs/events/walkthrough/>
//!
//! - **The rest of the event is not signed**: anyone who captures one event can reuse its signature for an event about
//!   another document. Before acting on an event, fetch its `signature_request` object from Dropbox Sign by id.
//! - The response must be the text `Hello API Event Received`. Any other response counts as a failure. hookgate also
//!   sends this text in response to Dropbox Sign's test request (`callback_test`), even if that request is unsigned.

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Join, Json};
use crate::scheme::Scheme;
use crate::{Acknowledgement, Coverage, IdNames, Provider, Sample};

const TAKEN: &str = "Hello API Event Received";

pub(super) const PROVIDER: Provider = Provider {
    name: "dropbox-sign",
    title: "Dropbox Sign",
    docs: "https://developers.hellosign.com/docs/events/walkthrough/",
    scheme: Scheme::DropboxSign,
    delivery_id: &[
        Join(
            "/",
            &[
                Json("/signature_request/signature_request_id"),
                Json("/event/event_metadata/related_signature_id"),
                Json("/event/event_hash"),
            ],
        ),
        Join(
            "/",
            &[
                Json("/signature_request/signature_request_id"),
                Json("/event/event_hash"),
            ],
        ),
        Join(
            "/",
            &[Json("/template/template_id"), Json("/event/event_hash")],
        ),
    ],
    id_names: IdNames::Event("https://developers.hellosign.com/docs/events/walkthrough/"),
    event_type: &[Json("/event/event_type")],
    ordering_key: &[
        Json("/signature_request/signature_request_id"),
        Json("/template/template_id"),
    ],
    version: &[Json("/event/event_time")],
    handshake: &[Handshake {
        when: &[
            When::Method("POST"),
            When::Is(Json("/event/event_type"), "callback_test"),
        ],
        proof: Proof::Nothing,
        answer: Answer::Fixed("text/plain", TAKEN),
    }],
    reply: Acknowledgement {
        status: 200,
        body: Some(("text/plain", TAKEN)),
    },
    ack_deadline: Duration::from_secs(30),
    covers: Coverage {
        body: false,
        id: false,
        event_type: true,
        time: false,
    },
    quirks: "Only the event's time and type are signed. The rest of the event is not signed. The body is a multipart \
             form, and its field `json` holds the event. The form may also include a file: the document that people \
             signed.",
    samples: &[Sample {
        event: "signature_request_signed",
        headers: &[("content-type", "multipart/form-data; boundary=hookgate")],
        body: "--hookgate\r\nContent-Disposition: form-data; name=\"json\"\r\n\r\n{\"event\":{\"event_time\":\"{{now}}\",\"event_type\":\"signature_request_signed\",\"event_hash\":\"\",\"event_metadata\":{\"related_signature_id\":\"{{id}}\"}},\"signature_request\":{\"signature_request_id\":\"{{object}}\"}}\r\n--hookgate--\r\n",
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
