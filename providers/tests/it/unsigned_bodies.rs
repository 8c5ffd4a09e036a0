//! Tests every provider whose definition says that the body is signed (`covers.body`). An authentic request must be
//! refused once its body is replaced, added or removed.

use hookgate_providers::{
    ALL, Headers, Provider, Request, Scheme, Secret, Unsigned, Verdict, sign, verify,
};
use sha2::{Digest, Sha256};

use crate::signed::{ID, NOW, Signed};
use crate::vector::Vector;

const FORM: &str = "application/x-www-form-urlencoded";
const JSON: &str = "application/json";

#[derive(Clone)]
struct Case {
    provider: &'static Provider,
    method: &'static str,
    url: String,
    headers: Headers,
    body: Vec<u8>,
    secrets: Vec<Secret>,
    now: i64,
}

impl Case {
    /// Returns the provider's first sample without its signature. If the tests can't sign for this provider, returns a
    /// valid test vector, which has its signature in the body or the URL.
    fn of(provider: &'static Provider) -> Self {
        let method = "POST";
        if let Some(signed) = Signed::every()
            .iter()
            .find(|signed| signed.provider.name == provider.name)
        {
            let (url, body, secrets) = (
                signed.url.clone(),
                signed.body.clone(),
                vec![signed.secret.clone()],
            );
            return Self {
                provider,
                method,
                url,
                headers: signed.sample.render(ID, NOW).0,
                body,
                secrets,
                now: NOW,
            };
        }
        let file = format!(
            "{}/tests/vectors/{}.json",
            env!("CARGO_MANIFEST_DIR"),
            provider.name.replace('-', "_")
        );
        let vectors: Vec<Vector> = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        let mut cases = vectors.iter().map(|vector| Self {
            provider,
            method,
            url: vector
                .url
                .clone()
                .unwrap_or_else(|| "https://example.com/hook".into()),
            headers: vector.headers(),
            body: vector.body().unwrap(),
            secrets: vector
                .secrets()
                .into_iter()
                .chain(vector.given_key())
                .collect(),
            now: vector.timestamp_now.unwrap_or(NOW),
        });
        cases
            .find(Self::is_accepted)
            .unwrap_or_else(|| panic!("{} has no valid vector", provider.name))
    }

    /// Returns the ways in which a provider may send this event: in the body, in a form field, or in the query.
    fn layouts(&self) -> Vec<Self> {
        let empty = self.with_body(None, b"");
        let mut layouts = vec![
            self.clone(),
            empty.clone(),
            empty.with_query(&String::from_utf8_lossy(&self.body)),
        ];
        if let Some(field) = self.provider.form_payload {
            let form = format!(
                "{field}={}",
                form_urlencoded::byte_serialize(&self.body).collect::<String>()
            );
            layouts.extend([
                self.with_body(Some(FORM), form.as_bytes()),
                empty.with_query(&form),
            ]);
        }
        if matches!(self.provider.scheme, Scheme::Twilio) {
            let hash = hex::encode(Sha256::digest("[]"));
            layouts.push(
                self.with_body(Some(JSON), b"[]")
                    .with_query(&format!("bodySHA256={hash}")),
            );
        }
        layouts
    }

    /// Adds the signature headers, if the provider has any and can sign this request.
    fn signed(mut self, method: &'static str) -> Self {
        let unsigned = Unsigned {
            method,
            url: &self.url,
            headers: &self.headers,
            body: &self.body,
            id: ID,
            now: self.now,
        };
        let added = sign(self.provider, &unsigned, &self.secrets[0]).unwrap_or_default();
        self.headers.extend(added.iter());
        Self { method, ..self }
    }

    fn with_body(&self, content_type: Option<&str>, body: &[u8]) -> Self {
        let mut headers: Headers = self
            .headers
            .iter()
            .filter(|(name, _)| *name != "content-type")
            .collect();
        headers.extend(content_type.map(|value| ("content-type", value)));
        Self {
            headers,
            body: body.to_vec(),
            ..self.clone()
        }
    }

    fn with_query(&self, query: &str) -> Self {
        let separator = if self.url.contains('?') { '&' } else { '?' };
        Self {
            url: format!("{}{separator}{query}", self.url),
            ..self.clone()
        }
    }

    /// Returns forged copies of the request, each with a different body. Each body is tried with the original content
    /// type and with other content types.
    fn forgeries(&self) -> Vec<Self> {
        let replaced =
            ["", r#"{"forged":1}"#, "forged=1", "=forged"].map(|body| body.as_bytes().to_vec());
        let extended = ["&forged=1", "&=forged"].map(|more| [&self.body, more.as_bytes()].concat());
        let bodies = replaced
            .into_iter()
            .chain(extended)
            .filter(|body| *body != self.body);
        let forge = |body: Vec<u8>| {
            let retyped = [None, Some(JSON), Some(FORM)]
                .map(|content_type| self.with_body(content_type, &body));
            retyped.into_iter().chain([Self {
                body,
                ..self.clone()
            }])
        };
        bodies.flat_map(forge).collect()
    }

    fn is_accepted(&self) -> bool {
        let request = Request {
            method: self.method,
            url: &self.url,
            headers: &self.headers,
            body: &self.body,
        };
        matches!(
            verify(self.provider, &request, &self.secrets, self.now),
            Ok(Verdict::Delivery(_))
        )
    }
}

#[test]
fn request_with_its_body_replaced_added_or_removed_is_rejected() {
    let mut accepted = Vec::new();
    for provider in ALL.iter().filter(|provider| provider.covers.body) {
        let layouts = Case::of(provider).layouts();
        for method in provider.methods {
            let signed = layouts.iter().map(|case| case.clone().signed(method));
            let authentic: Vec<_> = signed.filter(Case::is_accepted).collect();
            assert!(
                !authentic.is_empty(),
                "{}: no authentic {method} request to start from",
                provider.name
            );
            for case in authentic {
                if let Some(forged) = case.forgeries().into_iter().find(Case::is_accepted) {
                    let [old, new] =
                        [&case.body, &forged.body].map(|body| String::from_utf8_lossy(body));
                    accepted.push(format!(
                        "{} {method}: {old:.30} was changed to {new:.30}",
                        provider.name
                    ));
                }
            }
        }
    }
    assert!(accepted.is_empty(), "{}", accepted.join("\n"));
}
