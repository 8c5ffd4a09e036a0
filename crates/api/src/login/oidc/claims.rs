//! Reads a person from the claims of the ID token and the userinfo, in that order. This module does no I/O.
//!
//! Some providers let users enter any address. So `email` is not used as the name if it is marked unverified, and gives
//! a role only if the provider calls it verified.

use hookgate_config::OidcSettings;
use serde_json::Value;

use crate::ApiError;
use crate::login::people::Person;

/// Whether all required claims are present, so that the userinfo request can be skipped. Throughout this module, `said`
/// holds the ID token's claims, followed by the userinfo response if it was fetched.
pub(super) fn suffice(said: &[Value], settings: &OidcSettings) -> bool {
    [&settings.name_claim, &settings.groups_claim]
        .into_iter()
        .all(|name| claim(said, name).is_some())
        && (settings.groups_claim != "email" || is_verified(said).is_some())
}

pub(super) fn person(
    said: &[Value],
    subject: &str,
    settings: &OidcSettings,
) -> Result<Person, ApiError> {
    let verified = is_verified(said);
    let name = claim(said, &settings.name_claim)
        .filter(|_| settings.name_claim != "email" || verified != Some(false));
    let name = name
        .and_then(Value::as_str)
        .filter(|name| !name.is_empty())
        .unwrap_or(subject);
    let groups = claim(said, &settings.groups_claim)
        .map(|found| groups(found, settings.groups_separator.as_deref()));
    let person = Person::new(name, "oidc", groups.unwrap_or_default()).ok_or_else(|| {
        ApiError::NotSignedIn(
            "the claim `name_claim` has control characters, or more than 255 characters".to_owned(),
        )
    })?;
    if settings.groups_claim == "email" && !person.groups.is_empty() && verified != Some(true) {
        return Err(ApiError::no_role(format!(
            "You are signed in as {}, but your address gives no role until the provider calls it verified, in the claim \
             `email_verified`",
            person.name
        )));
    }
    if person.groups.is_empty() && is_withheld(said, &settings.groups_claim) {
        return Err(ApiError::no_role(format!(
            "You are signed in as {}, but the provider withheld the claim `{}`, as some do for a person in too many groups. \
             It must be set to name only the groups that are assigned to this application",
            person.name, settings.groups_claim
        )));
    }

    Ok(person)
}

/// Whether the provider only says where else the claim, or the first part of its path, can be had:
/// <https://openid.net/specs/openid-connect-core-1_0.html#AggregatedDistributedClaims>.
fn is_withheld(said: &[Value], name: &str) -> bool {
    let first = name.split_once('.').map_or(name, |(first, _)| first);
    said.iter()
        .map(|claims| &claims["_claim_names"])
        .any(|names| names[name].is_string() || names[first].is_string())
}

/// What the provider says of the address that is used. A flag beside another address does not count.
fn is_verified(said: &[Value]) -> Option<bool> {
    let address = claim(said, "email")?;
    let beside = said
        .iter()
        .filter(|claims| claims["email"].is_null() || claims["email"] == *address);
    let flag = beside
        .map(|claims| &claims["email_verified"])
        .find(|flag| !flag.is_null())?;
    // Some providers write this boolean as a string.
    Some(*flag == true || *flag == "true")
}

/// No standard gives this claim a form. One string is split only on request, because a group's name may have a comma.
fn groups(found: &Value, separator: Option<&str>) -> Vec<String> {
    let names: Vec<&str> = match (found, separator) {
        (Value::String(text), Some(separator)) => text.split(separator).map(str::trim).collect(),
        (Value::String(name), None) => vec![name.as_str()],
        (Value::Array(list), _) => list.iter().filter_map(Value::as_str).collect(),
        (Value::Object(members), _) => {
            let held = members
                .iter()
                .filter(|(_, value)| value.is_object() || value.as_bool() == Some(true));
            held.map(|(name, _)| name.as_str()).collect()
        }
        _ => Vec::new(),
    };
    names
        .into_iter()
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect()
}

/// The first value of a claim that is not null or an empty list. A name with dots may be a URL, or else a path.
fn claim<'c>(said: &'c [Value], name: &str) -> Option<&'c Value> {
    said.iter().find_map(|claims| {
        let found = claims.get(name).or_else(|| {
            name.split('.')
                .try_fold(claims, |object, key| object.get(key))
        });
        found.filter(|value| !value.is_null() && !value.as_array().is_some_and(Vec::is_empty))
    })
}
