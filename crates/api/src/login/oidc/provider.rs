//! Makes the requests to an OpenID provider. They keep to `outbound`, follow no redirect, and are limited in size and time.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hookgate_base::outbound::{Controller, Network, Resolver, check_address};
use hookgate_base::percent::{IN_CREDENTIAL, percent_encoded};
use hookgate_config::{ClientAuth, OidcSettings, OutboundSettings};
use hookgate_net::Dialer;
use hookgate_net::http::caller::USER_AGENT;
use hookgate_net::http::endpoint::Wording;
use hookgate_net::http::read_limit::ReadLimit;
use hookgate_net::http::service::{Echoes, Service};
use http::{HeaderMap, HeaderValue, Method, header};
use reqwest::Url;
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout};

use crate::ApiError;

/// The time limit for a request with its answer.
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Anybody can begin a sign-in. So the provider's description is kept for a while, and so is a failure to get it.
const DISCOVERY_TTL: Duration = Duration::from_secs(300);
const DISCOVERY_FAILURE_TTL: Duration = Duration::from_secs(1);
/// The most requests to the provider at a time.
const MAX_CONCURRENT_REQUESTS: usize = 8;

const WORDING: Wording = Wording {
    url: "operator.oidc.issuer",
    secure: "https://",
    plain: "http://",
    tls: "operator.oidc.tls",
    public_authority: "",
    doubt: "",
};

/// <https://openid.net/specs/openid-connect-discovery-1_0.html#ProviderMetadata>
#[derive(Debug)]
pub(super) struct Endpoints {
    pub(super) authorization: Url,
    token: Url,
    keys: Url,
    userinfo: Option<Url>,
    pub(super) end_session: Option<Url>,
    /// Whether the provider names itself when it sends the browser back (RFC 9207).
    pub(super) names_itself: bool,
}

/// Why the provider gave no usable answer. Strangers may read it, so the details of a connection are only in the log.
#[derive(Debug, Clone)]
pub(super) struct ProviderError(String);

impl From<ProviderError> for ApiError {
    fn from(ProviderError(why): ProviderError) -> Self {
        Self::NotSignedIn(why)
    }
}

type CachedDiscovery = Result<Arc<Endpoints>, ProviderError>;

pub(super) struct Provider {
    pub(super) settings: OidcSettings,
    allow: Vec<Network>,
    dialer: Arc<Dialer>,
    /// With the time until which it is used.
    described: Mutex<Option<(CachedDiscovery, Instant)>>,
    requests: Semaphore,
}

impl std::fmt::Debug for Provider {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Provider")
            .field("issuer", &self.settings.issuer)
            .finish_non_exhaustive()
    }
}

impl Provider {
    /// Asks nobody yet, so that a gateway starts while the provider is away.
    pub(super) fn new(settings: OidcSettings, outbound: &OutboundSettings) -> Self {
        let dialer = Dialer::new(outbound, Resolver::for_operator_urls(&outbound.allow, None));
        Self {
            settings,
            allow: outbound.allow.clone(),
            dialer,
            described: Mutex::default(),
            requests: Semaphore::new(MAX_CONCURRENT_REQUESTS),
        }
    }

    pub(super) async fn endpoints(&self) -> CachedDiscovery {
        let mut kept = self.described.lock().await;
        if let Some((described, _)) = kept.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return described.clone();
        }
        let described = self.discover().await.map(Arc::new);
        let time = if described.is_ok() {
            DISCOVERY_TTL
        } else {
            DISCOVERY_FAILURE_TTL
        };
        *kept = Some((described.clone(), Instant::now() + time));
        described
    }

    async fn discover(&self) -> Result<Endpoints, ProviderError> {
        let issuer = self.settings.issuer.as_str();
        let url = format!(
            "{}/.well-known/openid-configuration",
            issuer.trim_end_matches('/')
        );
        let url = Url::parse(&url)
            .map_err(|_| ProviderError("`operator.oidc.issuer` is not a URL".to_owned()))?;
        let found = self.request("description", &url, None, None).await?;
        if found["issuer"] != issuer {
            let named = Echoes::default().quote(found["issuer"].to_string().as_bytes());
            return Err(ProviderError(format!(
                "the provider calls itself {named}, and `operator.oidc.issuer` must be exactly that"
            )));
        }

        // A provider elsewhere must not direct requests to this machine's unencrypted ports.
        let is_usable = |to: &Url| {
            OidcSettings::is_protected(to) && (to.scheme() == "https" || url.scheme() == "http")
        };
        let optional = |name: &str| Url::parse(found[name].as_str()?).ok().filter(is_usable);
        let required = |name: &str| {
            optional(name).ok_or_else(|| {
                ProviderError(format!(
                    "the provider's description has no https URL as `{name}`"
                ))
            })
        };
        Ok(Endpoints {
            authorization: required("authorization_endpoint")?,
            token: required("token_endpoint")?,
            keys: required("jwks_uri")?,
            userinfo: optional("userinfo_endpoint"),
            end_session: optional("end_session_endpoint"),
            names_itself: found["authorization_response_iss_parameter_supported"] == true,
        })
    }

    /// Exchanges a code for tokens: <https://openid.net/specs/openid-connect-core-1_0.html#TokenRequest>.
    pub(super) async fn tokens(
        &self,
        at: &Endpoints,
        code: &str,
        verifier: &str,
    ) -> Result<Value, ProviderError> {
        let OidcSettings {
            client_id,
            client_secret,
            client_auth,
            url,
            ..
        } = &self.settings;
        let id = client_id.expose();
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", url.as_str()),
            ("code_verifier", verifier),
        ];
        let mut basic = None;
        match (
            client_secret.as_ref().map(|secret| secret.expose()),
            client_auth,
        ) {
            // Both parts are encoded first: RFC 6749 section 2.3.1.
            (Some(secret), ClientAuth::Basic) => {
                basic = Some(format!(
                    "Basic {}",
                    BASE64_STANDARD.encode(format!("{}:{}", encoded(id), encoded(secret)))
                ));
            }
            (Some(secret), ClientAuth::Body) => {
                form.extend([("client_id", id), ("client_secret", secret)])
            }
            (None, _) => form.push(("client_id", id)),
        }

        let form = form
            .iter()
            .map(|(name, value)| format!("{name}={}", encoded(value)))
            .collect::<Vec<_>>()
            .join("&");
        self.request("token endpoint", &at.token, basic, Some(form))
            .await
    }

    /// The signing keys. Each sign-in fetches them anew, so a new key works at once, and a withdrawn one no longer.
    pub(super) async fn keys(&self, at: &Endpoints) -> Result<Value, ProviderError> {
        self.request("key set", &at.keys, None, None).await
    }

    /// <https://openid.net/specs/openid-connect-core-1_0.html#UserInfo>. `None` if there is no way to ask.
    pub(super) async fn userinfo(
        &self,
        at: &Endpoints,
        tokens: &Value,
    ) -> Result<Option<Value>, ProviderError> {
        let Some((url, token)) = at.userinfo.as_ref().zip(tokens["access_token"].as_str()) else {
            return Ok(None);
        };
        self.request("userinfo", url, Some(format!("Bearer {token}")), None)
            .await
            .map(Some)
    }

    /// Gets a JSON object, or posts `form` for one. `what` names the endpoint in errors.
    async fn request(
        &self,
        what: &str,
        url: &Url,
        login: Option<String>,
        form: Option<String>,
    ) -> Result<Value, ProviderError> {
        let mut headers = HeaderMap::from_iter([
            (header::ACCEPT, HeaderValue::from_static("application/json")),
            (header::USER_AGENT, USER_AGENT),
        ]);
        if let Some(mut login) = login.and_then(|login| HeaderValue::try_from(login).ok()) {
            login.set_sensitive(true);
            headers.insert(header::AUTHORIZATION, login);
        }
        if form.is_some() {
            headers.insert(
                header::CONTENT_TYPE,
                HeaderValue::from_static("application/x-www-form-urlencoded"),
            );
        }

        let mut echoes = Echoes::default();
        echoes.add_sensitive(&headers);
        if let Some(secret) = &self.settings.client_secret {
            echoes.add(secret.expose());
        }

        let method = if form.is_some() {
            Method::POST
        } else {
            Method::GET
        };
        let exchange = async {
            let _place = self.requests.acquire().await;
            // Names are judged when they are resolved.
            if let Ok(address) = url
                .host_str()
                .unwrap_or_default()
                .trim_matches(['[', ']'])
                .parse()
            {
                check_address(Controller::Operator, address, &self.allow)
                    .map_err(|unexpected| format!("it {unexpected}"))?;
            }
            let service = Service::new(
                url.clone(),
                self.settings.connection(),
                &WORDING,
                &self.dialer,
            )
            .map_err(|error| error.to_string())?;
            // A broken response may hold a token.
            let service = service.without_quotes();
            let body = form.unwrap_or_default().into();
            let limit = ReadLimit::new(MAX_RESPONSE_BYTES);
            let answer = service
                .exchange((method, url), headers, body, &echoes, &limit)
                .await;
            answer.map_err(|failure| failure.why)
        };
        let answer = timeout(TIMEOUT, exchange)
            .await
            .unwrap_or_else(|_| Err("no answer in time".to_owned()));
        let answer = answer.map_err(|error| {
            tracing::warn!(endpoint = what, error, "sign_in.provider_unreachable");
            ProviderError(format!(
                "the provider's {what} can't be reached: the log line 'sign_in.provider_unreachable' has the cause"
            ))
        })?;
        let json = serde_json::from_slice(answer.body())
            .ok()
            .filter(Value::is_object);
        let status = answer.status();
        let why = match json {
            Some(json) if status.is_success() && json["error"].is_null() => return Ok(json),
            Some(json) => refusal(&json, &echoes),
            // A JWT begins with `{"` in Base64.
            None if answer.body().starts_with(b"eyJ") => {
                " with a JWT: turn off its signing and encryption at the provider".to_owned()
            }
            None => " without JSON".to_owned(),
        };
        Err(ProviderError(format!(
            "the provider's {what} answered {status}{why}"
        )))
    }
}

/// Words an error of RFC 6749 section 5.2.
fn refusal(json: &Value, echoes: &Echoes) -> String {
    let Some(error) = json["error"].as_str() else {
        return String::new();
    };
    let description = json["error_description"]
        .as_str()
        .map(|text| format!(" ({text})"))
        .unwrap_or_default();
    let advice = match error {
        "invalid_client" => {
            "; check `client_id`, `client_secret` and `client_auth` in `operator.oidc`"
        }
        _ => "",
    };
    format!(
        ": {}{advice}",
        echoes.quote(format!("{error}{description}").as_bytes())
    )
}

fn encoded(text: &str) -> String {
    percent_encoded(text, IN_CREDENTIAL)
}
