//! Finds the changes of a reload after which the repeat of an earlier request would have a second effect.

use std::collections::BTreeSet;

use super::{ApiProxySettings, RouteSettings};

impl ApiProxySettings {
    /// The options whose values in `next` give an earlier request another key, here or at the API.
    pub(crate) fn rekeyed_by(&self, next: &Self) -> BTreeSet<String> {
        let mut options = BTreeSet::new();
        let guards_twins = self.credentials_rotate && next.credentials_rotate;
        let own = [
            ("key_header", self.key_header != next.key_header),
            ("credentials", self.credentials != next.credentials && !guards_twins),
            // Only the guard stops the repeat of a request whose credentials have changed, or were counted otherwise.
            ("credentials_rotate", self.credentials_rotate && !next.credentials_rotate),
            ("pass_key", next.idempotent && self.pass_key != next.pass_key),
        ];
        options.extend(own.into_iter().filter(|(_, differs)| *differs).map(|(option, _)| option.to_owned()));
        for (one, other) in [(self, next), (next, self)] {
            for route in &one.route {
                let is_alike = |it: &&RouteSettings| it.method == route.method && it.path.shape() == route.path.shape();
                let alike = other.route.iter().find(is_alike);
                let own = one.applied(Some(route));
                let others = other.applied(alike);
                let is_resent = own.key_ttl.is_some() || route.lookup.as_ref().is_some_and(|it| it.contains("{key}"));
                let changes = [
                    ("key", route.key.is_some() && alike.is_none_or(|alike| alike.key != route.key)),
                    ("put", route.put.is_some() && alike.is_none_or(|alike| alike.put != route.put)),
                    ("pass_key", is_resent && own.pass_key != others.pass_key),
                ];
                let changed = changes.into_iter().filter(|(_, differs)| *differs);
                options.extend(changed.map(|(option, _)| format!("route.{}.{option}", route.name)));
            }
        }
        options
    }
}
