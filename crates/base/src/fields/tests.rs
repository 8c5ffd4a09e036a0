//! Tests that fields are read as they were written, and stay in their place in a URL.

use http::HeaderValue;
use percent_encoding::percent_decode;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use reqwest::Url;

use super::*;

fn filled(to: &str, body: &str) -> Result<String, String> {
    let headers: HeaderMap = [(
        HeaderName::from_static("x-shop"),
        HeaderValue::from_static("a b"),
    )]
    .into_iter()
    .collect();
    url::fill(
        &Url::parse(to).unwrap(),
        &from_request(&headers, Some("n=7"), body.as_bytes()),
        &[("key", "k-1")],
    )
    .map_err(|error| error.to_string())
}

#[test]
fn url_placeholders_are_filled_from_json_headers_query_and_key() {
    let to = "https://a.example/{json:/o/0/id}/{key}?s={header:X-Shop}&n={query:n}&f={other}";
    let expected = "https://a.example/9007199254740993/k-1?s=a%20b&n=7&f={other}";
    assert_eq!(
        filled(to, r#"{"o":[{"id":9007199254740993}]}"#).as_deref(),
        Ok(expected)
    );
    assert_eq!(url::as_written(&Url::parse(to).unwrap()), to);
    for id in [
        "null",
        "\"\"",
        "[]",
        "{}",
        "\"..\"",
        "\"a/../b\"",
        "\"..;\"",
    ] {
        assert!(
            filled(to, &format!(r#"{{"o":[{{"id":{id}}}]}}"#)).is_err(),
            "{id}"
        );
    }
    assert!(url::check(&Url::parse("https://a.example/{json:id}").unwrap()).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(36), ..ProptestConfig::default() })]

    #[test]
    fn placeholder_value_cannot_escape_its_path_segment_or_query_parameter(value in "([/.?#&=%+{}\\\\ é\"]|%2e|\\{key\\}|a){1,8}") {
        let body = serde_json::json!({ "id": value }).to_string();
        match filled("https://a.example/o/{json:/id}/x?id={json:/id}&z=1", &body) {
            Ok(text) => {
                let url = Url::parse(&text).unwrap();
                let decoded = |part: &str| percent_decode(part.as_bytes()).decode_utf8_lossy().into_owned();
                let segments: Vec<String> = url.path_segments().unwrap().map(decoded).collect();
                prop_assert_eq!(segments, ["o", value.as_str(), "x"]);
                prop_assert_eq!(url.query_pairs().count(), 2);
                prop_assert!(url.query_pairs().any(|(name, found)| name == "id" && found == value));
            }
            Err(_) => prop_assert!(value.contains('.')),
        }
    }
}
