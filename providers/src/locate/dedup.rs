//! Finds values that must not be dedup keys, because they change with every attempt or are equal for different events.

use super::Locate;

/// Why a value cannot be a dedup key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Reason {
    /// The value is a request or trace id, which the sender or a proxy generates for each HTTP request.
    #[error(
        "it is a request or trace id, new on every attempt: duplicates would not be recognised. Use the provider's event id"
    )]
    RequestId,
    /// The value is an attempt number or attempt id, so it changes with each retry.
    #[error(
        "it counts or names attempts, so a retry differs from the first: duplicates would not be recognised. Use the provider's event id"
    )]
    Attempt,
    /// The value is a timestamp, which different events may share and a retry may change.
    #[error(
        "it is a time: events with the same timestamp would be treated as duplicates, and retries may carry a new one. Use the provider's event id"
    )]
    Timestamp,
    /// A value that is the same for every request.
    #[error(
        "it is the same for every event: all but the first would be taken for duplicates. Use the provider's event id"
    )]
    Constant,
}

/// Headers that contain a request id or trace id. An entry that ends in a dash matches as a prefix.
const REQUEST_IDS: &[&str] = &[
    "x-request-id",
    "request-id",
    "x-correlation-id",
    "correlation-id",
    "x-trace-id",
    "trace-id",
    "traceparent",
    "tracestate",
    "x-b3-",
    "b3",
    "x-amzn-trace-id",
    "x-amzn-requestid",
    "x-amz-request-id",
    "x-amz-cf-id",
    "x-cloud-trace-context",
    "cf-ray",
    "x-datadog-",
    "uber-trace-id",
    "x-ot-span-context",
    "sentry-trace",
    "x-vercel-id",
    "fly-request-id",
    "x-ms-request-id",
    "x-client-request-id",
    "x-azure-ref",
    "x-appgw-trace-id",
    "x-transaction-id",
    "x-envoy-",
    "via",
    "x-forwarded-for",
];
const CONSTANTS: &[&str] = &[
    "host",
    "content-type",
    "user-agent",
    "accept",
    "content-length",
    "authorization",
];
const ATTEMPTS: &[&str] = &[
    "attempt",
    "attempts",
    "retry",
    "retries",
    "retried",
    "redelivery",
    "redelivered",
    "tries",
    "try",
];
const TIMES: &[&str] = &[
    "timestamp",
    "time",
    "ts",
    "date",
    "datetime",
    "created",
    "updated",
    "at",
];

/// Returns the reason why the value at `locate` can't be a dedup key, or `None` if it is suitable.
///
/// A timestamp is allowed as one part of a [`Locate::Join`], if another part identifies the object that the event is
/// about.
pub fn refuse_as_dedup_key(locate: &Locate) -> Option<Reason> {
    match *locate {
        Locate::Header(name) | Locate::Family(name) => header(name),
        Locate::Pair(_, key) => words(key),
        Locate::Json(pointer) | Locate::Root(pointer) => {
            words(pointer.rsplit('/').next().unwrap_or(pointer))
        }
        Locate::Form(name) | Locate::Query(name) => words(name),
        Locate::Lit(_) | Locate::IfPresent(..) => Some(Reason::Constant),
        Locate::Join(_, parts) => composite(parts),
        Locate::Digest(locate) | Locate::If(_, locate) => refuse_as_dedup_key(locate),
        Locate::First(locations) => locations.iter().find_map(refuse_as_dedup_key),
        Locate::Before(_, locate) => refuse_as_dedup_key(locate),
        Locate::Occasion(name, objects) => composite(&[objects, &[Locate::Header(name)]].concat()),
    }
}

fn composite(parts: &[Locate]) -> Option<Reason> {
    let reasons = || parts.iter().map(refuse_as_dedup_key);
    reasons()
        .flatten()
        .find(|reason| matches!(reason, Reason::RequestId | Reason::Attempt))
        .or_else(|| {
            let nothing_identifies = reasons().all(|reason| reason.is_some());
            nothing_identifies.then(|| reasons().flatten().next().unwrap_or(Reason::Constant))
        })
}

fn header(name: &str) -> Option<Reason> {
    let named = |known: &&str| name == *known || (known.ends_with('-') && name.starts_with(*known));
    if REQUEST_IDS.iter().any(named) {
        return Some(Reason::RequestId);
    }
    if CONSTANTS.contains(&name) {
        return Some(Reason::Constant);
    }
    words(name)
}

/// Guesses from the words in a name whether its value is unsuitable as a dedup key. Examples of such names are
/// `x-slack-retry-num`, `createdAt` and `event_ts`.
fn words(name: &str) -> Option<Reason> {
    let words = split(name);
    let is = |list: &[&str]| words.iter().any(|word| list.contains(&word.as_str()));
    let ends_in = |list: &[&str]| {
        words
            .last()
            .is_some_and(|word| list.contains(&word.as_str()))
    };
    if is(ATTEMPTS) {
        Some(Reason::Attempt)
    } else if is(&["traceparent", "trace"]) {
        Some(Reason::RequestId)
    } else if ends_in(TIMES) || is(&["timestamp"]) {
        Some(Reason::Timestamp)
    } else {
        None
    }
}

fn split(name: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut previous_lower = false;
    for letter in name.chars() {
        let boundary =
            !letter.is_ascii_alphanumeric() || (previous_lower && letter.is_ascii_uppercase());
        if boundary {
            words.push(String::new());
        }
        if letter.is_ascii_alphanumeric()
            && let Some(word) = words.last_mut()
        {
            word.push(letter.to_ascii_lowercase());
        }
        previous_lower = letter.is_ascii_lowercase();
    }
    words.retain(|word| !word.is_empty());
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_ids_and_attempt_counters_are_rejected_as_dedup_keys() {
        for header in [
            "x-request-id",
            "traceparent",
            "x-trace-id",
            "x-correlation-id",
            "x-b3-traceid",
            "x-amzn-trace-id",
            "cf-ray",
        ] {
            assert_eq!(
                refuse_as_dedup_key(&Locate::Header(header)),
                Some(Reason::RequestId),
                "{header}"
            );
        }
        for header in [
            "x-slack-retry-num",
            "attempt",
            "x-attempt-number",
            "x-webhook-attempt",
            "webhook-retry-count",
        ] {
            assert_eq!(
                refuse_as_dedup_key(&Locate::Header(header)),
                Some(Reason::Attempt),
                "{header}"
            );
        }
        assert_eq!(
            refuse_as_dedup_key(&Locate::Json("/deliveryAttempt")),
            Some(Reason::Attempt)
        );
    }

    #[test]
    fn timestamp_is_rejected_as_a_dedup_key_unless_part_of_a_composite() {
        for pointer in [
            "/timestamp",
            "/data/createdAt",
            "/created_at",
            "/event/event_ts",
            "/created",
        ] {
            assert_eq!(
                refuse_as_dedup_key(&Locate::Json(pointer)),
                Some(Reason::Timestamp),
                "{pointer}"
            );
        }
        assert_eq!(
            refuse_as_dedup_key(&Locate::Join(
                "|",
                &[Locate::Json("/object_id"), Locate::Json("/event_time")]
            )),
            None
        );
        let with_attempt = &[Locate::Json("/id"), Locate::Header("x-attempt-number")];
        assert_eq!(
            refuse_as_dedup_key(&Locate::Join("|", with_attempt)),
            Some(Reason::Attempt)
        );
    }

    #[test]
    fn event_ids_are_accepted() {
        for header in [
            "x-github-delivery",
            "webhook-id",
            "x-shopify-event-id",
            "x-event-id",
            "x-message-id",
            "idempotency-key",
        ] {
            assert_eq!(
                refuse_as_dedup_key(&Locate::Header(header)),
                None,
                "{header}"
            );
        }
        for pointer in [
            "/id",
            "/event_id",
            "/data/object/id",
            "/uuid",
            "/updates/id",
            "/country",
        ] {
            assert_eq!(
                refuse_as_dedup_key(&Locate::Json(pointer)),
                None,
                "{pointer}"
            );
        }
    }
}
