//! Tests that buckets and the services that hand out credentials heed `[outbound]`.

use axum::Router;
use axum::routing::post;
use hookgate_testkit::s3::S3;
use hookgate_testkit::tunnel::Tunnel;

use super::credentials::signer;
use super::{assert_fault, keeps_objects, open, open_with, section, secured, serve};

#[tokio::test]
async fn a_store_is_reached_through_the_proxy_and_trusted_by_the_shared_authority() {
    let s3 = S3::start().await;
    let (front, ca) = secured("store.invalid", &s3.endpoint()).await;
    let tunnel = Tunnel::start(&[("store.invalid:443", front)]).await;
    let store = section("https://store.invalid", "test-key", "secret");
    let outbound = format!("{}tls.ca = '''{ca}'''\n", tunnel.section());
    keeps_objects(&open(&format!("{outbound}{store}"))).await;
    assert_eq!(tunnel.asked(), ["store.invalid:443"]);

    let (_, other) = secured("store.invalid", &s3.endpoint()).await;
    assert_fault(
        &open(&format!("{outbound}{store}ca = '''{other}'''")),
        "TLS with https://store.invalid",
    )
    .await;
    let error = open(&format!("{}{store}", outbound.replace("sesame", "wrong")))
        .examine()
        .await
        .unwrap_err();
    let words = format!(
        "proxy authorization required (through the proxy {})",
        tunnel.addr
    );
    assert!(
        error.is_outage() && error.to_string().contains(&words),
        "{error}"
    );
}

#[tokio::test]
async fn sts_is_reached_through_the_proxy_and_a_store_on_this_machine_is_not() {
    let answer = "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>test-key-pod</AccessKeyId>\
                  <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
                  <Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>";
    let sts = serve(Router::new().route("/", post(async move || answer))).await;
    let (front, ca) = secured("sts.invalid", &sts).await;
    let tunnel = Tunnel::start(&[("sts.invalid:443", front)]).await;
    let s3 = S3::start().await;
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "the-token").unwrap();
    let env = [
        ("AWS_ENDPOINT_URL_S3", &*s3.endpoint()),
        ("AWS_ENDPOINT_URL_STS", "https://sts.invalid"),
        (
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            token.path().to_str().unwrap(),
        ),
        ("AWS_ROLE_ARN", "arn:role"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ];
    let bucket = open_with(
        &format!("{}tls.ca = '''{ca}'''", tunnel.section()),
        "s3://hooks",
        &env,
    );
    assert_eq!(signer(&s3, &bucket).await, "test-key-pod t");
    assert_eq!(tunnel.asked(), ["sts.invalid:443"]);
}
