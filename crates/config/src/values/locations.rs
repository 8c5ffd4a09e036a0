//! Reads and validates the handler settings that say where to find a value in an event, such as in a header or at a
//! JSON pointer. Each setting lists one or more locations, which are kept as plain strings.

use hookgate_providers::{Locate, OneOrMore};
use serde::{Deserialize, Deserializer};

use crate::declare::{checked, values};
use crate::validators::refuse_if;

/// The maximum number of locations that may be listed for one value.
const MAX_LOCATIONS: usize = 8;

/// An optional setting of one location or a list of them.
pub(crate) struct Locations(pub(crate) Option<Vec<String>>);

checked!(Locations => OneOrMore::KIND, from: |_, places, _| Ok(Self(Some(listed(places)))), absent: Self(None));

values!(hidden OneOrMore => "locations");

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<Vec<String>>, D::Error> {
    Ok(Option::<OneOrMore>::deserialize(from)?.map(listed))
}

/// Converts a setting that holds one or more value locations to a list.
pub(crate) fn listed(setting: OneOrMore) -> Vec<String> {
    match setting {
        OneOrMore::One(place) => vec![place],
        OneOrMore::More(places) => places,
    }
}

/// Validates a list of value locations. The caller must prefix the error message with the setting's name.
pub(crate) fn readable(places: &Option<Vec<String>>) -> Result<(), String> {
    let Some(places) = places else { return Ok(()) };
    refuse_if(
        places.is_empty(),
        "is an empty list: name a location or leave it out",
    )?;
    refuse_if(
        places.len() > MAX_LOCATIONS,
        format!(
            "names {} locations, but at most {MAX_LOCATIONS} are allowed",
            places.len()
        ),
    )?;
    places.iter().try_for_each(|place| {
        Locate::parse(place)
            .map(drop)
            .map_err(|error| format!("cannot be read: {error}"))
    })
}
