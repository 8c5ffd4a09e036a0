//! Finds conditions that are probably mistakes, partly by comparing them with the provider's sample events. `hookgate
//! check` reports them.

use hookgate_providers::element;
use hookgate_providers::fields::{Field, Value as Sent};

use super::misses::{other_type, shown};
use super::{Comparison, Filter, Test, Value};

impl Filter {
    /// A clause for each suspicious test, and whether `samples`, the JSON of typical events, confirm the mistake.
    pub fn lints(&self, samples: &[Vec<u8>]) -> Vec<(bool, String)> {
        let mut found = Vec::new();
        self.tests
            .iter()
            .for_each(|test| test.collect_lints(samples, &mut found));
        found
    }
}

impl Test {
    fn collect_lints(&self, samples: &[Vec<u8>], found: &mut Vec<(bool, String)>) {
        match self {
            Self::Not(test) => test.collect_lints(samples, found),
            Self::Any(tests) | Self::All(tests) => tests
                .iter()
                .for_each(|test| test.collect_lints(samples, found)),
            Self::Field(field @ Field::Json(pointer), is, written) => {
                let told =
                    |(is_certain, why)| (is_certain, format!("{}, {why}", shown(field, written)));
                found.extend(lint(pointer, is, samples).map(told));
            }
            Self::Event(_) | Self::Field(..) => {}
        }
    }
}

fn lint(pointer: &str, is: &Comparison, samples: &[Vec<u8>]) -> Option<(bool, String)> {
    let values = |pointer: &str| {
        samples
            .iter()
            .filter_map(|sample| element(sample, pointer))
            .collect::<Vec<_>>()
    };
    let known: Vec<&str> = values(pointer)
        .into_iter()
        .filter(|json| *json != "null")
        .collect();
    if !known.is_empty() {
        let kinds: Option<Vec<_>> = known
            .iter()
            .map(|json| other_type(is, &Sent::Json(json)))
            .collect();
        let kind = *kinds?.first()?;
        let advice = match kind {
            "a string" => "write the value in quotes",
            "a number" | "a boolean" => "compare it with a value without quotes",
            _ => "point to a value inside it",
        };
        return Some((
            true,
            format!("but the provider sends {kind} there: {advice}"),
        ));
    }
    let meant = pointer
        .replace(['.', '['], "/")
        .replace(']', "")
        .replace("//", "/");
    let is_meant = meant != pointer && !values(&meant).is_empty();
    // A name may have dots, as in `/labels/app.kubernetes.io`. A path with nothing but dots is hardly one.
    if is_meant || meant != pointer && (pointer.contains('[') || !pointer[1..].contains(['/', '@']))
    {
        return Some((
            is_meant,
            format!("but only a slash leads into an object or a list: did you mean \"{meant}\"?"),
        ));
    }
    let is_quoted =
        |value: &Value| matches!(value, Value::Text(text) if text == "true" || text == "false");
    matches!(is, Comparison::OneOf(wanted) if wanted.iter().all(is_quoted)).then(|| {
        (
            false,
            "which matches only a string: for a boolean, leave out the quotes".to_owned(),
        )
    })
}
