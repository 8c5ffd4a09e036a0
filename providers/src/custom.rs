//! The provider `hmac`: any sender that signs with an HMAC, described in configuration.

use serde::{Deserialize, Serialize};

use crate::locate::LocateError;
use crate::overrides::{Field, OneOrMore, OverrideError};
use crate::scheme::{Encoding, Hash, Part, Scheme, Signed, Timestamp, Unit};
use crate::{Coverage, IdNames, Locate, Provider, intern, locate};

/// The maximum timestamp tolerance that can be configured, in seconds. A higher value would give little protection
/// against replay attacks.
const MAX_TOLERANCE_S: u32 = 86_400;

/// The settings of a custom HMAC signature scheme.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CustomHmac {
    /// The hash function.
    #[serde(default = "sha256")]
    pub algorithm: Hash,
    /// The text encoding of the signature, such as hex or base64.
    #[serde(default = "hex")]
    pub encoding: Encoding,
    /// The header with the signature.
    pub header: String,
    /// If the header is a list of pairs such as `t=…,v1=…`, the name of the pair that holds the signature (here `v1`).
    pub pair: Option<String>,
    /// The text before the signature, such as `sha256=`.
    #[serde(default)]
    pub prefix: String,
    /// The parts that are concatenated to form the signed message: `body`, `timestamp`, `id`, `method`, `url`,
    /// `header:NAME` or `literal:TEXT`. Punctuation such as `.` needs no `literal:` prefix.
    #[serde(default = "body")]
    pub signs: Vec<String>,
    /// The location of the request's timestamp: `header:NAME`, or `pair:KEY` for a field of the signature header.
    pub timestamp: Option<String>,
    /// The format of the request's timestamp.
    #[serde(default = "seconds")]
    pub timestamp_unit: Unit,
    /// The maximum difference between the request's timestamp and the gateway's clock, in seconds.
    #[serde(default = "five_minutes")]
    pub tolerance_seconds: u32,
    /// The location in the request of the sender's event id, which is used to detect duplicates.
    pub delivery_id: Option<OneOrMore>,
    /// The location of the event type in the request.
    pub event_type: Option<OneOrMore>,
    /// The location in the request of the ordering key, which names the record that the event is about.
    pub ordering_key: Option<OneOrMore>,
    /// The location in the request of the object's version, which increases with each change to the object.
    pub version: Option<OneOrMore>,
}

fn sha256() -> Hash {
    Hash::Sha256
}
fn hex() -> Encoding {
    Encoding::Hex
}
fn body() -> Vec<String> {
    vec!["body".into()]
}
fn seconds() -> Unit {
    Unit::Seconds
}
fn five_minutes() -> u32 {
    300
}

/// An error in the settings of a custom HMAC scheme. The message says what to change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CustomError {
    /// The name of the signature header is not valid.
    #[error("`header`: {0}")]
    Header(LocateError),
    /// The body is not signed.
    #[error("`signs` does not name \"body\": the signature would fit any body")]
    BodyNotSigned,
    /// `signs` includes the timestamp, but the `timestamp` setting is missing.
    #[error(
        "`signs` names \"timestamp\", but `timestamp` does not say where it is: add timestamp = \"header:NAME\" or \"pair:KEY\""
    )]
    TimestampNotLocated,
    /// `timestamp` is set, but `signs` does not include the timestamp.
    #[error(
        "`timestamp` is set, but `signs` does not name \"timestamp\": anybody could put a fresh time on an old request"
    )]
    TimestampNotSigned,
    /// The `timestamp` setting is neither `header:NAME` nor `pair:KEY`.
    #[error(
        "`timestamp` is {0:?}: write \"header:NAME\" or, for a key in the signature header, \"pair:KEY\""
    )]
    TimestampPlace(String),
    /// `timestamp` has the form `pair:KEY`, but the `pair` setting is missing.
    #[error(
        "`timestamp` is a key in the signature header, but `pair` does not say under which key the signature is: add pair = \"v1\" or the like"
    )]
    TimestampWithoutPair,
    /// A tolerance of zero, or of more than a day.
    #[error("`tolerance_seconds` is {0}: it must be between 1 and 86400")]
    Tolerance(u32),
    /// `signs` includes `id`, but `delivery_id` does not name a header.
    #[error(
        "`signs` names \"id\", so `delivery_id` must say which header it is in: delivery_id = \"header:NAME\""
    )]
    IdNotInHeader,
    /// An unknown word in `signs`.
    #[error(
        "`signs` holds {0:?}, which is none of body, timestamp, id, method, url, header:NAME: write \"literal:{0}\" to sign this exact text"
    )]
    UnknownPart(String),
    /// The name of a signed header is not valid.
    #[error("`signs`: {0}")]
    SignedHeader(LocateError),
    /// A location setting, such as `delivery_id` or `event_type`, is invalid.
    #[error(transparent)]
    Field(#[from] OverrideError),
}

/// Builds a provider named `hmac` from the settings of a custom scheme.
///
/// The provider's strings are interned: each distinct string is allocated once and never freed.
pub fn custom(description: &CustomHmac) -> Result<Provider, CustomError> {
    let delivery_id = Field::DeliveryId
        .read(description.delivery_id.as_ref())?
        .unwrap_or_default();
    let signs = parts(description, delivery_id)?;
    let header = locate::header_name(&description.header).map_err(CustomError::Header)?;
    let has = |part| signs.contains(&part);
    if !has(Part::Body) {
        return Err(CustomError::BodyNotSigned);
    }
    let timestamp = timestamp(description, header, has(Part::Timestamp))?;
    let signature = match &description.pair {
        Some(key) => Locate::Pair(header, intern::text(key)),
        None => Locate::Header(header),
    };
    let signed = Signed {
        timestamp,
        ..Signed::hex(signature)
    }
    .hash(description.algorithm)
    .encoding(description.encoding)
    .prefix(intern::text(&description.prefix))
    .signs(signs);
    let event_type = Field::EventType
        .read(description.event_type.as_ref())?
        .unwrap_or_default();
    Ok(Provider {
        name: "hmac",
        title: "HMAC",
        docs: "",
        scheme: Scheme::Signed(signed),
        delivery_id,
        id_names: IdNames::Event(""),
        event_type,
        ordering_key: Field::OrderingKey
            .read(description.ordering_key.as_ref())?
            .unwrap_or_default(),
        version: Field::Version
            .read(description.version.as_ref())?
            .unwrap_or_default(),
        covers: Coverage {
            body: true,
            id: covered(delivery_id, signs),
            event_type: covered(event_type, signs),
            time: timestamp.is_some(),
        },
        ..Provider::DEFAULT
    })
}

fn parts(description: &CustomHmac, delivery_id: &[Locate]) -> Result<&'static [Part], CustomError> {
    let part = |text: &String| {
        Ok(match text.as_str() {
            "body" => Part::Body,
            "timestamp" => Part::Timestamp,
            "method" => Part::Method,
            "url" => Part::Url,
            "id" => match delivery_id {
                [Locate::Header(name)] => Part::Header(name),
                _ => return Err(CustomError::IdNotInHeader),
            },
            text => match text.split_once(':') {
                Some(("header", name)) => {
                    Part::Header(locate::header_name(name).map_err(CustomError::SignedHeader)?)
                }
                Some(("literal", text)) => Part::Lit(intern::text(text)),
                // Unknown words are refused, so that a misspelt "timestamp" is not signed as literal text.
                _ if text.chars().any(char::is_alphabetic) => {
                    return Err(CustomError::UnknownPart(text.into()));
                }
                _ => Part::Lit(intern::text(text)),
            },
        })
    };
    Ok(intern::parts(
        &description
            .signs
            .iter()
            .map(part)
            .collect::<Result<Vec<_>, _>>()?,
    ))
}

fn timestamp(
    description: &CustomHmac,
    header: &'static str,
    signed: bool,
) -> Result<Option<Timestamp>, CustomError> {
    let Some(place) = &description.timestamp else {
        return if signed {
            Err(CustomError::TimestampNotLocated)
        } else {
            Ok(None)
        };
    };
    if !signed {
        return Err(CustomError::TimestampNotSigned);
    }
    if !(1..=MAX_TOLERANCE_S).contains(&description.tolerance_seconds) {
        return Err(CustomError::Tolerance(description.tolerance_seconds));
    }
    let at = match place.split_once(':') {
        Some(("pair", key)) if !key.is_empty() => match description.pair {
            Some(_) => Locate::Pair(header, intern::text(key)),
            None => return Err(CustomError::TimestampWithoutPair),
        },
        Some(("header", name)) => Locate::Header(
            locate::header_name(name).map_err(|_| CustomError::TimestampPlace(place.clone()))?,
        ),
        _ => return Err(CustomError::TimestampPlace(place.clone())),
    };
    Ok(Some(Timestamp {
        at,
        unit: description.timestamp_unit,
        tolerance_s: description.tolerance_seconds,
        ahead_s: 0,
    }))
}

/// Whether the signature covers all of `locators`, the locations from which a value such as the event id is read.
fn covered(locators: &[Locate], signs: &[Part]) -> bool {
    let signed = |locate: &Locate| match *locate {
        Locate::Header(name) => stands_apart(Part::Header(name), signs),
        Locate::Query(_) => stands_apart(Part::Url, signs),
        Locate::Json(_) | Locate::Root(_) | Locate::Form(_) => true,
        _ => false,
    };
    locators.iter().all(signed)
}

/// Whether `part` is signed, and its start and end in the signed message are unambiguous. They are ambiguous if a part
/// of variable length is next to it, with no separator. For example, if the body directly follows the id, an attacker
/// could move characters from one to the other without breaking the signature.
fn stands_apart(part: Part, signs: &[Part]) -> bool {
    let is_of_any_length = |at: usize| {
        matches!(
            signs.get(at),
            Some(Part::Body | Part::Header(_) | Part::Url)
        )
    };
    let at = signs.iter().position(|signed| *signed == part);
    at.is_some_and(|at| {
        !is_of_any_length(at + 1) && !at.checked_sub(1).is_some_and(is_of_any_length)
    })
}
