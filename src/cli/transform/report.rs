//! Prints what `transform` found, for people and as JSON.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hookgate_client::{Screen, sanitize};
use hookgate_deliver::handler::Delivery;
use hookgate_deliver::internal::*;
use hookgate_destination::compose::{Preview, Shown, Verdict};
use serde_json::{Map, Value, json};

/// Prints an event's message in the form of an HTTP request. All else is a comment that begins with `#`.
pub(super) fn print(screen: Screen, event: &Delivery, preview: &Preview, is_first: bool) {
    let line = |text: String| screen.line(printable(&text));
    if !is_first {
        screen.line("");
    }
    let place = if event.facts().element.is_some() {
        format!("event {} of a batch: ", event.facts().event)
    } else {
        String::new()
    };
    let id = event
        .event_id()
        .map(|id| format!(" ({id})"))
        .unwrap_or_default();
    line(sanitize(&format!(
        "# {place}{} from {}{id}",
        event.event_type().unwrap_or("an event"),
        event.facts().source
    )));
    for logged in preview.log.iter().flat_map(|logged| logged.lines()) {
        line(format!("# console: {logged}"));
    }
    let Shown {
        method,
        url,
        headers,
        body,
        key,
        subject,
        args,
    } = match &preview.verdict {
        Verdict::Sent(shown) => &**shown,
        Verdict::Skipped => {
            return screen.line("# skipped: the script returned null, so nothing would be sent");
        }
        // The failure of a single event is the command's error.
        Verdict::Failed(_) if event.facts().element.is_none() => return,
        Verdict::Failed(why) => return line(format!("# failed: {why}")),
    };
    let args = args.as_ref().map(|args| json!(args).to_string());
    for (name, value) in [("key", key), ("subject", subject), ("args", &args)] {
        value
            .iter()
            .for_each(|value| line(sanitize(&format!("# {name}: {value}"))));
    }
    line(format!("{} {url}", method.as_deref().unwrap_or("to")));
    for (name, value) in headers {
        line(format!("{name}: {value}"));
    }
    match std::str::from_utf8(body) {
        Ok("") => {}
        Ok(text) => line(format!("\n{text}")),
        Err(_) => line(format!(
            "\n# {} bytes that are not text; --json has them as `body_base64`",
            body.len()
        )),
    }
}

/// Keeps the lines of a text, but nothing with which its sender could steer the terminal.
pub(super) fn printable(text: &str) -> String {
    text.lines().map(sanitize).collect::<Vec<_>>().join("\n")
}

pub(super) fn json(event: &Delivery, preview: &Preview) -> Value {
    let mut all = match &preview.verdict {
        Verdict::Sent(shown) => sent(shown),
        Verdict::Skipped => json!({"outcome": "skipped"}),
        Verdict::Failed(why) => json!({"outcome": "failed", "error": why}),
    };
    all["index"] = event.facts().event.into();
    all["type"] = event.event_type().into();
    all["id"] = event.event_id().into();
    all["log"] = json!(preview.log);
    all
}

fn sent(
    Shown {
        method,
        url,
        headers,
        body,
        key,
        subject,
        args,
    }: &Shown,
) -> Value {
    let mut named = Map::new();
    for (name, value) in headers {
        let earlier = named.get(name).and_then(Value::as_str);
        let joined = earlier.map_or_else(|| value.clone(), |earlier| format!("{earlier}, {value}"));
        named.insert(name.clone(), joined.into());
    }
    let text = std::str::from_utf8(body).ok();
    json!({
        "outcome": "sent", "method": method, "url": url, "headers": named, "body": text,
        "body_base64": text.is_none().then(|| STANDARD.encode(body)), "key": key, "subject": subject, "args": args,
    })
}
