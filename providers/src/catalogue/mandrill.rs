//! Mailchimp Transactional (Mandrill) signs the registered URL and the decoded form fields with HMAC-SHA1. The
//! signature is base64-encoded.
//! <https://mailchimp.com/developer/transactional/guides/track-respond-activity-webhooks/>
//!
//! - Mandrill checks a new URL with a HEAD request, and shows you the signing key only afterwards. The source can't
//!   have the key yet, so hookgate does not verify that request. Mandrill may also check the URL with an empty batch,
//!   signed with the key `test-webhook`. hookgate does not verify an empty batch either.
//! - Only 200 counts as success. A failed batch is retried up to 20 times, 15 to 25 minutes apart, and later batches
//!   wait.
//! - `_id` identifies the email that an event is about. Mandrill's test button sends the same ids each time, so
//!   `test_ids` exempts them from duplicate detection. The values in `test_ids` come from third parties.
//! - Inbound mail has no `_id`, so its `Message-Id` is used instead.

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Form, Header, Join, Json};
use crate::scheme::{Hash, Part, Scheme, Signed};
use crate::{Coverage, Events, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "mandrill",
    title: "Mailchimp Transactional",
    docs: "https://mailchimp.com/developer/transactional/guides/track-respond-activity-webhooks/",
    scheme: Scheme::Signed(
        Signed::base64(Header("x-mandrill-signature"))
            .hash(Hash::Sha1)
            .signs(&[Part::Url, Part::FormPairs("")]),
    ),
    form_payload: Some("mandrill_events"),
    delivery_id: &[
        Join("/", &[Json("/_id"), Json("/event"), Json("/ts")]),
        Join("/", &[Json("/type"), Json("/action"), Json("/ts")]),
        Join(
            "/",
            &[Json("/msg/headers/Message-Id"), Json("/event"), Json("/ts")],
        ),
    ],
    test_ids: &["exampleaaaaaaaaaaaa", "<999.20130510192820.aaaa"],
    event_type: &[Json("/event"), Json("/type")],
    ordering_key: &[Json("/_id")],
    version: &[Json("/ts")],
    events: Events::Each(""),
    handshake: &[
        Handshake {
            when: &[When::Method("HEAD")],
            proof: Proof::Nothing,
            answer: Answer::Empty,
        },
        Handshake {
            when: &[
                When::Method("POST"),
                When::Is(Form("mandrill_events"), "[]"),
            ],
            proof: Proof::Nothing,
            answer: Answer::Empty,
        },
    ],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "The signature covers the request's URL. So the URL that you register with Mailchimp must exactly match \
             the source's public URL. A request can contain many events.",
    samples: &[Sample {
        event: "send",
        headers: &[("content-type", "application/x-www-form-urlencoded")],
        body: "mandrill_events=%5B%7B%22event%22%3A%22send%22%2C%22msg%22%3A%7B%22ts%22%3A1764500000%2C%22subject%22%3A%22Your+receipt%22%2C%22email%22%3A%22ada%40example.com%22%2C%22sender%22%3A%22shop%40example.com%22%2C%22tags%22%3A%5B%22receipt%22%5D%2C%22opens%22%3A%5B%5D%2C%22clicks%22%3A%5B%5D%2C%22state%22%3A%22sent%22%2C%22metadata%22%3A%7B%22order%22%3A118%7D%2C%22_id%22%3A%22{{id}}-{{object}}%22%2C%22_version%22%3A%227Yk2Nn5%22%7D%2C%22_id%22%3A%22{{id}}-{{object}}%22%2C%22ts%22%3A1764500000%7D%5D",
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
