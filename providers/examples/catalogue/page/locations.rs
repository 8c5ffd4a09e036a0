//! Describes in words where a value is in a request.

use hookgate_providers::locate::Condition;
use hookgate_providers::{Locate, Provider};

use super::{and, sub_list};

/// Describes a value that is read from the first of `locations` that the request has.
pub(super) fn first_present(provider: &Provider, locations: &[Locate]) -> String {
    let own_name = |locate: &Locate| match locate {
        Locate::IfPresent(pointer, text) if pointer.strip_prefix('/') == Some(text) => {
            Some(format!("`{text}`"))
        }
        _ => None,
    };
    let places: Vec<_> = locations
        .iter()
        .map(|locate| place(provider, locate))
        .collect();
    if let [only] = &places[..] {
        only.clone()
    } else if let Some(names) = locations.iter().map(own_name).collect::<Option<Vec<_>>>() {
        format!(
            "the name of the first of these JSON fields that is present: {}",
            names.join(", ")
        )
    } else if locations
        .iter()
        .any(|locate| matches!(locate, Locate::Join(..) | Locate::Occasion(..)))
    {
        format!(
            "the first option below for which the event has all the listed values:{}",
            sub_list(&places)
        )
    } else {
        format!("the first of these that is present:{}", sub_list(&places))
    }
}

/// Describes one location in words, such as "the header `x-id`".
pub(super) fn place(provider: &Provider, locate: &Locate) -> String {
    if let Some((kind, name)) = kind_and_name(provider, locate) {
        return format!("the {kind} {name}");
    }
    match locate {
        Locate::Pair(header, key) => format!("the `{key}=` part of the header `{header}`"),
        Locate::IfPresent(pointer, text) => {
            format!("the fixed text `{text}` (if the JSON field `{pointer}` is present)")
        }
        Locate::Digest(locate) => format!("the SHA-256 hash of {}", place(provider, locate)),
        Locate::Join(separator, parts) => {
            format!("{}, joined with `{separator}`", all_of(provider, parts))
        }
        Locate::If(condition, locate) => format!(
            "{}, if {}",
            place(provider, locate),
            holds(provider, condition)
        ),
        Locate::Occasion(header, _) => {
            format!("the header `{header}`, after the id of the event's object if it has one")
        }
        _ => format!("`{locate}`"),
    }
}

fn holds(provider: &Provider, condition: &Condition) -> String {
    let at = |locate| place(provider, locate);
    match condition {
        Condition::Has(locate) => format!("{} is present", at(locate)),
        Condition::OneOf(locate, texts) => format!("{} is `{}`", at(locate), texts.join("` or `")),
        Condition::IsNot(locate, text) => format!("{} is present and is not `{text}`", at(locate)),
        Condition::Begins(locate, text) => format!("{} begins with `{text}`", at(locate)),
        Condition::Differs(locate, other) => {
            format!("{} is present and differs from {}", at(locate), at(other))
        }
        _ => format!("`{condition}`"),
    }
}

/// Splits a simple location into its kind and its name. Returns `None` for a location that needs a longer description.
fn kind_and_name(provider: &Provider, locate: &Locate) -> Option<(&'static str, String)> {
    let (kind, name) = match *locate {
        Locate::Header(name) => ("header", name),
        Locate::Json(pointer) => ("JSON field", pointer),
        Locate::Root(pointer) => ("request body's JSON field", pointer),
        Locate::Form(field) => ("form field", field),
        Locate::Query(name) => ("query parameter", name),
        Locate::Lit(text) => ("fixed text", text),
        Locate::Family(name) => {
            let names: Vec<_> = provider
                .families
                .iter()
                .map(|prefix| format!("`{prefix}{name}`"))
                .collect();
            let (first, others) = names.split_first()?;
            let others: String = others
                .iter()
                .map(|other| format!(" (or {other})"))
                .collect();
            return Some(("header", format!("{first}{others}")));
        }
        _ => return None,
    };
    Some((kind, format!("`{name}`")))
}

/// Describes several locations. If they are all of one kind, it is named only once: "the form fields `a` and `b`".
pub(super) fn all_of(provider: &Provider, locations: &[Locate]) -> String {
    let simple: Vec<_> = locations
        .iter()
        .map_while(|locate| kind_and_name(provider, locate))
        .collect();
    match &simple[..] {
        [(kind, _), _, ..]
            if simple.len() == locations.len() && simple.iter().all(|(other, _)| other == kind) =>
        {
            format!(
                "the {kind}s {}",
                and(&simple
                    .iter()
                    .map(|(_, name)| name.clone())
                    .collect::<Vec<_>>())
            )
        }
        _ => and(&locations
            .iter()
            .map(|locate| place(provider, locate))
            .collect::<Vec<_>>()),
    }
}
