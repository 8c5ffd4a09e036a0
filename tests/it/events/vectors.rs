//! The signatures, keys and event patterns that the packages for TypeScript and Python are tested with are the gateway's.

use hookgate_base::condition::Pattern;
use hookgate_base::handler_protocol::sign_headers;
use hookgate_config::events::widened;
use hookgate_deliver::remote::event_aliases;
use hookgate_providers::scheme::SharedKey;
use hookgate_store::sql::effects::derived_keys::{for_once, for_step};
use http::HeaderMap;
use serde_json::{Value, json};

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn vectors() -> Value {
    serde_json::from_str(include_str!("../../../packages/vectors.json")).unwrap()
}

#[test]
fn event_patterns_and_aliases_match_the_shared_test_vectors() {
    for vector in vectors()["patterns"].as_array().unwrap() {
        let provider = hookgate_providers::find(text(&vector["provider"])).unwrap();
        let event_type = text(&vector["type"]);

        let matches = widened(&[text(&vector["pattern"]).to_owned()], &[provider])
            .iter()
            .any(|pattern| pattern.parse::<Pattern>().unwrap().matches(event_type));
        assert_eq!(vector["matches"], matches, "{vector}");

        let mut headers = HeaderMap::new();
        if let Some(name) = vector["gitlab_event"].as_str() {
            headers.insert("x-gitlab-event", name.parse().unwrap());
        }
        let aliases = event_aliases(provider, event_type, &headers);
        assert_eq!(vector["aliases"], json!(aliases), "{vector}");
    }
}

#[test]
fn signatures_and_keys_match_the_shared_test_vectors() {
    let vectors = vectors();
    let key = SharedKey::parse(text(&vectors["secret"]).as_bytes()).unwrap();
    for request in vectors["requests"].as_array().unwrap() {
        let given = request["headers"].as_object().unwrap();
        let now = text(&given["webhook-timestamp"]).parse().unwrap();
        assert_eq!(
            key.sign(
                text(&given["webhook-id"]),
                now,
                text(&request["body"]).as_bytes()
            ),
            given["webhook-signature"]
        );
        let mut headers: HeaderMap = given
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), text(value).parse().unwrap()))
            .collect();
        let expected = headers.remove("hookgate-signature").unwrap();
        sign_headers(&key, &mut headers, now);
        assert_eq!(headers["hookgate-signature"], expected);
    }
    for step in vectors["steps"].as_array().unwrap() {
        assert_eq!(
            for_step(text(&step["job"]).parse().unwrap(), text(&step["name"])).to_string(),
            step["key"]
        );
    }
    for once in vectors["once"].as_array().unwrap() {
        assert_eq!(
            for_once(text(&once["scope"]), text(&once["id"])).to_string(),
            once["key"]
        );
    }
}
