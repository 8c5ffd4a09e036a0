//! Viber signs the body with HMAC-SHA256. The signature is hex-encoded. The key is the bot's token.
//! <https://developers.viber.com/docs/api/rest-bot-api/>
//!
//! - The format of the sample request below is based on third-party webhook receivers.
//! - hookgate responds with 200, like Viber's own example. Whether Viber also accepts 202 is unverified:
//!   <https://github.com/Viber/viber-bot-python>

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "viber",
    title: "Viber",
    docs: "https://developers.viber.com/docs/api/rest-bot-api/",
    scheme: Scheme::Signed(Signed::hex(Header("x-viber-content-signature"))),
    delivery_id: &[Json("/message_token")],
    event_type: &[Json("/event")],
    ordering_key: &[Json("/sender/id"), Json("/user_id"), Json("/user/id")],
    version: &[Json("/timestamp")],
    handshake: &[Handshake {
        when: &[When::Is(Json("/event"), "webhook")],
        proof: Proof::Signature,
        answer: Answer::Empty,
    }],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "The delivery id is the JSON field `message_token`, a number larger than 2^53. A floating-point value \
             could round such a number, so hookgate reads it as text.",
    samples: &[Sample {
        event: "message",
        headers: &[("content-type", "application/json")],
        body: include_str!("../samples/viber_message.json"),
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
