//! Renders the provider catalogue as Markdown.

mod handshakes;
mod locations;

use std::fmt::Write;
use std::time::Duration;

use hookgate_providers::handshake::Proof;
use hookgate_providers::scheme::{Algorithm, Listing, Part, Signed, Timestamp};
use hookgate_providers::{Events, IdNames, Locate, Provider, Scheme, Warning};

use handshakes::describe_handshake;
use locations::{all_of, first_present, place};

const HEAD: &str = "\
# Providers

<!-- Generated: change providers/src/catalogue, then run
     cargo run -p hookgate-providers --example catalogue > docs/PROVIDERS.md -->

This page describes each built-in provider. `hookgate providers show NAME` prints the same facts in a shorter form. If
your sender is not listed and signs with an HMAC, run `hookgate init hmac` and describe the sender's signature in the
configuration. A provider's notes say when a fact comes from a third party or has not been verified.

## How to read this page

Find your provider in the alphabetical list below and go to its section. These points apply to every section:

- JSON fields are written as JSON pointers: `/data/id` is the field `id` inside the object `data`. In a source's
  configuration, write locations as `json:/data/id`, `header:x-id`, `form:id` or `query:id`.
- If a provider documents no timeout, hookgate assumes 10 seconds. If it does not document how long it may resend an
  event, hookgate assumes 3 days.
- If a request contains several events, hookgate deduplicates, orders and handles each one separately. The exception is
  a handler that forwards to a URL and is set to send the whole request.
- By default, the events of one record, such as a payment or a chat, run in order. Each rule under \"Ordered by default\"
  lists event types, and what names their record. An event without a record waits for no other. If you set
  `ordering_key`, your key names the record instead.
- Under `order = \"latest\"`, an event supersedes only older events of the same object. Each rule under \"Objects\" lists
  event types, and where the object's type and id are. An event always runs if no rule applies, or if it holds several
  objects. If you set `ordering_key`, your key is the object instead.
- An object may have its own timestamp or status, which is then compared instead of the version that is listed. An event
  that has an object but none of the listed ordering keys uses the object as its key.

## Warnings

These warnings assume an attacker who was never given the secret but has seen one request, for example in a proxy's log
or on a machine that forwarded the request.

| Warning | Meaning | Risk |
| --- | --- | --- |
";

/// Renders the contents of docs/PROVIDERS.md.
pub(crate) fn page(providers: &[&Provider]) -> String {
    let mut page = HEAD.to_owned();
    for warning in Warning::ALL {
        line(
            &mut page,
            &format!(
                "| `{}` | {} | {warning} |",
                warning.as_str(),
                meaning(warning)
            ),
        );
    }
    line(
        &mut page,
        &format!("\n## The {} providers\n", providers.len()),
    );
    for group in providers.chunk_by(|one, other| initial(one) == initial(other)) {
        let links: Vec<_> = group
            .iter()
            .map(|provider| format!("[{0}](#{0})", provider.name))
            .collect();
        line(
            &mut page,
            &format!("- **{}**: {}", initial(group[0]), links.join(", ")),
        );
    }
    line(&mut page, "\n## Provider details");
    for provider in providers {
        page.push('\n');
        section(&mut page, provider);
    }
    page
}

fn initial(provider: &Provider) -> String {
    provider
        .name
        .chars()
        .take(1)
        .flat_map(char::to_uppercase)
        .collect()
}

/// Says which parts of a request the signature covers.
fn covers(provider: &Provider) -> String {
    let covers = provider.covers;
    let body = if covers.body {
        Some("the body".to_owned())
    } else {
        signed_part(provider)
    };
    let others = [
        (covers.id, "the delivery id"),
        (covers.event_type, "the event type"),
        (covers.time, "the time of sending"),
    ];
    let others = others
        .into_iter()
        .filter(|(is, _)| *is)
        .map(|(_, what)| what.to_owned());
    let covered: Vec<_> = body.into_iter().chain(others).collect();
    let is_token = |scheme: &&Scheme| matches!(scheme, Scheme::Token(_) | Scheme::Basic);
    let (tokens, signatures): (Vec<&Scheme>, Vec<&Scheme>) =
        schemes(provider).iter().partition(is_token);
    if signatures.is_empty() {
        return "none. hookgate checks no signature for this provider.".to_owned();
    }
    let subject = if signatures.len() == 1 {
        "the signature"
    } else {
        "at least one of the signatures above"
    };
    let with_token =
        "the request is authenticated by the shared token, no part of it counts as signed.";
    match (covered.is_empty(), tokens.is_empty()) {
        (true, true) => {
            "none. The signature identifies the sender but does not cover the body.".to_owned()
        }
        (true, false) => format!("if {with_token}"),
        (false, true) => format!("{subject} covers {}.", and(&covered)),
        (false, false) => format!("{subject} covers {}. If {with_token}", and(&covered)),
    }
}

/// If a provider signs only a part or a checksum of the body, describes what it signs.
fn signed_part(provider: &Provider) -> Option<String> {
    schemes(provider).iter().find_map(|scheme| match scheme {
        Scheme::AdyenItems => Some("eight fields of each event".to_owned()),
        Scheme::PayPal => Some("a checksum of the body".to_owned()),
        Scheme::Signed(signed) => match signed.signs {
            [Part::RawJson(pointer)] => {
                Some(format!("all event data (the JSON field `{pointer}`)"))
            }
            [Part::At(Locate::Form(field))] => {
                Some(format!("all event data (the form field `{field}`)"))
            }
            [Part::FirstElement] => Some("only the first event of a request".to_owned()),
            [Part::UrlWithoutQuery, ..] => {
                Some("only the URL and a random value (a nonce)".to_owned())
            }
            _ => None,
        },
        _ => None,
    })
}

fn section(page: &mut String, provider: &Provider) {
    line(
        page,
        &format!(
            "### {}\n\n{}. <{}>\n\n{}\n",
            provider.name, provider.title, provider.docs, provider.quirks
        ),
    );
    let mut fact = |label: &str, text: String| line(page, &format!("- {label}: {text}"));
    fact("Authentication", authentication(provider));
    fact("Signed parts", covers(provider));
    if let Some(text) = batch(provider) {
        fact("Batches", text);
    }
    if !provider.delivery_id.is_empty() {
        fact(
            "Delivery id (used to detect duplicates)",
            first_present(provider, provider.delivery_id),
        );
        fact("Same delivery id, different body", reused_id(provider));
    }
    if !provider.dedup_scope.is_empty() {
        let scope = all_of(provider, provider.dedup_scope);
        let rule = "two requests with the same delivery id are duplicates only if they also have the same values in";
        fact("Duplicates", format!("{rule} {scope}."));
    }
    if !provider.volatile.is_empty() {
        let fields: Vec<_> = provider
            .volatile
            .iter()
            .map(|pointer| Locate::Json(pointer))
            .collect();
        let fields = all_of(provider, &fields);
        let why = "which may change when an event is resent";
        fact(
            "Comparing bodies",
            format!("when hookgate checks for a duplicate, it ignores {fields}, {why}."),
        );
    }
    if !provider.event_type.is_empty() {
        fact("Event type", event_type(provider));
    }
    for (label, locations) in [
        ("Ordering key", provider.ordering_key),
        (
            "Version (increases with each change to the event's object)",
            provider.version,
        ),
    ] {
        if !locations.is_empty() {
            fact(label, first_present(provider, locations));
        }
    }
    fact("Ordered by default", records(provider));
    fact("Objects", objects(provider));
    fact(
        "Ids, objects and versions were checked against",
        format!("{}.", provider.checked_against()),
    );
    // List unsigned handshakes before signed ones, because hookgate tries them in that order.
    let mut handshakes = provider.handshake.to_vec();
    handshakes.sort_by_key(|handshake| handshake.proof == Proof::Signature);
    for (index, handshake) in handshakes.iter().enumerate() {
        let (label, which) = match index {
            0 => (
                "Handshake (a request that checks the endpoint and creates no event)",
                "any",
            ),
            _ => ("Another handshake", "any other"),
        };
        fact(
            label,
            format!("{which} {}", describe_handshake(provider, handshake)),
        );
    }
    fact("Response to an accepted event", answer(provider));
    if provider.refusal.status != 401 {
        fact(
            "Response to a rejected request",
            format!("status {}", provider.refusal.status),
        );
    }
    let (sender, timeout) = (sender(provider), span(provider.ack_deadline));
    fact(
        "Timeout",
        format!("hookgate assumes that {sender} waits up to {timeout} for a response."),
    );
    fact("Retries", retries(provider));
    if let Some(bytes) = provider.max_body {
        fact(
            "Maximum body size",
            format!("{sender} documents a limit of {}.", size(bytes)),
        );
    }
    let samples = provider
        .samples
        .iter()
        .filter(|sample| !sample.event.is_empty());
    let samples: Vec<_> = samples
        .map(|sample| format!("`{}`", sample.event))
        .collect();
    if !samples.is_empty() {
        fact(
            "Sample events that `hookgate send` can post",
            samples.join(", "),
        );
    }
    let warnings = provider.warnings().into_iter();
    let warnings: Vec<_> = warnings
        .map(|warning| format!("`{}`: {}", warning.as_str(), meaning(warning)))
        .collect();
    line(
        page,
        &format!(
            "- Warnings:{}",
            if warnings.is_empty() {
                " none".to_owned()
            } else {
                sub_list(&warnings)
            }
        ),
    );
}

fn records(provider: &Provider) -> String {
    if !provider.has_records() {
        return "nothing, because hookgate finds no record in these events.".to_owned();
    }

    let rules: Vec<String> = provider
        .record_rules()
        .iter()
        .map(|rule| format!("`{rule}`"))
        .collect();
    match &rules[..] {
        [only] => format!("the events of one record, which is named by the rule {only}."),
        _ => format!(
            "the events of one record, which is named by the first of these rules that applies:{}",
            sub_list(&rules)
        ),
    }
}

fn objects(provider: &Provider) -> String {
    let rules: Vec<String> = provider
        .object_rules()
        .iter()
        .map(|rule| format!("`{rule}`"))
        .collect();
    if rules.is_empty() {
        return "unknown, so no event supersedes another.".to_owned();
    }
    format!("the first of these rules that applies:{}", sub_list(&rules))
}

fn meaning(warning: Warning) -> &'static str {
    match warning {
        Warning::SecretInRequest => "Requests can contain the secret itself.",
        Warning::SecretInUrl => "The URL can contain the secret itself.",
        Warning::BodyNotSigned => "All or part of the body is unsigned.",
        Warning::IdNotSigned => "The delivery id is unsigned.",
        Warning::NoDeliveryId => "hookgate finds no delivery id, so it cannot detect duplicates.",
        Warning::EventTypeNotSigned => "The event type is unsigned.",
        Warning::TimeNotSigned => {
            "The time of sending may be unsigned, so old requests may be accepted."
        }
        _ => "See the table of warnings.",
    }
}

/// Returns the provider's authentication methods, in the order in which hookgate looks for them.
fn schemes(provider: &Provider) -> &[Scheme] {
    match &provider.scheme {
        Scheme::FirstCarried(schemes) | Scheme::OnlyCarried(schemes) => schemes,
        scheme => std::slice::from_ref(scheme),
    }
}

fn authentication(provider: &Provider) -> String {
    let describe = |scheme| {
        format!(
            "{}{}",
            method(provider, scheme),
            required_header(provider, scheme)
        )
    };
    let methods = sub_list(&schemes(provider).iter().map(describe).collect::<Vec<_>>());
    match &provider.scheme {
        Scheme::FirstCarried(_) => {
            format!("hookgate checks only the first of these that the request has:{methods}")
        }
        Scheme::OnlyCarried(_) => format!("the request must have exactly one of these:{methods}"),
        scheme => method(provider, scheme),
    }
}

/// Describes one authentication method, and where its signature or token is.
fn method(provider: &Provider, scheme: &Scheme) -> String {
    match scheme {
        Scheme::Signed(signed) => {
            let at = match (signed.listing, signed.signature) {
                (Listing::Numbered, Locate::Header(name)) => {
                    format!("the headers `{name}1`, `{name}2` and so on")
                }
                (Listing::AlsoIn(other), at) => format!("{} or `{other}`", place(provider, &at)),
                (_, at) => place(provider, &at),
            };
            match signed.algorithm {
                Algorithm::Plain(_) | Algorithm::PlainKeccak256 => {
                    format!("signature (a plain hash, not an HMAC) in {at}")
                }
                algorithm => format!("{algorithm} signature in {at}"),
            }
        }
        Scheme::Token(token) => {
            let each = if token.in_each.is_some() {
                " of each event"
            } else {
                ""
            };
            format!("shared token in {}{each}", place(provider, &token.at))
        }
        Scheme::Basic => "HTTP Basic credentials".to_owned(),
        Scheme::StandardWebhooks(_) => "Standard Webhooks signature".to_owned(),
        Scheme::AdyenItems => "HMAC-SHA256 signature inside each event".to_owned(),
        // For the other schemes, read the signature's location from their `Display` text, which has the form
        // `ALGORITHM in LOCATION`.
        _ => {
            let text = scheme.to_string();
            let noun = if matches!(scheme, Scheme::Jwt(_)) {
                ""
            } else {
                " signature"
            };
            match text
                .split_once(" in ")
                .map(|(what, at)| (what, Locate::parse(at)))
            {
                Some((what, Ok(at))) => format!("{what}{noun} in {}", place(provider, &at)),
                _ => text,
            }
        }
    }
}

/// Names the extra header that selects this method when a provider has several. Empty if there is no such header.
fn required_header(provider: &Provider, scheme: &Scheme) -> String {
    match scheme {
        Scheme::Signed(Signed {
            only_with: [(name, value)],
            ..
        }) => format!(", if the header `{name}` is `{value}`"),
        Scheme::Signed(Signed {
            timestamp:
                Some(Timestamp {
                    at: at @ Locate::Header(_),
                    ..
                }),
            ..
        }) => {
            format!(", with a timestamp in {}", place(provider, at))
        }
        _ => String::new(),
    }
}

fn batch(provider: &Provider) -> Option<String> {
    let (pointer, condition) = match provider.events {
        Events::Whole => return None,
        Events::Each(pointer) => (pointer, String::new()),
        Events::EachIn(content_type, pointer) => (
            pointer,
            format!("if the content type is `{content_type}`, "),
        ),
    };
    let array = if pointer.is_empty() {
        "the top-level JSON array".to_owned()
    } else {
        format!("the JSON array `{pointer}`")
    };
    let values = [
        provider.delivery_id,
        provider.event_type,
        provider.ordering_key,
        provider.version,
    ]
    .concat();
    let exception = if values.iter().any(reads_whole_body) {
        " A field marked as \"the request body's\" is read from the whole body instead."
    } else {
        ""
    };
    Some(format!(
        "{condition}each element of {array} is a separate event. hookgate reads the event's JSON fields from that \
         element.{exception}"
    ))
}

fn reads_whole_body(locate: &Locate) -> bool {
    match locate {
        Locate::Join(_, parts) => parts.iter().any(reads_whole_body),
        _ => matches!(locate, Locate::Root(_)),
    }
}

fn event_type(provider: &Provider) -> String {
    let in_request = first_present(provider, provider.event_type);
    if provider.takes_commands() {
        format!(
            "the URL path after the source's name, such as `charge` in `/in/payments/charge`. If the URL ends at the \
             source's name, hookgate uses {in_request}."
        )
    } else {
        in_request
    }
}

fn reused_id(provider: &Provider) -> String {
    match provider.id_names {
        IdNames::Event(page) if provider.takes_commands() => {
            format!("hookgate rejects the later request with status 422. See <{page}>")
        }
        IdNames::Event(page) => format!(
            "hookgate stores the later request as a conflict, because the provider [documents its ids as \
             unique]({page}). By default, no handler runs for that request until an operator replays it."
        ),
        IdNames::Object => {
            "hookgate handles the later request as a new event, because different events may share an id.".to_owned()
        }
    }
}

fn answer(provider: &Provider) -> String {
    let body = match provider.reply.body {
        None => String::new(),
        Some((_, "")) => " without a body".to_owned(),
        Some((_, body)) => format!(" with the body `{body}`"),
    };
    format!("status {}{body}", provider.reply.status)
}

fn sender(provider: &Provider) -> &'static str {
    if provider.takes_commands() {
        "the caller"
    } else {
        "the provider"
    }
}

fn retries(provider: &Provider) -> String {
    let (sender, window) = (sender(provider), span(provider.retry_horizon));
    let retries = match provider.retry_period {
        Some(period) => format!(
            "The provider [retries for {}]({}).",
            span(period.duration),
            period.docs
        ),
        None if provider.resends_automatically => {
            format!("hookgate does not know for how long {sender} retries.")
        }
        None => format!("hookgate assumes that {sender} does not retry automatically."),
    };
    let id = match (provider.delivery_id, provider.redelivery_keeps_id) {
        ([], _) => "",
        (_, true) => " A resent event keeps its delivery id.",
        (_, false) => " A resent event may get a new delivery id.",
    };
    format!("{retries} hookgate expects duplicates for up to {window}.{id}")
}

/// Joins items as in "a, b and c".
fn and(items: &[String]) -> String {
    match items {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => items.concat(),
    }
}

fn sub_list(items: &[String]) -> String {
    items.iter().map(|item| format!("\n  - {item}")).collect()
}

fn span(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let (count, unit) = match seconds {
        _ if seconds > 0 && seconds.is_multiple_of(86_400) => (seconds / 86_400, "day"),
        _ if seconds > 0 && seconds.is_multiple_of(3_600) => (seconds / 3_600, "hour"),
        _ if seconds >= 120 && seconds.is_multiple_of(60) => (seconds / 60, "minute"),
        _ => (seconds, "second"),
    };
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

fn size(bytes: usize) -> String {
    match bytes {
        _ if bytes.is_multiple_of(1024 * 1024) => format!("{} MiB", bytes / (1024 * 1024)),
        _ => format!("{} KiB", bytes / 1024),
    }
}

fn line(page: &mut String, text: &str) {
    // Writing to a String cannot fail.
    let _ = writeln!(page, "{text}");
}
