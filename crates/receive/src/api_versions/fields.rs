//! Lists the fields of a JSON payload, and finds those that a newer payload lacks.

use std::collections::{BTreeSet, HashSet};

use serde_json::Value;

use super::MAX_NAME_BYTES;

const MAX_DEPTH: usize = 5;
/// The keys inside these objects depend on the user or on the change, and not on the API version.
const FREE_FORM_OBJECTS: [&str; 6] = [
    "metadata",
    "meta_data",
    "previous_attributes",
    "custom_attribute",
    "custom_attribute_values",
    "receipt",
];

/// Returns the path of each field, such as `invoice.lines.data[].price`. The fields of a Stripe object are named after
/// its type instead of `data.object`.
pub(super) fn paths(body: &Value) -> Vec<String> {
    let mut paths = BTreeSet::new();
    let object = &body["data"]["object"];
    let object_type = object["object"]
        .as_str()
        .filter(|name| name.split('.').all(is_field_name));

    match object_type {
        Some(object_type) => collect(object, object_type, 0, &mut paths),
        None => collect(body, "", 0, &mut paths),
    }
    paths.into_iter().collect()
}

fn collect(value: &Value, parent: &str, depth: usize, paths: &mut BTreeSet<String>) {
    match value {
        Value::Array(items) => {
            let path = format!("{parent}[]");
            for item in items {
                collect(item, &path, depth, paths);
            }
        }
        Value::Object(fields) if depth < MAX_DEPTH => {
            for (name, field) in fields {
                // In `{"type": "card", "card": {…}}`, the field `card` exists only for that type.
                if !is_field_name(name) || value["type"] == *name {
                    continue;
                }

                let path = match parent {
                    "" => name.clone(),
                    _ => format!("{parent}.{name}"),
                };
                if !FREE_FORM_OBJECTS.contains(&name.as_str()) {
                    collect(field, &path, depth + 1, paths);
                }
                paths.insert(path);
            }
        }
        _ => {}
    }
}

/// Paths are stored unencrypted, so this excludes keys that look like data, such as numbers and email addresses.
fn is_field_name(name: &str) -> bool {
    name.len() <= MAX_NAME_BYTES
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
}

/// Returns the paths of `old` that `new` lacks. A field counts only if its parent has other fields in `new`, because a
/// null or an empty list says nothing about its contents.
pub(super) fn disappeared<'a>(old: &'a [String], new: &[String]) -> Vec<&'a str> {
    let present: HashSet<&str> = new.iter().map(String::as_str).collect();
    let parents: HashSet<&str> = new.iter().map(|path| parent_of(path)).collect();

    old.iter()
        .map(String::as_str)
        .filter(|path| !present.contains(path) && parents.contains(parent_of(path)))
        .collect()
}

fn parent_of(path: &str) -> &str {
    path.rsplit_once('.').map_or("", |(parent, _)| parent)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_removed_field_is_reported_without_its_children() {
        let old = json!({"id": 1, "plan": {"id": 2}, "lines": [{"id": 3, "price": null}]});
        let new = json!({"id": 1, "lines": [{"id": 3, "pricing": null}]});
        assert_eq!(
            disappeared(&paths(&old), &paths(&new)),
            ["lines[].price", "plan"]
        );
    }

    #[test]
    fn different_values_are_not_removed_fields() {
        let old = json!({"address": {"city": "Oslo"}, "lines": [{"id": 1}], "method": {"type": "card", "card": {}}});
        let new = json!({"address": null, "lines": [], "method": {"type": "link", "link": {}}});
        assert!(disappeared(&paths(&old), &paths(&new)).is_empty());
    }

    #[test]
    fn keys_that_users_choose_are_left_out() {
        let body = json!({"metadata": {"nickname": 1}, "seats": {"ada@example.com": 1, "4711": 2}});
        assert_eq!(paths(&body), ["metadata", "seats"]);
    }
}
