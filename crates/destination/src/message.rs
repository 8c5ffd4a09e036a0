//! An event on its way to a destination, and what kinds of destination read from it.

use std::collections::BTreeMap;

use bytes::Bytes;
use hookgate_config::{declared_name, is_reserved_header};
use hookgate_deliver::handler::{Delivery, Interruption, Printed};
use hookgate_net::Failure;
use http::header::{CONTENT_LENGTH, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::Instant;

/// The attributes that a destination with room for only a few must get, in this order.
const REQUIRED_ATTRIBUTES: [&str; 10] = [
    "webhook-id",
    "webhook-timestamp",
    "webhook-signature",
    "content-type",
    "content-encoding",
    "hookgate-event",
    "hookgate-source",
    "hookgate-event-indexes",
    "hookgate-path",
    "hookgate-query",
];

/// Those that follow the operator's own.
const PREFERRED_ATTRIBUTES: [&str; 10] = [
    "hookgate-test",
    "hookgate-ambiguous",
    "hookgate-out-of-order",
    "hookgate-object-fetched",
    "hookgate-delivery-id",
    "hookgate-tenant",
    "hookgate-caller",
    "hookgate-fetched",
    "traceparent",
    "hookgate-replay",
];

/// An event, ready to be sent. This type has no `Debug`, because it contains the payload.
pub(super) struct Message<'a> {
    pub(super) delivery: &'a Delivery,
    /// The downstream key, which is the same in every attempt and replay.
    pub(super) key: &'a str,
    /// What a broker deduplicates by: see [`Message::id_of`].
    pub(super) id: String,
    pub(super) attempt: u32,
    /// The sender's headers, the configured ones and hookgate's own, with the signature. Only for HTTP do they include
    /// the sender's credentials.
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
    pub(super) route: Route,
    /// Whether somebody waits for the destination's answer: see [`super::Accepted::answer`].
    pub(super) wants_answer: bool,
    /// Takes what a local program prints, for the attempt's record.
    pub(super) printed: &'a Printed,
    /// Tells a destination with an `overtime` to stop before the deadline.
    pub(super) interruption: Option<&'a Interruption>,
    pub(super) deadline: Instant,
}

/// Where within its destination a script sends a message. A kind's `routes` names the fields that it takes.
#[derive(Default)]
pub(super) struct Route {
    pub(super) method: Option<http::Method>,
    pub(super) path: Option<String>,
    pub(super) query: Option<String>,
    pub(super) key: Option<String>,
    pub(super) subject: Option<String>,
    pub(super) args: Option<Vec<String>>,
    /// The request's fields that `to` names. No script chooses them.
    pub(super) fields: hookgate_base::fields::url::Values,
    /// The names of headers that the settings or the script wrote with capitals.
    pub(super) spellings: Vec<String>,
    /// For a program: the headers of the script that have several lines.
    pub(super) variables: Vec<(String, String)>,
    /// Whether the script returned `body: null`.
    pub(super) is_null: bool,
}

impl Route {
    /// The names of the fields that are set.
    pub(super) fn chosen(&self) -> impl Iterator<Item = &'static str> {
        let Self {
            method,
            path,
            query,
            key,
            subject,
            args,
            ..
        } = self;
        let fields = [
            ("method", method.is_some()),
            ("path", path.is_some()),
            ("query", query.is_some()),
            ("key", key.is_some()),
            ("subject", subject.is_some()),
            ("args", args.is_some()),
        ];
        fields
            .into_iter()
            .filter_map(|(name, is_set)| is_set.then_some(name))
    }
}

impl Message<'_> {
    /// The id of a job's messages. Retries share it, so that a broker drops a repeat. A forced replay is another `run`
    /// and has another id, because the operator wants the message stored again.
    pub(super) fn id_of(key: &str, run: i32) -> String {
        if run == 0 {
            key.to_owned()
        } else {
            format!("{key}.{run}")
        }
    }

    /// The key by which a destination keeps messages in order: the script's, or else the event's.
    pub(super) fn ordering_key(&self) -> Option<&str> {
        self.route.key.as_deref().or(self.delivery.ordering_key())
    }

    /// The subject, routing key, topic or stream: the script's `subject`, or else `template` with `{event}` and
    /// `{source}` filled in. In an event's type, spaces, control characters, `*` and `>` become `_`. The caller checks
    /// that its server takes the result.
    pub(super) fn place(&self, template: &str) -> Result<String, Failure> {
        match &self.route.subject {
            Some(subject) => Ok(subject.clone()),
            None => filled(template, self.delivery).map_err(Failure::Unsendable),
        }
    }

    /// The headers that are stored with the message, the most important first. Values that are not UTF-8 are left out.
    pub(super) fn attributes(&self) -> impl Iterator<Item = (&str, &str)> {
        let stored = self
            .headers
            .iter()
            .filter(|(name, _)| **name != CONTENT_LENGTH && **name != USER_AGENT);
        let mut stored: Vec<_> = stored
            .map(|(name, value)| (self.rank(name, value), name, value))
            .collect();
        stored.sort_by_key(|(rank, ..)| *rank);
        stored.into_iter().filter_map(|(_, name, value)| {
            Some((name.as_str(), std::str::from_utf8(value.as_bytes()).ok()?))
        })
    }

    /// Like [`Self::attributes`], for a broker: a name that the settings or the script wrote has its capitals.
    pub(super) fn spelled_attributes(&self) -> impl Iterator<Item = (&str, &str)> {
        // Two names may differ only in case, so each spelling is used once.
        let mut unused: Vec<&str> = self.route.spellings.iter().map(String::as_str).collect();
        self.attributes().map(move |(name, value)| {
            let found = unused
                .iter()
                .position(|spelling| spelling.eq_ignore_ascii_case(name));
            (found.map_or(name, |found| unused.remove(found)), value)
        })
    }

    fn rank(&self, name: &HeaderName, value: &HeaderValue) -> (u8, usize) {
        let place = |names: &[&str]| names.iter().position(|known| *known == name.as_str());
        match (place(&REQUIRED_ATTRIBUTES), place(&PREFERRED_ATTRIBUTES)) {
            (Some(place), _) => (0, place),
            (_, Some(place)) => (2, place),
            _ if is_reserved_header(name.as_str()) => (3, 0),
            _ if self
                .delivery
                .headers()
                .get_all(name)
                .iter()
                .any(|received| received == value) =>
            {
                (4, 0)
            }
            // The settings or a script added it.
            _ => (1, 0),
        }
    }
}

/// The attributes for a destination that takes each name once. Repeated ones are joined with commas, as in HTTP.
pub(super) fn joined<'a>(
    attributes: impl Iterator<Item = (&'a str, &'a str)>,
) -> BTreeMap<&'a str, String> {
    let mut joined = BTreeMap::<&str, String>::new();
    for (name, value) in attributes {
        joined
            .entry(name)
            .and_modify(|all| all.extend([", ", value]))
            .or_insert_with(|| value.to_owned());
    }
    joined
}

fn filled(template: &str, delivery: &Delivery) -> Result<String, String> {
    let place = template.replace("{source}", declared_name(delivery.source()));
    if !place.contains("{event}") {
        return Ok(place);
    }
    let event = delivery.event_type();
    let event = event.ok_or_else(|| {
        format!("the event has no type to put into `{template}`: leave out {{event}}")
    })?;
    Ok(place.replace(
        "{event}",
        &event.replace(
            |c: char| c.is_whitespace() || c.is_control() || "*>".contains(c),
            "_",
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hookgate_deliver::handler::sample;
    use hookgate_deliver::internal::*;

    #[test]
    fn event_and_source_placeholders_are_filled_in_a_template() {
        let of = |template: &str, event: Option<&str>| {
            filled(
                template,
                &Delivery::from_facts(DeliveryFacts {
                    event_type: event.map(str::to_owned),
                    ..sample().into_facts()
                }),
            )
        };
        assert_eq!(
            of("hooks.{source}.{event}", Some("invoice.paid")).as_deref(),
            Ok("hooks.stripe.invoice.paid")
        );
        let at_endpoint = Delivery::from_facts(DeliveryFacts {
            source: "shop.acme.eu".to_owned(),
            ..sample().into_facts()
        });
        assert_eq!(
            filled("hooks.{source}", &at_endpoint).as_deref(),
            Ok("hooks.shop")
        );
        assert_eq!(
            of("{event}", Some("a b.*.>{source}")).as_deref(),
            Ok("a_b._._{source}")
        );
        assert_eq!(of("hooks", None).as_deref(), Ok("hooks"));
        assert!(of("{event}", None).is_err());
    }
}
