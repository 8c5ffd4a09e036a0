//! The token with which a client of Kafka logs in to MSK: a presigned URL, as in
//! <https://github.com/aws/aws-msk-iam-sasl-signer-python>. This module does no I/O.
//!
//! `object_store` and `reqsign` presign only as S3 expects it, with `UNSIGNED-PAYLOAD` for the body's hash.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chrono::{DateTime, Utc};
use object_store::aws::AwsCredential;
use percent_encoding::utf8_percent_encode;
use ring::{digest, hmac};

use super::signer::RESERVED;

pub(super) fn token(credential: &AwsCredential, region: &str, now: DateTime<Utc>) -> String {
    let host = format!("kafka.{region}.amazonaws.com");
    let time = now.format("%Y%m%dT%H%M%SZ").to_string();
    let scope = format!(
        "{}/{region}/kafka-cluster/aws4_request",
        now.format("%Y%m%d")
    );
    let signer = format!("{}/{scope}", credential.key_id);
    let sorted = [
        ("Action", Some("kafka-cluster:Connect")),
        ("X-Amz-Algorithm", Some("AWS4-HMAC-SHA256")),
        ("X-Amz-Credential", Some(&signer)),
        ("X-Amz-Date", Some(&time)),
        ("X-Amz-Expires", Some("900")),
        ("X-Amz-Security-Token", credential.token.as_deref()),
        ("X-Amz-SignedHeaders", Some("host")),
    ];
    let pairs = sorted
        .map(|(name, value)| Some(format!("{name}={}", utf8_percent_encode(value?, RESERVED))));
    let query = pairs.into_iter().flatten().collect::<Vec<_>>().join("&");
    let hash = |text: &str| hex::encode(digest::digest(&digest::SHA256, text.as_bytes()));
    let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", hash(""));
    let signed = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hash(&request));
    let secret = format!("AWS4{}", credential.secret_key).into_bytes();
    let signature = scope
        .split('/')
        .chain([signed.as_str()])
        .fold(secret, |key, part| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes())
                .as_ref()
                .to_vec()
        });
    let signature = hex::encode(signature);
    BASE64_URL_SAFE_NO_PAD.encode(format!(
        "https://{host}/?{query}&X-Amz-Signature={signature}&User-Agent=hookgate"
    ))
}
