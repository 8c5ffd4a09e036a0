//! Signs for the providers that put an HMAC into the body or the URL. The library's `sign` only adds headers.

use ring::hmac;
use serde_json::{Value, json};

pub(crate) const PROVIDERS: [&str; 5] = [
    "dropbox-sign",
    "exact-online",
    "mailgun",
    "pandadoc",
    "vonage-sms",
];

/// A request's target and body.
pub(crate) struct Signed {
    pub(crate) target: String,
    pub(crate) body: String,
}

/// `id` must differ between requests.
pub(crate) fn sign(provider: &str, secret: &str, id: &str, path: &str, body: &str) -> Signed {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let mac = |text: &str| hex::encode(hmac::sign(&key, text.as_bytes()));
    let now = chrono::Utc::now().timestamp().to_string();
    let mut target = path.to_owned();

    let body = match provider {
        "dropbox-sign" => {
            let form_field = body.lines().find(|line| line.starts_with('{')).unwrap();
            let document: Value = serde_json::from_str(form_field).unwrap();
            let [time, kind] =
                ["event_time", "event_type"].map(|name| document["event"][name].as_str().unwrap());
            let hash = mac(&format!("{time}{kind}"));
            body.replace(r#""event_hash":"""#, &format!(r#""event_hash":"{hash}""#))
        }
        "exact-online" => {
            let mut document: Value = serde_json::from_str(body).unwrap();
            document["HashCode"] = json!(mac(&document["Content"].to_string()).to_uppercase());
            document.to_string()
        }
        "mailgun" => {
            let mut document: Value = serde_json::from_str(body).unwrap();
            let signature = mac(&format!("{now}{id}"));
            document["signature"] = json!({"timestamp": now, "token": id, "signature": signature});
            document.to_string()
        }
        "pandadoc" => {
            target += &format!("?signature={}", mac(body));
            body.to_owned()
        }
        "vonage-sms" => {
            let timestamp = format!("timestamp={now}");
            let mut parameters: Vec<&str> = body.split('&').chain([&*timestamp]).collect();
            parameters.sort_unstable();
            let form = parameters.join("&");
            format!("{form}&sig={}", mac(&format!("&{form}")))
        }
        _ => panic!("{provider} signs in a header"),
    };
    Signed { target, body }
}
