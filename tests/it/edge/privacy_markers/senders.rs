//! A sender for each authentication scheme, and for each place in which a provider sends its token.

use std::collections::BTreeSet;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hookgate_admin::sample::{SampleSpec, signed_as_written, unsigned};
use hookgate_providers::{ALL, Headers, Provider, Scheme, Secret};
use ring::hmac;
use serde_json::json;

use super::gateway::Environment;
use super::markers::Markers;
use crate::delivery::order::embedded_signatures;

pub(crate) const PUBLIC_URL: &str = "https://hooks.example.com";

/// These are verified with the provider's public key, so neither the request nor the signature involves a shared secret.
const WITHOUT_SECRET: [&str; 4] = ["AppStore", "Ebay", "PayPal", "Sns"];

pub(super) struct Sender {
    /// The TOML of its source.
    pub(super) source: String,
    pub(super) request: Webhook,
}

pub(crate) struct Webhook {
    pub(crate) target: String,
    pub(crate) headers: Headers,
    pub(crate) body: Vec<u8>,
}

/// Fails if the catalogue has a scheme for which no sender can be made.
pub(super) fn of_every_scheme(markers: &mut Markers, env: &mut Environment) -> Vec<Sender> {
    let mut senders = Vec::new();
    let mut covered: BTreeSet<String> = WITHOUT_SECRET.map(String::from).into();
    let mut known = covered.clone();

    for provider in ALL.iter().filter(|provider| !provider.takes_commands()) {
        for scheme in alternatives(&provider.scheme) {
            let kind = kind_of(&scheme);
            known.insert(kind.clone());
            if covered.contains(&kind) {
                continue;
            }

            let marker = markers.plant(&format!("the secret of {}, as {kind}", provider.name), &[]);
            let provider = Provider {
                scheme,
                ..**provider
            };
            let source = format!("from-{}", senders.len());
            if let Some(sender) = sender(&provider, &source, &marker, env) {
                senders.push(sender);
                covered.insert(kind);
            }
        }
    }

    assert_eq!(covered, known);
    senders
}

fn alternatives(scheme: &Scheme) -> Vec<Scheme> {
    match scheme {
        Scheme::FirstCarried(schemes) | Scheme::OnlyCarried(schemes) => schemes.to_vec(),
        scheme => vec![*scheme],
    }
}

fn kind_of(scheme: &Scheme) -> String {
    let described = format!("{scheme:?}");
    match scheme {
        Scheme::Token(_) => described,
        _ => described.split('(').next().unwrap().to_owned(),
    }
}

/// Tries the formats that providers have for their secrets. Returns `None` if the provider signs with a private key.
fn sender(
    provider: &Provider,
    source: &str,
    marker: &str,
    env: &mut Environment,
) -> Option<Sender> {
    let formats = [
        marker.to_owned(),
        format!("user:{marker}"),
        format!("whsec_{}", BASE64_STANDARD.encode(marker)),
        hex::encode(marker),
    ];

    formats.into_iter().find_map(|secret| {
        let key = Secret::new(secret.as_str()).unwrap();
        provider.check_secret(&key).ok()?;
        Some(Sender {
            request: webhook(provider, &format!("/in/{source}"), &secret)?,
            source: format!(
                "[source.{source}]\nprovider = '{}'\nsecrets = [{}]\npublic_url = '{PUBLIC_URL}'\n",
                provider.name,
                env.add(&secret)
            ),
        })
    })
}

/// The provider's first sample, authenticated with `secret`.
pub(crate) fn webhook(provider: &Provider, path: &str, secret: &str) -> Option<Webhook> {
    let event = provider.samples.first().map_or("a.b", |it| it.event);
    webhook_of_type(provider, event, path, secret)
}

/// The provider's sample of this event type, authenticated with `secret`.
pub(crate) fn webhook_of_type(
    provider: &Provider,
    event: &str,
    path: &str,
    secret: &str,
) -> Option<Webhook> {
    let url = format!("{PUBLIC_URL}{path}");
    let spec = SampleSpec {
        token: Some(secret),
        ..SampleSpec::new(provider, event, "event1", &url)
    };
    let (headers, sample) = unsigned(&spec).ok()?;
    let embedded = |body: &str| {
        let signed = embedded_signatures::sign(provider.name, secret, spec.id, path, body);
        (signed.target, signed.body)
    };

    let (target, body) = match provider.scheme {
        Scheme::AdyenItems => (path.to_owned(), adyen_items(secret)),
        Scheme::VonageSms => embedded("messageId=1&status=delivered"),
        _ if embedded_signatures::PROVIDERS.contains(&provider.name) => {
            embedded(&String::from_utf8_lossy(&sample))
        }
        _ => {
            let signed = signed_as_written(&spec, &Secret::new(secret).unwrap()).ok()?;
            return Some(Webhook {
                target: format!("{path}{}", signed.query),
                headers: signed.headers,
                body: signed.body,
            });
        }
    };
    Some(Webhook {
        target,
        headers: headers
            .iter()
            .filter(|(name, _)| *name == "content-type")
            .collect(),
        body: body.into(),
    })
}

fn adyen_items(secret: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &hex::decode(secret).unwrap());
    let signature = hmac::sign(&key, b"1::shop:order:100:EUR:AUTHORISATION:true");
    let item = json!({
        "pspReference": "1",
        "merchantAccountCode": "shop",
        "merchantReference": "order",
        "amount": { "value": 100, "currency": "EUR" },
        "eventCode": "AUTHORISATION",
        "success": "true",
        "additionalData": { "hmacSignature": BASE64_STANDARD.encode(signature) },
    });
    json!({ "live": "false", "notificationItems": [{ "NotificationRequestItem": item }] })
        .to_string()
}
