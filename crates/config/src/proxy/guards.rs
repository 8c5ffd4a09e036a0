//! A proxy's *guards*: the settings that decide which idempotency key a request gets, and whether it
//! waits for an approval.
//!
//! If these change, the retry of an earlier request may get another key (it is *rekeyed*) and take effect
//! twice. So the database stores the active guards as JSON, and this module compares two versions:
//!
//! - During a rollout, a gateway rejects the requests for which its own guards are less safe than the
//!   active ones: [`Guards::conflict_for_request`].
//! - A start or reload warns about the options that rekey requests: [`Guards::rekeyed_by`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::path::PathPattern;
use super::{ApiProxySettings, RouteSettings};
use crate::{Name, Settings, ToolSettings, digest_input};

/// What gateways must agree on about one proxy. Processes of different releases compare this, so add only members with
/// a default.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Guards {
    /// A hash of `to`, by which a renamed proxy is recognised.
    api: String,
    key_header: String,
    credentials: Option<Vec<String>>,
    credentials_rotate: bool,
    pass_host: bool,
    /// For requests without a route.
    others: RouteGuard,
    routes: Vec<RouteGuard>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct RouteGuard {
    name: String,
    method: Option<String>,
    path: Option<PathPattern>,
    key: Option<Vec<String>>,
    put: Option<String>,
    pass_key: Option<String>,
    /// Whether a repeat relies on the key that the API got.
    is_resent: bool,
    /// `lookup`, and `lookup_wait` in seconds.
    lookup: Option<(String, u64)>,
    answers: Value,
    require_key: bool,
    /// In seconds.
    keep_keys: Option<u64>,
    /// The `key` of each of the route's tools.
    tool_keys: BTreeSet<BTreeSet<String>>,
    /// The `hold_when` of the route and of its tools.
    holds: Vec<Value>,
}

/// The name under which the guards of a source's tools stand among those of proxies.
pub fn tools_of(source: &str) -> String {
    format!("mcp/{source}")
}

impl Settings {
    /// The guards of each proxy, and of each source's tools.
    pub fn guards(&self) -> BTreeMap<String, Guards> {
        let mut all = BTreeMap::new();
        for (name, proxy) in &self.proxies {
            all.insert(name.to_string(), self.guards_of(name, proxy));
        }

        for tool in &self.tools {
            let Some(source) = &tool.source else {
                continue;
            };
            let name = tools_of(source.as_str());
            let guards = all.entry(name.clone()).or_insert_with(|| Guards {
                api: name,
                ..Guards::default()
            });
            guards.routes.push(self.tool_guard(tool));
        }
        all
    }

    /// A source's tool is stored like a route, with its operation as the method.
    fn tool_guard(&self, tool: &ToolSettings) -> RouteGuard {
        let same_operation = self
            .tools
            .iter()
            .filter(|other| other.source == tool.source && other.operation() == tool.operation());

        RouteGuard {
            name: tool.name.to_string(),
            method: Some(tool.operation().to_owned()),
            tool_keys: same_operation
                .map(|other| other.key.iter().cloned().collect())
                .collect(),
            holds: tool.hold_when.iter().map(|when| json!(when)).collect(),
            ..RouteGuard::default()
        }
    }

    /// The guard of a route, or with `None` that of the requests which match no route.
    fn route_guard(
        &self,
        proxy_name: &Name,
        proxy: &ApiProxySettings,
        route: Option<&RouteSettings>,
    ) -> RouteGuard {
        let applied = proxy.applied(route);
        let mut guard = RouteGuard {
            pass_key: applied.pass_key.map(ToString::to_string),
            is_resent: applied.key_ttl.is_some(),
            answers: json!(applied.answers),
            keep_keys: applied.keep_keys.map(|time| time.as_secs()),
            require_key: applied.require_key,
            ..RouteGuard::default()
        };
        let Some(route) = route else {
            return guard;
        };

        guard.name = route.name.to_string();
        guard.method = route.method.as_ref().map(|method| method.0.to_string());
        guard.path = Some(route.path.clone());
        guard.key = route
            .key
            .clone()
            .map(|fields| fields.into_iter().map(String::from).collect());
        guard.put.clone_from(&route.put);
        guard
            .holds
            .extend(route.hold_when.iter().map(|when| json!(when)));

        if let Some(lookup) = &route.lookup {
            guard.is_resent |= lookup.contains("{key}");
            guard.lookup = Some((lookup.clone(), applied.lookup_wait.as_secs()));
        }

        for tool in &self.tools {
            if tool.proxy.as_ref() == Some(proxy_name) && tool.operation() == route.name.as_str() {
                guard.tool_keys.insert(tool.key.iter().cloned().collect());
                guard
                    .holds
                    .extend(tool.hold_when.iter().map(|when| json!(when)));
            }
        }
        guard
    }

    pub fn guards_of(&self, name: &Name, proxy: &ApiProxySettings) -> Guards {
        Guards {
            api: hex::encode(&Sha256::digest(proxy.to.as_str())[..8]),
            key_header: proxy.key_header.0.to_string(),
            credentials: serde_json::from_value(digest_input(proxy)["credentials"].clone())
                .unwrap_or_default(),
            credentials_rotate: proxy.credentials_rotate,
            pass_host: proxy.pass_host,
            others: self.route_guard(name, proxy, None),
            routes: proxy
                .route
                .iter()
                .map(|route| self.route_guard(name, proxy, Some(route)))
                .collect(),
        }
    }
}

impl Guards {
    /// Leaves out the API's address, which may differ between machines.
    pub fn without_api(&self) -> Self {
        Self {
            api: String::new(),
            ..self.clone()
        }
    }

    pub fn differs_from(&self, other: &Self) -> bool {
        self.without_api() != other.without_api()
    }

    pub fn has_api_of(&self, other: &Self) -> bool {
        self.api == other.api
    }

    fn route(&self, method: &str, path: &str) -> &RouteGuard {
        let takes_it = |route: &&RouteGuard| {
            route.method.as_ref().is_none_or(|own| own == method)
                && route
                    .path
                    .as_ref()
                    .is_some_and(|pattern| pattern.matches(path).is_some())
        };
        self.routes.iter().find(takes_it).unwrap_or(&self.others)
    }

    /// Whether a gateway with these guards would skip an approval for this request, or give it another key, than one
    /// with the `active` ones.
    pub fn conflict_for_request(&self, active: &Self, method: &str, path: &str) -> bool {
        let own = self.route(method, path);
        let wanted = active.route(method, path);

        self.rekeyed_options(active).next().is_some()
            || own.derives_other_keys(wanted)
            || own.is_less_safe_than(wanted)
            || self.conflicts_with_moved_route(active, own, wanted)
    }

    /// Whether `active` has moved the route `own` to another path, which rekeys its tools, or has added
    /// an approval there. `wanted` is the active route for the old path.
    fn conflicts_with_moved_route(
        &self,
        active: &Self,
        own: &RouteGuard,
        wanted: &RouteGuard,
    ) -> bool {
        active.routes.iter().any(|route| {
            let is_new_path = self.equivalent_route(route).path.is_none();
            let has_its_tools =
                wanted.tool_keys.is_empty() && !route.tool_keys.is_disjoint(&own.tool_keys);
            let is_successor = is_new_path && (route.name == own.name || has_its_tools);

            is_successor && (!own.tool_keys.is_empty() || own.lacks_approval_of(route))
        })
    }

    /// Like [`Self::conflict_for_request`], for a call of a source's tool.
    pub fn conflict_for_tool(&self, active: &Self, tool: &str) -> bool {
        let Some(own) = self.routes.iter().find(|it| it.name == tool) else {
            return false;
        };
        let wanted = active
            .routes
            .iter()
            .find(|it| it.name == tool)
            .unwrap_or_else(|| active.equivalent_route(own));
        wanted.method.is_some() && wanted.method != own.method
            || own.rekeys_tools(wanted)
            || own.lacks_approval_of(wanted)
    }

    fn rekeyed_options(&self, next: &Self) -> impl Iterator<Item = &'static str> {
        let both_allow_rotation = self.credentials_rotate && next.credentials_rotate;
        differing([
            ("key_header", self.key_header != next.key_header),
            (
                "credentials",
                self.credentials != next.credentials && !both_allow_rotation,
            ),
            // Only this option stops the retry of a request whose credentials have changed.
            (
                "credentials_rotate",
                self.credentials_rotate && !next.credentials_rotate,
            ),
            ("pass_host", self.pass_host != next.pass_host),
        ])
    }

    /// The options whose values in `next` give an earlier request another key, here or at the API.
    pub fn rekeyed_by(&self, next: &Self) -> BTreeSet<String> {
        let mut options: BTreeSet<String> = self.rekeyed_options(next).map(str::to_owned).collect();
        if next.others.is_resent && self.others.pass_key != next.others.pass_key {
            options.insert("pass_key".to_owned());
        }

        for (one, other, is_next) in [(self, next, false), (next, self, true)] {
            for route in &one.routes {
                let mut changed: Vec<&str> = route
                    .rekeyed_options(other.equivalent_route(route))
                    .collect();

                // A route that is added or removed takes requests from a wider one, or leaves them to it.
                if let Some(wider) = other.wider(route) {
                    changed.extend(wider.rekeyed_options(route));
                    if is_next && route.lacks_approval_of(wider) {
                        changed.push("hold_when");
                    }
                }

                for option in changed {
                    options.insert(format!("route.{}.{option}", route.name));
                }
            }
        }
        options
    }

    /// The routes whose tools' calls get other keys.
    pub fn tools_rekeyed_by<'a>(&'a self, next: &'a Self) -> impl Iterator<Item = &'a str> {
        let is_rekeyed = |route: &&RouteGuard| {
            let is_moved = |it: &RouteGuard| it.name == route.name && it.shape() != route.shape();
            route.rekeys_tools(next.equivalent_route(route))
                || !route.tool_keys.is_empty() && next.routes.iter().any(is_moved)
        };
        self.routes
            .iter()
            .filter(is_rekeyed)
            .map(|route| route.name.as_str())
    }

    /// The routes with an approval that `next` lacks.
    pub fn approvals_removed_by<'a>(&'a self, next: &'a Self) -> impl Iterator<Item = &'a str> {
        let loses_approval = |route: &&RouteGuard| {
            let kept = next
                .routes
                .iter()
                .filter(|it| it.shape() == route.shape())
                .flat_map(|it| &it.holds);
            route
                .holds
                .iter()
                .any(|hold| kept.clone().all(|it| it != hold))
        };
        self.routes
            .iter()
            .filter(loses_approval)
            .map(|route| route.name.as_str())
    }

    /// The route that has some of the requests of `route`, if none is like it.
    fn wider(&self, route: &RouteGuard) -> Option<&RouteGuard> {
        let path = route
            .path
            .as_ref()
            .filter(|_| self.equivalent_route(route).path.is_none())?;
        let has_method = |it: &&RouteGuard| {
            it.method.is_none() || route.method.is_none() || it.method == route.method
        };
        self.routes
            .iter()
            .filter(has_method)
            .find(|it| it.path.as_ref().is_some_and(|own| own.covers(path)))
    }

    /// The route with the same method and path pattern, or else the guard for requests without a route.
    fn equivalent_route(&self, route: &RouteGuard) -> &RouteGuard {
        self.routes
            .iter()
            .find(|it| it.shape() == route.shape())
            .unwrap_or(&self.others)
    }
}

impl RouteGuard {
    fn derives_other_keys(&self, wanted: &Self) -> bool {
        self.rekeyed_options(wanted).next().is_some()
            || wanted.rekeyed_options(self).next().is_some()
            || wanted.key.is_some() && self.shape() != wanted.shape()
            || self.rekeys_tools(wanted)
    }

    /// Whether this route could send a request that `wanted` would not send.
    fn is_less_safe_than(&self, wanted: &Self) -> bool {
        let has_other_lookup = self.lookup.is_some() && self.lookup != wanted.lookup;
        let resends_more = self.is_resent && !wanted.is_resent;
        let forgets_keys_sooner = self
            .keep_keys
            .is_some_and(|own| wanted.keep_keys.is_none_or(|wanted| own < wanted));
        let accepts_missing_key = wanted.require_key && !self.require_key && self.key.is_none();

        has_other_lookup
            || self.answers != wanted.answers
            || resends_more
            || forgets_keys_sooner
            || accepts_missing_key
            || self.lacks_approval_of(wanted)
    }

    fn lacks_approval_of(&self, other: &Self) -> bool {
        other.holds.iter().any(|hold| !self.holds.contains(hold))
    }

    /// What identifies a route across versions: its method and path pattern.
    fn shape(&self) -> (Option<&String>, Option<String>) {
        (
            self.method.as_ref(),
            self.path.as_ref().map(PathPattern::shape),
        )
    }

    fn rekeyed_options(&self, other: &Self) -> impl Iterator<Item = &'static str> {
        differing([
            ("key", self.key.is_some() && self.key != other.key),
            ("put", self.put.is_some() && self.put != other.put),
            (
                "pass_key",
                self.is_resent && self.pass_key != other.pass_key,
            ),
        ])
    }

    /// To add or remove a tool changes no key.
    fn rekeys_tools(&self, other: &Self) -> bool {
        !self.tool_keys.is_subset(&other.tool_keys) && !other.tool_keys.is_subset(&self.tool_keys)
    }
}

fn differing<const N: usize>(
    options: [(&'static str, bool); N],
) -> impl Iterator<Item = &'static str> {
    options
        .into_iter()
        .filter(|(_, differs)| *differs)
        .map(|(option, _)| option)
}
