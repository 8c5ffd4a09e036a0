//! Generates the API's OpenAPI 3.1 description, for programs and agents that call the API.
//!
//! The description comes from the route table and the route handlers' types, so it always matches the actual requests
//! and responses. A route handler whose types have no schema does not compile.

mod typed;

use http::StatusCode;
use schemars::generate::{SchemaGenerator, SchemaSettings};
use schemars::{JsonSchema, Schema};
use serde_json::{Map, Value, json};

use crate::error::Problem;
use crate::routes::Route;
use crate::{idempotent_requests, login};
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

/// Builds the OpenAPI document of these routes.
pub fn document(routes: &[Route]) -> Value {
    let mut schemas = Schemas::new();
    let mut paths = Map::new();
    for route in routes {
        let path = paths.entry(&route.path).or_insert_with(|| json!({}));
        path[route.method.to_ascii_lowercase()] = operation(route, &mut schemas);
    }

    let problem = schemas.written.subschema_for::<Problem>();
    let of_key = json!({
        "description": "A problem with the Idempotency-Key. `retry` says whether to send the same request again.",
        "type": "object",
        "required": ["type", "title", "status", "retry"],
        "properties": {
            "type": { "type": "string", "pattern": "^urn:hookgate:idempotency:" },
            "title": { "type": "string" },
            "status": { "type": "integer" },
            "detail": { "type": "string" },
            "retry": { "type": "boolean" },
        },
    });
    json!({
        "openapi": "3.1.0",
        "info": {
            // Generators of clients name their package after the title, so it must not change.
            // Client generators name their packages after the title, so it keeps its first name.
            "title": "hookgate operator API",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Within /api/v1, fields may be added, but are never renamed or removed. Times are RFC 3339 in UTC. \
                            A gateway without an [[operator.token]] needs no token, and accepts only local requests.",
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "paths": paths,
        "components": {
            "schemas": schemas.all(),
            "responses": { "Problem": {
                "description": "A description of the error and how to fix it (RFC 9457)",
                "content": { "application/problem+json": { "schema": { "anyOf": [problem, of_key] } } },
            }},
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer", "description": "The secret of an [[operator.token]]" },
                "session": { "type": "apiKey", "in": "cookie", "name": login::COOKIE, "description": "From POST /login" },
                "csrf": {
                    "type": "apiKey", "in": "header", "name": login::CSRF,
                    "description": "The `csrf` of GET /api/v1/session; required for changes in a session",
                },
            },
        },
    })
}

fn operation(route: &Route, schemas: &mut Schemas) -> Value {
    let mut said = Description {
        schemas,
        segments: Vec::new(),
        headers: Vec::new(),
        body: None,
        answers: Map::new(),
        may_fail: false,
    };
    (route.describe)(&mut said);
    if idempotent_requests::covers(route) {
        said.idempotency_key(
            "Repeating a request with this key returns the first response, and changes nothing",
        );
    }
    let Description {
        segments,
        headers,
        body,
        mut answers,
        may_fail,
        ..
    } = said;

    for status in problems(route, may_fail) {
        answers
            .entry(status.as_str())
            .or_insert_with(|| json!({"$ref": "#/components/responses/Problem"}));
    }
    let names = route
        .path
        .split('/')
        .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let in_path = names.zip(segments).map(
        |(name, schema)| json!({"name": name, "in": "path", "required": true, "schema": schema}),
    );
    let in_query = route.parameters.iter().map(|parameter| {
        // Allow empty values, because HTML forms also submit empty fields. The API treats them as absent.
        json!({
            "name": parameter.name, "in": "query", "description": parameter.says, "schema": parameter.schema(),
            "allowEmptyValue": true,
        })
    });
    let parameters: Vec<Value> = in_path.chain(in_query).chain(headers).collect();
    let mut operation = json!({
        "operationId": id(route),
        "summary": route.says,
        "parameters": parameters,
        "responses": answers,
        "security": match (route.role, route.method) {
            (None, _) => json!([]),
            (Some(_), "GET") => json!([{"token": []}, {"session": []}]),
            (Some(_), _) => json!([{"token": []}, {"session": [], "csrf": []}]),
        },
    });
    if let Some(role) = route.role {
        operation["x-hookgate-role"] = json!(role.as_str());
    }
    if route.is_for_tenants {
        operation["x-hookgate-tenants"] = json!(true);
    }
    if let Some(body) = body {
        operation["requestBody"] = body;
    }
    operation
}

/// The error statuses that a route can return.
fn problems(route: &Route, may_fail: bool) -> Vec<StatusCode> {
    // Every route can return 403, even one that needs no token. A gateway without tokens sends this status for requests
    // from other websites.
    let mut statuses = vec![StatusCode::FORBIDDEN];
    if route.role.is_some() {
        statuses.push(StatusCode::UNAUTHORIZED);
    }
    if may_fail {
        statuses.extend([
            StatusCode::BAD_REQUEST,
            StatusCode::UNAUTHORIZED,
            StatusCode::NOT_FOUND,
            StatusCode::INTERNAL_SERVER_ERROR,
            StatusCode::SERVICE_UNAVAILABLE,
        ]);
        if route.method != "GET" {
            statuses.extend([StatusCode::CONFLICT, StatusCode::PAYLOAD_TOO_LARGE]);
        }
    }

    // This route returns 410 if the delivery's body was erased.
    if route.path.ends_with("/deliveries/{id}/body") {
        statuses.extend([StatusCode::GONE]);
    }
    if route.path.ends_with("/sources/{name}/samples") {
        statuses.push(StatusCode::CONFLICT);
    }
    if idempotent_requests::covers(route) {
        statuses.extend([StatusCode::GONE, StatusCode::UNPROCESSABLE_ENTITY]);
    }

    statuses
}

/// The route's name in generated clients. The name is stable, because it is derived from the method and path.
fn id(route: &Route) -> String {
    let path = route
        .path
        .strip_prefix(crate::routes::API)
        .unwrap_or(&route.path);
    let parts = path
        .split(['/', '.'])
        .map(|part| part.trim_matches(['{', '}']))
        .filter(|part| !part.is_empty());
    parts.fold(route.method.to_ascii_lowercase(), |id, part| {
        id + "_" + part
    })
}
