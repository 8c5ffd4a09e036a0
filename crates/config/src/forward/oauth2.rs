//! `oauth2` of a `[[forward]]`: where and how it asks for access tokens.

use std::collections::BTreeMap;

use reqwest::Url;
use serde::{Deserialize, Serialize};

use super::{ForwardTls, has_credentials, http_url};
use crate::Secret;
use crate::aws::KeyId;
use crate::declare::{checked, settings, shown, values};

settings! {
    /// OAuth2 client credentials.
    struct OAuth2Settings {
        /// The authorization server's token endpoint.
        #[option(example = "https://login.example.com/oauth/token")]
        token_url: TokenUrl,
        /// The client id. It may also be written as a plain string.
        #[option(example = "hookgate")]
        client_id: KeyId,
        /// The client secret.
        #[option(example = { env = "CRM_CLIENT_SECRET" })]
        client_secret: Secret,
        /// How the client id and secret are sent: `"basic"` uses the `authorization` header, and `"body"` uses the
        /// request body.
        #[option(default = "basic")]
        client_auth: ClientAuth,
        /// The scopes to request.
        #[option(default = [], example = ["events.write"])]
        scopes: Vec<String>,
        /// The API that the token is for, which Auth0 and some others need.
        #[option(example = "https://crm.example.com")]
        audience: Option<String>,
        /// Additional parameters for the token request. They can override `grant_type`.
        #[option(default = {}, example = { resource = "https://crm.example.com" }, require = not_options)]
        params: Params,
        /// Replaces the forward's `tls` for `token_url`. With `{}`, the system's certificate authorities are trusted.
        #[option(example = { ca = { file = "/run/secrets/ledger_ca.crt" } })]
        tls: Option<ForwardTls>,
    }
}

/// How a client proves who it is: RFC 6749 section 2.3.1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientAuth {
    Basic,
    Body,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Params(pub BTreeMap<String, String>);

values!(ClientAuth => "word", Params => "table");

/// A parameter may be sent only once, and these values are printed.
fn not_options(Params(params): &Params) -> Result<(), String> {
    let own = [
        ("client_id", "client_id"),
        ("client_secret", "client_secret"),
        ("scope", "scopes"),
        ("audience", "audience"),
    ];
    match own.into_iter().find(|(name, _)| params.contains_key(*name)) {
        Some((name, option)) => Err(format!("has `{name}`: write it as `oauth2.{option}`")),
        None => Ok(()),
    }
}

#[derive(Debug, Clone)]
pub struct TokenUrl(pub Url);

checked!(TokenUrl => "URL", from: |key, text: String, _| token_url(key, &text).map(Self));
shown!(TokenUrl, |it| it.0.as_str());

fn token_url(key: &str, text: &str) -> Result<Url, String> {
    let (prefix, _) = key.rsplit_once('.').unwrap_or_default();
    if Url::parse(text).is_ok_and(|url| has_credentials(&url)) {
        return Err(format!(
            "`{key}` has credentials in it, which end up in logs: put them in `{prefix}.client_id` and \
             `{prefix}.client_secret`"
        ));
    }
    http_url(key, text)
}
