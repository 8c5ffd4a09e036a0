//! Makes an authentic webhook for any provider. The secret of a provider with public keys contains the key, so that the
//! gateway fetches none.

use std::path::Path;

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use hookgate_base::interaction::is_interaction;
use hookgate_providers::{Provider, Scheme};
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use serde_json::{Value, json};

use crate::delivery::order::embedded_signatures;
use crate::delivery::order::every_provider::secrets::secret_for;
use crate::edge::privacy_markers::senders::{Webhook, webhook_of_type};

const RSA_KEY: &str = include_str!("../../../../providers/tests/keys/rsa_1.pem");

/// Returns a secret, and a webhook that it verifies.
pub(super) fn authentic(provider: &Provider, path: &str) -> Option<(String, Webhook)> {
    // The library can't make these providers' signatures.
    let (secret, content_type, body) = match provider.name {
        "app-store" => test_vector("app_store.json", "app-store/renewal"),
        "aws-sns" => sns_notification(),
        "braintree" => test_vector("braintree.json", "braintree/-/valid"),
        "dialpad" => test_vector("dialpad.json", "dialpad/valid"),
        "paddle-classic" => test_vector("paddle_classic.json", "paddle-classic/-/valid"),
        "wix" => wix_token(),
        _ => return signed_sample(provider, path),
    };
    let webhook = Webhook {
        target: path.to_owned(),
        headers: [("content-type", content_type.as_str())]
            .into_iter()
            .collect(),
        body: body.into(),
    };
    Some((secret.trim().to_owned(), webhook))
}

/// Returns a secret, and the provider's first sample that is no interaction.
fn signed_sample(provider: &Provider, path: &str) -> Option<(String, Webhook)> {
    let has_embedded_signature = embedded_signatures::PROVIDERS.contains(&provider.name)
        || matches!(provider.scheme, Scheme::AdyenItems);
    let secret = if has_embedded_signature {
        "0123456789abcdef".repeat(4)
    } else {
        secret_for(provider, "right")?
    };
    let mut samples = provider.samples.iter();
    let sample = samples.find(|it| !is_interaction(provider.name, &it.render("1", 0).1))?;
    let webhook = webhook_of_type(provider, sample.event, path, &secret)?;
    Some((secret, webhook))
}

/// A secret, a content type and a body.
type SignedBody = (String, String, String);

fn test_vector(file: &str, id: &str) -> SignedBody {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("providers/tests/vectors");
    let vectors: Vec<Value> =
        serde_json::from_slice(&std::fs::read(folder.join(file)).unwrap()).unwrap();
    let vector = vectors.iter().find(|vector| vector["id"] == id).unwrap();
    let text = |pointer| vector.pointer(pointer)?.as_str().map(str::to_owned);

    let key = text("/secret").or(text("/key/public_key_pem")).unwrap();
    let secret = match text("/config/public_key") {
        Some(key_name) => format!("{key_name}:{key}"),
        None => key,
    };
    let content_type = text("/headers/Content-Type").unwrap_or("application/json".to_owned());
    (secret, content_type, text("/body").unwrap())
}

fn sns_notification() -> SignedBody {
    let topic = "arn:aws:sns:eu-central-1:123456789012:orders";
    let fields = [
        ("Message", "hello"),
        ("MessageId", "m-1"),
        ("Timestamp", "2026-01-01T00:00:00.000Z"),
        ("TopicArn", topic),
        ("Type", "Notification"),
    ];
    let signed = fields
        .map(|(name, value)| format!("{name}\n{value}\n"))
        .concat();

    let mut message = json!({
        "Signature": BASE64_STANDARD.encode(rsa_signature(&signed)),
        "SignatureVersion": "2",
        "SigningCertURL": "https://sns.eu-central-1.amazonaws.com/SimpleNotificationService-1.pem",
    });
    for (name, value) in fields {
        message[name] = json!(value);
    }
    (
        format!("{topic}\n{RSA_KEY}"),
        "text/plain".to_owned(),
        message.to_string(),
    )
}

fn wix_token() -> SignedBody {
    let now = chrono::Utc::now().timestamp();
    let header = json!({ "alg": "RS256", "typ": "JWT" });
    let claims = json!({ "data": "{}", "iat": now, "exp": now + 3_600 });
    let signed = [header, claims]
        .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let signature = BASE64_URL_SAFE_NO_PAD.encode(rsa_signature(&signed));
    (
        RSA_KEY.to_owned(),
        "text/plain".to_owned(),
        format!("{signed}.{signature}"),
    )
}

fn rsa_signature(text: &str) -> Vec<u8> {
    let lines = RSA_KEY.lines().filter(|line| !line.starts_with('-'));
    let der = BASE64_STANDARD.decode(lines.collect::<String>()).unwrap();
    let key = RsaKeyPair::from_pkcs8(&der).unwrap();
    let mut signature = vec![0; key.public().modulus_len()];
    key.sign(
        &RSA_PKCS1_SHA256,
        &SystemRandom::new(),
        text.as_bytes(),
        &mut signature,
    )
    .unwrap();
    signature
}
