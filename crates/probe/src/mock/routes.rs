//! Parses the mock's configuration file, which defines its routes and their responses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::{HeaderName, Method, StatusCode};
use serde::Deserialize;

use super::lose::Lose;
use crate::duration;
use crate::refused::{Refused, parse};
use crate::template::Template;

/// The path at which the mock reports its requests and effects. Configured routes can't use this path.
pub(super) const STATE: &str = "/mock/state";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    #[serde(default)]
    seed: u64,
    #[serde(default)]
    route: Vec<RouteSettings>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RouteSettings {
    method: Option<String>,
    path: String,
    key: Option<Key>,
    #[serde(default = "ok")]
    status: u16,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    body: String,
    #[serde(default, deserialize_with = "duration::deserialize")]
    delay: Duration,
    #[serde(default)]
    lose: Lose,
}

fn ok() -> u16 {
    StatusCode::OK.as_u16()
}

/// Whether a request needs an `Idempotency-Key`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Key {
    /// Requests without a key are refused.
    Required,
    /// Requests without a key are accepted, but not deduplicated.
    Optional,
}

/// The routes of a mock.
#[derive(Debug, Clone)]
pub struct Routes {
    pub(super) seed: u64,
    pub(super) routes: Vec<Route>,
}

#[derive(Debug, Clone)]
pub(super) struct Route {
    pub(super) method: Method,
    /// The configured path pattern, with parameter names in braces.
    pub(super) path: String,
    pub(super) key: Key,
    pub(super) status: StatusCode,
    pub(super) headers: Vec<(HeaderName, Template)>,
    pub(super) body: Template,
    pub(super) delay: Duration,
    pub(super) lose: Lose,
}

impl Routes {
    pub(crate) fn losing_nothing(mut self) -> Self {
        self.routes
            .iter_mut()
            .for_each(|route| route.lose = Lose::default());
        self
    }

    /// Reads the file that a scenario's `setting` names.
    pub(crate) fn from_file(setting: &str, path: &std::path::Path) -> Result<Self, Refused> {
        let refused = |why: String| {
            Refused::Settings(vec![format!(
                "`{setting}` names the file {}{why}",
                path.display()
            )])
        };
        let text = std::fs::read_to_string(path)
            .map_err(|error| refused(format!(", which can't be read: {error}")))?;
        Self::read(&text).map_err(|error| refused(format!(": {error}")))
    }

    /// Reads the routes.
    ///
    /// # Errors
    ///
    /// When the text or a setting is wrong.
    pub fn read(text: &str) -> Result<Self, Refused> {
        let settings: Settings = parse(text)?;
        let (mut complaints, mut seen) = (Vec::new(), BTreeSet::new());
        if settings.route.is_empty() {
            complaints
                .push("there is no [[route]]: write one with its `path` and `body`".to_owned());
        }
        let mut routes = Vec::with_capacity(settings.route.len());
        for route in settings.route {
            let path = route.path.clone();
            match Route::new(route) {
                Ok(route) if seen.insert(format!("{} {path}", route.method)) => routes.push(route),
                Ok(route) => complaints.push(format!(
                    "there are two routes {} {path}: leave one out",
                    route.method
                )),
                Err(trouble) => complaints.push(format!("the route `{path}` {trouble}")),
            }
        }
        if complaints.is_empty() {
            Ok(Self {
                seed: settings.seed,
                routes,
            })
        } else {
            Err(Refused::Settings(complaints))
        }
    }

    /// Sets `lose = "first"` on every route that has no `lose` setting.
    pub(crate) fn losing_first_answers(mut self) -> Self {
        for route in self
            .routes
            .iter_mut()
            .filter(|route| route.lose == Lose::Nothing)
        {
            route.lose = Lose::First;
        }
        self
    }

    /// Finds the route that matches a request. Returns its index, the route and the path parameters.
    pub(super) fn find(
        &self,
        method: &Method,
        path: &str,
    ) -> Option<(usize, &Route, BTreeMap<String, String>)> {
        let mut routes = self
            .routes
            .iter()
            .enumerate()
            .filter(|(_, route)| route.method == *method);
        routes.find_map(|(at, route)| Some((at, route, route.parts(path)?)))
    }
}

impl Route {
    fn new(settings: RouteSettings) -> Result<Self, String> {
        let method = match settings.method.as_deref() {
            None => Method::POST,
            Some(name @ ("GET" | "POST" | "PUT" | "PATCH" | "DELETE")) => {
                Method::from_bytes(name.as_bytes()).unwrap_or_default()
            }
            Some(name) => {
                return Err(format!(
                    "has the method `{name}`: write GET, POST, PUT, PATCH or DELETE"
                ));
            }
        };
        if !settings.path.starts_with('/') || settings.path.contains(['?', '#', ' ']) {
            return Err("must begin with / and have no query".to_owned());
        }
        if settings.path == STATE {
            return Err("is reserved by the mock: choose another path".to_owned());
        }
        let status = StatusCode::from_u16(settings.status)
            .ok()
            .filter(|status| (200..600).contains(&status.as_u16()));
        let status = status.ok_or_else(|| {
            format!(
                "has the status {}: write one from 200 to 599",
                settings.status
            )
        })?;
        let needs_key = [Method::POST, Method::PATCH].contains(&method);
        let names: Vec<&str> = settings.path.split('/').filter_map(name).collect();
        let is_placeholder = |place: &str| {
            ["id", "key"].contains(&place) || place.starts_with('/') || names.contains(&place)
        };
        let headers = settings.headers.iter().map(|(name, value)| {
            let header = HeaderName::from_bytes(name.as_bytes())
                .map_err(|_| format!("has a header `{name}`, whose name is invalid"))?;
            Ok((header, Template::new(value, is_placeholder)))
        });
        Ok(Self {
            key: settings.key.unwrap_or(if needs_key {
                Key::Required
            } else {
                Key::Optional
            }),
            status,
            headers: headers.collect::<Result<_, String>>()?,
            body: Template::new(&settings.body, is_placeholder),
            delay: settings.delay,
            lose: settings.lose,
            path: settings.path.clone(),
            method,
        })
    }

    /// Returns the path parameters, or `None` if the path does not match this route.
    fn parts(&self, path: &str) -> Option<BTreeMap<String, String>> {
        let mut mine = self.path.split('/');
        let mut given = path.split('/');
        let mut parts = BTreeMap::new();
        loop {
            match (mine.next(), given.next()) {
                (None, None) => return Some(parts),
                (Some(mine), Some(given)) => match name(mine) {
                    Some(name) if !given.is_empty() => {
                        parts.insert(name.to_owned(), given.to_owned());
                    }
                    None if mine == given => {}
                    _ => return None,
                },
                _ => return None,
            }
        }
    }
}

/// Returns the parameter name in a path segment, such as `order` for `{order}`.
fn name(part: &str) -> Option<&str> {
    part.strip_prefix('{')?.strip_suffix('}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_matches_method_and_path_and_extracts_parameters() {
        let routes = "[[route]]\npath = '/orders/{order}/payments'\n[[route]]\nmethod = 'GET'\npath = '/orders/{order}'\n";
        let routes = Routes::read(routes).unwrap();
        let find = |method: Method, path: &str| {
            routes
                .find(&method, path)
                .map(|(at, _, parts)| (at, parts["order"].clone()))
        };
        assert_eq!(
            find(Method::POST, "/orders/7/payments"),
            Some((0, "7".to_owned()))
        );
        assert_eq!(find(Method::GET, "/orders/7"), Some((1, "7".to_owned())));
        for (method, path) in [
            (Method::GET, "/orders/7/payments"),
            (Method::GET, "/orders/"),
            (Method::GET, "/orders/7/"),
            (Method::GET, "/"),
        ] {
            assert_eq!(find(method, path), None, "{path}");
        }
    }

    #[test]
    fn invalid_mock_route_is_rejected_with_the_reason() {
        for (route, part) in [
            ("path = 'x'", "begin with /"),
            ("path = '/mock/state'", "reserved by the mock"),
            ("path = '/x'\nstatus = 99", "status 99"),
            ("path = '/x'\nmethod = 'post'", "`post`"),
            ("path = '/x'\nheaders = { 'a b' = '' }", "`a b`"),
            ("path = '/x'\n[[route]]\npath = '/x'", "two routes POST /x"),
            ("path = '/x'\nlose = 2", "from 0 to 1"),
            ("path = '/x'\nlose = 'all'", "from 0 to 1"),
            ("path = '/x'\ndelay = '1 day'", "is not a duration"),
            ("path = '/x'\ndelay = 5", "a duration in quotes"),
        ] {
            let refused = Routes::read(&format!("[[route]]\n{route}\n"))
                .unwrap_err()
                .to_string();
            assert!(refused.contains(part), "{route}: {refused}");
        }
        assert!(
            Routes::read("")
                .unwrap_err()
                .to_string()
                .contains("[[route]]")
        );
    }
}
