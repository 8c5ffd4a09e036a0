//! Checks the forwards that keep a table of current state.

use hookgate_base::internal::*;

use super::Findings;
use crate::events::stripe_objects;
use crate::{Fetch, ForwardSettings, Order, Settings, SourceSettings};

pub(super) fn check(config: &Settings, found: &mut Findings) {
    for forward in &config.forwards {
        let section = format!("forward.{}", forward.name);
        if !forward.is_state_table() {
            if !forward.objects.is_empty() {
                found.error(format!(
                    "`{section}.objects` has no effect while `{section}.mode` is \"events\": write mode = \"state\", or \
                     remove it"
                ));
            }
            continue;
        }

        if forward.transform.is_some() {
            found.error(format!(
                "`{section}.transform` can't be used while `{section}.mode` is \"state\", which stores objects as the \
                 provider sends them: remove it, and select the fields that you need in a view"
            ));
        }
        if [crate::OUTBOX, crate::builtin_source::SOURCE].contains(&forward.from.as_str()) {
            found.error(format!(
                "`{section}.mode` is \"state\", but the events of `{section}.from` describe no objects: remove `mode`"
            ));
        }

        let sources = forward.from.among(&config.sources);
        for source in &sources {
            check_source(&section, forward, source, found);
        }
        if !sources.is_empty()
            && sources
                .iter()
                .all(|source| source.provider.name == "stripe")
        {
            check_stripe_objects(&section, forward, found);
        }
    }
}

fn check_source(
    section: &str,
    forward: &ForwardSettings,
    source: &SourceSettings,
    found: &mut Findings,
) {
    let name = &source.name;
    let built_in = hookgate_providers::find(source.provider.name);
    let has_objects =
        built_in.is_some_and(|provider| provider.objects() == hookgate_providers::Objects::Defined);

    if !has_objects {
        found.error(format!(
            "`{section}.mode` is \"state\", but hookgate does not know which objects the events of `source.{name}` \
             describe: remove `mode` to store the events instead"
        ));
    } else if !source.provider.sends_whole_objects() && !forward.may_fetch_from(source) {
        found.error(format!(
            "`{section}.mode` is \"state\", but the events of `source.{name}` do not contain whole objects, so they must \
             be fetched: set `source.{name}.api`, and do not set `{section}.fetch` to \"never\""
        ));
    }

    if matches!(
        forward.handler.fetch,
        Some(Fetch::WhenNeeded | Fetch::Always)
    ) && let Err(fix) = source.can_fetch()
    {
        found.error(format!(
            "`{section}.fetch` is set, but the objects of `source.{name}` can't be fetched: {fix}"
        ));
    }

    if forward.policy.order == Order::Latest && forward.has_custom_ordering(source) {
        found.error(format!(
            "`{section}.order` is \"latest\", and the forward or `source.{name}` sets `ordering_key` or `version`, so \
             events that the table needs could be skipped: remove `order`"
        ));
    }
}

fn check_stripe_objects(section: &str, forward: &ForwardSettings, found: &mut Findings) {
    for object in &forward.objects {
        if let Some(meant) = stripe_objects::correction(object) {
            found.error(format!(
                "`{section}.objects` has \"{object}\", which is not a type of Stripe object: write \"{meant}\""
            ));
        } else if !stripe_objects::is_known(object) {
            found.warning(format!(
                "`{section}.objects` has \"{object}\", for which hookgate knows no Stripe event: write the value of the \
                 object's field `object`, such as \"subscription\" or \"checkout.session\""
            ));
        }
    }
}
