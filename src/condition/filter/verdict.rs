//! Evaluates conditions with three results: true, false, and `None` if the request does not tell.

use super::{Decimal, Filter, Is, Test, Value};
use crate::fields::{Field, Fields, Found};

impl Filter {
    /// Whether the request fulfils all the conditions. `None` if that depends on a value that it lacks, that can't be
    /// read, or that has another type than the condition expects.
    pub(in crate::condition) fn verdict(&self, event_type: Option<&str>, fields: &Fields<'_>) -> Option<bool> {
        combined(false, self.tests.iter().map(|test| test.verdict(event_type, fields)))
    }
}

impl Test {
    fn verdict(&self, event_type: Option<&str>, fields: &Fields<'_>) -> Option<bool> {
        let of = |test: &Self| test.verdict(event_type, fields);
        match self {
            Self::Event(patterns) => event_type.map(|it| patterns.iter().any(|pattern| pattern.matches(it))),
            Self::Header(name, is) => is.verdict(fields.find(&Field::Header(name.clone()))),
            Self::Json(pointer, is) => is.verdict(fields.find(&Field::Json(pointer.clone()))),
            Self::Parameter(field, is) => is.verdict(fields.find(field)),
            Self::Not(test) => of(test).map(|holds| !holds),
            Self::Any(tests) => combined(true, tests.iter().map(of)),
            Self::All(tests) => combined(false, tests.iter().map(of)),
        }
    }
}

/// One verdict that is `decisive` decides. Otherwise all must be known.
fn combined(decisive: bool, verdicts: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let mut result = Some(!decisive);
    for verdict in verdicts {
        match verdict {
            Some(holds) if holds == decisive => return verdict,
            Some(_) => {}
            None => result = None,
        }
    }
    result
}

impl Is {
    pub(super) fn verdict(&self, found: Found<'_>) -> Option<bool> {
        let json = match (self, &found) {
            (_, Found::Unclear) => return None,
            (Self::There(wanted), found) => return Some((*found != Found::Missing) == *wanted),
            (_, Found::Missing) => return None,
            (Self::Null(wanted), found) => return Some((*found == Found::Json("null")) == *wanted),
            (_, Found::Json(json)) => Some(*json),
            (_, Found::Text(_)) => None,
        };
        let is_text = json.is_none_or(|json| json.starts_with('"'));
        let text = found.into_text()?;
        // `parseInt` reads the text "9999e-3" as 9999.
        let number = || Decimal::read(&text).filter(|_| !is_text || !text.contains(['e', 'E']));
        let equals = |wanted: &Value| match wanted {
            Value::Text(wanted) => is_text.then(|| *wanted == *text),
            Value::Number(wanted) => number().map(|number| number == *wanted),
            Value::Bool(wanted) => text.parse().ok().map(|found: bool| found == *wanted),
        };
        match self {
            Self::OneOf(wanted) => wanted.iter().filter_map(equals).max(),
            Self::Prefix(prefix) => is_text.then(|| text.starts_with(prefix.as_str())),
            Self::Beyond(side, limit) => number().map(|number| number.compare(limit) == *side),
            Self::There(_) | Self::Null(_) => None,
        }
    }
}
