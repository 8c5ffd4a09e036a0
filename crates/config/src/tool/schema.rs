//! A tool's `input_schema`: the part of JSON Schema that hookgate enforces.
//! <https://json-schema.org/draft/2020-12/json-schema-validation>

use std::collections::{BTreeMap, BTreeSet};

use jsonschema_regex::to_standard_regex;
use percent_encoding::percent_decode_str;
use regex::{Regex, RegexBuilder};
use serde::Deserialize;
use serde_json::{Map, Number, Value};

use crate::declare::{checked, shown};

/// Keywords that only describe, so there is nothing to enforce.
const ANNOTATIONS: [&str; 8] = [
    "$schema",
    "$comment",
    "title",
    "description",
    "default",
    "examples",
    "deprecated",
    "format",
];

/// The schema of a tool's arguments.
#[derive(Debug, Clone)]
pub struct InputSchema {
    written: toml::Value,
    /// What clients are shown.
    pub json: Map<String, Value>,
    pub rules: Schema,
}

/// What a value must be.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(
    default,
    rename_all = "camelCase",
    expecting = "a schema, such as { type = \"string\" }"
)]
pub struct Schema {
    #[serde(rename = "type")]
    kinds: Option<Kinds>,
    pub properties: BTreeMap<String, Schema>,
    pub required: Vec<String>,
    pub additional_properties: Option<Additional>,
    pub items: Option<Box<Schema>>,
    pub any_of: Vec<Schema>,
    pub all_of: Vec<Schema>,
    #[serde(rename = "$ref")]
    pub reference: Option<String>,
    #[serde(rename = "$defs", alias = "definitions")]
    definitions: BTreeMap<String, Schema>,
    #[serde(rename = "enum")]
    pub choices: Option<Vec<Value>>,
    #[serde(rename = "const")]
    pub constant: Option<Value>,
    pub minimum: Option<Number>,
    pub maximum: Option<Number>,
    pub exclusive_minimum: Option<Number>,
    pub exclusive_maximum: Option<Number>,
    pub min_length: Option<usize>,
    pub max_length: Option<usize>,
    pub pattern: Option<TextPattern>,
    pub min_items: Option<usize>,
    pub max_items: Option<usize>,
    #[serde(flatten)]
    other: BTreeMap<String, Value>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(
    untagged,
    expecting = "write string, integer, number, boolean, object, array or null, or a list of these"
)]
enum Kinds {
    One(Kind),
    Several(Vec<Kind>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    String,
    Integer,
    Number,
    Boolean,
    Object,
    Array,
    Null,
}

/// A regular expression of ECMA 262, in which `\d`, `\w` and `\b` know only ASCII. Matching takes linear time.
/// A pattern in the syntax of the `regex` crate follows that crate's rules instead.
#[derive(Debug, Clone, Deserialize)]
#[serde(from = "String")]
pub struct TextPattern {
    pub written: String,
    /// `None` if it needs backtracking, as a lookahead does. It is then not enforced.
    regex: Option<Regex>,
}

impl From<String> for TextPattern {
    fn from(written: String) -> Self {
        // The default size is too small for `.{1,10000}`.
        let compile = |translated: &str| {
            RegexBuilder::new(translated)
                .size_limit(32 << 20)
                .build()
                .ok()
        };
        let as_javascript = || compile(&to_standard_regex(&written).ok()?);
        let as_rust = || compile(&written);
        let regex = if has_rust_syntax(&written) {
            as_rust().or_else(as_javascript)
        } else {
            as_javascript().or_else(as_rust)
        };
        Self { written, regex }
    }
}

/// Whether a pattern has inline flags, a POSIX class or a nested class. ECMA 262 would read those differently.
fn has_rust_syntax(pattern: &str) -> bool {
    let mut open_classes = 0_usize;
    let mut has_nested_class = false;
    let mut rest = pattern.chars();
    while let Some(character) = rest.next() {
        match character {
            '\\' => {
                rest.next();
            }
            '[' => {
                has_nested_class |= open_classes > 0;
                open_classes += 1;
            }
            ']' => open_classes = open_classes.saturating_sub(1),
            '(' if open_classes == 0 => {
                let flags = rest.as_str().strip_prefix('?').unwrap_or_default();
                if flags.starts_with(['i', 'm', 's', 'u', 'x', 'R', 'U', '-']) {
                    return true;
                }
            }
            _ => {}
        }
    }
    has_nested_class && open_classes == 0
}

impl TextPattern {
    pub fn refuses(&self, text: &str) -> bool {
        self.regex
            .as_ref()
            .is_some_and(|regex| !regex.is_match(text))
    }
}

/// What holds for the members that `properties` does not name.
#[derive(Debug, Clone, Deserialize)]
#[serde(untagged, expecting = "write true, false or a schema")]
pub enum Additional {
    Allowed(bool),
    Like(Box<Schema>),
}

impl Schema {
    /// The types that the value may have. Empty if any will do.
    pub fn kinds(&self) -> &[Kind] {
        match &self.kinds {
            None => &[],
            Some(Kinds::One(kind)) => std::slice::from_ref(kind),
            Some(Kinds::Several(kinds)) => kinds,
        }
    }

    /// The schema that a `$ref` in this root names: the root, or one of its definitions.
    pub fn referred(&self, reference: &str) -> Option<&Self> {
        let name = ["#/$defs/", "#/definitions/"]
            .into_iter()
            .find_map(|start| reference.strip_prefix(start));
        let name = name.map(|name| {
            percent_decode_str(name)
                .decode_utf8_lossy()
                .replace("~1", "/")
                .replace("~0", "~")
        });
        name.map_or((reference == "#").then_some(self), |name| {
            self.definitions.get(&name)
        })
    }

    /// Whether the schema rules out a member on the way of this JSON pointer.
    pub(crate) fn rules_out(&self, pointer: &str) -> bool {
        let mut schema = self;
        for name in hookgate_providers::fields::steps(pointer) {
            match schema.properties.get(&*name) {
                Some(inner) => schema = inner,
                None => {
                    return matches!(
                        schema.additional_properties,
                        Some(Additional::Allowed(false))
                    );
                }
            }
        }
        false
    }

    /// The keywords, at any depth, that clients are shown but that hookgate does not enforce.
    pub(crate) fn unenforced(&self) -> BTreeSet<&str> {
        self.unenforced_in(self)
    }

    fn unenforced_in(&self, root: &Self) -> BTreeSet<&str> {
        let mut inner: Vec<&Self> = self
            .properties
            .values()
            .chain(self.items.as_deref())
            .chain(&self.any_of)
            .collect();
        inner.extend(self.all_of.iter().chain(self.definitions.values()));
        if let Some(Additional::Like(schema)) = &self.additional_properties {
            inner.push(schema);
        }
        let own = self
            .other
            .keys()
            .map(String::as_str)
            .filter(|keyword| !ANNOTATIONS.contains(keyword));
        let unread =
            matches!(self.pattern, Some(TextPattern { regex: None, .. })).then_some("pattern");
        let unknown = self
            .reference
            .as_ref()
            .filter(|it| root.referred(it).is_none())
            .map(|_| "$ref");
        own.chain(unread)
            .chain(unknown)
            .chain(inner.into_iter().flat_map(|it| it.unenforced_in(root)))
            .collect()
    }
}

impl InputSchema {
    /// An error continues a sentence that begins with the option's name.
    fn from_toml(written: toml::Value) -> Result<Self, String> {
        let json = match &written {
            toml::Value::String(text) => serde_json::from_str(text),
            other => serde_json::to_value(other),
        };
        let mut json: Value = json.map_err(|error| format!("is not JSON: {error}"))?;
        if let Some(keywords) = json.as_object_mut() {
            // A model must not reach options of the API that nobody meant to offer.
            keywords
                .entry("additionalProperties")
                .or_insert(false.into());
            // Strict clients refuse a schema without this.
            keywords.entry("properties").or_insert(Map::new().into());
        }
        let rules: Schema = serde_path_to_error::deserialize(&json)
            .map_err(|error| format!("is wrong at `{}`: {}", error.path(), error.inner()))?;
        match json {
            Value::Object(json) if json.get("type").is_some_and(|kind| kind == "object") => {
                Ok(Self {
                    written,
                    json,
                    rules,
                })
            }
            _ => Err(
                "must have type = \"object\", because arguments have names: add that".to_owned(),
            ),
        }
    }
}

checked!(InputSchema => "table", from: |key, written, _| Self::from_toml(written).map_err(|why| format!("`{key}` {why}")));
shown!(InputSchema, |it| &it.written);
