//! Validates a handler's conditions, and evaluates them against events.

mod lints;
mod misses;
mod verdict;

use std::cmp::Ordering;

use hookgate_providers::fields::Field;
use http::HeaderName;

use super::decimal::Decimal;
use super::scalar::{Scalar, ScalarValue};
use super::{Condition, Pattern, Patterns};
pub use misses::{Flaw, Miss};
pub use verdict::Subject;

/// The maximum number of conditions per handler, including nested conditions.
const MAX_CONDITIONS: usize = 64;
/// The maximum nesting depth of conditions.
const MAX_DEPTH: usize = 8;
/// The maximum number of values in one `in` list.
pub(super) const MAX_LIST_VALUES: usize = 256;
/// The maximum length of a string in a condition, in bytes.
const MAX_STRING_BYTES: usize = 1024;

/// Conditions that must all hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Filter {
    tests: Vec<Test>,
    pointers: Vec<String>,
    reads_parameters: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Test {
    Event(Vec<Pattern>),
    /// The text is the comparison as it is written, such as `equals = 5`.
    Field(Field, Comparison, String),
    Not(Box<Test>),
    Any(Vec<Test>),
    All(Vec<Test>),
}

/// The comparison that a condition applies to a field.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Comparison {
    OneOf(Vec<Value>),
    Prefix(String),
    /// The value is a number on this side of the limit.
    Beyond(Ordering, Decimal),
    There(bool),
    Null(bool),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Value {
    Text(String),
    Number(Decimal),
    Bool(bool),
}

/// A condition can't be used as it is written. The text names its place and says what to change.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConditionError(String);

impl Filter {
    /// Validates the conditions and combines them into a filter. An error names the invalid condition and says how to
    /// fix it. `setting` is the configuration key to show in errors, such as `when`.
    pub fn new(setting: &str, conditions: &[Condition]) -> Result<Self, ConditionError> {
        let mut reader = Validator {
            left: MAX_CONDITIONS,
            pointers: Vec::new(),
            reads_parameters: false,
        };
        let tests = reader
            .list(setting, conditions, 1)
            .map_err(ConditionError)?;
        Ok(Self {
            tests,
            pointers: reader.pointers,
            reads_parameters: reader.reads_parameters,
        })
    }

    /// Parses the conditions stored with a handler. If parsing fails, perhaps because a newer release wrote them, the
    /// filter rejects every event. That is the safe choice: a filtered event can be replayed, but a handler's effects
    /// can't be undone.
    pub fn stored(when: &serde_json::Value) -> Self {
        let conditions = serde_json::from_value::<Vec<Condition>>(when.clone())
            .map_err(|error| error.to_string());
        conditions.and_then(|conditions| Self::new("when", &conditions).map_err(|it| it.0)).unwrap_or_else(|why| {
            tracing::error!(
                why,
                "handler.condition_unreadable: this process treats the condition as matching no event"
            );
            Self { tests: vec![Test::Any(Vec::new())], pointers: Vec::new(), reads_parameters: false }
        })
    }

    /// Returns the distinct JSON pointers that the conditions use.
    pub fn pointers(&self) -> impl Iterator<Item = &str> {
        self.pointers.iter().map(String::as_str)
    }

    /// Whether a condition tests the form or the query.
    pub fn reads_parameters(&self) -> bool {
        self.reads_parameters
    }

    /// Whether `when` keeps the event from its handler. When in doubt, an event runs.
    pub fn excludes(&self, subject: Subject<'_>) -> bool {
        self.verdict(subject) == Some(false)
    }
}

/// Validates conditions, and enforces the limit on their total number.
struct Validator {
    left: usize,
    pointers: Vec<String>,
    reads_parameters: bool,
}

impl Validator {
    fn list(
        &mut self,
        at: &str,
        conditions: &[Condition],
        depth: usize,
    ) -> Result<Vec<Test>, String> {
        if conditions.is_empty() {
            return Err(format!(
                "`{at}` is an empty list: add a condition or remove the list"
            ));
        }
        let each = conditions.iter().enumerate();
        each.map(|(index, condition)| self.one(&format!("{at}[{index}]"), condition, depth))
            .collect()
    }

    fn one(&mut self, at: &str, condition: &Condition, depth: usize) -> Result<Test, String> {
        self.left = self.left.checked_sub(1).ok_or_else(|| {
            format!("`{at}` is one condition too many: the limit per handler is {MAX_CONDITIONS}, including nested conditions")
        })?;
        if depth > MAX_DEPTH {
            return Err(format!(
                "`{at}` is nested more than {MAX_DEPTH} deep: reduce the nesting"
            ));
        }
        let Condition {
            event,
            header,
            json,
            form,
            query,
            not,
            any,
            all,
            ..
        } = condition;
        let about = [
            ("event", event.is_some()),
            ("header", header.is_some()),
            ("json", json.is_some()),
            ("form", form.is_some()),
            ("query", query.is_some()),
            ("not", not.is_some()),
            ("any", any.is_some()),
            ("all", all.is_some()),
        ];
        let about: Vec<&str> = about
            .iter()
            .filter(|(_, there)| *there)
            .map(|(name, _)| *name)
            .collect();
        match about[..] {
            [one, other, ..] => {
                return Err(format!(
                    "`{at}` has both `{one}` and `{other}`: write two conditions; list them together if both must \
                     match, or under `any` if one match is enough"
                ));
            }
            [] | ["header" | "json" | "form" | "query"] => {}
            [about] => reject_operators(at, condition, about)?,
        }
        match condition {
            Condition {
                event: Some(patterns),
                ..
            } => event_patterns(at, patterns).map(Test::Event),
            Condition {
                header: Some(name), ..
            } => {
                let name = validate_text(at, "header", name)?;
                let name: HeaderName = name.to_ascii_lowercase().parse().map_err(|_| {
                    format!(
                        "`{at}.header` is not a header name (`{}`): use letters, digits and -",
                        name.escape_debug()
                    )
                })?;
                let is = operator(at, condition)?;
                validate_header_test(at, &is)?;
                Ok(Test::Field(
                    Field::Header(name.as_str().to_owned()),
                    is,
                    written(condition),
                ))
            }
            Condition {
                json: Some(pointer),
                ..
            } => Ok(Test::Field(
                Field::Json(self.pointer(at, pointer)?),
                operator(at, condition)?,
                written(condition),
            )),
            Condition {
                form: Some(name), ..
            } => self.parameter(at, ("form", Field::Form), name, condition),
            Condition {
                query: Some(name), ..
            } => self.parameter(at, ("query", Field::Query), name, condition),
            Condition {
                not: Some(inner), ..
            } => Ok(Test::Not(
                self.one(&format!("{at}.not"), inner, depth + 1)?.into(),
            )),
            Condition {
                any: Some(inner), ..
            } => self
                .list(&format!("{at}.any"), inner, depth + 1)
                .map(Test::Any),
            Condition {
                all: Some(inner), ..
            } => self
                .list(&format!("{at}.all"), inner, depth + 1)
                .map(Test::All),
            _ => Err(format!(
                "`{at}` says nothing about the event: add one of the keys event, header, json, form, query, not, any or all"
            )),
        }
    }

    fn parameter(
        &mut self,
        at: &str,
        (key, field): (&str, fn(String) -> Field),
        name: &str,
        condition: &Condition,
    ) -> Result<Test, String> {
        if name.is_empty() || name.starts_with('/') {
            return Err(format!(
                "`{at}.{key}` is not a field's name: write it as in \"amount\" or \"metadata[order]\""
            ));
        }
        let is = operator(at, condition)?;
        if matches!(is, Comparison::Null(_)) {
            return Err(format!(
                "`{at}.null` applies only to JSON: write exists = false"
            ));
        }
        self.reads_parameters = true;
        Ok(Test::Field(
            field(validate_text(at, key, name)?.to_owned()),
            is,
            written(condition),
        ))
    }

    fn pointer(&mut self, at: &str, pointer: &str) -> Result<String, String> {
        let pointer = validate_text(at, "json", pointer)?;
        let shown = pointer.escape_debug();
        if !pointer.starts_with('/') {
            return Err(format!(
                "`{at}.json` is not a JSON pointer (`{shown}`): it must begin with a slash, as in \"/data/object/id\""
            ));
        }
        if !pointer
            .split('~')
            .skip(1)
            .all(|after_tilde| after_tilde.starts_with(['0', '1']))
        {
            return Err(format!(
                "`{at}.json` is not a JSON pointer (`{shown}`): in a name, ~ is written ~0 and / is written ~1"
            ));
        }
        if !self.pointers.iter().any(|known| known == pointer) {
            self.pointers.push(pointer.to_owned());
        }
        Ok(pointer.to_owned())
    }
}

fn reject_operators(at: &str, condition: &Condition, about: &str) -> Result<(), String> {
    match operators(condition)[..] {
        [] => Ok(()),
        [first, ..] if about == "event" => Err(format!(
            "`{at}` has `event` and `{first}`: `event` is itself a pattern or a list of them, as in {{ event = \"invoice.*\" }}"
        )),
        [first, ..] => Err(format!(
            "`{at}` has `{about}` and `{first}`: put `{first}` into a condition on header or json"
        )),
    }
}

/// The names of the operators that the condition uses.
fn operators(condition: &Condition) -> Vec<&'static str> {
    let operators = [
        ("equals", condition.equals.is_some()),
        ("in", condition.one_of.is_some()),
        ("prefix", condition.prefix.is_some()),
        ("above", condition.above.is_some()),
        ("below", condition.below.is_some()),
        ("exists", condition.exists.is_some()),
        ("null", condition.null.is_some()),
    ];
    operators
        .iter()
        .filter(|(_, there)| *there)
        .map(|(name, _)| *name)
        .collect()
}

/// The condition's operator with its operand.
fn written(condition: &Condition) -> String {
    let all = serde_json::to_value(condition).unwrap_or_default();
    operators(condition)
        .iter()
        .map(|name| format!("{name} = {}", all[name]))
        .collect()
}

fn operator(at: &str, condition: &Condition) -> Result<Comparison, String> {
    if let [one, other, ..] = operators(condition)[..] {
        return Err(format!(
            "`{at}` has both `{one}` and `{other}`: write two conditions, one for each"
        ));
    }
    match condition {
        Condition {
            equals: Some(scalar),
            ..
        } => Ok(Comparison::OneOf(vec![value(at, "equals", scalar)?])),
        Condition {
            one_of: Some(scalars),
            ..
        } if scalars.is_empty() => Err(format!(
            "`{at}.in` is an empty list, so no event can match: write the allowed values"
        )),
        Condition {
            one_of: Some(scalars),
            ..
        } if scalars.len() > MAX_LIST_VALUES => Err(format!(
            "`{at}.in` has {} values: at most {MAX_LIST_VALUES}",
            scalars.len()
        )),
        Condition {
            one_of: Some(scalars),
            ..
        } => scalars
            .iter()
            .map(|scalar| value(at, "in", scalar))
            .collect::<Result<_, _>>()
            .map(Comparison::OneOf),
        Condition {
            prefix: Some(prefix),
            ..
        } if prefix.is_empty() => Err(format!(
            "`{at}.prefix` is empty, so it matches every string: write exists = true"
        )),
        Condition {
            prefix: Some(prefix),
            ..
        } => Ok(Comparison::Prefix(
            validate_text(at, "prefix", prefix)?.to_owned(),
        )),
        Condition {
            above: Some(scalar),
            ..
        } => limit(at, "above", scalar).map(|it| Comparison::Beyond(Ordering::Greater, it)),
        Condition {
            below: Some(scalar),
            ..
        } => limit(at, "below", scalar).map(|it| Comparison::Beyond(Ordering::Less, it)),
        Condition {
            exists: Some(wanted),
            ..
        } => Ok(Comparison::There(*wanted)),
        Condition {
            null: Some(wanted), ..
        } => Ok(Comparison::Null(*wanted)),
        _ => Err(format!(
            "`{at}` names a field but no condition for it: add equals, in, prefix, above, below or exists"
        )),
    }
}

/// Refuses operators that can't apply to headers, whose values are always strings.
fn validate_header_test(at: &str, is: &Comparison) -> Result<(), String> {
    match is {
        Comparison::Null(_) => Err(format!(
            "`{at}.null` applies only to JSON, not to headers: write exists = false"
        )),
        Comparison::OneOf(values)
            if !values.iter().all(|value| matches!(value, Value::Text(_))) =>
        {
            Err(format!(
                "`{at}` compares a header with a value that is not a string: write it in quotes, as in \"1\""
            ))
        }
        _ => Ok(()),
    }
}

fn value(at: &str, operator: &str, scalar: &Scalar) -> Result<Value, String> {
    let no_number =
        || format!("`{at}.{operator}` is a number that JSON can't represent: use a finite number");
    Ok(match &scalar.0 {
        ScalarValue::Text(text) => Value::Text(validate_text(at, operator, text)?.to_owned()),
        ScalarValue::Bool(value) => Value::Bool(*value),
        ScalarValue::Number(number) => {
            Value::Number(Decimal::read(&number.to_string()).ok_or_else(no_number)?)
        }
        ScalarValue::NoNumber => return Err(no_number()),
    })
}

fn limit(at: &str, operator: &str, scalar: &Scalar) -> Result<Decimal, String> {
    match value(at, operator, scalar)? {
        Value::Number(limit) => Ok(limit),
        _ => Err(format!(
            "`{at}.{operator}` is not a number: write it without quotes, as in {operator} = 500"
        )),
    }
}

fn event_patterns(at: &str, patterns: &Patterns) -> Result<Vec<Pattern>, String> {
    let patterns = patterns.each();
    if patterns.is_empty() {
        return Err(format!(
            "`{at}.event` is an empty list, so no event could match: write a pattern"
        ));
    }
    if patterns.len() > MAX_LIST_VALUES {
        return Err(format!(
            "`{at}.event` has {} patterns: at most {MAX_LIST_VALUES}",
            patterns.len()
        ));
    }
    patterns
        .iter()
        .map(|pattern| {
            pattern
                .parse()
                .map_err(|why| format!("`{at}.event`: {why}"))
        })
        .collect()
}

fn validate_text<'t>(at: &str, key: &str, text: &'t str) -> Result<&'t str, String> {
    if text.len() > MAX_STRING_BYTES {
        return Err(format!(
            "`{at}.{key}` has {} bytes: at most {MAX_STRING_BYTES}",
            text.len()
        ));
    }
    if text.contains('\0') {
        return Err(format!(
            "`{at}.{key}` contains a NUL character, which can't be stored: remove it"
        ));
    }
    Ok(text)
}

#[cfg(test)]
mod tests;
