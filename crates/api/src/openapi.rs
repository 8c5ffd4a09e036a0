//! Generates the API's OpenAPI 3.1 description, for programs and agents that call the API.
//!
//! The description comes from the route table and the route handlers' types, so it always matches the actual requests
//! and responses. A route handler whose types have no schema does not compile.

mod document;
mod typed;

use http::StatusCode;
use schemars::generate::{SchemaGenerator, SchemaSettings};
use schemars::{JsonSchema, Schema};
use serde_json::{Map, Value, json};

pub use document::document;
pub(crate) use typed::DescribeHandler;
pub use typed::{Accepted, Created, DescribeRequest, DescribeResponse};

/// Collects the schemas of all types. Request and response schemas are generated separately, because a type can be
/// deserialized and serialized in different forms.
#[derive(Debug)]
pub(crate) struct Schemas {
    read: SchemaGenerator,
    written: SchemaGenerator,
}

impl Schemas {
    fn new() -> Self {
        let settings = SchemaSettings::draft2020_12().with(|settings| {
            settings.definitions_path = "/components/schemas".into();
        });
        Self {
            read: settings.clone().for_deserialize().into(),
            written: settings.for_serialize().into(),
        }
    }

    fn all(mut self) -> Map<String, Value> {
        let mut all = self.read.take_definitions(true);
        for (name, schema) in self.written.take_definitions(true) {
            let before = all.insert(name.clone(), schema);
            debug_assert!(
                before.is_none(),
                "a request and an answer share the schema name {name}: rename one"
            );
        }
        all
    }
}

/// The description of a route, derived from its handler's types.
#[derive(Debug)]
pub struct Description<'s> {
    schemas: &'s mut Schemas,
    /// The schemas of the path's parameters, in their order.
    segments: Vec<Value>,
    headers: Vec<Value>,
    body: Option<Value>,
    answers: Map<String, Value>,
    /// Whether the handler can return an error response.
    may_fail: bool,
}

impl Description<'_> {
    /// Documents the next path parameter with this schema.
    pub(crate) fn segment(&mut self, schema: Value) {
        self.segments.push(schema);
    }

    /// Documents the optional `Idempotency-Key` header.
    pub fn idempotency_key(&mut self, says: &str) {
        let schema = json!({"type": "string", "minLength": 1, "maxLength": 255});
        self.headers.push(json!({"name": "Idempotency-Key", "in": "header", "description": says, "schema": schema}));
    }

    /// Documents a JSON request body of type `T`.
    pub(crate) fn reads<T: JsonSchema>(&mut self, example: &str, is_optional: bool) {
        let schema = self.schemas.read.subschema_for::<T>();
        let example: Value = serde_json::from_str(example).unwrap_or_default();
        let content = json!({"application/json": {"schema": schema, "example": example}});
        self.body = Some(json!({"required": !is_optional, "content": content}));
    }

    /// Documents a response with this status, media type and schema.
    pub fn add_response(&mut self, status: StatusCode, says: &str, content: Option<(&str, Value)>) {
        let mut answer = json!({ "description": says });
        if let Some((media, schema)) = content {
            answer["content"] = json!({ media: { "schema": schema } });
        }
        self.answers.insert(status.as_str().to_owned(), answer);
    }

    /// Documents a response with this status and a JSON body of type `T`.
    pub fn add_json_response<T: JsonSchema>(&mut self, status: StatusCode) {
        let schema = self.schema::<T>();
        let says = status.canonical_reason().unwrap_or_default();
        self.add_response(status, says, Some(("application/json", schema.to_value())));
    }

    pub fn schema<T: JsonSchema>(&mut self) -> Schema {
        self.schemas.written.subschema_for::<T>()
    }
}
