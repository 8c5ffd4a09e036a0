//! WebSub (YouTube and other feeds) signs with an HMAC of the body. The signature header also gives the hash function.
//! It must be SHA-1, SHA-256, SHA-384 or SHA-512, as the specification says.
//! <https://www.w3.org/TR/websub/>
//!
//! - Add the topic (the feed's URL) to the source's secrets as `verify:TOPIC`. hookgate confirms subscriptions only for
//!   topics listed there.

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Header, Query};
use crate::scheme::{Algorithm, Hash, Scheme, Signed};
use crate::{Acknowledgement, Coverage, Provider, Sample};

const HASHES: &[(&str, Hash)] = &[
    ("sha256", Hash::Sha256),
    ("sha1", Hash::Sha1),
    ("sha384", Hash::Sha384),
    ("sha512", Hash::Sha512),
];

pub(super) const PROVIDER: Provider = Provider {
    name: "websub",
    title: "WebSub (YouTube and other feeds)",
    docs: "https://www.w3.org/TR/websub/",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-hub-signature")).algorithm(Algorithm::HmacLabelled(HASHES)),
    ),
    handshake: &[Handshake {
        when: &[When::Method("GET"), When::Present(Query("hub.challenge"))],
        proof: Proof::Token(Query("hub.topic")),
        answer: Answer::Text(Query("hub.challenge")),
    }],
    refusal: Acknowledgement {
        status: 404,
        body: None,
    },
    // <https://www.w3.org/TR/websub/>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "The body is XML, which hookgate does not parse. So events have no id, and a duplicate is handled again. \
             Your handler can detect duplicates only by comparing whole bodies. Add each topic (a feed that you \
             subscribe to) to the source's secrets as `verify:TOPIC`. A handshake for any other topic gets a 404 \
             response. Hubs (the servers that send the updates) may sign with SHA-1.",
    samples: &[Sample {
        event: "",
        headers: &[("content-type", "application/atom+xml")],
        body: r#"<?xml version="1.0"?><feed xmlns="http://www.w3.org/2005/Atom"><entry><id>yt:video:v1</id></entry></feed>"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
