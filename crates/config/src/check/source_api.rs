//! Checks each source's `api` against its provider and its `repair`. It makes no network requests.

use hookgate_base::objects::stripe;
use hookgate_providers::Objects;
use http::HeaderName;
use reqwest::Url;

use super::Findings;
use super::destinations::refuse_forbidden;
use crate::repair::providers::check_stripe_key;
use crate::{Group, RepairRules, Settings, SourceApiSettings, SourceSettings};

const STRIPE_OPTIONS: &[&str] = &["test_token", "version", "expand", "url"];
const TEMPLATE_OPTIONS: &[&str] = &["object_url", "object_pointer", "token_header", "auth"];
const CONNECTION_OPTIONS: &[&str] = &["tls", "proxy", "proxy_auth"];

pub(super) fn check(config: &Settings, found: &mut Findings) {
    for source in config.sources.values() {
        let Some(api) = source.api.as_deref() else {
            continue;
        };
        let table = format!("source.{}.api", source.name);

        if let Err(fix) = source.can_fetch() {
            found.error(&table, format!("is incomplete: {fix}"));
        }
        misplaced_options(&table, source, api, found);
        if source.provider.name == stripe::PROVIDER {
            stripe_options(&table, source, api, found);
        } else {
            template_options(&table, source, api, found);
        }
        connection(&table, source, api, config, found);
    }
}

fn misplaced_options(
    table: &str,
    source: &SourceSettings,
    api: &SourceApiSettings,
    found: &mut Findings,
) {
    let unset = api.unset();
    let mut reject = |options: &[&'static str], why: &str| {
        for option in options.iter().filter(|option| !unset.contains(*option)) {
            found.error(&format!("{table}.{option}"), why);
        }
    };

    if source.provider.name == stripe::PROVIDER {
        reject(
            TEMPLATE_OPTIONS,
            "is not supported for Stripe, which needs only `token`: remove it",
        );
    } else {
        reject(STRIPE_OPTIONS, "is only supported for Stripe: remove it");
    }
    if source.template {
        reject(
            &["token", "test_token", "auth"],
            "is set in a template: remove it, because each endpoint uses its own `repair` credentials",
        );
    }
    if let Some(repair) = &source.repair {
        reject(CONNECTION_OPTIONS, "is shared with `repair`: move it there");
        if api.repair == Some(false) {
            reject(
                &["repair"],
                "is false, but the source has a `repair` table: remove one of the two",
            );
        }
        if repair.rate.is_some() {
            reject(
                &["rate"],
                "and `repair.rate` are the same limit: set only one",
            );
        }
    }
    if api.token.is_some() {
        reject(&["auth"], "and `token` are both set: remove one");
    } else {
        reject(&["token_header"], "is set without `token`: set both");
    }
    if api.proxy.is_none() {
        reject(
            &["proxy_auth"],
            "is set without `proxy`: set both or neither",
        );
    }
}

fn stripe_options(
    table: &str,
    source: &SourceSettings,
    api: &SourceApiSettings,
    found: &mut Findings,
) {
    for (option, key) in [("token", &api.token), ("test_token", &api.test_token)] {
        if let Some(Err(why)) = key.as_ref().map(check_stripe_key) {
            found.error(&format!("{table}.{option}"), why);
        }
    }

    if let (Some(key), Some(test_key)) = (source.api_token(), &api.test_token) {
        if stripe::key_livemode(test_key.expose()) == Some(true) {
            found.error(
                &format!("{table}.test_token"),
                "is a live key: use a test key (rk_test_… or sk_test_…)",
            );
        } else if stripe::key_livemode(key.expose()) == Some(false)
            && key.expose() != test_key.expose()
        {
            found.error(
                &format!("{table}.test_token"),
                "and `token` are different test keys: remove `test_token`",
            );
        }
    }

    if api
        .version
        .as_deref()
        .is_some_and(|version| !is_stripe_version(version))
    {
        found.error(
            &format!("{table}.version"),
            "is not a Stripe API version: write it as in \"2026-03-25.dahlia\"",
        );
    }
}

/// A version is a date, followed by a release name since 2024-09-30, and optionally by preview flags.
fn is_stripe_version(version: &str) -> bool {
    let date = version.split(['.', ';']).next().unwrap_or_default();
    let is_date = date.replace(|c: char| c.is_ascii_digit(), "0") == "0000-00-00";
    is_date && (date < "2024-09-30" || version.contains('.'))
}

fn template_options(
    table: &str,
    source: &SourceSettings,
    api: &SourceApiSettings,
    found: &mut Findings,
) {
    if api
        .object_pointer
        .as_ref()
        .is_some_and(|pointer| !pointer.starts_with('/'))
    {
        found.error(
            &format!("{table}.object_pointer"),
            "is not a JSON pointer: write it as in \"/data\"",
        );
    }
    if api
        .token_header
        .as_ref()
        .is_some_and(|name| name.parse::<HeaderName>().is_err())
    {
        found.error(
            &format!("{table}.token_header"),
            "is not a header name: write it as in \"x-api-key\"",
        );
    }

    let Some(url) = &api.object_url else {
        return;
    };
    let name = &source.name;
    let objects = source.provider.objects();
    if objects == Objects::Unknown && url.template.contains("{id}") {
        found.error(
            &format!("{table}.object_url"),
            format!(
                "has {{id}}, but hookgate does not know where this source's object ids are: use a JSON pointer such as \
                 {{/id}}, or set `source.{name}.ordering_key`"
            ),
        );
    }
    if objects != Objects::Defined && url.template.contains("{type}") {
        found.error(
            &format!("{table}.object_url"),
            "has {type}, but this source's objects have no type: use a JSON pointer",
        );
    }
    if !api.has_credentials()
        && repair_url(source).is_some_and(|repair| repair.origin() != url.origin.origin())
    {
        found.error(
            &format!("{table}.object_url"),
            format!(
                "is not on the host that the credentials of `repair` are for: correct the URL, or set `{table}.token`"
            ),
        );
    }
}

fn repair_url(source: &SourceSettings) -> Option<Url> {
    let repair = source.repair.as_deref()?;
    if let Some(url) = &repair.api_url {
        return Some(url.0.clone());
    }
    let rules = RepairRules::for_provider(source.provider.name)?;
    rules.default_api_url(repair).ok()?.parse().ok()
}

fn connection(
    table: &str,
    source: &SourceSettings,
    api: &SourceApiSettings,
    config: &Settings,
    found: &mut Findings,
) {
    let (option, url) = match &api.object_url {
        Some(url) => ("object_url", Some(&url.origin)),
        None => ("url", api.url.as_deref()),
    };
    let proxy = api.proxy.as_ref().map(|proxy| &proxy.0);
    refuse_forbidden(&format!("{table}.{option}"), url, config, found);
    refuse_forbidden(&format!("{table}.proxy"), proxy, config, found);

    let connection = source.api_connection();
    if url.is_some_and(|url| url.scheme() == "http")
        && (connection.tls.is_some() || connection.proxy.is_some())
    {
        found.error(
            &format!("{table}.{option}"),
            "begins with http://, which can't be combined with `tls` or `proxy`: use https://",
        );
    }
}
