//! Renders the provider catalogue as Markdown.

use std::fmt::Write;
use std::time::Duration;

use hookgate_providers::handshake::{Answer, Member, Proof, When};
use hookgate_providers::{Events, Handshake, IdNames, Locate, Provider, Warning};

const HEAD: &str = "\
# Providers

<!-- Generated: change providers/src/catalogue, then run
     cargo run -p hookgate-providers --example catalogue > docs/PROVIDERS.md -->

This page describes each built-in provider. `hookgate providers show NAME` prints the same information. If your sender
is not listed and signs with an HMAC, run `hookgate init hmac` and describe it in the configuration. The notes say when
a fact comes from a third party or has not been verified.

## How to read this page

The overview table has these columns:

- **Signature**: how a request is authenticated, and where the signature is. The notation is explained below.
- **Covers**: the parts of a request that the signature protects. An attacker who captures a request may be able to
  change other parts.
- **Id, Type, Key, Version**: whether events have a delivery id, an event type, an ordering key and a version. The
  ordering key identifies the object that the event is about. The version increases with each change to that object.
- **Batch**: whether one request can contain many events. Each event is deduplicated, ordered and handled separately,
  unless a forward sends the whole request.
- **Handshake**: whether the provider sends requests that check the endpoint. hookgate responds to these requests and
  creates no events from them.
- **Timeout**: how long the provider waits for a response. If the provider documents no limit, 10 seconds are assumed.
- **Retries**: whether the provider retries a failed delivery automatically.
- **Keeps id**: whether a resent event has the same id as the original.

Each provider's section says where hookgate finds these values. For example, `json:/data/id` is a JSON pointer into the
event, and `header:x-id` is a request header. Brackets name a field inside a header: `header:x-sig[s]` is the value of
`s=` in `x-sig: t=…,s=…`. Values joined by `+` are combined into one. If a value is missing, the next
alternative after *otherwise* is used.

The sections also use these labels:

- **Same id with a different body**: if the provider documents that it never reuses an id, such a request is a conflict.
  hookgate parks it, which means that it waits for an operator. For other providers, it is handled as a new event.
- **Redelivery window**: how long after an event the provider may send it again, automatically or on request.

## Warnings

These warnings assume an attacker who was never given the secret but has seen one request, for example in a proxy's log
or on a machine that forwarded it.

| Warning | Risk |
| --- | --- |
";

/// Renders the contents of docs/PROVIDERS.md.
pub(crate) fn page(providers: &[&Provider]) -> String {
    let mut page = HEAD.to_owned();
    for warning in Warning::ALL {
        line(&mut page, &format!("| `{}` | {warning} |", warning.as_str()));
    }
    line(&mut page, &format!("\n## The {} providers\n", providers.len()));
    line(
        &mut page,
        "| Name | Title | Signature | Covers | Id | Type | Key | Version | Batch | Handshake | Timeout | Retries | Keeps id |",
    );
    line(&mut page, "| --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |");
    for provider in providers {
        line(&mut page, &row(provider));
    }
    line(&mut page, "\n## Provider details");
    for provider in providers {
        page.push('\n');
        section(&mut page, provider);
    }
    page
}

fn row(provider: &Provider) -> String {
    let has = |locators: &[Locate]| if locators.is_empty() { "–" } else { "yes" };
    let cells = [
        format!("[`{0}`](#{0})", provider.name),
        provider.title.to_owned(),
        provider.scheme.to_string(),
        covers(provider),
        has(provider.delivery_id).to_owned(),
        has(provider.event_type).to_owned(),
        has(provider.ordering_key).to_owned(),
        has(provider.version).to_owned(),
        if provider.events == Events::Whole { "–" } else { "yes" }.to_owned(),
        if provider.handshake.is_empty() { "–" } else { "yes" }.to_owned(),
        span(provider.ack_deadline),
        if provider.resends_automatically { "yes" } else { "no" }.to_owned(),
        keeps_id(provider).to_owned(),
    ];
    format!("| {} |", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))
}

fn covers(provider: &Provider) -> String {
    let covers = provider.covers;
    let all = [(covers.body, "body"), (covers.id, "id"), (covers.event_type, "type"), (covers.time, "time")];
    let covered: Vec<_> = all.into_iter().filter_map(|(is, what)| is.then_some(what)).collect();
    match covered.len() {
        0 => "nothing".to_owned(),
        4 => "all".to_owned(),
        _ => covered.join(", "),
    }
}

fn keeps_id(provider: &Provider) -> &'static str {
    match (provider.delivery_id, provider.redelivery_keeps_id) {
        ([], _) => "–",
        (_, true) => "yes",
        (_, false) => "no",
    }
}

fn section(page: &mut String, provider: &Provider) {
    line(page, &format!("### {}\n\n{}. <{}>\n\n{}\n", provider.name, provider.title, provider.docs, provider.quirks));
    let mut fact = |label: &str, text: String| {
        if !text.is_empty() {
            // Some providers accept several header prefixes, abbreviated as `…`. Show the first prefix instead.
            let text = text.replace("header:…", &format!("header:{}", provider.families.first().unwrap_or(&"")));
            line(page, &format!("- {label}: {text}"));
        }
    };
    fact("Authentication", provider.scheme.to_string());
    fact("Delivery id", places(provider.delivery_id));
    if !provider.delivery_id.is_empty() {
        let names = match provider.id_names {
            IdNames::Event(page) => {
                format!("treated as a conflict, because the ids are documented as unique: <{page}>")
            }
            IdNames::Object => "handled as a new event, because the id may not be unique to one event".to_owned(),
        };
        fact("Same id with a different body", names);
    }
    fact("Duplicates must also have the same", places(provider.dedup_scope));
    fact("Event type", places(provider.event_type));
    fact("Ordering key", places(provider.ordering_key));
    fact("Version", places(provider.version));
    if let Events::Each(pointer) | Events::EachIn(_, pointer) = provider.events {
        fact(
            "Events",
            if pointer.is_empty() {
                "each element of the top-level JSON array is one event".into()
            } else {
                format!("each element of the array `{pointer}` is one event")
            },
        );
    }
    fact(
        "Fields ignored when detecting duplicates",
        provider.volatile.iter().map(|pointer| format!("`{pointer}`")).collect::<Vec<_>>().join(", "),
    );
    for handshake in provider.handshake {
        fact("Handshake", describe_handshake(handshake));
    }
    fact("Response", answer(provider));
    fact("Redelivery window", span(provider.retry_horizon));
    fact("Maximum body size", provider.max_body.map(size).unwrap_or_default());
    let warnings: Vec<_> = provider.warnings().iter().map(|warning| format!("`{}`", warning.as_str())).collect();
    fact("Warnings", if warnings.is_empty() { "none".into() } else { warnings.join(", ") });
    let samples = provider.samples.iter().filter(|sample| !sample.event.is_empty());
    fact("Sample events", samples.map(|sample| format!("`{}`", sample.event)).collect::<Vec<_>>().join(", "));
}

fn places(locators: &[Locate]) -> String {
    locators.iter().map(|locate| format!("`{locate}`")).collect::<Vec<_>>().join(", otherwise ")
}

fn answer(provider: &Provider) -> String {
    let body = match provider.reply.body {
        None => String::new(),
        Some((_, "")) => " without a body".to_owned(),
        Some((_, body)) => format!(" with `{body}`"),
    };
    let status = provider.refusal.status;
    let refusal = if status == 401 { String::new() } else { format!("; refused requests get {status}") };
    format!("{}{body}, within {}{refusal}", provider.reply.status, span(provider.ack_deadline))
}

/// Describes how hookgate recognizes a handshake, authenticates it and responds to it.
fn describe_handshake(handshake: &Handshake) -> String {
    let when: Vec<_> = handshake.when.iter().map(condition).collect();
    let proof = match handshake.proof {
        Proof::Signature => "The request must pass authentication".to_owned(),
        Proof::Token(locate) => format!("The request must have the verify token in `{locate}`"),
        Proof::Nothing => "The request needs no signature".to_owned(),
        Proof::Offered(locate) => {
            format!("The request offers a secret in `{locate}`, which is stored only while pairing is open")
        }
        _ => "The request must pass a provider-specific check".to_owned(),
    };
    format!("recognized when {}. {proof}. hookgate responds with {}.", when.join(" and "), reply(&handshake.answer))
}

fn condition(when: &When) -> String {
    match when {
        When::Method(method) => format!("the method is {method}"),
        When::Is(locate, value) => format!("`{locate}` is `{value}`"),
        When::Present(locate) => format!("`{locate}` is present"),
        When::Absent(locate) => format!("`{locate}` is absent"),
        _ => "a provider-specific condition holds".to_owned(),
    }
}

fn reply(answer: &Answer) -> String {
    match answer {
        Answer::Empty => "200".to_owned(),
        Answer::Status(status) => status.to_string(),
        Answer::Json(key, locate) => format!("`{{\"{key}\": …}}`, containing the value of `{locate}`"),
        Answer::Object(members) => format!("`{{{}}}`", members.iter().map(member).collect::<Vec<_>>().join(", ")),
        Answer::Text(locate) => format!("the value of `{locate}` as plain text"),
        Answer::NamedMac(locate) => format!("the name of the key and the HMAC of `{locate}`"),
        Answer::Hashed(key, locate) => {
            format!("`{{\"{key}\": …}}`, containing the SHA-256 of `{locate}`, the verify token and the URL")
        }
        Answer::Visit(locate, _) => format!("200 and fetches the URL in `{locate}`"),
        Answer::AllowOrigin => "permission to send, if the origin is listed in the source's secrets".to_owned(),
        Answer::Fixed(_, body) => format!("`{body}`"),
        Answer::Header(name) => format!("a copy of the request's `{name}` header"),
        Answer::Headers(headers) => {
            headers.iter().map(|(name, value)| format!("`{name}: {value}`")).collect::<Vec<_>>().join(", ")
        }
        _ => "the reply that the provider expects".to_owned(),
    }
}

fn member((key, member): &(&str, Member)) -> String {
    match member {
        Member::Echo(locate) => format!("\"{key}\": {locate}"),
        Member::Mac(_, _, locate) => format!("\"{key}\": HMAC of {locate}"),
        _ => format!("\"{key}\": …"),
    }
}

fn span(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        _ if seconds > 0 && seconds.is_multiple_of(86_400) => format!("{} d", seconds / 86_400),
        _ if seconds > 0 && seconds.is_multiple_of(3_600) => format!("{} h", seconds / 3_600),
        _ if seconds >= 120 && seconds.is_multiple_of(60) => format!("{} min", seconds / 60),
        _ => format!("{seconds} s"),
    }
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
