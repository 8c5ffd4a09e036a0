//! Checks that the ways to sign in have what they need. It makes no network requests.

use reqwest::Url;

use super::Findings;
use super::destinations::refuse_forbidden;
use crate::Settings;

pub(super) fn check(config: &Settings, found: &mut Findings) {
    let operator = &config.operator;
    if !operator.has_sign_in() {
        if operator.groups.is_some() {
            found.warning(
                "operator.groups",
                "has no effect, because single sign-on is not configured: add [operator.oidc] or [operator.proxy]",
            );
        }
        return;
    }
    if operator
        .groups
        .as_ref()
        .is_none_or(|groups| groups.roles().next().is_none())
    {
        found.error(
            "operator.groups",
            "names no group, so everybody who signs in would be rejected: add [operator.groups] with a line such as \
             admin = [\"platform\"]",
        );
    }
    if operator.tokens.is_empty() {
        found.note(
            "operator.token",
            "is empty, and the command line and Prometheus can't sign in: give them a token",
        );
    }
    if operator.proxy.is_some() && config.server.platform {
        found.error(
            "operator.proxy",
            "is set and `server.platform` is on, but a platform's router passes on headers from any client, so anyone \
             could claim to be an admin: use [operator.oidc]",
        );
    }
    let Some(oidc) = &operator.oidc else { return };
    if !config.secrets.keys.can_seal() {
        found.error(
            "operator.oidc",
            "is set and `secrets.sealing_key` is not, so sessions can't be encrypted: generate a key with `openssl \
             rand -base64 32`, and use the same key on every gateway",
        );
    }
    refuse_forbidden(
        "operator.oidc.issuer",
        &Url::parse(&oidc.issuer),
        config,
        found,
    );
    refuse_forbidden(
        "operator.oidc.proxy",
        &oidc.connection().proxy,
        config,
        found,
    );
    if oidc.proxy_auth.is_some() && oidc.proxy.is_none() {
        found.error(
            "operator.oidc.proxy_auth",
            "is set without `operator.oidc.proxy`: set both or neither",
        );
    }
}
