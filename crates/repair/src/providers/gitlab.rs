//! GitLab logs the requests of each project or group hook for seven days, and sends a logged one again.
//! <https://docs.gitlab.com/api/project_webhooks/>, <https://docs.gitlab.com/api/group_webhooks/>
//!
//! - The log has no filter by time. It is read from its newest row until the window is passed.
//! - A row is one attempt. A resend adds a row with the same `Idempotency-Key`, which `webhook-id` repeats.
//! - The log holds an edited copy of the payload: e-mail addresses are `[REDACTED]`, and a very large payload is
//!   `{"oversize":true}`. Nothing is fetched from it. A resend is made from the same copy:
//!   <https://gitlab.com/gitlab-org/gitlab/-/blob/master/app/services/web_hooks/events/resend_service.rb>
//! - While GitLab has disabled a hook, it neither sends nor logs its events:
//!   <https://gitlab.com/gitlab-org/gitlab/-/blob/master/app/services/web_hook_service.rb>

use std::collections::HashMap;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use hookgate_base::Backoff;
use hookgate_config::{Rate, RepairSettings, Secret};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::api::client::{ApiError, Client, ErrorKind, Request, Response, encoded};
use crate::api::{
    Abilities, ApiResult, Endpoint, EventResult, Kind, Listed, Listing, Page, Pause, ProviderApi,
    Trace,
};

pub(super) const KIND: Kind = Kind {
    rules: hookgate_config::repair::providers::GITLAB,
    open,
};

const MINUTE: Duration = Duration::from_secs(60);
/// The log refuses a larger `per_page`: <https://gitlab.com/gitlab-org/gitlab/-/blob/master/lib/api/hooks/events.rb>.
const ROWS_PER_PAGE: usize = 20;
const HOOKS_PER_PAGE: usize = 100;
/// How many failures in a row disable a hook for a while, and for good:
/// <https://docs.gitlab.com/user/project/integrations/webhooks/#auto-disabled-webhooks>.
const FAILURES_TO_PAUSE: u32 = 4;
const FAILURES_TO_DISABLE: u32 = 40;

/// Remarks that follow a row's id in a handle.
const OVERSIZE: &str = "oversize";
const OTHER_URL: &str = "other-url";

/// A hook's switches, and the event types that each subscribes to:
/// <https://docs.gitlab.com/user/project/integrations/webhook_events/>.
const SWITCHES: [(&str, &[&str]); 21] = [
    ("confidential_issues_events", &["issue", "work_item"]),
    ("confidential_note_events", &["note"]),
    ("deployment_events", &["deployment"]),
    ("emoji_events", &["emoji"]),
    ("feature_flag_events", &["feature_flag"]),
    ("issues_events", &["issue", "work_item"]),
    ("job_events", &["build"]),
    ("member_events", &["user_*"]),
    ("merge_requests_events", &["merge_request"]),
    ("milestone_events", &["milestone"]),
    ("note_events", &["note"]),
    ("pipeline_events", &["pipeline"]),
    ("project_events", &["project_*"]),
    ("push_events", &["push"]),
    ("releases_events", &["release"]),
    ("resource_access_token_events", &["access_token"]),
    ("resource_deploy_token_events", &["deploy_token"]),
    ("subgroup_events", &["subgroup_*"]),
    ("tag_push_events", &["tag_push"]),
    ("vulnerability_events", &["vulnerability"]),
    ("wiki_page_events", &["wiki_page"]),
];

fn open(repair: &RepairSettings, client: Client) -> Box<dyn ProviderApi> {
    let (owners, owner) = match &repair.project {
        Some(project) => ("projects", &**project),
        None => ("groups", repair.group.as_deref().unwrap_or_default()),
    };
    let url = repair.api_url.as_ref();
    // The API is never at an instance's root.
    let root = if url.is_some_and(|url| url.path() == "/") {
        "/api/v4"
    } else {
        ""
    };
    Box::new(GitLab {
        client,
        token: repair.token.clone(),
        hooks: format!("{root}/{owners}/{}/hooks", encoded(owner)),
        is_hosted: url.is_none_or(|url| url.host_str() == Some("gitlab.com")),
    })
}

struct GitLab {
    client: Client,
    token: Option<Secret>,
    /// The path of the project's or group's hooks.
    hooks: String,
    /// Whether it is GitLab.com, which disables failing hooks. Other instances do so only if a feature flag is on.
    is_hosted: bool,
}

impl GitLab {
    async fn send(&self, request: Request<'_>) -> Result<Response, ApiError> {
        let token = self.token.as_ref().map_or("", Secret::expose);
        request.header("private-token", token).send().await.map_err(|error| match error.kind() {
            ErrorKind::Credentials => error.advise("`repair.token` is wrong, revoked or expired: make a new one"),
            ErrorKind::Forbidden => error.advise(
                "`repair.token` needs the scope `api`, and the role Maintainer in a project or Owner in a group",
            ),
            ErrorKind::NotFound => error.advise(
                "check `repair.project` or `repair.group`, that the token may see it, and that GitLab is 17.4 or later",
            ),
            _ => error,
        })
    }

    /// A page, and whether another follows: <https://docs.gitlab.com/api/rest/#pagination>.
    async fn list(&self, path: &str, page: u64, size: usize) -> Result<(Response, bool), ApiError> {
        let response = self
            .send(
                self.client
                    .get(path)
                    .query("per_page", size)
                    .query("page", page),
            )
            .await?;
        let has_more = match response.header("x-next-page") {
            Some(next) => !next.trim().is_empty(),
            None => {
                response.next_link().is_some() || response.json::<Vec<&RawValue>>()?.len() >= size
            }
        };
        Ok((response, has_more))
    }

    fn log(&self, endpoint: &Endpoint) -> String {
        format!("{}/{}/events", self.hooks, encoded(&endpoint.id))
    }
}

#[async_trait]
impl ProviderApi for GitLab {
    fn abilities(&self) -> Abilities {
        Abilities {
            keeps: Duration::from_secs(7 * 86_400),
            resends: Some(Rate {
                jobs: 5,
                per: MINUTE,
            }),
            fetches: false,
            // GitLab.com allows a user 2,000: <https://docs.gitlab.com/user/gitlab_com/#rate-limits-on-gitlabcom>.
            reads: Rate {
                jobs: 600,
                per: MINUTE,
            },
        }
    }

    async fn get_url(&self, url: &str) -> ApiResult<Response> {
        self.send(self.client.get(url)).await
    }

    fn has_own_lists(&self) -> bool {
        true
    }

    /// <https://gitlab.com/gitlab-org/gitlab/-/blob/master/app/services/web_hook_service.rb>
    fn retries(&self) -> bool {
        false
    }

    async fn endpoints(&self) -> ApiResult<Vec<Endpoint>> {
        let mut endpoints = Vec::new();
        for page in 1.. {
            let (response, has_more) = self.list(&self.hooks, page, HOOKS_PER_PAGE).await?;
            let hooks: Vec<Hook> = response.json()?;
            let is_last = !has_more || hooks.is_empty();
            endpoints.extend(hooks.into_iter().map(Hook::endpoint));
            if is_last {
                break;
            }
        }
        Ok(endpoints)
    }

    /// New rows push the others to later pages, so a row may be seen twice, but none is skipped.
    async fn page(&self, listing: Listing<'_>) -> ApiResult<Page> {
        let page = listing.page.and_then(|page| page.parse().ok()).unwrap_or(1);
        let (response, has_more) = self
            .list(&self.log(listing.endpoint), page, ROWS_PER_PAGE)
            .await?;
        let mut rows: Vec<Row<'_>> = response.json()?;
        // The order is not documented, so an old row ends the window only on a page that shows the order.
        let dated = || rows.iter().filter_map(|row| Some((row.at()?, row.id)));
        let is_newest_first = dated().next() >= dated().next_back();
        let before = rows
            .iter()
            .position(|row| row.at().is_some_and(|at| at < listing.since));
        let before = before.filter(|_| is_newest_first);
        rows.truncate(before.unwrap_or(rows.len()));
        if !rows.is_empty() && rows.iter().all(|row| row.key().is_none()) {
            return Err(ApiError::unreadable(
                "GitLab's log has no `Idempotency-Key`, by which events are compared",
            )
            .advise("upgrade GitLab to 17.4 or later"));
        }
        let next =
            (has_more && before.is_none() && !rows.is_empty()).then(|| (page + 1).to_string());
        Ok(Page {
            events: rows.iter().filter_map(|row| row.listed(&listing)).collect(),
            next,
        })
    }

    async fn pauses(&self, listing: Listing<'_>) -> ApiResult<Vec<Pause>> {
        if !self.is_hosted && listing.endpoint.details["was_disabled"] != true {
            return Ok(Vec::new());
        }
        // Failures are counted from the last success, which may lie before the window.
        let mut attempts = HashMap::new();
        for page in 1.. {
            let (response, has_more) = self
                .list(&self.log(listing.endpoint), page, ROWS_PER_PAGE)
                .await?;
            let rows: Vec<Row<'_>> = response.json()?;
            attempts.extend(
                rows.iter()
                    .filter_map(|row| Some((row.id, (row.at()?, row.succeeded())))),
            );
            let is_start =
                |row: &Row<'_>| row.succeeded() && row.at().is_some_and(|at| at < listing.since);
            if !has_more || rows.is_empty() || rows.iter().any(is_start) {
                break;
            }
        }
        let mut attempts: Vec<_> = attempts.into_values().collect();
        attempts.sort_unstable();
        let pauses = disabled_times(&attempts, listing.endpoint.disabled.is_some()).into_iter();
        let pauses = pauses.map(|(since, until)| Pause {
            since: since.max(listing.since),
            until: until.min(listing.until),
            why: "GitLab had disabled the hook after failed requests, and neither sent nor logged events".into(),
        });
        Ok(pauses.filter(|pause| pause.since < pause.until).collect())
    }

    /// GitLab sends the webhook before it answers. Every failure counts towards disabling the hook, so one that the
    /// next event would meet too is an error.
    async fn resend(&self, endpoint: &Endpoint, event: &Listed) -> ApiResult<EventResult<()>> {
        let (row, remark) = event.handle.split_once(' ').unwrap_or((&event.handle, ""));
        if remark == OVERSIZE {
            return Ok(EventResult::Never(
                "the payload was too large for GitLab to keep".into(),
            ));
        }
        let resend = self
            .client
            .post(format!("{}/{}/resend", self.log(endpoint), encoded(row)));
        let response = match self.send(resend).await {
            Ok(response) => response,
            Err(error) => return refused_resend(error, remark == OTHER_URL),
        };
        match number(&response.json::<Value>().unwrap_or_default()["response_status"]) {
            None | Some(200..300) => Ok(EventResult::Done(())),
            Some(status @ (400 | 413)) => Ok(EventResult::Later(format!("GitLab's resend was refused with {status}"))),
            Some(status) => {
                Err(ApiError::refused(format!("GitLab sent an event again, and the hook's URL answered {status}"))
                    .advise("check that the URL leads to this source, and that the hook has the source's secret"))
            }
        }
    }
}

/// The status 422 stands for a changed URL, a disabled hook, and a request that got no answer.
fn refused_resend(error: ApiError, had_other_url: bool) -> Result<EventResult<()>, ApiError> {
    let says = |words: &str| {
        error
            .response()
            .is_some_and(|it| String::from_utf8_lossy(&it.body).contains(words))
    };
    match error.status() {
        Some(404) => Ok(EventResult::Never(
            "GitLab's log no longer has the event".into(),
        )),
        Some(422) if had_other_url || says("URL has changed") => Ok(EventResult::Never(
            "the hook's URL has changed since, so GitLab refuses to send the event again".into(),
        )),
        Some(422) => {
            Err(error.advise("check that the hook is enabled, and that GitLab can reach its URL"))
        }
        Some(429) if error.retry_after().is_none() => Err(error.limited_for(MINUTE)),
        _ => Err(error),
    }
}

/// When a hook was disabled, given the times of its requests in order, and whether each succeeded. The first pause takes
/// a minute, and each further failure doubles it, up to a day:
/// <https://gitlab.com/gitlab-org/gitlab/-/blob/master/app/models/concerns/web_hooks/auto_disabling.rb>.
fn disabled_times(
    attempts: &[(DateTime<Utc>, bool)],
    is_disabled: bool,
) -> Vec<(DateTime<Utc>, DateTime<Utc>)> {
    let mut times = Vec::new();
    let mut failures = 0;
    let mut pause = None;
    for &(at, succeeded) in attempts {
        if succeeded {
            failures = 0;
            times.extend(pause.take().map(|(since, until)| (since, at.min(until))));
            continue;
        }
        failures += 1;
        let until = match failures {
            ..FAILURES_TO_PAUSE => continue,
            FAILURES_TO_DISABLE.. => DateTime::<Utc>::MAX_UTC,
            _ => {
                at + Backoff::doubling(MINUTE, 24 * 60 * MINUTE).delay(failures - FAILURES_TO_PAUSE)
            }
        };
        pause = Some((pause.map_or(at, |(since, _)| since), until));
    }
    if is_disabled {
        let last = attempts
            .last()
            .map_or(DateTime::<Utc>::MIN_UTC, |(at, _)| *at);
        pause = Some((
            pause.map_or(last, |(since, _)| since),
            DateTime::<Utc>::MAX_UTC,
        ));
    }
    times.extend(pause);
    times
}

#[derive(Deserialize)]
struct Hook {
    id: u64,
    url: String,
    created_at: Option<DateTime<Utc>>,
    alert_status: Option<String>,
    /// It stays set until a request succeeds.
    disabled_until: Option<DateTime<Utc>>,
    custom_webhook_template: Option<String>,
    #[serde(flatten)]
    switches: HashMap<String, Value>,
}

impl Hook {
    fn endpoint(self) -> Endpoint {
        let disabled = match self.alert_status.as_deref() {
            None | Some("executable") => None,
            Some("temporarily_disabled") => {
                Some("temporarily disabled after failed requests; a test request ends that")
            }
            Some(_) => Some("disabled after failed requests; a successful test request enables it"),
        };
        let on = SWITCHES
            .iter()
            .filter(|(switch, _)| self.switches.get(*switch) == Some(&Value::Bool(true)));
        let mut events: Vec<_> = on
            .flat_map(|(_, kinds)| *kinds)
            .flat_map(|kind| [(*kind).to_owned(), format!("{kind}.*")])
            .collect();
        events.sort();
        events.dedup();
        // A template decides what type a webhook has.
        let names_types = self
            .custom_webhook_template
            .is_none_or(|template| template.is_empty())
            && SWITCHES
                .iter()
                .any(|(switch, _)| self.switches.get(*switch).is_some_and(Value::is_boolean));
        Endpoint {
            id: self.id.to_string(),
            url: self.url,
            disabled: disabled.map(str::to_owned),
            events: names_types.then_some(events),
            created_at: self.created_at,
            details: serde_json::json!({ "was_disabled": disabled.is_some() || self.disabled_until.is_some() }),
            ..Endpoint::default()
        }
    }
}

/// One request in a hook's log.
#[derive(Deserialize)]
struct Row<'a> {
    id: u64,
    url: Option<String>,
    /// GitLab's source has it, but the example in its documentation does not.
    created_at: Option<DateTime<Utc>>,
    #[serde(default)]
    request_headers: Value,
    #[serde(borrow)]
    request_data: Option<&'a RawValue>,
    #[serde(default)]
    response_headers: Value,
    #[serde(default)]
    response_status: Value,
}

impl Row<'_> {
    fn key(&self) -> Option<&str> {
        header(&self.request_headers, "webhook-id")
            .or_else(|| header(&self.request_headers, "idempotency-key"))
    }

    fn at(&self) -> Option<DateTime<Utc>> {
        let answered = || {
            httpdate::parse_http_date(header(&self.response_headers, "date")?)
                .ok()
                .map(Into::into)
        };
        self.created_at.or_else(answered)
    }

    /// As GitLab judges it.
    fn succeeded(&self) -> bool {
        matches!(number(&self.response_status), Some(200..400))
    }

    fn listed(&self, listing: &Listing<'_>) -> Option<Listed> {
        let data = self.request_data.map_or("", RawValue::get).as_bytes();
        let pointers = [
            "/object_kind",
            "/object_attributes/action",
            "/event_name",
            "/oversize",
        ];
        let found = hookgate_providers::values(data, &pointers);
        let text = |index: usize| serde_json::from_str::<String>(found.get(index).copied()??).ok();
        let event_type = match (text(0), text(1)) {
            (Some(kind), Some(action)) => Some(format!("{kind}.{action}")),
            (kind, _) => kind.or_else(|| text(2)),
        };
        // The log masks a login in the URL.
        let place = |url: &str| {
            url.rsplit_once('@')
                .map_or(url, |(_, place)| place)
                .to_owned()
        };
        let handle = if found.get(3) == Some(&Some("true")) {
            format!("{} {OVERSIZE}", self.id)
        } else if self
            .url
            .as_deref()
            .is_some_and(|url| place(url) != place(&listing.endpoint.url))
        {
            format!("{} {OTHER_URL}", self.id)
        } else {
            self.id.to_string()
        };
        // An event without a time counts as old, so that it overrides no other. Its id keeps it in order among its like.
        let undated = listing.since + TimeDelta::microseconds((self.id % 1_000_000) as i64);
        let at = self.at().unwrap_or(undated.min(listing.until));
        let trace = Trace {
            url: self.url.clone(),
            ..Trace::from_delivered((!self.response_status.is_null()).then(|| self.succeeded()))
        };
        Some(Listed {
            key: self.key()?.to_owned(),
            event_type,
            at,
            handle,
            webhook: None,
            trace,
        })
    }
}

fn header<'a>(headers: &'a Value, name: &str) -> Option<&'a str> {
    headers
        .as_object()?
        .iter()
        .find(|(found, _)| found.eq_ignore_ascii_case(name))?
        .1
        .as_str()
}

/// A status is a number in one answer, and text in another.
fn number(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}
