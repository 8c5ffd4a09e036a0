//! Checks each proxy's listen address, upstream URL and routes for settings that contradict each other.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use hookgate_base::fields;
use hookgate_providers::fields::Field;
use percent_encoding::percent_decode_str;

use super::destinations::{reachable, reaches};
use super::wiring::overlap;
use super::{Findings, Severity};
use crate::validators::refuse_if;
use crate::{ApiProxySettings, KeyField, RouteSettings, Settings};

pub(super) fn check(config: &Settings, found: &mut Findings) {
    let server = &config.server;
    let own = [
        ("ingest", server.public_listener()),
        ("operator", server.operator_listener()),
        ("health", server.health),
    ];
    let own = own
        .into_iter()
        .filter_map(|(option, address)| Some((format!("server.{option}"), address?)));
    let of_proxies = config
        .proxies
        .iter()
        .map(|(name, proxy)| (format!("proxy.{name}.listen"), proxy.listen));
    let listeners: Vec<(String, SocketAddr)> = own.chain(of_proxies).collect();

    for (name, proxy) in &config.proxies {
        let (table, listen) = (format!("proxy.{name}"), format!("proxy.{name}.listen"));
        let earlier = listeners
            .iter()
            .take_while(|(setting, _)| *setting != listen);
        for (setting, address) in earlier.filter(|(_, address)| overlap(*address, proxy.listen)) {
            found.error(
                &listen,
                format!(
                    "({}) and `{setting}` ({address}) use the same port: give the proxy a port of its own",
                    proxy.listen
                ),
            );
        }
        for (setting, _) in listeners
            .iter()
            .filter(|(_, address)| reaches(&proxy.to, *address))
        {
            found.error(
                &format!("{table}.to"),
                format!("is hookgate's own `{setting}`: write the address of the API"),
            );
        }
        if proxy.listen_tls && server.tls.is_none() {
            found.error(
                &format!("{table}.listen_tls"),
                "is on and `server.tls` is not set: add a certificate in `server.tls`",
            );
        }

        reachable(
            &table,
            std::slice::from_ref(&proxy.to),
            proxy,
            config,
            found,
        );
        if proxy.tls.is_some() && proxy.to.scheme() != "https" {
            found.error(
                &format!("{table}.tls"),
                format!(
                    "is set and `{table}.to` has no TLS: begin it with https://, or remove `tls`"
                ),
            );
        }

        if proxy.key_ttl.is_some()
            && !proxy.idempotent
            && proxy.route.iter().all(|it| it.idempotent != Some(true))
        {
            found.error(&format!("{table}.key_ttl"), KEY_TTL);
        }
        if proxy.credentials.as_ref().is_some_and(Vec::is_empty) {
            found.warning(
                &format!("{table}.credentials"),
                "is empty, so whoever knows a request and its key gets the stored response: list the header that \
                 authenticates callers",
            );
        }

        if proxy
            .route
            .iter()
            .filter_map(|route| route.timeout)
            .fold(proxy.timeout, Ord::max)
            > server.shutdown_grace
        {
            found.add(
                Severity::Note,
                &table,
                format!(
                    "a `timeout` of `{table}` is longer than `server.shutdown_grace`, so a shutdown can interrupt slow \
                     requests and leave their outcome unknown: raise `server.shutdown_grace`"
                ),
            );
        }

        check_routes(&table, proxy, found);
    }
}

fn check_routes(table: &str, proxy: &ApiProxySettings, found: &mut Findings) {
    let mut names = BTreeSet::new();
    for (index, route) in proxy.route.iter().enumerate() {
        let key = format!("{table}.route.{}", route.name);
        if !names.insert(&route.name) {
            found.add(
                Severity::Error,
                &format!("{table}.route"),
                format!(
                    "two routes of `{table}` have the `name` \"{}\": rename one",
                    route.name
                ),
            );
        }

        let hides = |it: &&RouteSettings| {
            (it.method.is_none() || it.method == route.method) && it.path.covers(&route.path)
        };
        if let Some(earlier) = proxy.route[..index].iter().find(hides) {
            found.error(
                &key,
                format!(
                    "never applies, because the route `{}` comes first and matches all its requests: move it up",
                    earlier.name
                ),
            );
        }

        let applied = proxy.applied(Some(route));
        let remembered = applied.key_ttl.unwrap_or(Duration::from_secs(24 * 3600));
        if route.key.is_some()
            && applied.pass_key.is_some()
            && applied.keep_keys.is_some_and(|it| it < remembered)
        {
            found.add(
                Severity::Warning,
                &format!("{key}.pass_key"),
                format!(
                    "after `keep_keys`, the same request to `{key}` has the same `pass_key`, so the API may ignore it \
                     as a duplicate: set `keep_keys` to as long as the API remembers keys"
                ),
            );
        }

        for (option, why) in faults(proxy, route) {
            found.error(&format!("{key}.{option}"), why);
        }
    }
}

const KEY_TTL: &str =
    "applies only to an API that supports idempotency keys: add `idempotent = true`, or remove it";

/// What is wrong with a route: each option with the rest of a sentence.
fn faults(proxy: &ApiProxySettings, route: &RouteSettings) -> Vec<(&'static str, String)> {
    let applied = proxy.applied(Some(route));
    let passes_no_key = route.key.is_some() && applied.pass_key.is_none();
    let only_reads = route
        .method
        .as_ref()
        .is_some_and(|method| method.0.is_safe());

    let rules = [
        (
            "key",
            route.key.as_ref().is_some_and(Vec::is_empty),
            "is empty: list the fields that identify a request",
        ),
        (
            "key_ttl",
            route.key_ttl.is_some() && applied.key_ttl.is_none(),
            KEY_TTL,
        ),
        (
            "lookup_wait",
            route.lookup_wait.is_some() && route.lookup.is_none(),
            "needs `lookup`: add that, or remove it",
        ),
        (
            "method",
            route.method.is_none() && (route.lookup.is_some() || route.put.is_some()),
            "is not set, so `lookup` or `put` would apply to a DELETE as to a POST: name the method",
        ),
        (
            "require_key",
            route.require_key == Some(false) && (route.needs_key() || route.key.is_some()),
            "is false, but `key`, `hold_when`, `lookup` and `put` work only with a key: remove it",
        ),
        (
            "key",
            passes_no_key && applied.key_ttl.is_some(),
            "creates a key that is not sent to the API, so `idempotent` would send a request twice: name the API's \
             header in `pass_key`, or set `idempotent = false`",
        ),
        (
            "method",
            only_reads
                && (route.needs_key() || route.key.is_some() || route.require_key == Some(true)),
            "is a read-only method, and such requests need no key or approval: use a method such as POST",
        ),
    ];
    let mut faults: Vec<_> = rules
        .into_iter()
        .filter(|(_, is_wrong, _)| *is_wrong)
        .map(|(option, _, why)| (option, why.to_owned()))
        .collect();
    faults.extend(
        route
            .key
            .iter()
            .flatten()
            .filter_map(|field| check_key_field(proxy, route, field))
            .map(|why| ("key", why)),
    );

    for (option, written) in [("lookup", &route.lookup), ("put", &route.put)] {
        faults.extend(
            written
                .as_ref()
                .and_then(|written| check_url_template(proxy, route, written).err())
                .map(|why| (option, why)),
        );
    }

    // The API can be asked only for a key that it has seen.
    if passes_no_key
        && route.put.is_none()
        && route
            .lookup
            .as_ref()
            .is_some_and(|lookup| lookup.contains("{key}"))
    {
        let why = "has {key}, which the API never gets: name its header in `pass_key`, or use the request's fields";
        faults.push(("lookup", why.to_owned()));
    }
    faults
}

fn check_key_field(
    proxy: &ApiProxySettings,
    route: &RouteSettings,
    field: &KeyField,
) -> Option<String> {
    let is_credential = match field {
        KeyField::Path(name) => return unknown_name(route, name),
        KeyField::Other(Field::Header(name)) => proxy.credentials().has_header(name),
        KeyField::Other(Field::Query(name)) => proxy.credentials().has_parameter(name),
        KeyField::Other(_) => false,
    };
    is_credential.then(|| {
        format!(
            "has `{}`, which counts as a credential, and would be stored as part of the key: remove it, since keys \
             are already separate for each caller, or list the real credentials in `credentials`",
            String::from(field.clone())
        )
    })
}

fn unknown_name(route: &RouteSettings, name: &str) -> Option<String> {
    let is_unknown = route.path.names().all(|known| known != name);
    is_unknown
        .then(|| format!("has `path:{name}`, and `path` has no {{{name}}}: correct one of the two"))
}

/// Checks a `lookup` or a `put`.
fn check_url_template(
    proxy: &ApiProxySettings,
    route: &RouteSettings,
    written: &str,
) -> Result<(), String> {
    let url = proxy.url_of(written)?;
    let mut varies_by_request =
        fields::url::check(&url).map_err(|why| format!("is not valid: {why}"))?;
    for inside in percent_decode_str(written)
        .decode_utf8_lossy()
        .split('{')
        .skip(1)
    {
        let (name, _) = inside.split_once('}').ok_or("has a { that is not closed")?;
        match name.strip_prefix("path:") {
            Some(name) => unknown_name(route, name).map_or(Ok(()), Err)?,
            None if name == "key" || fields::parse(name).is_ok() => {}
            None => {
                return Err(format!(
                    "has {{{name}}}: write {{key}}, {{path:{name}}} or {{json:/{name}}}"
                ));
            }
        }
        varies_by_request = true;
    }
    refuse_if(
        !varies_by_request,
        "is the same for every request: put {key} or a field such as {json:/order} into it",
    )
}
