//! Resolves id arguments. Commands accept either hookgate's id of a delivery or the provider's id of an event.

use serde::Deserialize;
use uuid::Uuid;

use crate::client::Client;
use crate::exit::{Exit, Failure};
use crate::table::sanitize;

/// A delivery id or a provider's event id, as given on the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Id(String);

impl std::str::FromStr for Id {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.trim().is_empty() || text.chars().any(char::is_control) {
            return Err("write the id of a delivery, or the provider's id of an event".to_owned());
        }
        Ok(Self(text.to_owned()))
    }
}

/// The only field of a listed delivery that is needed here.
#[derive(Deserialize)]
struct Listed {
    id: Uuid,
}

/// The same for a delivery's event.
#[derive(Deserialize)]
struct Event {
    event: u32,
    provider_id: Option<String>,
}

impl Id {
    /// If this id names one of several events of its `delivery`, returns that event's index and their number.
    pub(crate) async fn in_batch(
        &self,
        client: &Client,
        delivery: Uuid,
    ) -> Result<Option<(u32, usize)>, Failure> {
        if Uuid::parse_str(&self.0) == Ok(delivery) {
            return Ok(None);
        }
        let events = client
            .all::<Event>(&format!("deliveries/{delivery}/events"))
            .await?;
        let named = events
            .iter()
            .find(|event| event.provider_id.as_ref() == Some(&self.0));
        Ok(named
            .filter(|_| events.len() > 1)
            .map(|named| (named.event, events.len())))
    }

    /// Resolves this id to a delivery's UUID. Unlike the user's input, the UUID is safe to put into a URL path.
    pub async fn delivery(&self, client: &Client) -> Result<Uuid, Failure> {
        let (found, _) = client
            .list::<Listed>("deliveries", &[("id", self.0.clone())], 5)
            .await?;
        if found.is_empty()
            && Uuid::parse_str(&self.0).is_err()
            && let Some(advice) = crate::archived_days::how_to_restore(client, &self.0).await
        {
            let sentence = format!(
                "the delivery with the id {} is in the archive",
                sanitize(&self.0)
            );
            return Err(Failure::new(Exit::NotFound, sentence).advise(advice));
        }
        one(
            &self.0,
            &found.iter().map(|delivery| delivery.id).collect::<Vec<_>>(),
        )
    }
}

/// Picks the delivery that `asked` identifies, and fails if the id is ambiguous. Deliveries can share a provider's
/// event id if they belong to different sources, or if the id arrived again with a different body (a conflict).
fn one(asked: &str, ids: &[Uuid]) -> Result<Uuid, Failure> {
    let own = Uuid::parse_str(asked).ok();
    match (own, ids) {
        (Some(own), ids) if ids.contains(&own) => Ok(own),
        (_, [only]) => Ok(*only),
        (Some(own), []) => Ok(own),
        (None, []) => Err(Failure::new(
            Exit::NotFound,
            format!("no delivery has the id {}", sanitize(asked)),
        )
        .advise("`hookgate deliveries list` shows both ids of each delivery")),
        (_, several) => {
            let several: Vec<String> = several.iter().map(Uuid::to_string).collect();
            Err(Failure::usage(format!(
                "several deliveries have the provider's id {}",
                sanitize(asked)
            ))
            .advise(format!("name one by its own id: {}", several.join(", "))))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_resolves_to_one_delivery_and_an_ambiguous_id_is_rejected() {
        let (first, second) = (
            "01998f6e-7a11-7c3e-9d0b-2f4c1a7be502",
            "01998f6e-7a11-7c3e-9d0b-2f4c1a7be503",
        );
        let id = |text: &str| text.parse::<Uuid>().expect("a UUID");
        let items = |ids: &[&str]| -> Vec<Uuid> { ids.iter().copied().map(id).collect() };
        assert_eq!(one("evt_1", &items(&[first])), Ok(id(first)));
        assert_eq!(
            one(first, &items(&[second, first])),
            Ok(id(first)),
            "its own id comes first"
        );
        assert_eq!(
            one(second, &items(&[first])),
            Ok(id(first)),
            "a provider's id may be a UUID, too"
        );
        assert_eq!(
            one(first, &[]),
            Ok(id(first)),
            "the gateway then says that there is none"
        );
        assert!(one("../sources", &[]).is_err_and(|failure| failure.exit == Exit::NotFound));
        assert!(
            one("evt_1", &items(&[first, second]))
                .is_err_and(|failure| failure.to_string().contains(second))
        );
    }

    #[test]
    fn blank_id_is_rejected() {
        assert!(
            "".parse::<Id>().is_err()
                && " ".parse::<Id>().is_err()
                && "a\nb".parse::<Id>().is_err()
        );
    }
}
