//! An OpenID provider on loopback, which issues whatever token a test wants.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64};
use http::{HeaderMap, StatusCode};
use reqwest::Url;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

pub(super) struct Key(EcdsaKeyPair, &'static str);

impl Key {
    pub(super) fn new(id: &'static str) -> Self {
        let random = SystemRandom::new();
        let document = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
        Self(
            EcdsaKeyPair::from_pkcs8(&ES256, document.as_ref(), &random).unwrap(),
            id,
        )
    }

    pub(super) fn public(&self) -> Value {
        let (x, y) = self.0.public_key().as_ref()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": self.1, "x": BASE64.encode(x), "y": BASE64.encode(y)})
    }

    /// `header` replaces members of the usual header.
    pub(super) fn sign(&self, header: &Value, claims: &Value) -> String {
        let header = merged(json!({"alg": "ES256", "kid": self.1}), header);
        let signed = format!(
            "{}.{}",
            BASE64.encode(header.to_string()),
            BASE64.encode(claims.to_string())
        );
        format!(
            "{signed}.{}",
            BASE64.encode(
                self.0
                    .sign(&SystemRandom::new(), signed.as_bytes())
                    .unwrap()
            )
        )
    }
}

/// Replaces members of an object. Null removes one.
pub(super) fn merged(mut object: Value, changes: &Value) -> Value {
    let members = object.as_object_mut().unwrap();
    members.extend(changes.as_object().cloned().unwrap_or_default());
    members.retain(|_, value| !value.is_null());
    object
}

#[derive(Default)]
pub(super) struct World {
    pub(super) description: Value,
    pub(super) keys: Vec<Value>,
    pub(super) userinfo: Value,
    /// The PKCE challenge and the ID token of each unused code.
    pub(super) codes: HashMap<String, (String, String)>,
    pub(super) descriptions_asked: usize,
}

type Shared = State<Arc<Mutex<World>>>;

pub(super) struct Issuer {
    pub(super) url: String,
    pub(super) key: Key,
    world: Arc<Mutex<World>>,
}

impl Issuer {
    pub(super) async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, key) = (
            format!("http://{}", listener.local_addr().unwrap()),
            Key::new("first"),
        );
        let description = json!({
            "issuer": url, "authorization_endpoint": format!("{url}/auth?policy=staff"),
            "token_endpoint": format!("{url}/token"), "jwks_uri": format!("{url}/keys"),
            "userinfo_endpoint": format!("{url}/me"), "end_session_endpoint": format!("{url}/end"),
            "authorization_response_iss_parameter_supported": true,
        });
        let userinfo = json!({"sub": "u-1"});
        let world = Arc::new(Mutex::new(World {
            description,
            keys: vec![key.public()],
            userinfo,
            ..World::default()
        }));
        let router = Router::new()
            .route("/.well-known/openid-configuration", get(describe))
            .route("/keys", get(keys))
            .route("/me", get(me))
            .route("/token", post(token))
            .with_state(Arc::clone(&world));
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self { url, key, world }
    }

    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }
}

pub(super) fn query(url: &str) -> HashMap<String, String> {
    Url::parse(url)
        .unwrap()
        .query_pairs()
        .into_owned()
        .collect()
}

async fn describe(world: Shared) -> Json<Value> {
    let mut world = world.lock().unwrap();
    world.descriptions_asked += 1;
    Json(world.description.clone())
}

async fn keys(world: Shared) -> Json<Value> {
    Json(json!({"keys": world.lock().unwrap().keys}))
}

/// A text is sent as it is.
async fn me(world: Shared, headers: HeaderMap) -> String {
    assert_eq!(headers["authorization"], "Bearer access");
    let userinfo = world.lock().unwrap().userinfo.clone();
    userinfo
        .as_str()
        .map_or_else(|| userinfo.to_string(), str::to_owned)
}

async fn token(world: Shared, headers: HeaderMap, body: String) -> (StatusCode, Json<Value>) {
    let form = query(&format!("form:?{body}"));
    let is_client = match headers.get("authorization") {
        Some(login) => {
            *login
                == format!(
                    "Basic {}",
                    BASE64_STANDARD.encode("hookgate:a%2Bsecret%3Aof%20ours")
                )
        }
        None => form["client_id"] == "hookgate" && form["client_secret"] == "a+secret:of ours",
    };
    if !is_client {
        let refusal = json!({"error": "invalid_client", "error_description": body});
        return (StatusCode::UNAUTHORIZED, Json(refusal));
    }
    assert_eq!(
        (&*form["grant_type"], &*form["redirect_uri"]),
        ("authorization_code", "https://hookgate.test/ops/")
    );
    let proof = BASE64.encode(Sha256::digest(&form["code_verifier"]));
    let granted = world
        .lock()
        .unwrap()
        .codes
        .remove(&form["code"])
        .filter(|(challenge, _)| *challenge == proof);
    match granted {
        Some((_, token)) => (
            StatusCode::OK,
            Json(json!({"id_token": token, "access_token": "access"})),
        ),
        None => (
            StatusCode::BAD_REQUEST,
            Json(json!({"error": "invalid_grant"})),
        ),
    }
}
