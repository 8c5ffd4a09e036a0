//! Evaluates conditions with three results: true, false, and `None` if the request does not tell.

use hookgate_providers::fields::{Field, Fields, Found, Reading, Value as Sent};

use super::{Comparison, Decimal, Filter, Test, Value};

/// An event, and how its fields are judged.
#[derive(Clone, Copy)]
pub struct Subject<'a> {
    pub(super) event_type: Option<&'a str>,
    fields: &'a Fields<'a>,
    /// The values at the conditions' JSON pointers. `None` for a wary subject.
    json: Option<&'a [(&'a str, Found<'a>)]>,
}

impl<'a> Subject<'a> {
    /// For `when`, which asks what the sender wrote. A value that is absent or has another type does not match. A field
    /// with several readings leaves doubt only if their results differ. `json` is from [`Fields::last_values`].
    pub fn literal(
        event_type: Option<&'a str>,
        fields: &'a Fields<'a>,
        json: &'a [(&'a str, Found<'a>)],
    ) -> Self {
        Self {
            event_type: Some(event_type.unwrap_or_default()),
            fields,
            json: Some(json),
        }
    }

    /// For `hold_when`, which asks what another program may make of the request. That may have a default for an absent
    /// value, convert one of another type, or join several. So each of these leaves doubt.
    pub(crate) fn conservative(event_type: Option<&'a str>, fields: &'a Fields<'a>) -> Self {
        Self {
            event_type,
            fields,
            json: None,
        }
    }

    pub(super) fn find(self, field: &Field) -> Found<'a> {
        let Some(json) = self.json else {
            return self.fields.find(field);
        };
        let read = json
            .iter()
            .find(|(known, _)| matches!(field, Field::Json(pointer) if pointer == known));
        read.map_or_else(
            || self.fields.find_in_place(field),
            |(_, found)| found.clone(),
        )
    }
}

impl Filter {
    /// Whether the event fulfils all the conditions.
    pub(crate) fn verdict(&self, subject: Subject<'_>) -> Option<bool> {
        combined(false, self.tests.iter().map(|test| test.verdict(subject)))
    }
}

impl Test {
    pub(super) fn verdict(&self, subject: Subject<'_>) -> Option<bool> {
        let of = |test: &Self| test.verdict(subject);
        match self {
            Self::Event(patterns) => subject
                .event_type
                .map(|it| patterns.iter().any(|pattern| pattern.matches(it))),
            Self::Field(field, is, _) => is.verdict(field, subject),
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

/// A value can't be compared, because it has another type than the condition expects.
pub(super) struct TypeMismatch;

impl Comparison {
    fn verdict(&self, field: &Field, subject: Subject<'_>) -> Option<bool> {
        let is_literal = subject.json.is_some();
        let no_match = is_literal.then_some(false);
        let of = |reading: &Reading<'_>| match (self, reading) {
            (Self::There(wanted), reading) => Some((*reading != Reading::Absent) == *wanted),
            (_, Reading::Absent) => no_match,
            (_, Reading::Unreadable) => None,
            (_, Reading::Value(value)) => self.compare(value, is_literal).unwrap_or(no_match),
        };
        match subject.find(field) {
            Found::Absent => of(&Reading::Absent),
            Found::Value(value) => of(&Reading::Value(value)),
            Found::Unclear(_) if !is_literal => None,
            // The lines of a header are a list, of which one value is enough.
            Found::Unclear(doubt) if matches!(field, Field::Header(_)) => {
                combined(true, doubt.readings.iter().map(of))
            }
            Found::Unclear(doubt) => doubt
                .readings
                .iter()
                .map(of)
                .reduce(|one, other| one.filter(|_| one == other))?,
        }
    }

    /// `None` if the value is no valid text. With `is_literal`, a JSON string equals only a string.
    pub(super) fn compare(
        &self,
        value: &Sent<'_>,
        is_literal: bool,
    ) -> Result<Option<bool>, TypeMismatch> {
        let (is_text, is_typed) = match value {
            Sent::Json(json) => (json.starts_with('"'), is_literal && json.starts_with('"')),
            Sent::Text(_) => (true, false),
        };
        let text = match self {
            Self::There(wanted) => return Ok(Some(*wanted)),
            Self::Null(wanted) => return Ok(Some((*value == Sent::Json("null")) == *wanted)),
            _ => value.text(),
        };
        let Some(text) = text else { return Ok(None) };
        // `parseInt` reads the text "9999e-3" as 9999.
        let number = || Decimal::read(&text).filter(|_| !is_text || !text.contains(['e', 'E']));
        let equals = |wanted: &Value| match wanted {
            Value::Text(wanted) => is_text.then(|| *wanted == *text),
            _ if is_typed => None,
            Value::Number(wanted) => number().map(|number| number == *wanted),
            Value::Bool(wanted) => text.parse().ok().map(|found: bool| found == *wanted),
        };
        let result = match self {
            Self::OneOf(wanted) => wanted.iter().filter_map(equals).max(),
            Self::Prefix(prefix) => is_text.then(|| text.starts_with(prefix.as_str())),
            Self::Beyond(side, limit) => number().map(|number| number.compare(limit) == *side),
            Self::There(_) | Self::Null(_) => None,
        };
        result.map(Some).ok_or(TypeMismatch)
    }
}
