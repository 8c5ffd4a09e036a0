//! Tests the profiles that assume a role, use SSO or run a program. AWS's services are imitated on loopback.

use std::sync::{Arc, Mutex};

use axum::extract::{Query, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::future::try_join_all;
use hookgate_testkit::s3::S3;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};

use super::credentials::{open, signer};
use super::{BTreeMap, Bucket, assert_fault, serve};

const ROLE: &str = "arn:aws:iam::111122223333:role";

type Asked = Arc<Mutex<Vec<String>>>;
type Parameters = Query<BTreeMap<String, String>>;

/// A home folder whose default profile has keys, which a failing profile must never fall back on.
struct World {
    s3: S3,
    aws: String,
    home: tempfile::TempDir,
    asked: Asked,
}

impl World {
    async fn with(config: &str) -> Self {
        let asked = Asked::default();
        let routes = Router::new()
            .route("/", get(sts))
            .route("/federation/credentials", get(portal));
        let aws = serve(
            routes
                .route("/token", post(refresh))
                .with_state(Arc::clone(&asked)),
        )
        .await;
        let world = Self {
            s3: S3::start().await,
            aws,
            home: tempfile::tempdir().unwrap(),
            asked,
        };
        std::fs::create_dir_all(world.home.path().join(".aws/sso/cache")).unwrap();
        world.write(
            ".aws/config",
            &config.replace("HOME", world.home.path().to_str().unwrap()),
        );
        world.write(
            ".aws/credentials",
            "[default]\naws_access_key_id = test-key-base\naws_secret_access_key = s\n",
        );
        world
    }

    fn write(&self, path: &str, text: &str) {
        std::fs::write(self.home.path().join(path), text).unwrap();
    }

    /// Leaves what `aws sso login` does for the session `company`. The file's name is the SHA-1 of that.
    fn log_in(&self, token: &str, until: &str, refresh: &str) {
        let login = json!({"accessToken": token, "expiresAt": until, "refreshToken": refresh, "clientId": "id",
            "clientSecret": "secret", "registrationExpiresAt": "2100-01-01T00:00:00Z"});
        self.write(
            ".aws/sso/cache/71b21161ffa1e6516bcc072aaf5ef38cbe85b511.json",
            &login.to_string(),
        );
    }

    fn open(&self, profile: &str) -> Bucket {
        let home = self.home.path().to_str().unwrap();
        open(
            &self.s3,
            &[
                ("HOME", home),
                ("AWS_PROFILE", profile),
                ("AWS_ENDPOINT_URL", &self.aws),
            ],
        )
    }

    async fn signer(&self, profile: &str) -> String {
        signer(&self.s3, &self.open(profile)).await
    }

    fn asked(&self) -> Vec<String> {
        std::mem::take(&mut self.asked.lock().unwrap())
    }
}

/// <https://docs.aws.amazon.com/STS/latest/APIReference/API_AssumeRole.html>
async fn sts(
    State(asked): State<Asked>,
    headers: HeaderMap,
    Query(query): Parameters,
) -> (StatusCode, String) {
    let signed = headers["authorization"]
        .to_str()
        .unwrap()
        .split_once("Credential=")
        .unwrap()
        .1;
    let key = signed.split_once('/').unwrap().0;
    assert!(
        signed.contains("/us-east-1/sts/aws4_request") && query["Action"] == "AssumeRole",
        "{signed}"
    );
    let token = headers
        .get("x-amz-security-token")
        .map_or("-", |token| token.to_str().unwrap());
    let role = query["RoleArn"].rsplit('/').next().unwrap();
    let [session, external, seconds] = ["RoleSessionName", "ExternalId", "DurationSeconds"]
        .map(|name| query.get(name).map_or("-", String::as_str));
    asked.lock().unwrap().push(format!(
        "{key} {token} assumes {role} {session} {external} {seconds}"
    ));
    match role {
        "closed" => (
            StatusCode::FORBIDDEN,
            "<Error><Code>AccessDenied</Code><Message>no</Message></Error>".into(),
        ),
        "away" => (StatusCode::SERVICE_UNAVAILABLE, String::new()),
        _ => (
            StatusCode::OK,
            format!(
                "<R><AssumeRoleResult><Credentials><AccessKeyId>test_key_of_role_{role}</AccessKeyId><SecretAccessKey>s\
                 </SecretAccessKey><SessionToken>t-{role}</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>\
                 </Credentials></AssumeRoleResult></R>"
            ),
        ),
    }
}

/// <https://docs.aws.amazon.com/singlesignon/latest/PortalAPIReference/API_GetRoleCredentials.html>
async fn portal(headers: HeaderMap, Query(query): Parameters) -> Result<Json<Value>, StatusCode> {
    if headers["x-amz-sso_bearer_token"] != "valid" || query["account_id"] != "111122223333" {
        return Err(StatusCode::UNAUTHORIZED);
    }
    Ok(Json(
        json!({"roleCredentials": {"accessKeyId": format!("test-key-{}", query["role_name"]),
        "secretAccessKey": "s", "sessionToken": "t-sso", "expiration": 4_102_444_800_000_i64}}),
    ))
}

/// <https://docs.aws.amazon.com/singlesignon/latest/OIDCAPIReference/API_CreateToken.html>
async fn refresh(Json(body): Json<Value>) -> Result<Json<Value>, StatusCode> {
    let is_right = body["grantType"] == "refresh_token" && body["refreshToken"] == "fresh";
    is_right
        .then(|| Json(json!({"accessToken": "valid", "expiresIn": 3600})))
        .ok_or(StatusCode::BAD_REQUEST)
}

#[tokio::test]
async fn a_role_is_assumed_with_its_source_profile_which_may_be_a_role() {
    let world = World::with(&format!(
        "[profile one]\nrole_arn = {ROLE}/one\nsource_profile = default\n\
         [profile two]\nrole_arn = {ROLE}/two\nsource_profile = one\nexternal_id = ours\nrole_session_name = me\n\
         duration_seconds = 900\n\
         [profile closed]\nrole_arn = {ROLE}/closed\nsource_profile = default\n\
         [profile behind]\nrole_arn = {ROLE}/two\nsource_profile = closed\n\
         [profile away]\nrole_arn = {ROLE}/away\nsource_profile = default\n"
    ))
    .await;
    let bucket = world.open("two");
    for _ in 0..2 {
        assert_eq!(
            signer(&world.s3, &bucket).await,
            "test_key_of_role_two t-two"
        );
    }
    let hops = [
        "test-key-base - assumes one hookgate - 3600",
        "test_key_of_role_one t-one assumes two me ours 900",
    ];
    assert_eq!(world.asked(), hops);

    let refused = "role/closed (assumed with the AWS profile \"default\") gave no credentials: 403 AccessDenied: no";
    assert_fault(&world.open("closed"), refused).await;
    assert_fault(&world.open("behind"), refused).await;
    assert!(world.open("away").examine().await.unwrap_err().is_outage());
    assert_eq!(world.s3.requests().len(), 2);
}

#[tokio::test]
async fn an_sso_login_is_exchanged_and_refreshed_and_a_lost_one_is_named() {
    let world = World::with(&format!(
        "[profile \"dev\"]\nsso_session = company # ours\nsso_account_id = 111122223333\nsso_role_name = dev\n\
         [sso-session company]\nsso_start_url = https://company.invalid/start\nsso_region = eu-west-1\n\
         [profile above]\nrole_arn = {ROLE}/one\nsource_profile = dev\n"
    ))
    .await;
    assert_fault(&world.open("dev"), "aws sso login").await;
    world.log_in("valid", "2100-01-01T00:00:00Z", "stale");
    assert_eq!(world.signer("dev").await, "test-key-dev t-sso");
    assert_eq!(world.signer("above").await, "test_key_of_role_one t-one");
    world.log_in("old", "2020-01-01T00:00:00Z", "fresh");
    assert_eq!(world.signer("dev").await, "test-key-dev t-sso");

    world.log_in("old", "2020-01-01T00:00:00Z", "stale");
    assert_fault(&world.open("dev"), "400 Bad Request: run `aws sso login`").await;
    world.log_in("withdrawn", "2100-01-01T00:00:00Z", "stale");
    let bucket = world.open("dev");
    assert_fault(
        &bucket,
        "the SSO login of the AWS profile \"dev\" gave no credentials: 401",
    )
    .await;
    world.log_in("valid", "2100-01-01T00:00:00Z", "stale");
    assert_eq!(signer(&world.s3, &bucket).await, "test-key-dev t-sso");
}

#[tokio::test]
async fn a_credential_process_runs_once_for_all_requests_and_its_failure_is_named() {
    let world = World::with(
        "[profile tool]\ncredential_process = /bin/sh \"HOME/a tool\"\n\
         [profile locked]\ncredential_process = /bin/sh -c 'echo the vault is locked >&2 && exit 3'\n\
         [profile zoneless]\ncredential_process = /bin/cat HOME/zoneless\n\
         [profile chatty]\ncredential_process = /bin/echo hunter2\n\
         [profile missing]\ncredential_process = HOME/missing\n",
    )
    .await;
    let script = r#"echo run >> "$HOME/runs"
        echo "{\"Version\": 1, \"AccessKeyId\": \"test-key-$AWS_PROFILE\", \"SecretAccessKey\": \"s\"}""#;
    world.write("a tool", script);
    let bucket = world.open("tool");
    try_join_all([(); 8].map(|()| bucket.get("a")))
        .await
        .unwrap();
    assert_eq!(signer(&world.s3, &bucket).await, "test-key-tool ");
    assert_eq!(
        std::fs::read_to_string(world.home.path().join("runs")).unwrap(),
        "run\n"
    );

    assert_fault(&world.open("locked"), "status 3: the vault is locked").await;
    assert_fault(
        &world.open("chatty"),
        "gave no credentials: /bin/echo printed no JSON object",
    )
    .await;
    world.write(
        "zoneless",
        r#"{"AccessKeyId": "a", "SecretAccessKey": "s", "Expiration": "2020-01-01T00:00:00"}"#,
    );
    assert_fault(&world.open("zoneless"), "an Expiration without a zone").await;
    assert_fault(
        &world.open("missing"),
        "missing can't be started: No such file",
    )
    .await;
}
