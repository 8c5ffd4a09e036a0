//! Reads stored requests for a search by a field, by any text or by operation id.

use std::time::Instant;

use hookgate_base::headers;
use hookgate_base::sealing::{DataKeys, Unopened};
use hookgate_config::OUTBOX;
use hookgate_providers::{Provider, Request, decoded, document, element, elements, find};
use hookgate_store::sql::deliveries::{self, Stored};
use sqlx::PgConnection;
use uuid::Uuid;

use super::sql::{Candidate, Filter};
use crate::api::ApiError;

/// A search condition on a delivery's JSON body: a pointer and, optionally, the value that it must have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BodyCondition {
    /// The ways to read the path.
    pointers: Vec<String>,
    /// If this is `None`, any value matches.
    equals: Option<String>,
}

impl BodyCondition {
    /// `path` is a JSON pointer (RFC 6901), or names with dots between them.
    pub(super) fn of(path: Option<&str>, equals: Option<&str>) -> Result<Option<Self>, ApiError> {
        let pointers = match path.map(str::trim_start) {
            None if equals.is_some() => {
                return Err(ApiError::invalid(
                    "equals needs the location of the value: add pointer, such as pointer=/data/object/id",
                ));
            }
            None => return Ok(None),
            Some(pointer) if pointer.starts_with('/') => vec![pointer.to_owned()],
            Some(path) if path.contains(['*', '"', '\'']) || path.contains("[]") => {
                return Err(ApiError::invalid(
                    "a field's path takes no wildcards or quotes: write data.items[0].id or /data/items/0/id",
                ));
            }
            Some(path) => {
                let name = path.trim_end().replace('~', "~0").replace('/', "~1");
                let steps = name.trim_start_matches("$.").split(['.', '[', ']']).filter(|step| !step.is_empty());
                // A form has fields such as `data[email]`.
                vec![steps.flat_map(|step| ["/", step]).collect(), format!("/{name}")]
            }
        };
        Ok(Some(Self { pointers, equals: equals.map(str::to_owned) }))
    }

    /// Whether any event of the delivery meets the condition. If the body holds several events, the pointer is
    /// relative to each event.
    fn is_in(&self, stored: &Stored, only_event: Option<i32>) -> bool {
        let headers = headers::decode(&stored.headers);
        let provider = find(&stored.provider).unwrap_or(&Provider::DEFAULT);
        let request = Request { method: &stored.method, url: &stored.target, headers: &headers, body: &stored.body };
        let document = document(provider, &request);
        let first = stored.batch.as_ref().and_then(|batch| batch.first()?.pointer.as_deref());
        match first.and_then(|pointer| pointer.rsplit_once('/')) {
            None => self.is_at(&document),
            Some((array, _)) => (0..)
                .zip(elements(&document, array).unwrap_or_default())
                .any(|(index, element)| only_event.is_none_or(|only| only == index) && self.is_at(element.as_bytes())),
        }
    }

    /// Whether `json` meets the condition at the pointer. Strings are compared unquoted, other values as JSON text.
    fn is_at(&self, json: &[u8]) -> bool {
        let Some(value) = self.pointers.iter().find_map(|pointer| element(json, pointer)) else { return false };
        let text = || serde_json::from_str::<String>(value).ok();
        self.equals.as_ref().is_none_or(|equals| value == equals || text().as_ref() == Some(equals))
    }
}

/// Whether `operation` is the operation id that the delivery's handlers receive. Keep this logic consistent with
/// `Delivery::operation`.
fn belongs_to(stored: &Stored, operation: &str) -> bool {
    if stored.source == OUTBOX {
        headers::decode(&stored.headers).single(headers::OPERATION).ok().flatten() == Some(operation.as_bytes())
    } else if find(&stored.provider).is_some_and(Provider::takes_commands) {
        stored.provider_id.as_deref() == Some(operation)
    } else {
        stored.id.to_string() == operation
    }
}

/// Whether the body has this text, as it was sent or as a form's fields are read.
fn has_text(stored: &Stored, text: &str) -> bool {
    let headers = headers::decode(&stored.headers);
    let request = Request { method: &stored.method, url: &stored.target, headers: &headers, body: &stored.body };
    let has = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(text);
    let body = decoded(&request);
    has(&body) || !body.starts_with(b"{") && stored.method != "GET" && has(&document(&Provider::DEFAULT, &request))
}

/// Returns the candidates whose requests match the filter. If the time runs out, also the first that was not read.
pub(super) async fn matching(
    conn: &mut PgConnection,
    keys: &DataKeys,
    filter: &Filter,
    candidates: Vec<Candidate>,
    until: Instant,
) -> sqlx::Result<(Vec<Uuid>, Option<Uuid>)> {
    let Filter { field, operation, search, only_event, .. } = filter.clone();
    let reads_all = field.is_some() || operation.is_some();
    let ids: Vec<Uuid> = candidates.iter().filter(|one| reads_all || !one.has_text).map(|one| one.id).collect();
    let stored = load(conn, keys, &ids).await?;
    let decide = move || {
        let mut matches = Vec::new();
        for (place, one) in candidates.iter().enumerate() {
            let stored = stored.iter().find(|stored| stored.id == one.id);
            // The stored size says nothing of the work on a compressed body, so the time is checked before each.
            let is_packed =
                |stored: &Stored| hookgate_base::unpack::Packed::of_stored(&stored.headers, &stored.body).is_some();
            if place > 0 && Instant::now() >= until && stored.is_some_and(is_packed) {
                return (matches, Some(one.id));
            }
            let is_match = stored.map_or(!reads_all && one.has_text, |stored| {
                field.as_ref().is_none_or(|field| field.is_in(stored, only_event))
                    && operation.as_ref().is_none_or(|operation| belongs_to(stored, operation))
                    && (one.has_text || search.as_ref().is_some_and(|text| has_text(stored, text)))
            });
            matches.extend(is_match.then_some(one.id));
        }
        (matches, None)
    };
    // Parsing megabytes of JSON would delay other requests on this runtime thread.
    tokio::task::spawn_blocking(decide).await.map_err(|error| sqlx::Error::Decode(error.into()))
}

/// Leaves out the requests whose key was forgotten: like erased ones, they have no content that could match.
async fn load(conn: &mut PgConnection, keys: &DataKeys, ids: &[Uuid]) -> sqlx::Result<Vec<Stored>> {
    let mut loaded = Vec::new();
    let mut parts: Vec<&[Uuid]> = ids.chunks(usize::MAX).collect();
    while let Some(part) = parts.pop() {
        match deliveries::load_many(conn, keys, part).await {
            Err(sqlx::Error::Decode(cause)) if matches!(cause.downcast_ref(), Some(Unopened::Forgotten(_))) => {
                parts.extend(part.chunks(1).filter(|_| part.len() > 1));
            }
            stored => loaded.extend(stored?),
        }
    }
    Ok(loaded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_compared_as_people_write_it() {
        let json = br#"{"a": {"id": "cus_1", "n": 5, "b": true, "z": null, "t": "5"}, "l": [{"n": 1}], "f[x]": ""}"#;
        let is = |pointer: &str, equals: Option<&str>| {
            BodyCondition::of(Some(pointer), equals).unwrap().unwrap().is_at(json)
        };
        assert!(
            is("/a/id", Some("cus_1")) && is("/a/n", Some("5")) && is("/a/t", Some("5")) && is("/a/b", Some("true"))
        );
        assert!(
            is("a.id", Some("cus_1")) && is("$.l[0].n", Some("1")) && is(".l.0.n", None) && is("f[x]", Some(r#""""#))
        );
        assert!(is("/a/z", None) && is("/a/z", Some("null")) && is("/a", None));
        assert!(!is("/a/id", Some("cus_2")) && !is("/a/x", None) && !is("/a/id", Some("cus")));
    }
}
