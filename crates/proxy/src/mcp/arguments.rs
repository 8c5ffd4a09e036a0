//! Compares a call's arguments with the tool's schema, and writes them in one form. This module does no I/O.
//!
//! A model that repeats a call writes it anew, perhaps with its members in another order or with `7.0` for `7`. In the
//! one form, both calls have the same bytes, and so the same fingerprint.

use std::cmp::Ordering;

use hookgate_config::tool::schema::{Additional, Kind, Schema};
use serde_json::{Map, Number, Value};

/// From here on, a number that was read as a float may have lost digits.
const EXACT_BELOW: f64 = 9_007_199_254_740_992.0;
/// How many faults are told at once.
const MAX_ERRORS: usize = 10;
/// How many characters of a member's name are repeated to the caller.
const MAX_NAME_LENGTH: usize = 64;

/// Arguments that fit their schema, in the one form.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Arguments(Map<String, Value>);

impl Arguments {
    /// An error says all that the caller must change.
    pub(super) fn validate(given: Map<String, Value>, schema: &Schema) -> Result<Self, String> {
        let mut value = Value::Object(given);
        let mut errors = Vec::new();
        value.sort_all_objects();
        whole_numbers(&mut value, "", &mut errors);
        compare(
            &value,
            schema,
            Root {
                schema,
                followed: 0,
            },
            "",
            &mut errors,
        );
        errors.truncate(MAX_ERRORS);
        match value {
            Value::Object(members) if errors.is_empty() => Ok(Self(members)),
            _ => Err(errors.join("; ")),
        }
    }

    /// An argument as text, so that `7` and `"7"` name the same thing. `None` if it is missing, null or empty.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        match self.0.get(name)? {
            Value::Null => None,
            Value::String(text) => Some(text.clone()).filter(|text| !text.is_empty()),
            other => Some(other.to_string()),
        }
    }

    pub(super) fn members(&self) -> &Map<String, Value> {
        &self.0
    }

    pub(super) fn to_json(&self) -> String {
        Value::Object(self.0.clone()).to_string()
    }
}

fn whole_numbers(value: &mut Value, at: &str, errors: &mut Vec<String>) {
    match value {
        Value::Number(number) if number.is_f64() => match number.as_f64() {
            Some(float) if float.abs() >= EXACT_BELOW => {
                errors.push(format!(
                    "`{at}` is a number that is too large to be passed on exactly"
                ));
            }
            Some(float) if float.fract() == 0.0 => *value = (float as i64).into(),
            _ => {}
        },
        Value::Array(items) => {
            items
                .iter_mut()
                .enumerate()
                .for_each(|(n, item)| whole_numbers(item, &format!("{at}[{n}]"), errors));
        }
        Value::Object(members) => {
            members
                .iter_mut()
                .for_each(|(name, member)| whole_numbers(member, &inside(at, name), errors));
        }
        _ => {}
    }
}

fn inside(at: &str, name: &str) -> String {
    let name: String = name.chars().take(MAX_NAME_LENGTH).collect();
    if at.is_empty() {
        name
    } else {
        format!("{at}.{name}")
    }
}

fn kind_of(value: &Value) -> Kind {
    match value {
        Value::Null => Kind::Null,
        Value::Bool(_) => Kind::Boolean,
        Value::Number(number) if number.is_f64() => Kind::Number,
        Value::Number(_) => Kind::Integer,
        Value::String(_) => Kind::String,
        Value::Array(_) => Kind::Array,
        Value::Object(_) => Kind::Object,
    }
}

fn named(kind: Kind) -> &'static str {
    match kind {
        Kind::String => "a string",
        Kind::Integer => "an integer",
        Kind::Number => "a number",
        Kind::Boolean => "true or false",
        Kind::Object => "an object",
        Kind::Array => "an array",
        Kind::Null => "null",
    }
}

fn any_of(kinds: &[Kind]) -> String {
    kinds
        .iter()
        .copied()
        .map(named)
        .collect::<Vec<_>>()
        .join(" or ")
}

/// The schema in which a `$ref` is looked up.
#[derive(Clone, Copy)]
struct Root<'a> {
    schema: &'a Schema,
    /// How many references led to this schema of the same value. They may run in a circle.
    followed: u8,
}

fn compare(value: &Value, schema: &Schema, root: Root<'_>, at: &str, errors: &mut Vec<String>) {
    let referred = schema
        .reference
        .as_ref()
        .and_then(|it| root.schema.referred(it))
        .filter(|_| root.followed < 8);
    if let Some(referred) = referred {
        compare(
            value,
            referred,
            Root {
                followed: root.followed + 1,
                ..root
            },
            at,
            errors,
        );
    }
    schema
        .all_of
        .iter()
        .for_each(|part| compare(value, part, root, at, errors));
    let inner = Root {
        followed: 0,
        ..root
    };
    let kinds = schema.kinds();
    let kind = kind_of(value);
    let is_allowed =
        |allowed: &Kind| *allowed == kind || (*allowed, kind) == (Kind::Number, Kind::Integer);
    if !kinds.is_empty() && !kinds.iter().any(is_allowed) {
        errors.push(format!(
            "`{at}` must be {}, not {}",
            any_of(kinds),
            named(kind)
        ));
        return;
    }
    let is_same =
        |choice: &Value| choice == value || choice.is_f64() && choice.as_f64() == value.as_f64();
    for choices in [
        schema.choices.as_deref(),
        schema.constant.as_ref().map(std::slice::from_ref),
    ]
    .into_iter()
    .flatten()
    {
        if !choices.iter().any(is_same) {
            let choices: Vec<String> = choices.iter().map(Value::to_string).collect();
            errors.push(format!("`{at}` must be {}", choices.join(" or ")));
        }
    }
    let alternatives = schema.any_of.iter().map(|alternative| {
        let mut errors = Vec::new();
        compare(value, alternative, root, at, &mut errors);
        errors.into_iter().next()
    });
    if let Some(each) = alternatives
        .collect::<Option<Vec<String>>>()
        .filter(|each| !each.is_empty())
    {
        errors.push(each.join(", or else "));
    }
    match value {
        Value::Number(number) => compare_number(number, schema, at, errors),
        Value::String(text) => {
            compare_length(
                text.chars().count(),
                (schema.min_length, schema.max_length),
                at,
                "characters",
                errors,
            );
            let unmatched = schema
                .pattern
                .as_ref()
                .filter(|pattern| pattern.refuses(text));
            errors
                .extend(unmatched.map(|pattern| format!("`{at}` must match {}", pattern.written)));
        }
        Value::Array(items) => {
            compare_length(
                items.len(),
                (schema.min_items, schema.max_items),
                at,
                "items",
                errors,
            );
            if let Some(schema) = &schema.items {
                items.iter().enumerate().for_each(|(n, item)| {
                    compare(item, schema, inner, &format!("{at}[{n}]"), errors)
                });
            }
        }
        Value::Object(members) => compare_members(members, schema, inner, at, errors),
        Value::Null | Value::Bool(_) => {}
    }
}

fn compare_number(number: &Number, schema: &Schema, at: &str, errors: &mut Vec<String>) {
    // As floats, neighbouring integers of 19 digits would be equal.
    let against = |bound: &Number| match number.as_i128().zip(bound.as_i128()) {
        Some((number, bound)) => number.cmp(&bound),
        None => number
            .as_f64()
            .partial_cmp(&bound.as_f64())
            .unwrap_or(Ordering::Equal),
    };
    let broken = [
        (
            "at least",
            schema
                .minimum
                .as_ref()
                .filter(|bound| against(bound).is_lt()),
        ),
        (
            "at most",
            schema
                .maximum
                .as_ref()
                .filter(|bound| against(bound).is_gt()),
        ),
        (
            "above",
            schema
                .exclusive_minimum
                .as_ref()
                .filter(|bound| against(bound).is_le()),
        ),
        (
            "below",
            schema
                .exclusive_maximum
                .as_ref()
                .filter(|bound| against(bound).is_ge()),
        ),
    ];
    errors.extend(
        broken
            .into_iter()
            .filter_map(|(how, bound)| Some(format!("`{at}` must be {how} {}", bound?))),
    );
}

fn compare_length(
    length: usize,
    (least, most): (Option<usize>, Option<usize>),
    at: &str,
    unit: &str,
    errors: &mut Vec<String>,
) {
    errors.extend(
        least
            .filter(|least| length < *least)
            .map(|least| format!("`{at}` needs at least {least} {unit}")),
    );
    errors.extend(
        most.filter(|most| length > *most)
            .map(|most| format!("`{at}` may have at most {most} {unit}")),
    );
}

fn compare_members(
    members: &Map<String, Value>,
    schema: &Schema,
    root: Root<'_>,
    at: &str,
    errors: &mut Vec<String>,
) {
    for name in schema
        .required
        .iter()
        .filter(|name| !members.contains_key(*name))
    {
        let kinds = schema
            .properties
            .get(name)
            .map(Schema::kinds)
            .filter(|kinds| !kinds.is_empty());
        let kinds = kinds
            .map(|kinds| format!(" ({})", any_of(kinds)))
            .unwrap_or_default();
        errors.push(format!("`{}` is missing{kinds}", inside(at, name)));
    }
    for (name, member) in members {
        match (schema.properties.get(name), &schema.additional_properties) {
            (Some(schema), _) => compare(member, schema, root, &inside(at, name), errors),
            (None, Some(Additional::Like(schema))) => {
                compare(member, schema, root, &inside(at, name), errors)
            }
            (None, Some(Additional::Allowed(false))) => {
                errors.push(format!(
                    "`{}` is not an argument of this tool: leave it out",
                    inside(at, name)
                ));
            }
            (None, _) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    use super::*;

    fn read(schema: Value, text: &str) -> Result<Arguments, String> {
        Arguments::validate(
            serde_json::from_str(text).unwrap(),
            &serde_json::from_value(schema).unwrap(),
        )
    }

    #[test]
    fn each_schema_keyword_rejects_invalid_arguments_with_the_reason() {
        for (schema, fits, unfit, fault) in [
            (
                json!({"type": "integer"}),
                "7.0",
                "\"7\"",
                "`a` must be an integer, not a string",
            ),
            (
                json!({"type": "integer"}),
                "-7",
                "7.5",
                "`a` must be an integer, not a number",
            ),
            (
                json!({"type": ["number", "null"]}),
                "7",
                "[]",
                "`a` must be a number or null, not an array",
            ),
            (
                json!({"enum": ["eur", 2.0]}),
                "2",
                "\"usd\"",
                "`a` must be \"eur\" or 2.0",
            ),
            (json!({"const": true}), "true", "false", "`a` must be true"),
            (json!({"minimum": 1}), "1", "0", "`a` must be at least 1"),
            (json!({"maximum": 1}), "1", "1.5", "`a` must be at most 1"),
            (
                json!({"exclusiveMinimum": 0}),
                "0.1",
                "0",
                "`a` must be above 0",
            ),
            (
                json!({"exclusiveMaximum": 2}),
                "1",
                "2",
                "`a` must be below 2",
            ),
            (
                json!({"maximum": 1_u64 << 62}),
                "4611686018427387904",
                "4611686018427387905",
                "`a` must be at most 46",
            ),
            (
                json!({"maxLength": 2}),
                "\"äö\"",
                "\"abc\"",
                "`a` may have at most 2 characters",
            ),
            (
                json!({"pattern": "^A-[0-9]+$"}),
                "\"A-7\"",
                "\"A-7\\n\"",
                "`a` must match ^A-[0-9]+$",
            ),
            (
                json!({"minItems": 2}),
                "[1, 2]",
                "[1]",
                "`a` needs at least 2 items",
            ),
            (
                json!({"items": {"required": ["b"]}}),
                "[{\"b\": 1}]",
                "[{\"b\": 1}, {}]",
                "`a[1].b` is missing",
            ),
            (
                json!({"additionalProperties": {"const": 1}}),
                "{\"b\": 1}",
                "{\"b\": 2}",
                "`a.b` must be 1",
            ),
            (
                json!({"anyOf": [{"const": 1}, {"const": 2}]}),
                "2",
                "3",
                "`a` must be 1, or else `a` must be 2",
            ),
            (
                json!({"allOf": [{"minimum": 1}, {"maximum": 2}]}),
                "2",
                "3",
                "`a` must be at most 2",
            ),
            (
                json!({"$ref": "#/$defs/Line"}),
                "{\"b\": 1}",
                "{\"b\": 1, \"next\": {}}",
                "`a.next.b` is missing",
            ),
            (json!({"$ref": "#/$defs/Circle"}), "1", "0", "`a` must be 1"),
            (
                json!({}),
                "18446744073709551615",
                "18446744073709551617",
                "`a` is a number that is too large",
            ),
        ] {
            let line = json!({"required": ["b"], "properties": {"next": {"$ref": "#/$defs/Line"}}});
            let defined = json!({"Line": line, "Circle": {"$ref": "#/$defs/Circle", "const": 1}});
            let with = |value: &str| {
                read(
                    json!({"properties": {"a": schema}, "$defs": defined}),
                    &format!("{{\"a\": {value}}}"),
                )
            };
            assert!(with(fits).is_ok(), "{schema}: {:?}", with(fits));
            assert!(
                with(unfit).is_err_and(|said| said.starts_with(fault)),
                "{schema}: {:?}",
                with(unfit)
            );
        }
    }

    #[test]
    fn schema_pattern_follows_ecma_262_unless_it_has_rust_syntax() {
        let long = format!("{}!", "a".repeat(10_000));
        for (pattern, fits, unfit) in [
            (r"^A-\d+$", "A-1001", "A-１００１"),
            (r"^[\d-]+$", "1-2", "١-٢"),
            (r"^\D$", "１", "1"),
            (r"^\w+$", "a_1", "é"),
            (r"^\W$", "é", "e"),
            (r"^\s$", "\u{feff}", "\u{85}"),
            (r"^\S+$", "\u{85}", "a\u{feff}"),
            (r"\ba", "éa", "ea"),
            (r"\Ba", "ea", "éa"),
            ("^a$", "a", "a\n"),
            ("^a.$", "ab", "a\r"),
            ("^[a&&b]$", "&", "c"),
            ("^.{1,10000}$", "a", &long),
            (r"^[[\]]\d$", "[1", "[１"),
            ("^[[:alpha:]]+$", "Order", "a]"),
            ("^[_[:^digit:]]+$", "a_", "1"),
            ("(?s)^a.b$", "a\nb", "ab"),
            ("^(?is:a.)b$", "A\nb", "A\nB"),
            ("(?m)^b$", "a\nb", "ab"),
            ("(?x)^a b$ # comment", "ab", "a b"),
            ("^[a-z&&[^aeiou]]$", "b", "a"),
            (r"\A(?P<name>\pL+)\x{21}\z", "é!", "1!"),
            // An engine that backtracks would never finish.
            ("^(a+)+$", "aa", &long),
        ] {
            let schema = json!({"properties": {"a": {"pattern": pattern}}});
            let with = |text: &str| read(schema.clone(), &json!({ "a": text }).to_string());
            assert!(with(fits).is_ok(), "{pattern}");
            assert_eq!(with(unfit), Err(format!("`a` must match {pattern}")));
        }
    }

    /// A dependency that switches on `float_roundtrip` or `arbitrary_precision` of `serde_json` fails this. The repeat of
    /// an earlier call would then have another key, or another fingerprint.
    #[test]
    fn high_precision_fraction_is_rounded_the_same_way_as_in_stored_keys() {
        assert_eq!(
            read(json!({}), r#"{"a": 90.42225290942383}"#)
                .unwrap()
                .text("a")
                .unwrap(),
            "90.42225290942385"
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(36), ..ProptestConfig::default() })]

        #[test]
        fn canonical_json_ignores_key_order_and_number_notation(members in prop::collection::btree_map("[a-z]{1,3}", any::<i32>(), 0..6)) {
            let plain: Vec<String> = members.iter().map(|(name, n)| format!("\"{name}\":{n}")).collect();
            let other: Vec<String> = members.iter().rev().map(|(name, n)| format!(" \"{name}\" : {n}.0e0")).collect();
            let nested = |members: Vec<String>| format!("{{\"a\":[{{{}}}]}}", members.join(","));
            prop_assert_eq!(read(json!({}), &nested(other)).unwrap().to_json(), nested(plain));
        }
    }
}
