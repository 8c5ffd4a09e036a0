//! The scripts in `examples/transforms/`, on the samples that their guide names and on text that a stranger wrote.

use std::path::Path;

use serde_json::{Value, json};

use super::{code, err, folder, hookgate, json};

const HOSTILE: &str =
    "<!channel> <@U1> & @everyone <at>Ada</at> [pay](https://example.com) *a* `b` {{DATE(x)}}\n# c";

/// What a recipe makes of a sample, or of `body` under the sample's type.
fn shaped(recipe: &str, source: &str, event: &str, body: Option<&[u8]>) -> Value {
    let folder = folder();
    let mut command = hookgate(folder.path());
    command.arg("transform").arg(
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("examples/transforms/{recipe}.js")),
    );
    command.args([
        event,
        "--source",
        source,
        "--env",
        "ROUTING_KEY=team",
        "--json",
    ]);
    if let Some(body) = body {
        std::fs::write(folder.path().join("body"), body).unwrap();
        command.args(["--data", "body"]);
    }
    let output = command.output().unwrap();
    assert_eq!(code(&output), 0, "{}", err(&output));
    json(&output)["events"][0].take()
}

fn body_of(shaped: &Value) -> Value {
    serde_json::from_str(shaped["body"].as_str().unwrap()).unwrap()
}

/// The body that a recipe makes of a sample in which these fields are replaced.
fn with(recipe: &str, source: &str, event: &str, fields: &[(&str, Value)]) -> Value {
    let sample = hookgate_providers::find(source)
        .unwrap()
        .samples
        .iter()
        .find(|it| it.event == event)
        .unwrap();
    let mut body: Value = serde_json::from_slice(&sample.render("evt_1", 1_764_540_800).1).unwrap();
    for (pointer, value) in fields {
        *body.pointer_mut(pointer).unwrap() = value.clone();
    }
    body_of(&shaped(
        recipe,
        source,
        event,
        Some(body.to_string().as_bytes()),
    ))
}

#[test]
fn slack_gets_the_amount_in_its_currency_and_a_name_as_text() {
    let message = |fields: &[_]| with("slack", "stripe", "invoice.payment_failed", fields);
    let hostile = message(&[("/data/object/customer_name", json!(HOSTILE))]);
    let text = hostile["text"].as_str().unwrap();
    assert!(
        text.starts_with(
            "Payment failed: 49.00 EUR from &lt;!channel&gt; &lt;@U1&gt; &amp; @everyone"
        ),
        "{text}"
    );
    assert!(
        !text.contains(['<', '>']) && hostile["mrkdwn"] == false && hostile["parse"] == "none",
        "{hostile}"
    );
    for (currency, amount) in [("jpy", "4900 JPY"), ("kwd", "4.900 KWD")] {
        let nameless = message(&[
            ("/data/object/currency", json!(currency)),
            ("/data/object/customer_name", json!(null)),
        ]);
        assert_eq!(
            nameless["text"],
            format!("Payment failed: {amount} from ada@example.com, invoice HG-0042")
        );
    }
}

#[test]
fn discord_is_asked_to_confirm_and_gets_a_title_as_text_within_its_limit() {
    let sample = shaped("discord", "github", "issues.opened", None);
    assert_eq!(sample["url"], "https://example.com/?wait=true");
    assert_eq!(
        body_of(&sample)["content"],
        "New issue 42 in analytical/engine: Retries arrive out of order"
    );
    let message = |title: &str| {
        with(
            "discord",
            "github",
            "issues.opened",
            &[("/issue/title", json!(title))],
        )
    };
    let hostile = message(HOSTILE);
    assert_eq!(hostile["allowed_mentions"], json!({"parse": []}));
    let escaped = r"\<!channel\> \<\@U1\> & \@everyone \<at\>Ada\</at\> \[pay\]\(https\://example.com\) \*a\* \`b\` ";
    assert!(
        hostile["content"].as_str().unwrap().contains(escaped),
        "{hostile}"
    );
    assert!(
        message(&"*😀".repeat(2000))["content"]
            .as_str()
            .unwrap()
            .encode_utf16()
            .count()
            <= 2000
    );
}

#[test]
fn teams_gets_a_card_whose_text_is_no_markdown_mention_or_function() {
    let message = with(
        "teams",
        "github",
        "release.published",
        &[("/release/name", json!(HOSTILE))],
    );
    let attachment = &message["attachments"][0];
    assert_eq!(
        attachment["contentType"],
        "application/vnd.microsoft.card.adaptive"
    );
    let runs = [0, 1].map(|at| &attachment["content"]["body"][at]["inlines"][0]);
    assert_eq!(runs.map(|run| &run["type"]), ["TextRun", "TextRun"]);
    assert_eq!(runs[0]["text"], "analytical/engine v1.4.0 is released");
    let text = runs[1]["text"].as_str().unwrap();
    assert!(!text.contains("<at>") && !text.contains("{{"), "{text}");
    assert_eq!(text.replace('\u{200b}', ""), HOSTILE);
}

#[test]
fn pagerduty_resolves_the_alert_that_it_opened() {
    let [opened, closed] = ["charge.dispute.created", "charge.dispute.closed"]
        .map(|event| body_of(&shaped("pagerduty", "stripe", event, None)));
    assert_eq!(
        closed,
        json!({"routing_key": "team", "dedup_key": "du_1QhGate7Yk2Nn5", "event_action": "resolve"})
    );
    assert_eq!(
        [&opened["event_action"], &opened["dedup_key"]],
        ["trigger", "du_1QhGate7Yk2Nn5"]
    );
    assert_eq!(
        opened["payload"]["summary"],
        "Charge ch_3QhGate7Yk2Nn5 is disputed: product_not_received"
    );
    assert_eq!(
        [&opened["payload"]["source"], &opened["payload"]["severity"]],
        ["stripe", "warning"]
    );
    assert_eq!(
        shaped("pagerduty", "stripe", "invoice.paid", None)["outcome"],
        "skipped"
    );
}

#[test]
fn personal_data_is_removed_at_any_depth_and_numbers_keep_their_digits() {
    for event in ["customer.created", "invoice.payment_failed"] {
        let sent = shaped("remove-personal-data", "stripe", event, None);
        assert_eq!(body_of(&sent)["data"]["object"]["currency"], "eur");
        assert!(
            !["Ada", "ada@", "0123", "Street"]
                .iter()
                .any(|part| sent.to_string().contains(part)),
            "{sent}"
        );
    }
    let body = br#"{"id":"evt_1","data":[{"amount":1.10,"id":9007199254740993123,"new_field":"Ada"},null]}"#;
    assert_eq!(
        shaped("remove-personal-data", "stripe", "invoice.paid", Some(body))["body"],
        r#"{"id":"evt_1","data":[{"amount":1.10,"id":9007199254740993123},null]}"#
    );
}

#[test]
fn a_cloud_event_wraps_json_and_any_other_body() {
    let sent = shaped("cloudevents", "stripe", "invoice.paid", None);
    assert_eq!(
        sent["headers"]["content-type"],
        "application/cloudevents+json"
    );
    let event = body_of(&sent);
    assert_eq!(
        ["specversion", "source", "type", "subject"].map(|name| &event[name]),
        [
            "1.0",
            "/hookgate/stripe",
            "invoice.paid",
            "in_1QhGate7Yk2Nn5"
        ]
    );
    assert_eq!(event["id"], sent["headers"]["idempotency-key"]);
    assert_eq!(event["data"]["data"]["object"]["amount_paid"], 4900);
    chrono::DateTime::parse_from_rfc3339(event["time"].as_str().unwrap()).unwrap();
    let binary = body_of(&shaped("cloudevents", "github", "push", Some(b"\xff\x00a")));
    assert_eq!(
        (&binary["data_base64"], binary.get("data")),
        (&json!("/wBh"), None)
    );
}
