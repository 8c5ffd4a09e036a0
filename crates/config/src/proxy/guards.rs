//! The parts of a proxy that decide which key a request has, and whether it waits for a person. The database holds them
//! as JSON, so that gateways with different files can compare them.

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
    /// Those of each proxy, and of each source's tools.
    pub fn guards(&self) -> BTreeMap<String, Guards> {
        let of_proxies = self
            .proxies
            .iter()
            .map(|(name, proxy)| (name.to_string(), self.guards_of(name, proxy)));
        let mut all: BTreeMap<String, Guards> = of_proxies.collect();
        for (tool, source) in self
            .tools
            .iter()
            .filter_map(|tool| Some((tool, tool.source.as_ref()?)))
        {
            let alike = || {
                self.tools
                    .iter()
                    .filter(|it| it.source == tool.source && it.operation() == tool.operation())
            };
            let name = tools_of(source.as_str());
            all.entry(name.clone())
                .or_insert_with(|| Guards {
                    api: name,
                    ..Guards::default()
                })
                .routes
                .push(RouteGuard {
                    name: tool.name.to_string(),
                    method: Some(tool.operation().to_owned()),
                    tool_keys: alike().map(|it| it.key.iter().cloned().collect()).collect(),
                    holds: tool.hold_when.iter().map(|when| json!(when)).collect(),
                    ..RouteGuard::default()
                });
        }
        all
    }

    pub fn guards_of(&self, name: &Name, proxy: &ApiProxySettings) -> Guards {
        let guard = |route: Option<&RouteSettings>| {
            let applied = proxy.applied(route);
            let is_its = |tool: &&ToolSettings| {
                tool.proxy.as_ref() == Some(name)
                    && route.is_some_and(|it| it.name.as_str() == tool.operation())
            };
            let tools = || self.tools.iter().filter(is_its);
            let holds = route
                .map(|it| &it.hold_when)
                .into_iter()
                .chain(tools().map(|tool| &tool.hold_when));
            RouteGuard {
                name: route.map(|it| it.name.to_string()).unwrap_or_default(),
                method: route.and_then(|it| Some(it.method.as_ref()?.0.to_string())),
                path: route.map(|it| it.path.clone()),
                key: route
                    .and_then(|it| Some(it.key.clone()?.into_iter().map(String::from).collect())),
                put: route.and_then(|it| it.put.clone()),
                pass_key: applied.pass_key.map(ToString::to_string),
                is_resent: applied.key_ttl.is_some()
                    || route
                        .and_then(|it| it.lookup.as_ref())
                        .is_some_and(|it| it.contains("{key}")),
                lookup: route
                    .and_then(|it| Some((it.lookup.clone()?, applied.lookup_wait.as_secs()))),
                answers: json!(applied.answers),
                keep_keys: applied.keep_keys.map(|time| time.as_secs()),
                require_key: applied.require_key,
                tool_keys: tools()
                    .map(|tool| tool.key.iter().cloned().collect())
                    .collect(),
                holds: holds.flatten().map(|when| json!(when)).collect(),
            }
        };
        Guards {
            api: hex::encode(&Sha256::digest(proxy.to.as_str())[..8]),
            key_header: proxy.key_header.0.to_string(),
            credentials: serde_json::from_value(digest_input(proxy)["credentials"].clone())
                .unwrap_or_default(),
            credentials_rotate: proxy.credentials_rotate,
            pass_host: proxy.pass_host,
            others: guard(None),
            routes: proxy.route.iter().map(|route| guard(Some(route))).collect(),
        }
    }
}

impl Guards {
    /// The API's address may suit each machine.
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
    /// with those `in_force`.
    pub fn conflict_for_request(&self, in_force: &Self, method: &str, path: &str) -> bool {
        let own = self.route(method, path);
        let wanted = in_force.route(method, path);
        // A route may have moved to another path, and its tools with it.
        let is_successor = |it: &&RouteGuard| {
            let has_its_tools =
                wanted.tool_keys.is_empty() && !it.tool_keys.is_disjoint(&own.tool_keys);
            self.alike(it).path.is_none() && (it.name == own.name || has_its_tools)
        };
        let is_outdone = |it: &RouteGuard| {
            !own.tool_keys.is_empty() || it.holds.iter().any(|hold| !own.holds.contains(hold))
        };
        self.rekeyed_options(in_force).next().is_some()
            || own
                .rekeyed_options(wanted)
                .chain(wanted.rekeyed_options(own))
                .next()
                .is_some()
            || wanted.key.is_some() && own.shape() != wanted.shape()
            || own.rekeys_tools(wanted)
            || in_force.routes.iter().filter(is_successor).any(is_outdone)
            || own.lookup.is_some() && own.lookup != wanted.lookup
            || own.answers != wanted.answers
            || own.is_resent && !wanted.is_resent
            || own
                .keep_keys
                .is_some_and(|own| wanted.keep_keys.is_none_or(|wanted| own < wanted))
            || wanted.require_key && !own.require_key && own.key.is_none()
            || wanted.holds.iter().any(|hold| !own.holds.contains(hold))
    }

    /// Like [`Self::conflict_for_request`], for a call of a source's tool.
    pub fn conflict_for_tool(&self, in_force: &Self, tool: &str) -> bool {
        let Some(own) = self.routes.iter().find(|it| it.name == tool) else {
            return false;
        };
        let wanted = in_force
            .routes
            .iter()
            .find(|it| it.name == tool)
            .unwrap_or_else(|| in_force.alike(own));
        wanted.method.is_some() && wanted.method != own.method
            || own.rekeys_tools(wanted)
            || wanted.holds.iter().any(|hold| !own.holds.contains(hold))
    }

    fn rekeyed_options(&self, next: &Self) -> impl Iterator<Item = &'static str> {
        let guards_twins = self.credentials_rotate && next.credentials_rotate;
        differing([
            ("key_header", self.key_header != next.key_header),
            (
                "credentials",
                self.credentials != next.credentials && !guards_twins,
            ),
            // Only the guard stops the repeat of a request whose credentials have changed, or were counted otherwise.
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
        for (one, other) in [(self, next), (next, self)] {
            for route in &one.routes {
                let changed = route.rekeyed_options(other.alike(route));
                // A route that comes or goes takes requests from a wider one, or leaves them to it.
                let changed = changed.chain(other.wider(route).into_iter().flat_map(|wider| {
                    let is_unheld = std::ptr::eq(one, next)
                        && wider.holds.iter().any(|it| !route.holds.contains(it));
                    wider
                        .rekeyed_options(route)
                        .chain(is_unheld.then_some("hold_when"))
                }));
                options.extend(changed.map(|option| format!("route.{}.{option}", route.name)));
            }
        }
        options
    }

    /// The routes whose tools' calls get other keys.
    pub fn tools_rekeyed_by<'a>(&'a self, next: &'a Self) -> impl Iterator<Item = &'a str> {
        let is_rekeyed = |route: &&RouteGuard| {
            let is_moved = |it: &RouteGuard| it.name == route.name && it.shape() != route.shape();
            route.rekeys_tools(next.alike(route))
                || !route.tool_keys.is_empty() && next.routes.iter().any(is_moved)
        };
        self.routes
            .iter()
            .filter(is_rekeyed)
            .map(|route| route.name.as_str())
    }

    /// The routes with an approval that `next` lacks.
    pub fn approvals_removed_by<'a>(&'a self, next: &'a Self) -> impl Iterator<Item = &'a str> {
        let is_unheld = |route: &&RouteGuard| {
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
            .filter(is_unheld)
            .map(|route| route.name.as_str())
    }

    /// The route that has some of the requests of `route`, if none is like it.
    fn wider(&self, route: &RouteGuard) -> Option<&RouteGuard> {
        let path = route
            .path
            .as_ref()
            .filter(|_| self.alike(route).path.is_none())?;
        let has_method = |it: &&RouteGuard| {
            it.method.is_none() || route.method.is_none() || it.method == route.method
        };
        self.routes
            .iter()
            .filter(has_method)
            .find(|it| it.path.as_ref().is_some_and(|own| own.covers(path)))
    }

    fn alike(&self, route: &RouteGuard) -> &RouteGuard {
        self.routes
            .iter()
            .find(|it| it.shape() == route.shape())
            .unwrap_or(&self.others)
    }
}

impl RouteGuard {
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
