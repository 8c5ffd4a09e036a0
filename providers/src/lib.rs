//! Describes webhook providers as data, and verifies and signs their requests.
//!
//! A [`Provider`] describes one kind of sender: its signature scheme, its handshakes and its retries. It also says
//! where to find the delivery id, the event type and the ordering key. [`verify`] checks a request. The result is a
//! [`Verified`] delivery, a [`Reply`] to a handshake, a [`KeyRequest`] for a missing key, or a [`Reject`]. [`sign`]
//! makes a request as that provider would send it.
//!
//! The crate is pure: no I/O, no clock, no environment, no async. The current time is an argument.
//!
//! ```
//! use hookgate_providers::{Headers, Request, Secret, Unsigned, Verdict, find, sign, verify};
//!
//! let stripe = find("stripe").ok_or("unknown provider")?;
//! let secrets = [Secret::new("whsec_example")?];
//! let body = br#"{"id":"evt_1","type":"invoice.paid","created":1700000000}"#;
//!
//! let unsigned = Unsigned { method: "POST", url: "https://example.com/in/stripe", headers: &Headers::new(), body, id: "evt_1", now: 1_700_000_000 };
//! let headers = sign(stripe, &unsigned, &secrets[0])?;
//!
//! let request = Request { method: "POST", url: "https://example.com/in/stripe", headers: &headers, body };
//! let Verdict::Delivery(verified) = verify(stripe, &request, &secrets, 1_700_000_010)? else { unreachable!() };
//! assert_eq!(verified.events()[0].delivery_id.as_deref(), Some("evt_1"));
//! assert_eq!(verified.events()[0].event_type.as_deref(), Some("invoice.paid"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod authenticate;
mod catalogue;
pub mod coding;
mod custom;
mod event;
mod evidence;
mod explain;
pub mod fields;
mod fingerprint;
pub mod handshake;
mod identity;
mod intern;
mod json;
mod json_payload;
mod keys;
pub mod locate;
mod method;
mod object;
mod overrides;
pub mod pinned;
mod place;
mod pointers;
mod provider;
mod record;
mod reject;
mod request;
pub mod sample;
pub mod scheme;
mod secret;
mod sha256;
mod sign;
mod values;
mod verify;
mod version;
mod view;
mod warning;

pub use authenticate::authenticate;
pub use catalogue::{ALL, find};
pub use coding::{Coding, MAX_DECODED, SignedForm, decoded};
pub use custom::{CustomError, CustomHmac, custom};
pub use event::{Event, MAX_EVENTS};
#[doc(hidden)]
pub use evidence::Evidence;
pub use explain::{
    BodyChange, Finding, JsonStyle, Marks, Refused, SecretReading, UrlPart, explain,
};
pub use handshake::{Handshake, Reply};
pub use identity::FormerKey;
pub use json_payload::{document, element, elements, values, without_repeated_keys};
pub use keys::{KeyRequest, Keys};
pub use locate::Locate;
#[doc(hidden)]
pub use object::Payload;
pub use object::{Object, Objects};
pub use overrides::{OneOrMore, OverrideError, Overrides};
pub use place::{Placed, Places, place};
pub use provider::{Acknowledgement, Coverage, Events, IdNames, Provider, RetryPeriod, TypeSign};
pub use record::{Record, Stage};
pub use reject::Reject;
pub use request::{Headers, Repeated, Request};
pub use sample::Sample;
pub use scheme::Scheme;
pub use secret::{Secret, SecretError};
pub use sign::{SignError, Unsigned, resign, sign, signature_headers};
pub use verify::{MAX_SECRETS, Verdict, Verified, verify, verify_with_keys};
pub use warning::Warning;

/// Compiles and runs the README's example.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
