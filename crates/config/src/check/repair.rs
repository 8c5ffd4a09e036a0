//! Checks each source's `repair` against its provider. It makes no network requests.

use super::destinations::refuse_forbidden;
use super::{Findings, Severity};
use crate::{Group, RepairRules, RepairSettings, Settings, SourceSettings};

pub(super) fn check(config: &Settings, found: &mut Findings) {
    for source in config.sources.values() {
        let Some(repair) = &source.repair else {
            continue;
        };
        let table = format!("source.{}.repair", source.name);
        let Some(rules) = RepairRules::for_provider(source.provider.name) else {
            let known = crate::repair::providers::ALL.map(|rules| rules.provider);
            found.error(
                &table,
                format!(
                    "is set, and hookgate can't list the events of the provider \"{}\": remove it; reconciliation works for {}",
                    source.provider.name,
                    known.join(", ")
                ),
            );
            continue;
        };
        options(&table, repair, &rules, found);
        // What a template lacks, each endpoint may bring.
        if !source.template
            && let Err(why) = rules.default_api_url(repair)
        {
            found.add(Severity::Error, &table, format!("`{table}`: {why}"));
        }
        if source.template && repair.endpoint.is_some() {
            found.error(
                &format!("{table}.endpoint"),
                "is set in a template: remove it, and give it to each endpoint",
            );
        }
        identity(&table, source, found);
        connection(&table, repair, config, found);
    }
}

fn options(table: &str, repair: &RepairSettings, rules: &RepairRules, found: &mut Findings) {
    let unset = repair.unset();
    let set = RepairSettings::declared()
        .into_iter()
        .map(|option| option.name)
        .filter(|name| !unset.contains(name));
    for foreign in
        set.filter(|name| !RepairSettings::COMMON.contains(name) && !rules.options.contains(name))
    {
        found.error(
            &format!("{table}.{foreign}"),
            format!(
                "is not supported for {}, whose options are `{}`: remove it",
                rules.provider,
                rules.options.join("`, `")
            ),
        );
    }
}

fn identity(table: &str, source: &SourceSettings, found: &mut Findings) {
    if !source.has_provider_ids() {
        found.add(
            Severity::Error,
            table,
            format!(
                "`source.{}.delivery_id` replaces the provider's event ids, which `{table}` needs to find missing \
                 events: remove one of the two",
                source.name
            ),
        );
    }
}

fn connection(table: &str, repair: &RepairSettings, config: &Settings, found: &mut Findings) {
    let api_url = repair.api_url.as_deref();
    let proxy = repair.proxy.as_ref().map(|proxy| &proxy.0);
    refuse_forbidden(&format!("{table}.api_url"), api_url, config, found);
    refuse_forbidden(&format!("{table}.proxy"), proxy, config, found);
    if repair.proxy_auth.is_some() && proxy.is_none() {
        found.error(
            &format!("{table}.proxy_auth"),
            format!("is set without `{table}.proxy`: set both or neither"),
        );
    }
    if api_url.is_some_and(|url| url.scheme() == "http") {
        if repair.tls.is_some() {
            found.error(
                &format!("{table}.tls"),
                format!("needs https:// in `{table}.api_url`: without TLS it does nothing"),
            );
        }
        if proxy.is_some() {
            found.error(
                &format!("{table}.api_url"),
                format!(
                    "begins with http://, so `{table}.proxy` would get the credentials unencrypted: remove the proxy, \
                     or use https://"
                ),
            );
        }
    }
}
