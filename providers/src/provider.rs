//! Defines `Provider`, which describes how a service signs and formats its webhooks.

use std::time::Duration;

use crate::scheme::Scheme;
use crate::{Handshake, Locate, Sample, Secret, SecretError, SignedForm};

/// Describes a service that sends webhooks. All provider-specific behaviour is controlled by these fields.
///
/// In a list of [`Locate`], the first location that has a value is used.
#[derive(Debug, Clone, Copy)]
pub struct Provider {
    /// The name used in configuration: `[a-z0-9-]`.
    pub name: &'static str,
    /// The human-readable name.
    pub title: &'static str,
    /// The URL of the provider's documentation on webhook signatures.
    pub docs: &'static str,
    /// How requests are authenticated.
    pub scheme: Scheme,
    /// Whether the signature covers a compressed body as sent, or as it was before compression.
    pub signed: SignedForm,
    /// The methods with which events are sent. Handshakes name their own methods: see [`Provider::accepts`].
    pub methods: &'static [&'static str],
    /// The maximum difference between a signed timestamp and the current time, in seconds. Overrides the scheme's
    /// default.
    pub tolerance_s: Option<u32>,
    /// The prefixes of the provider's header names, if it uses several (`x-shopify-…` or `shopify-…`). The preferred
    /// prefix comes first. Only headers with the same prefix as the signature header are read.
    pub families: &'static [&'static str],
    /// The form field that holds the JSON document when the body is a form.
    pub form_payload: Option<&'static str>,
    /// Where to find the delivery id, which stays the same when the provider sends the event again.
    pub delivery_id: &'static [Locate],
    /// Additional parts of the dedup key. Requests with the same delivery id are duplicates only if these values also
    /// match.
    pub dedup_scope: &'static [Locate],
    /// Whether the delivery id identifies exactly one event. If so, a request that repeats an earlier id with a
    /// different body is a conflict.
    pub id_names: IdNames,
    /// Prefixes of the fixed ids that the provider uses for test events. Different test events share such an id, so it
    /// can't be used to detect duplicates. See [`Provider::is_test_id`].
    pub test_ids: &'static [&'static str],
    /// Where to find the event type, a name such as `invoice.paid` or `orders/create`. Handlers select events by it.
    pub event_type: &'static [Locate],
    /// Values in the signed body that occur only in certain event types. They are used to cross-check an event type
    /// that comes from an unsigned header.
    pub type_signs: &'static [TypeSign],
    /// Where to find the ordering key, which names the event's object or a parent of it. Unless this is a built-in
    /// provider's default, the key is also the [`crate::Object`] and names the [`crate::Record`], whose events run in order.
    pub ordering_key: &'static [Locate],
    /// Where to find the version of the event's object, a number that increases with each change.
    pub version: &'static [Locate],
    /// Whether a request carries one event or many.
    pub events: Events,
    /// JSON pointers to values that change between the provider's retries, such as attempt counters. The fingerprint
    /// leaves them out.
    pub volatile: &'static [&'static str],
    /// The provider's handshakes: requests that check the endpoint and expect a specific response, but carry no event.
    pub handshake: &'static [Handshake],
    /// The response that the provider expects to an accepted event.
    pub reply: Acknowledgement,
    /// The response that the provider expects to a refused request. For example, Fitbit and WebSub hubs send a wrong
    /// token on purpose and expect 404, and Xero requires an empty body. If `body` is `None`, the receiver chooses the
    /// body.
    pub refusal: Acknowledgement,
    /// How long the provider waits for a response.
    pub ack_deadline: Duration,
    /// How long the provider is sure to retry a webhook that got no response. If this is `None`, any downtime is
    /// reported, because it may have lost webhooks.
    pub retry_period: Option<RetryPeriod>,
    /// An upper bound on how long after an event the provider may send it again, automatically or on request. Receipts
    /// must be kept for that long.
    pub retry_horizon: Duration,
    /// Whether the provider retries a failed delivery by itself.
    pub resends_automatically: bool,
    /// Whether a resent webhook keeps its original delivery id.
    pub redelivery_keeps_id: bool,
    /// The provider's documented maximum body size, in bytes.
    pub max_body: Option<usize>,
    /// The parts of a request that the signature covers.
    pub covers: Coverage,
    /// Surprising facts about this provider, for `providers show`.
    pub quirks: &'static str,
    /// Realistic events, for the simulator and tests.
    pub samples: &'static [Sample],
}

/// The documented time from a webhook's first attempt to its last automatic retry, with default settings in production.
///
/// If the time depends on the event type or on chance, this is the shortest one. A provider that never retries some of
/// its webhooks has none. Interactive requests don't count, because their user sees the error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPeriod {
    /// The length of the period.
    pub duration: Duration,
    /// The URL of the page that documents it.
    pub docs: &'static str,
}

impl RetryPeriod {
    pub(crate) const fn minutes(minutes: u64, docs: &'static str) -> Self {
        Self {
            duration: Duration::from_mins(minutes),
            docs,
        }
    }

    pub(crate) const fn hours(hours: u64, docs: &'static str) -> Self {
        Self::minutes(hours * 60, docs)
    }

    pub(crate) const fn days(days: u64, docs: &'static str) -> Self {
        Self::hours(days * 24, docs)
    }
}

/// A value in the body that only events of certain types have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TypeSign {
    /// The location of the value.
    pub at: Locate,
    /// The prefix that the value must have; `""` matches any value.
    pub begins: &'static str,
    /// Prefixes of the event types in which the value can occur.
    pub types: &'static [&'static str],
}

impl TypeSign {
    /// Declares that a non-null value at `pointer` occurs only in events of the given types.
    pub const fn member(pointer: &'static str, types: &'static [&'static str]) -> Self {
        Self {
            at: Locate::IfPresent(pointer, "there"),
            begins: "",
            types,
        }
    }

    /// Declares that a string at `pointer` with the prefix `begins` occurs only in events of the given types.
    pub const fn text(
        pointer: &'static str,
        begins: &'static str,
        types: &'static [&'static str],
    ) -> Self {
        Self {
            at: Locate::Json(pointer),
            begins,
            types,
        }
    }
}

/// The kind of thing that a delivery id identifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdNames {
    /// The id identifies a single event, so a known id with a different body is a conflict. The string is the URL where
    /// the provider documents this, or `""` if the id comes from the source's settings.
    Event(&'static str),
    /// Several events may share the id: it identifies a message, ticket or batch, or the provider does not guarantee
    /// uniqueness. A known id with a different body is therefore a new event.
    Object,
}

/// How many events a request carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Events {
    /// The whole request is one event.
    Whole,
    /// Each element of the array at this JSON pointer (`""` is the whole document) is an event. The pointers in
    /// [`Locate::Json`] are then relative to the element.
    Each(&'static str),
    /// `EachIn(content_type, pointer)` is like `Each(pointer)` for bodies of that content type. Any other body is one
    /// event.
    EachIn(&'static str, &'static str),
}

/// The answer to an event that was accepted, or to a request that was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The status code.
    pub status: u16,
    /// The content type and body that the provider requires; `None` if it ignores the body.
    pub body: Option<(&'static str, &'static str)>,
}

/// The parts of a request that the signature covers. A forger who has seen one request can change everything else.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Coverage {
    /// Whether the body is signed.
    pub body: bool,
    /// Whether the delivery id is signed.
    pub id: bool,
    /// Whether the event type is signed.
    pub event_type: bool,
    /// Whether the time of sending is signed, which makes replays of old requests detectable. This is false if the
    /// provider also has a signature without a time, and hookgate accepts that signature.
    pub time: bool,
}

impl Provider {
    /// The default value of each field. A provider's definition sets only the fields that differ.
    pub const DEFAULT: Self = Self {
        name: "",
        title: "",
        docs: "",
        scheme: Scheme::Undeclared,
        signed: SignedForm::Received,
        methods: &["POST"],
        tolerance_s: None,
        families: &[],
        form_payload: None,
        delivery_id: &[],
        dedup_scope: &[],
        id_names: IdNames::Object,
        test_ids: &[],
        event_type: &[],
        type_signs: &[],
        ordering_key: &[],
        version: &[],
        events: Events::Whole,
        volatile: &[],
        handshake: &[],
        reply: Acknowledgement {
            status: 202,
            body: None,
        },
        refusal: Acknowledgement {
            status: 401,
            body: None,
        },
        ack_deadline: Duration::from_secs(10),
        retry_period: None,
        retry_horizon: Duration::from_secs(3 * 86_400),
        resends_automatically: true,
        redelivery_keeps_id: true,
        max_body: None,
        covers: Coverage {
            body: true,
            id: true,
            event_type: true,
            time: false,
        },
        quirks: "",
        samples: &[],
    };

    /// Checks that a secret has this provider's format. The error says what to change.
    ///
    /// Call this when loading configuration. [`crate::verify`] does not say what is wrong with a malformed secret; it
    /// only refuses the requests.
    pub fn check_secret(&self, secret: &Secret) -> Result<(), SecretError> {
        secret.check_ends()?;
        if secret.verify_token().is_some()
            && self
                .handshake
                .iter()
                .any(|handshake| handshake.proof.is_token())
        {
            return Ok(());
        }
        if secret.expose().starts_with(b"v1,") && !self.scheme.takes_versioned_secrets() {
            return Err(SecretError::Versioned);
        }
        self.scheme.check_secret(secret)
    }

    /// Whether the provider chooses the secret and sends it in a handshake: [`crate::Reply::offers`].
    pub fn offers_secrets(&self) -> bool {
        self.handshake
            .iter()
            .any(|handshake| matches!(handshake.proof, crate::handshake::Proof::Offered(_)))
    }

    /// Whether the operator must read the provider's handshake, because it holds a code that finishes the set-up.
    pub fn needs_handshakes_kept(&self) -> bool {
        self.handshake
            .iter()
            .any(|handshake| matches!(handshake.answer, crate::handshake::Answer::Kept))
    }

    /// Whether `id` is the provider's fixed id for test events, or a placeholder of zeros (`evt_00000000000000`).
    /// Events with such an id are never treated as duplicates.
    pub fn is_test_id(&self, id: &str) -> bool {
        let is_zeros = |part: &str| {
            let digits = part.rsplit('_').next().unwrap_or(part);
            digits.len() >= 8 && digits.bytes().all(|byte| matches!(byte, b'0' | b'-'))
        };
        id.split('/')
            .any(|part| is_zeros(part) || self.test_ids.iter().any(|id| part.starts_with(id)))
    }

    /// The sample event of this name (`invoice.paid`), if there is one.
    pub fn sample(&self, event: &str) -> Option<&'static Sample> {
        self.samples.iter().find(|sample| sample.event == event)
    }
}
