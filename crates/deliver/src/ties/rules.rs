//! What each provider's events say of their order. This module does no I/O.

use serde_json::Value;

/// The events about one kind of object. The first rule whose object an event has applies.
struct Rule {
    provider: &'static str,
    /// A pointer to the object, which has an `id`.
    object: &'static str,
    /// The endings of the types with which the object's life begins and ends.
    first: &'static [&'static str],
    last: &'static [&'static str],
}

const fn rule(
    provider: &'static str,
    object: &'static str,
    first: &'static [&'static str],
    last: &'static [&'static str],
) -> Rule {
    Rule { provider, object, first, last }
}

const RULES: [Rule; 11] = [
    // <https://docs.stripe.com/api/events/types>
    rule("stripe", "/data/object", &[".created"], &[".deleted"]),
    // <https://shopify.dev/docs/api/webhooks>
    rule("shopify", "", &["/create"], &["/delete"]),
    // <https://docs.github.com/webhooks/webhook-events-and-payloads>
    rule("github", "/pull_request", &["pull_request.opened"], &[]),
    rule("github", "/issue", &["issues.opened"], &["issues.deleted"]),
    rule("github", "/discussion", &["discussion.created"], &["discussion.deleted"]),
    rule("github", "/workflow_run", &["workflow_run.requested"], &["workflow_run.completed"]),
    rule("github", "/check_suite", &["check_suite.requested"], &[]),
    // A canceled subscription can't be reinstated: <https://developer.paddle.com/webhooks/overview>
    rule("paddle", "/data", &[".created", ".imported"], &["subscription.canceled"]),
    // <https://apidocs.chargebee.com/docs/api/events#event_types>
    rule(
        "chargebee",
        "/content/subscription",
        &["subscription_created", "subscription_created_with_backdating"],
        &["subscription_deleted"],
    ),
    rule("chargebee", "/content/invoice", &["pending_invoice_created"], &["invoice_deleted"]),
    rule("chargebee", "/content/customer", &["customer_created"], &["customer_deleted"]),
];

/// None of them sends several events in one request.
pub(super) fn providers() -> [&'static str; RULES.len()] {
    RULES.map(|rule| rule.provider)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    First,
    Between,
    Last,
}

/// What one event says of its object. There is no `Debug`, because this is content.
pub(super) struct Facts {
    kind: &'static str,
    stage: Stage,
    state: Value,
    /// The former values of what the event has changed.
    before: Option<Value>,
}

impl Facts {
    pub(super) fn of(provider: &str, event_type: &str, body: &Value) -> Option<Self> {
        let mut rules = RULES.iter().filter(|rule| rule.provider == provider);
        let (rule, state) =
            rules.find_map(|rule| Some((rule, body.pointer(rule.object).filter(|it| !it["id"].is_null())?)))?;
        let is = |endings: &[&str]| endings.iter().any(|ending| event_type.ends_with(ending));
        let stage = match (is(rule.first), is(rule.last)) {
            (true, _) => Stage::First,
            // Users choose these ids, and may use one again at once: <https://docs.stripe.com/api/coupons/create>
            _ if provider == "stripe"
                && ["coupon.deleted", "plan.deleted", "product.deleted"].contains(&event_type) =>
            {
                return None;
            }
            (_, true) => Stage::Last,
            _ => Stage::Between,
        };
        let before = before(provider, event_type, body).filter(|it| it.as_object().is_some_and(|all| !all.is_empty()));
        Some(Self { kind: rule.object, stage, state: state.clone(), before })
    }

    /// Whether anything speaks for this order. A lane may have several objects, whose events say nothing of each other.
    pub(super) fn may_follow(&self, other: &Self) -> bool {
        // An event that does not say what it has changed may have brought those values back.
        let continues =
            || other.before.is_some() && self.before.as_ref().is_some_and(|before| agrees(before, &other.state));
        self.kind == other.kind
            && ["id", "run_attempt"].iter().all(|name| self.state[name] == other.state[name])
            && (self.stage > other.stage || self.stage == other.stage && continues())
    }
}

fn before(provider: &str, event_type: &str, body: &Value) -> Option<Value> {
    match (provider, event_type) {
        // <https://docs.stripe.com/api/events/object#event_object-data-previous_attributes>
        ("stripe", _) => body.pointer("/data/previous_attributes").cloned(),
        ("github", "issues.edited" | "pull_request.edited" | "discussion.edited") => {
            let former = |name: &'static str| Some((name, body["changes"][name].get("from")?.clone()));
            Some(["title", "body"].into_iter().filter_map(former).collect())
        }
        _ => None,
    }
}

/// Whether `state` has these values. An object names only what has changed in it, and null stands for a key that was added.
fn agrees(values: &Value, state: &Value) -> bool {
    match (values, state) {
        (Value::Object(values), Value::Object(_)) => values.iter().all(|(name, value)| agrees(value, &state[name])),
        _ => values == state,
    }
}
