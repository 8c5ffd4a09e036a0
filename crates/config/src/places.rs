//! Reads and validates the handler settings that say where to find a value in an event, such as in a header or at a
//! JSON pointer. Each setting lists one or more locations, which are kept as plain strings.

use hookgate_providers::{Locate, OneOrMore};
use serde::{Deserialize, Deserializer};

use super::rules::refuse_if;
use crate::declare::{checked, values};

/// The maximum number of locations that may be listed for one value.
const MOST: usize = 8;

/// An optional setting of one location or a list of them.
pub(super) struct Places(pub(super) Option<Vec<String>>);

checked!(Places => OneOrMore::KIND, from: |_, places, _| Ok(Self(Some(listed(places)))), absent: Self(None));

values!(hidden OneOrMore => "locations");

pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<Vec<String>>, D::Error> {
    Ok(Option::<OneOrMore>::deserialize(from)?.map(listed))
}

/// Converts a setting that holds one or more value locations to a list.
pub(super) fn listed(setting: OneOrMore) -> Vec<String> {
    match setting {
        OneOrMore::One(place) => vec![place],
        OneOrMore::More(places) => places,
    }
}

/// Validates a list of value locations. The caller must prefix the error message with the setting's name.
pub(super) fn readable(places: &Option<Vec<String>>) -> Result<(), String> {
    let Some(places) = places else { return Ok(()) };
    refuse_if(
        places.is_empty(),
        "is an empty list: name a location or leave it out",
    )?;
    refuse_if(
        places.len() > MOST,
        format!(
            "names {} locations, but at most {MOST} are allowed",
            places.len()
        ),
    )?;
    places.iter().try_for_each(|place| {
        Locate::parse(place)
            .map(drop)
            .map_err(|error| format!("cannot be read: {error}"))
    })
}
