//! Validates a scenario for testing a service, and turns it into a runnable `Plan`.

use std::time::Duration;

use http::{Method, StatusCode, Uri};
use serde::Deserialize;
use std::collections::BTreeMap;

use crate::headers::Headers;
use crate::placeholders::{Placeholders, is_placeholder};
use crate::refused::Refused;
use crate::report::Check;
use crate::scenario::{Settings, Surroundings};
use crate::secrets::Secrets;
use crate::state::{State, StateSource};
use crate::target::Target;
use crate::template::Template;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RequestSettings {
    #[serde(default = "post")]
    method: String,
    path: String,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    body: String,
    other_body: Option<String>,
}

impl RequestSettings {
    /// A request whose body and signature are added later.
    pub(crate) fn webhook(path: String) -> Self {
        Self {
            method: post(),
            path,
            headers: BTreeMap::new(),
            body: "{key}".to_owned(),
            other_body: None,
        }
    }
}

fn post() -> String {
    Method::POST.to_string()
}

/// The responses that the service is expected to give. The defaults follow
/// docs/reference/idempotency-key.md.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Expect {
    /// The expected status when a key is reused with a different body.
    pub(crate) other_body: u16,
    /// The expected status for a retry while the first attempt is still running.
    pub(crate) running: u16,
    /// The expected status for a repeated request. By default, any success is accepted.
    pub(crate) repeat: Option<u16>,
    /// A JSON pointer to the record's id in a response. A request and its retries must all return the same id.
    pub(crate) id: Option<String>,
}

impl Default for Expect {
    fn default() -> Self {
        Self {
            other_body: StatusCode::UNPROCESSABLE_ENTITY.as_u16(),
            running: StatusCode::CONFLICT.as_u16(),
            repeat: None,
            id: None,
        }
    }
}

/// The validated settings for checking a service.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) target: Target,
    pub(crate) method: Method,
    pub(crate) path: Template,
    pub(crate) headers: Headers,
    /// The headers for the GET requests that read the service's state.
    pub(crate) reading_headers: Headers,
    pub(crate) body: Template,
    pub(crate) other_body: Option<Template>,
    pub(crate) states: Vec<State>,
    pub(crate) checks: Vec<Check>,
    pub(crate) expect: Expect,
    pub(crate) timeout: Duration,
    pub(crate) wait: Duration,
    pub(crate) secrets: Secrets,
}

impl Plan {
    /// Validates the settings, and reports all errors together.
    pub(crate) fn new(settings: Settings, surroundings: &Surroundings) -> Result<Self, Refused> {
        let mut complaints = Vec::new();
        let Some(request) = settings.request else {
            return Err(Refused::Settings(vec![
                "there is nothing to check: describe a request in [request], or a client in [client]".to_owned(),
            ]));
        };
        let target = match &settings.url {
            Some(url) => Target::new("url", url, &surroundings.allowed_hosts)
                .map_err(|trouble| complaints.push(trouble))
                .ok(),
            None => {
                complaints.push(
                    "`url` is missing: write the service's base URL, or give --url".to_owned(),
                );
                None
            }
        };
        let mut secrets = Secrets::default();
        let mut headers = Headers::default();
        headers.add(
            "headers",
            &settings.headers,
            &surroundings.env,
            &mut secrets,
            &mut complaints,
        );
        let reading_headers = headers.clone();
        headers.add(
            "request.headers",
            &request.headers,
            &surroundings.env,
            &mut secrets,
            &mut complaints,
        );

        let method = method(&request.method)
            .map_err(|trouble| complaints.push(trouble))
            .ok();
        let [path, body] =
            [&request.path, &request.body].map(|text| Template::new(text, is_placeholder));
        let other_body = request
            .other_body
            .map(|text| Template::new(&text, is_placeholder));
        check_path("request.path", &path, &mut complaints);

        let has = |place| headers.has(place) || path.has(place) || body.has(place);
        let keyed = headers.has("key");
        if !has("key") && !has("random") {
            complaints.push(
                "[request] is the same for each check: write Idempotency-Key = \"{key}\" in `request.headers`, or put \
                 {random} into the path or body"
                    .to_owned(),
            );
        }
        let checks = settings.checks.unwrap_or_else(|| {
            let all = [
                Check::Repeat,
                Check::OtherBody,
                Check::Race,
                Check::LostAnswer,
            ];
            // Skip the `other_body` check if requests have no idempotency key. A different body is then a valid new
            // request, such as a PUT that replaces the record.
            all.into_iter()
                .filter(|check| keyed || *check != Check::OtherBody)
                .collect()
        });
        let of_handlers = [
            Check::LateAttempt,
            Check::ForcedReplay,
            Check::Swapped,
            Check::Kill,
        ];
        let misplaced = checks.iter().filter(|check| of_handlers.contains(check));
        complaints
            .extend(misplaced.map(|check| format!("the check {} needs a [handler]", check.name())));
        if checks.contains(&Check::OtherBody) {
            if !keyed {
                complaints
                    .push("the check other_body needs a header with {key}: add it, or leave the check out".to_owned());
            } else if other_body.is_none() && !body.has("random") {
                complaints.push(
                    "the check other_body needs a second body: put {random} into `request.body`, write \
                     `request.other_body`, or leave the check out of `checks`"
                        .to_owned(),
                );
            }
        }

        if settings.state.is_empty() {
            complaints.push(
                "[[state]] is missing: say where the service's records can be counted".to_owned(),
            );
        }
        let mut states = Vec::new();
        for state in settings.state {
            match State::new(state) {
                Ok(state) => {
                    if let StateSource::Get(path) = &state.place {
                        check_path("state.get", path, &mut complaints);
                    }
                    states.push(state);
                }
                Err(trouble) => complaints.push(trouble),
            }
        }
        let expect = settings.expect;
        for (name, status) in [
            ("other_body", Some(expect.other_body)),
            ("running", Some(expect.running)),
            ("repeat", expect.repeat),
        ] {
            if status.is_some_and(|status| !(200..600).contains(&status)) {
                complaints.push(format!(
                    "`expect.{name}` is not a valid response status: write one from 200 to 599"
                ));
            }
        }
        if expect
            .id
            .as_ref()
            .is_some_and(|pointer| !pointer.starts_with('/'))
        {
            complaints.push("`expect.id` must be a JSON pointer, as in \"/id\"".to_owned());
        }
        match (target, method) {
            (Some(target), Some(method)) if complaints.is_empty() => Ok(Self {
                target,
                method,
                path,
                headers,
                reading_headers,
                body,
                other_body,
                states,
                checks,
                expect,
                timeout: settings.timeout,
                wait: settings.wait,
                secrets,
            }),
            _ => Err(Refused::Settings(complaints)),
        }
    }
}

fn method(name: &str) -> Result<Method, String> {
    match name {
        "POST" | "PUT" | "PATCH" | "DELETE" => {
            Ok(Method::from_bytes(name.as_bytes()).unwrap_or_default())
        }
        _ => Err(format!(
            "`request.method` is `{name}`: write POST, PUT, PATCH or DELETE"
        )),
    }
}

/// Validates a path template. Placeholders expand to letters and digits only, so checking one expansion is enough.
fn check_path(setting: &str, path: &Template, complaints: &mut Vec<String>) {
    let path = Placeholders::new().fill(path);
    if !path.starts_with('/') || path.contains('#') || path.parse::<Uri>().is_err() {
        complaints.push(format!(
            "`{setting}` is not a valid path: begin with / and percent-encode special characters"
        ));
    }
}
