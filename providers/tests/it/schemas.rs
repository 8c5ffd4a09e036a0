//! Checks the object of every event type in eight providers' schemas. See `tests/schemas/README.md`.

use hookgate_providers::{Event, Headers, Object, Provider, find};
use serde_json::Value;

use crate::samples::claimed_events;

/// What `objects.txt` says about an event type.
struct Label {
    /// The fields that identify the object, or `None` if the event has no object.
    ids: Option<Vec<String>>,
    has_version: bool,
}

/// An event type, with placeholders for its ids and times.
struct Outline {
    provider: &'static str,
    name: String,
    body: Value,
}

impl Outline {
    fn label(&self, lines: &[(&str, &str)]) -> Label {
        let matches = |pattern: &&str| match pattern.strip_suffix('*') {
            Some(start) => self.name.starts_with(start),
            None => self.name == *pattern,
        };
        let (pattern, label) = lines
            .iter()
            .find_map(|(patterns, label)| Some((patterns.split(' ').find(matches)?, *label)))
            .unwrap();

        let resource = pattern.trim_end_matches(['*', '.', '_']);
        let has = |flag: &str| label.split(' ').any(|word| word == flag);
        let pointers = label.split(' ').filter(|word| word.starts_with('/'));
        let ids: Vec<String> = pointers
            .map(|pointer| pointer.replace("{}", resource))
            .collect();
        let lacks_id = has("optional") && ids.iter().any(|id| self.body.pointer(id).is_none());
        Label {
            ids: (!has("none") && !lacks_id).then_some(ids),
            has_version: !has("unversioned"),
        }
    }

    /// The object of this event at `second`. Ids are 1, except where `is_changed` accepts their pointer.
    fn object(&self, second: i64, is_changed: &dyn Fn(&str) -> bool) -> Option<Object> {
        Object::of_request(&self.events(second, is_changed))
    }

    fn events(&self, second: i64, is_changed: &dyn Fn(&str) -> bool) -> Vec<Event> {
        let (headers, body) = self.request(second, is_changed);
        claimed_events(find(self.provider).unwrap(), &headers, &body)
    }

    fn request(&self, second: i64, is_changed: &dyn Fn(&str) -> bool) -> (Headers, Vec<u8>) {
        let mut body = self.body.clone();
        fill(&mut body, "", second, is_changed);

        let time = date(second);
        let headers = [
            ("x-github-event", self.name.split('.').next().unwrap()),
            ("x-shopify-shop-domain", "shop"),
            ("x-shopify-topic", self.name.as_str()),
            ("x-shopify-triggered-at", time.as_str()),
        ];
        (headers.into_iter().collect(), body.to_string().into_bytes())
    }

    fn check(&self, label: &Label) -> Result<(), String> {
        let (older, ids) = match (self.object(1, &|_| false), &label.ids) {
            (None, None) => return Ok(()),
            (Some(object), Some(ids)) => (object, ids),
            (found, expected) => return Err(format!("expected {expected:?}, found {found:?}")),
        };

        for id in ids {
            let sibling = self.object(1, &|pointer| pointer == id).unwrap();
            if sibling.key() == older.key() {
                return Err(format!("objects that differ in {id} replace each other"));
            }
        }

        let newer = self
            .object(2, &|pointer| !ids.iter().any(|id| id == pointer))
            .unwrap();
        if newer.key() != older.key() {
            return Err(format!(
                "one object has the keys {} and {}",
                older.key(),
                newer.key()
            ));
        }
        match (older.version, newer.version) {
            (Some(older), Some(newer)) if label.has_version && older < newer => Ok(()),
            (None, None) if !label.has_version => Ok(()),
            versions => Err(format!("unexpected versions {versions:?}")),
        }
    }
}

/// The provider of each section in `objects.txt`, and the section's lines.
fn sections() -> impl Iterator<Item = (&'static str, &'static str)> {
    let sections = include_str!("../schemas/objects.txt").split("\n[").skip(1);
    sections.map(|section| section.split_once(']').unwrap())
}

fn outlines(provider: &'static str) -> Vec<Outline> {
    let file = format!(
        "{}/tests/schemas/{provider}.tsv",
        env!("CARGO_MANIFEST_DIR")
    );
    let outline = |line: &str| {
        let (name, body) = line.split_once('\t').unwrap();
        Outline {
            provider,
            name: name.to_owned(),
            body: serde_json::from_str(body).unwrap(),
        }
    };
    std::fs::read_to_string(file)
        .unwrap()
        .lines()
        .map(outline)
        .collect()
}

/// An event of every type, with its provider. All ids are 1, so the events of one type of object have the same object.
pub(crate) fn events_of_outlines() -> Vec<(String, Event)> {
    let mut all = Vec::new();
    for (provider, headers, body) in requests_of_outlines() {
        let events = claimed_events(provider, &headers, &body).into_iter();
        all.extend(events.map(|event| (provider.name.to_owned(), event)));
    }
    all
}

/// The provider, the headers and the body of a request for every event type.
pub(crate) fn requests_of_outlines() -> Vec<(&'static Provider, Headers, Vec<u8>)> {
    let mut all = Vec::new();
    for mut outline in sections().flat_map(|(provider, _)| outlines(provider)) {
        // A GitLab group's milestones and tokens are never those of a project.
        if outline.provider == "gitlab" && outline.body.pointer("/project/id").is_none() {
            continue;
        }
        if let Some(id) = outline.body.get_mut("admin_graphql_api_id") {
            *id = shopify_global_id(&outline.name).into();
        }

        let (headers, body) = outline.request(1, &|_| false);
        all.push((find(outline.provider).unwrap(), headers, body));
    }
    all
}

/// For `draft_orders/update`, this is `gid://shopify/DraftOrder/1`.
fn shopify_global_id(topic: &str) -> String {
    let resource = topic.split('/').next().unwrap().trim_end_matches('s');
    let capitalized = |word: &str| word[..1].to_uppercase() + &word[1..];
    format!(
        "gid://shopify/{}/1",
        resource.split('_').map(capitalized).collect::<String>()
    )
}

fn date(second: i64) -> String {
    format!("2026-01-01T00:00:{second:02}Z")
}

fn fill(value: &mut Value, pointer: &str, second: i64, is_changed: &dyn Fn(&str) -> bool) {
    let unix_time = 1_767_225_600 + second;
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                fill(field, &format!("{pointer}/{name}"), second, is_changed);
            }
        }
        Value::Array(items) => fill(&mut items[0], &format!("{pointer}/0"), second, is_changed),
        _ => match value.as_str() {
            Some("ID") => *value = if is_changed(pointer) { "2" } else { "1" }.into(),
            Some("DATE") => *value = date(second).into(),
            Some("SECONDS") => *value = unix_time.into(),
            Some("MILLISECONDS") => *value = (unix_time * 1_000).into(),
            Some("DECIMAL") => *value = format!("{unix_time}.000100").into(),
            _ => {}
        },
    }
}

#[test]
fn every_event_type_keeps_different_objects_apart_and_orders_the_states_of_one() {
    let (mut checked, mut failures) = (0, Vec::new());
    for (provider, labels) in sections() {
        let labels: Vec<(&str, &str)> = labels
            .lines()
            .filter_map(|line| line.split_once(" ="))
            .collect();

        for outline in outlines(provider) {
            if let Err(why) = outline.check(&outline.label(&labels)) {
                failures.push(format!("{provider} {}: {why}", outline.name));
            }
            checked += 1;
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(checked > 1_600, "only {checked} event types were found");
}
