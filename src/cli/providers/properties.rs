//! Formats a provider's properties, such as its signature scheme, as text and as JSON.

use hookgate_config::{show_duration, show_size};
use hookgate_providers::handshake::{Answer, Handshake, Member, Proof, When};
use hookgate_providers::{Acknowledgement, Events, IdNames, Locate, Objects, Provider};
use serde_json::{Value, json};

/// The provider's facts as pairs of label and text, in display order. No label is longer than [`LABEL_WIDTH`].
pub(super) fn facts(provider: &Provider) -> Vec<(&'static str, String)> {
    let events = match provider.events {
        Events::Whole => "one per request".to_owned(),
        Events::Each("") => "each element of the top-level JSON array".to_owned(),
        Events::Each(pointer) => format!("each element of json:{pointer}"),
        Events::EachIn(kind, "") => format!("each element of the top-level array in a {kind} body"),
        Events::EachIn(kind, pointer) => format!("each element of json:{pointer} in a {kind} body"),
    };
    let mut facts = vec![
        ("docs", provider.docs.to_owned()),
        ("signature", provider.scheme.to_string()),
        ("protects", protects(provider)),
        ("delivery id", places(provider.delivery_id)),
        ("reused id", id_names(provider)),
        ("event type", places(provider.event_type)),
        ("ordering key", places(provider.ordering_key)),
        ("version", places(provider.version)),
        ("record", records(provider).to_owned()),
        ("object", objects(provider).to_owned()),
        ("checked", format!("against {}", provider.checked_against())),
        ("events", events),
        ("methods", provider.accepts().collect::<Vec<_>>().join(", ")),
        (
            "response",
            format!(
                "{} within {}",
                reply(&provider.reply),
                show_duration(provider.ack_deadline)
            ),
        ),
        ("may resend for", resends(provider)),
    ];
    if let Some(period) = provider.retry_period {
        let duration = show_duration(period.duration);
        facts.push(("retries for", format!("{duration} ({})", period.docs)));
    }
    if let Some(bytes) = provider.max_body {
        facts.push(("largest body", show_size(bytes)));
    }
    if !provider.volatile.is_empty() {
        let places: Vec<_> = provider
            .volatile
            .iter()
            .map(|at| format!("json:{at}"))
            .collect();
        facts.push(("volatile", places.join(", ")));
    }
    facts.extend(
        provider
            .record_rules()
            .into_iter()
            .map(|rule| ("record rule", rule)),
    );
    facts.extend(
        provider
            .object_rules()
            .into_iter()
            .map(|rule| ("object rule", rule)),
    );
    facts.extend(
        provider
            .handshake
            .iter()
            .map(|handshake| ("handshake", self::handshake(handshake))),
    );
    facts.push((
        "samples",
        provider
            .samples
            .iter()
            .map(|sample| sample.event)
            .collect::<Vec<_>>()
            .join(", "),
    ));
    if !provider.quirks.is_empty() {
        facts.push(("notes", provider.quirks.to_owned()));
    }
    facts.extend(
        provider
            .warnings()
            .iter()
            .map(|warning| ("warning", format!("{}: {warning}", warning.as_str()))),
    );
    facts
}

fn records(provider: &Provider) -> &'static str {
    if provider.has_records() {
        "by the rules below: the events of one record run in order"
    } else {
        "none: set `ordering_key` on the source to run related events in order"
    }
}

fn objects(provider: &Provider) -> &'static str {
    match provider.objects() {
        Objects::Defined => {
            "by the rules below: an event supersedes only its own object's, and others always run"
        }
        Objects::OrderingKey => {
            "the ordering key: an event supersedes older ones with the same key"
        }
        _ => "unknown: no event supersedes another",
    }
}

fn protects(provider: &Provider) -> String {
    let covers = provider.covers;
    let parts = [
        (covers.body, "body"),
        (covers.id, "delivery id"),
        (covers.event_type, "event type"),
        (covers.time, "time"),
        (provider.scheme.signs_url(), "URL"),
    ];
    let protected: Vec<&str> = parts
        .into_iter()
        .filter_map(|(holds, what)| holds.then_some(what))
        .collect();
    if protected.is_empty() {
        "nothing".to_owned()
    } else {
        protected.join(", ")
    }
}

fn id_names(provider: &Provider) -> String {
    match provider.id_names {
        _ if provider.delivery_id.is_empty() => "not applicable: events have no id".to_owned(),
        IdNames::Event(page) => {
            format!("the same id with a different body is a conflict and is parked ({page})")
        }
        IdNames::Object => "the same id with a different body is handled as a new event".to_owned(),
    }
}

fn resends(provider: &Provider) -> String {
    let by = if provider.resends_automatically {
        ""
    } else {
        ", only when asked"
    };
    let id = if provider.redelivery_keeps_id {
        ""
    } else {
        ", with a new delivery id"
    };
    format!("{}{by}{id}", show_duration(provider.retry_horizon))
}

/// Describes the HTTP response that the provider expects for a webhook.
fn reply(reply: &Acknowledgement) -> String {
    match reply.body {
        None => format!("{}", reply.status),
        Some((_, "")) => format!("{} without a body", reply.status),
        Some((content_type, body)) => format!("{} with {body} ({content_type})", reply.status),
    }
}

/// Describes a handshake: how hookgate recognizes it, authenticates it and responds to it.
fn handshake(handshake: &Handshake) -> String {
    let when: Vec<String> = handshake
        .when
        .iter()
        .map(|when| match when {
            When::Method(method) => (*method).to_owned(),
            When::Is(place, value) => format!("{place} is {value}"),
            When::Present(place) => format!("{place} is present"),
            When::Absent(place) => format!("{place} is absent"),
            other => format!("{other:?}"),
        })
        .collect();
    let proof = match handshake.proof {
        Proof::Signature => "signed".to_owned(),
        Proof::Token(place) => format!("{place} is the token of a secret verify:TOKEN"),
        Proof::Nothing => "unsigned".to_owned(),
        Proof::Offered(place) => {
            format!("offers its secret in {place}, which is stored only while pairing is open")
        }
        other => format!("{other:?}"),
    };
    format!(
        "{}; {proof} → {}",
        when.join(", "),
        answer(&handshake.answer)
    )
}

fn answer(answer: &Answer) -> String {
    match answer {
        Answer::Empty => "200".to_owned(),
        Answer::Kept => "200, and the request is kept for `hookgate refusals list`".to_owned(),
        Answer::Status(status) => status.to_string(),
        Answer::NoContent(content_type) => format!("204 without a body ({content_type})"),
        Answer::Json(key, place) => format!("200 {{\"{key}\": {place}}}"),
        Answer::Object(members) => {
            let member = |(key, member): &(&str, Member)| match member {
                Member::Echo(place) => format!("\"{key}\": {place}"),
                Member::Mac(_, _, place) => format!("\"{key}\": HMAC of {place}"),
                other => format!("\"{key}\": {other:?}"),
            };
            format!(
                "200 {{{}}}",
                members.iter().map(member).collect::<Vec<_>>().join(", ")
            )
        }
        Answer::Text(place) => format!("200 {place}"),
        Answer::NamedMac(place) => format!("200 HMAC of {place}"),
        Answer::Fixed(_, body) => format!("200 {body}"),
        Answer::Hashed(key, place) => {
            format!("200 {{\"{key}\": hash of {place}, verify:TOKEN and the URL}}")
        }
        Answer::Visit(place, _) => format!("200, and the URL in {place} is fetched"),
        Answer::AllowOrigin => {
            "200 with the origins and rates of secrets verify:ORIGIN RATE".to_owned()
        }
        Answer::Header(name) => format!("200 with header:{name}"),
        Answer::Headers(headers) => {
            let names: Vec<_> = headers
                .iter()
                .map(|(name, _)| format!("header:{name}"))
                .collect();
            format!("200 with {}", names.join(", "))
        }
        other => format!("{other:?}"),
    }
}

fn places(locators: &[Locate]) -> String {
    let places: Vec<String> = locators.iter().map(Locate::to_string).collect();
    match places.len() {
        0..=3 => places.join(", else "),
        more => format!(
            "{}, else {} more (see --json)",
            places[..3].join(", else "),
            more - 3
        ),
    }
}

/// Returns the provider's properties as JSON, for `--json`.
pub(super) fn value(provider: &Provider) -> Value {
    let all =
        |locators: &[Locate]| -> Vec<String> { locators.iter().map(Locate::to_string).collect() };
    let warnings = provider.warnings();
    json!({
        "name": provider.name,
        "title": provider.title,
        "docs": provider.docs,
        "signature": provider.scheme.to_string(),
        "signs_url": provider.scheme.signs_url(),
        "protects": {
            "body": provider.covers.body,
            "delivery_id": provider.covers.id,
            "event_type": provider.covers.event_type,
            "time": provider.covers.time,
        },
        "warnings": warnings
            .iter()
            .map(|warning| json!({"name": warning.as_str(), "consequence": warning.to_string()}))
            .collect::<Vec<_>>(),
        "delivery_id": all(provider.delivery_id),
        "id_names": match provider.id_names {
            _ if provider.delivery_id.is_empty() => Value::Null,
            IdNames::Event(_) => "event".into(),
            IdNames::Object => "object".into(),
        },
        "event_type": all(provider.event_type),
        "ordering_key": all(provider.ordering_key),
        "version": all(provider.version),
        "supersedes": provider.objects() != Objects::Unknown,
        "checked_against": provider.checked_against().as_str(),
        "record_rules": provider.record_rules(),
        "object_rules": provider.object_rules(),
        "events": match provider.events {
            Events::Whole => Value::Null,
            Events::Each(pointer) | Events::EachIn(_, pointer) => pointer.into(),
        },
        "volatile": provider.volatile,
        "methods": provider.accepts().collect::<Vec<_>>(),
        "handshakes": provider.handshake.iter().map(handshake).collect::<Vec<_>>(),
        "reply": {
            "status": provider.reply.status,
            "content_type": provider.reply.body.map(|(content_type, _)| content_type),
            "body": provider.reply.body.map(|(_, body)| body),
        },
        "resends_automatically": provider.resends_automatically,
        "redelivery_keeps_id": provider.redelivery_keeps_id,
        "retry_horizon_seconds": provider.retry_horizon.as_secs(),
        "ack_deadline_seconds": provider.ack_deadline.as_secs(),
        "max_body": provider.max_body,
        "samples": provider.samples.iter().map(|sample| sample.event).collect::<Vec<_>>(),
        "quirks": provider.quirks,
    })
}

/// The width of the column of labels.
pub(super) const LABEL_WIDTH: usize = 14;

#[cfg(test)]
mod tests {
    use hookgate_providers::{ALL, find};

    use super::*;

    #[test]
    fn every_provider_shows_its_facts() {
        for provider in ALL {
            for (label, text) in facts(provider) {
                assert!(
                    label.len() <= LABEL_WIDTH,
                    "{}: {label} is cut",
                    provider.name
                );
                // A handshake without a description is printed with `Debug`, which writes `Json(…)` or `Header(…)`. So
                // this assertion fails if a new kind of handshake has no description yet.
                assert!(
                    !text.contains("Json(") && !text.contains("Header("),
                    "{}: {text}",
                    provider.name
                );
            }
            assert_eq!(value(provider)["name"], provider.name);
        }
    }

    #[test]
    fn provider_details_show_whether_events_supersede_each_other() {
        for (name, supersedes) in [("github", true), ("telegram", false)] {
            let provider = find(name).expect("built in");
            assert_eq!(value(provider)["supersedes"], supersedes);
            assert_eq!(
                facts(provider)
                    .iter()
                    .any(|(label, _)| *label == "object rule"),
                supersedes
            );
        }
    }

    #[test]
    fn provider_details_say_what_the_rules_were_checked_against() {
        for (name, label, text) in [
            ("stripe", "payloads", "against published payloads"),
            ("apollo", "documentation", "against documentation only"),
        ] {
            let provider = find(name).expect("built in");
            assert_eq!(value(provider)["checked_against"], label);
            assert!(facts(provider).contains(&("checked", text.to_owned())));
        }
    }

    #[test]
    fn provider_details_warn_about_an_unsigned_body() {
        let shown = facts(find("mailgun").expect("built in"));
        let warned = shown.iter().any(|(label, text)| {
            *label == "warning" && text.starts_with("body_not_signed: Anyone")
        });
        assert!(warned, "{shown:?}");
        assert_eq!(value(find("hubspot").expect("built in"))["events"], "");
    }

    #[test]
    fn handshakes_are_described_in_readable_text() {
        let of = |name: &str| handshake(&find(name).expect("built in").handshake[0]);
        assert_eq!(
            of("meta"),
            "GET, query:hub.mode is subscribe; query:hub.verify_token is the token of a secret verify:TOKEN → 200 \
             query:hub.challenge"
        );
        assert_eq!(of("trello"), "HEAD; unsigned → 200");
    }
}
