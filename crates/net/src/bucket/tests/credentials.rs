//! Tests that each source of credentials signs the requests. The services that hand them out are imitated on loopback.

use std::sync::atomic::{AtomicU32, Ordering};

use axum::routing::{get, post, put};
use axum::{Json, Router};
use chrono::{TimeDelta, Utc};
use hookgate_testkit::s3::S3;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};

use super::{Bucket, assert_fault, open_with, serve};

/// `AWS_EC2_METADATA_DISABLED` keeps a broken chain from falling through to the real address.
pub(super) fn open(s3: &S3, env: &[(&str, &str)]) -> Bucket {
    let endpoint = s3.endpoint();
    let env = [
        &[
            ("AWS_ENDPOINT_URL_S3", endpoint.as_str()),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ],
        env,
    ]
    .concat();
    open_with("", "s3://hooks", &env)
}

/// The key id and the session token of a request.
pub(super) async fn signer(s3: &S3, bucket: &Bucket) -> String {
    bucket.get("a").await.unwrap();
    let request = s3.requests().pop().unwrap();
    format!(
        "{} {}",
        request.key_id,
        request.session_token.unwrap_or_default()
    )
}

fn validate_credentials(id: &str, lasts: TimeDelta) -> Json<Value> {
    // An agent that also serves as a `credential_process` has the token under both names.
    Json(json!({
        "Code": "Success", "AccessKeyId": id, "SecretAccessKey": "secret", "Token": "token", "SessionToken": "token",
        "Expiration": Utc::now() + lasts,
    }))
}

#[tokio::test]
async fn requests_are_signed_with_credentials_from_variables_or_a_profile() {
    let (s3, home) = (S3::start().await, tempfile::tempdir().unwrap());
    let env = [
        ("AWS_ACCESS_KEY_ID", "test-key-env"),
        ("AWS_SECRET_ACCESS_KEY", "s"),
        ("AWS_SESSION_TOKEN", "t"),
    ];
    assert_eq!(signer(&s3, &open(&s3, &env)).await, "test-key-env t");

    let file = home.path().join("credentials");
    let write = |id| {
        std::fs::write(
            &file,
            format!("[ci]\naws_access_key_id = {id}\naws_secret_access_key = s\n"),
        )
    };
    write("test-key-old").unwrap();
    let bucket = open(
        &s3,
        &[
            ("AWS_SHARED_CREDENTIALS_FILE", file.to_str().unwrap()),
            ("AWS_PROFILE", "ci"),
        ],
    );
    write("test-key-new").unwrap();
    assert_eq!(signer(&s3, &bucket).await, "test-key-new ");
}

#[tokio::test]
async fn container_credentials_are_fetched_again_only_after_they_expire() {
    static ASKED: AtomicU32 = AtomicU32::new(0);
    let agent = get(async |headers: HeaderMap| {
        if headers
            .get("authorization")
            .is_none_or(|value| value != "let me in")
        {
            return Err(StatusCode::UNAUTHORIZED);
        }
        let number = ASKED.fetch_add(1, Ordering::Relaxed);
        Ok(validate_credentials(
            &format!("test-key-{number}"),
            TimeDelta::hours(if number == 0 { -1 } else { 1 }),
        ))
    });
    let routes = Router::new()
        .route("/role", agent)
        .route("/away", get(async || StatusCode::SERVICE_UNAVAILABLE));
    let (s3, agent, file) = (
        S3::start().await,
        serve(routes).await,
        tempfile::NamedTempFile::new().unwrap(),
    );
    std::fs::write(&file, "let me in\n").unwrap();
    let at = |path, token| {
        open(
            &s3,
            &[
                (
                    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                    &format!("{agent}/{path}"),
                ),
                token,
            ],
        )
    };

    let bucket = at(
        "role",
        (
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            file.path().to_str().unwrap(),
        ),
    );
    for expected in ["test-key-0 token", "test-key-1 token", "test-key-1 token"] {
        assert_eq!(signer(&s3, &bucket).await, expected);
    }
    let token = |text| ("AWS_CONTAINER_AUTHORIZATION_TOKEN", text);
    at("role", token("let me in")).examine().await.unwrap();
    assert_fault(
        &at("role", token("wrong")),
        "the container's role gave no credentials: 401",
    )
    .await;
    assert!(
        at("away", token("let me in"))
            .examine()
            .await
            .unwrap_err()
            .is_outage()
    );
}

#[tokio::test]
async fn a_web_identity_is_exchanged_and_its_token_is_never_shown() {
    let sts = post(async |form: String| {
        if !form.contains("&RoleArn=arn%3Arole&WebIdentityToken=the-token&") {
            return (
                StatusCode::BAD_REQUEST,
                "<Error><Code>InvalidIdentityToken</Code></Error>",
            );
        }
        let answer = "<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>test-key-pod</AccessKeyId>\
                      <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
                      <Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult>\
                      </Response>";
        (StatusCode::OK, answer)
    });
    let (s3, sts) = (
        S3::start().await,
        serve(Router::new().route("/", sts)).await,
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "the-token").unwrap();
    let token = ("AWS_WEB_IDENTITY_TOKEN_FILE", file.path().to_str().unwrap());
    let assuming = |role| {
        open(
            &s3,
            &[
                token,
                ("AWS_ROLE_ARN", role),
                ("AWS_ENDPOINT_URL_STS", &sts),
            ],
        )
    };
    assert_eq!(signer(&s3, &assuming("arn:role")).await, "test-key-pod t");
    let refused = assuming("arn:other")
        .examine()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.ends_with("arn:other gave no credentials: 400 InvalidIdentityToken"),
        "{refused}"
    );
}

#[tokio::test]
async fn ec2_instance_role_is_used_and_its_absence_is_reported_as_missing_keys() {
    const ROLES: &str = "/latest/meta-data/iam/security-credentials/";
    let routes = Router::new()
        .route("/latest/api/token", put(async || "session"))
        .route(ROLES, get(async || "gateway"))
        .route(
            &format!("{ROLES}gateway"),
            get(async || validate_credentials("test-key-ec2", TimeDelta::hours(1))),
        );
    let (s3, instance, absent) = (S3::start().await, serve(routes).await, S3::start().await);
    absent.stop();
    let asking = |url: &str| {
        open_with(
            "",
            "s3://hooks",
            &[
                ("AWS_ENDPOINT_URL", &s3.endpoint()),
                ("AWS_EC2_METADATA_SERVICE_ENDPOINT", url),
            ],
        )
    };
    assert_eq!(signer(&s3, &asking(&instance)).await, "test-key-ec2 token");
    assert_fault(&asking(&absent.endpoint()), "no keys are set").await;
}
