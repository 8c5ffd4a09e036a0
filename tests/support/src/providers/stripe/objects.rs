//! The fake Stripe's objects. Tests change them, and the API retrieves and lists them.
//!
//! An object of the type `invoice` is at `/v1/invoices/ID`. One that belongs to a connected account has that account's
//! id in `metadata.account`.

use serde_json::{Value, json};

use super::{Answer, Stripe, acting_as, missing, page, refusal};
use crate::providers::{ApiRequest, Emit, Fake, FakeServer, PUBLIC_URL, SOURCE, World};

const TYPES: [&str; 8] = [
    "charge",
    "coupon",
    "customer",
    "invoice",
    "payment_intent",
    "price",
    "product",
    "subscription",
];
/// Stripe embeds only this many items of a nested list.
const MAX_EMBEDDED_ITEMS: usize = 10;

impl FakeServer<Stripe> {
    /// The source [`SOURCE`] without repair. It ends in the table `api`, so that more of its options can follow.
    pub fn api_source_toml(&self) -> String {
        format!(
            "[source.{SOURCE}]\nprovider = \"stripe\"\nsecrets = [\"{}\"]\npublic_url = \"{PUBLIC_URL}\"\n\
             [source.{SOURCE}.api]\nurl = \"{}\"\ntoken = \"{}\"\n",
            Stripe::SECRET,
            self.api_url(),
            Stripe::TOKEN,
        )
    }

    /// Creates or replaces an object without an event. It needs the fields `object` and `id`. Write a nested list as
    /// `{"object": "list", "data": […]}`, with all its items.
    pub fn put(&self, object: Value) {
        self.with(|stripe, _| {
            match stripe
                .objects
                .iter()
                .position(|old| old["id"] == object["id"])
            {
                Some(index) => stripe.objects[index] = object,
                None => stripe.objects.push(object),
            }
        });
    }

    /// Creates or replaces an object. Returns its event, to pass to [`FakeServer::emit`] or [`FakeServer::miss`].
    pub fn change(&self, event_type: &str, object: Value) -> Emit {
        let event = event_about(event_type, &object);
        self.put(object);
        event
    }

    /// Deletes an object. Returns its event, to pass to [`FakeServer::emit`] or [`FakeServer::miss`].
    pub fn delete(&self, id: &str) -> Emit {
        self.with(|stripe, _| {
            let object = stripe
                .objects
                .iter_mut()
                .find(|object| object["id"] == id)
                .expect("an object with this id");
            let event = event_about(&format!("{}.deleted", text(object, "object")), object);
            object["deleted"] = true.into();
            event
        })
    }

    /// The paths of all requests for objects so far.
    pub fn object_requests(&self) -> Vec<String> {
        let requests = self
            .requests()
            .into_iter()
            .filter(|asked| requested_type(asked).is_some());
        requests.map(|asked| asked.path).collect()
    }
}

fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().expect("a string field")
}

fn path_of(object: &Value) -> String {
    format!("/v1/{}s/{}", text(object, "object"), text(object, "id"))
}

fn event_about(event_type: &str, object: &Value) -> Emit {
    let payload = if event_type.starts_with("v1.") {
        json!({ "related_object": { "id": object["id"], "type": object["object"], "url": path_of(object) } })
    } else {
        json!({ "data": { "object": with_truncated_lists(object) } })
    };
    Emit::of(event_type)
        .with(json!({ "account": object["metadata"]["account"], "fields": payload }))
}

impl Emit {
    /// Sets a top-level field of a Stripe event, such as `livemode` or `snapshot_event`.
    pub fn with_field(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.extra["fields"][name] = value.into();
        self
    }
}

fn with_truncated_lists(object: &Value) -> Value {
    let mut shown = object.clone();
    for (name, field) in shown.as_object_mut().expect("an object") {
        if field["object"] == "list" {
            let items = field["data"].as_array_mut().expect("a list's items");
            let has_more = items.len() > MAX_EMBEDDED_ITEMS;
            items.truncate(MAX_EMBEDDED_ITEMS);

            field["has_more"] = has_more.into();
            if field["url"].is_null() {
                field["url"] = format!("{}/{name}", path_of(object)).into();
            }
        }
    }
    shown
}

pub(super) fn requested_type(asked: &ApiRequest) -> Option<&str> {
    let collection = asked.path.strip_prefix("/v1/")?.split('/').next()?;
    collection
        .strip_suffix('s')
        .filter(|kind| TYPES.contains(kind))
}

pub(super) fn respond(stripe: &Stripe, world: &World, asked: &ApiRequest, kind: &str) -> Answer {
    let is_visible = |object: &&Value| {
        object["object"] == kind && object["metadata"]["account"].as_str() == acting_as(asked)
    };
    let mut newest_first = stripe.objects.iter().rev().filter(is_visible);

    let segments = asked.segments();
    let Some(&id) = segments.get(2) else {
        return list(world, asked, newest_first.collect());
    };
    let object = newest_first
        .find(|object| object["id"] == id)
        .ok_or_else(|| missing(id))?;
    if object["deleted"] == true {
        return match kind {
            "customer" => Ok(json!({ "id": id, "object": kind, "deleted": true })),
            _ => Err(missing(id)),
        };
    }

    let Some(&field) = segments.get(3) else {
        return Ok(with_truncated_lists(object));
    };
    let items = object[field]["data"]
        .as_array()
        .ok_or_else(|| missing(field))?;
    page(
        world,
        asked,
        &[],
        items,
        |item| text(item, "id").to_owned(),
        Value::clone,
    )
}

fn list(world: &World, asked: &ApiRequest, mut objects: Vec<&Value>) -> Answer {
    objects.retain(|object| match text(object, "object") {
        _ if object["deleted"] == true => false,
        "subscription" => object["status"] != "canceled" || asked.param("status") == Some("all"),
        "price" => (object["active"] == false) == (asked.param("active") == Some("false")),
        _ => true,
    });

    if let Some(id) = asked.param("starting_after")
        && !objects.iter().any(|object| object["id"] == id)
    {
        return Err(refusal(
            400,
            "resource_missing",
            &format!("No such object: '{id}'"),
        ));
    }
    page(
        world,
        asked,
        &["status", "active"],
        &objects,
        |object| text(object, "id").to_owned(),
        |object| with_truncated_lists(object),
    )
}
